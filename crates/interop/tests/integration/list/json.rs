//! JSON records as rows.

use super::known_feeds::import_edition;
use super::{check, event, import, refusal};

#[test]
fn every_shape_gives_the_same_rows() {
    for json in [
        r#"["a.example","b.example"]"#,
        r#"[{"domain":"a.example"},{"id":2,"domain":"b.example"}]"#,
        "{\"domain\":\"a.example\"}\r\n\r\n{\"domain\":\"b.example\"}\n{\"type\":\"metadata\"}",
        r#"{"url":"https://lists.example/","error":null,"data":[{"domain":"a.example"},{"domain":"b.example"}]}"#,
        r#"{"references":["https://lists.example/"],"result":{"domains":["a.example","b.example"]}}"#,
        r#"{"17":[{"domain":"a.example"}],"18":[{"domain":"b.example"}]}"#,
        r#"{"data":{"id-1":{"domain":"a.example"},"id-2":{"domain":"b.example"}}}"#,
        r#"{"a.example":{"hits":3},"b.example":{"hits":4}}"#,
        r#"{"a.example":3,"b.example":4}"#,
        r#"[{"attributes":{"name":"a.example"}},{"attributes":{"name":"b.example"}}]"#,
        r#"[{"name":"Wave","indicators":[{"indicator":"a.example"},{"indicator":"b.example"}]}]"#,
        r##"[{"id":"# 1","domain":"a.example"},{"id":"\"\n\t","domain":"b.example"}]"##,
    ] {
        check(&[(json, "domain a.example; domain b.example")]);
        assert_eq!(import_edition(json).unwrap().attributes.len(), 2, "{json}");
    }
}

#[test]
fn a_feed_can_have_more_ids_than_a_document_has_keys() {
    let records: Vec<String> = (0..1_100).map(|id| format!(r#""{id}":{{"domain":"h{id}.example"}}"#)).collect();
    assert_eq!(import(format!("{{{}}}", records.join(",")).as_bytes(), &[]).unwrap().attributes.len(), 1_100);
}

#[test]
fn a_list_under_a_key_that_denies_is_read_beside_others() {
    let json = r#"{"deny":["a.example"],"denySub":["social.example/a","social.example/b"],"denyAllow":["c.example"]}"#;
    check(&[(json, "domain a.example; url http://social.example/a; url http://social.example/b")]);
}

#[test]
fn a_list_of_unknown_values_is_named() {
    let json = r#"{"blocklist":["a.example"],"tags":["x","y"],"wallets":["w1","w2","w3","w4","w5"]}"#;
    let list = import(json.as_bytes(), &[]).unwrap();
    assert_eq!(list.attributes, ["domain a.example"]);
    assert!(
        list.notes.contains(&"lists in the JSON that are not shared: `wallets` (5)".to_owned()),
        "{:?}",
        list.notes
    );
}

#[test]
fn a_description_that_names_a_host_still_introduces_victims() {
    let json = r#"[{"type":"description","value":"Infected hosts at a.example"},{"type":"ip","value":"192.0.2.8"}]"#;
    check(&[(json, "~target-machine 192.0.2.8")]);
}

#[test]
fn keys_are_headers() {
    check(&[
        (
            r#"[{"ip_address":"192.0.2.8","port":443,"status":"online","malware":"Heron"}]"#,
            "ip-dst|port 192.0.2.8|443 malware:Heron",
        ),
        (
            r#"[{"url":"http://a.example/x","ip":"192.0.2.8"},{"ip":"192.0.2.9"}]"#,
            "url http://a.example/x; ~ip-dst 192.0.2.8; ip-dst 192.0.2.9",
        ),
        (r#"[{"url":"http://a.example/x","details":[{"ip_address":"192.0.2.8"}]}]"#, "url http://a.example/x"),
        (r#"[{"urls":["http://a.example/x","http://b.example/y"]}]"#, "url http://a.example/x; url http://b.example/y"),
        (r#"[{"ip":"192.0.2.8","last_seen":1767225600000}]"#, "ip-dst 192.0.2.8 last_seen=2026-01-01T00:00:00Z"),
    ]);

    let unknown = br#"[{"left":"a.example","right":{"inner":"b.example"}}]"#;
    assert!(refusal(unknown).contains("`right.inner`"));
    assert_eq!(import(unknown, &["right.inner=indicator"]).unwrap().attributes, ["domain b.example"]);
}

#[test]
fn labels_restrict_wherever_they_stand() {
    for json in [
        r#"[{"domain":"a.example","tlp":"red"}]"#,
        r#"[{"domain":"a.example","tlp":["green","red"]}]"#,
        r#"[{"domain":"a.example","tlp":{"level":3}}]"#,
        r#"[{"domain":"a.example","tags":[{"name":"x"},{"name":"tlp\u003ared"}]}]"#,
        r#"[{"domain":"a.example","fields":[{"k":"tlp","v":"red"},{"k":"x","v":"y"}]}]"#,
        r#"[{"domain":"a.example","TLP:RED":{}}]"#,
        r#"[{"domain":"a.example","confidential":true}]"#,
        r#"[{"domain":"a.example","private":true}]"#,
        r#"[{"domain":"a.example","private":"Yes"}]"#,
        r#"[{"domain":"a.example","compromised":true}]"#,
        r#"[{"domain":"a.example","public":false}]"#,
        r#"{"public":0,"data":["a.example"]}"#,
        r#"{"data":[{"domain":"a.example","tlp":"green"}],"tlp":"red"}"#,
        r#"{"meta":{"sharing":"board only"},"data":["a.example"]}"#,
        r#"{"about":{"sharing":"board only","items":[]},"data":["a.example"]}"#,
        r#"{"TLP:RED":{"items":[]},"data":["a.example"]}"#,
        r#"{"note":"Do not share this list.","data":["a.example"]}"#,
        r#"{"tlp_red":["a.example"]}"#,
        r#"["a.example","b.example","TLP:RED"]"#,
        "{\"domain\":\"a.example\"}\n{\"type\":\"metadata\",\"tlp\":\"red\"}\n",
    ] {
        let found = event(json);
        assert!(found.contains("tlp:red") || found.contains("tlp:unreadable"), "{json}: {found}");
    }
    assert_eq!(event(r#"{"tlp":"green","data":["a.example"]}"#), "tlp:green; domain a.example");
}

#[test]
fn victims_and_allowed_values_are_no_indicators() {
    for json in [
        r#"{"victims":[{"ip":"192.0.2.8"}]}"#,
        r#"{"customers_2026":[{"ip":"192.0.2.8"}]}"#,
        r#"{"category":"bots","ips":["192.0.2.8"]}"#,
        r#"{"title":"Infected hosts","data":["192.0.2.8"]}"#,
        r#"[{"target":{"geo":{"ip":"192.0.2.8"}}}]"#,
        r#"[{"ip":"192.0.2.8","status":"infected","malware":"Heron"}]"#,
    ] {
        check(&[(json, "~target-machine 192.0.2.8")]);
    }
    check(&[
        (r#"{"blacklist":["a.example"],"fuzzylist":["b.example"],"whitelist":["c.example"]}"#, "domain a.example"),
        (r#"{"removed":[{"domain":"a.example"}]}"#, "~domain a.example source:state=\"removed\""),
    ]);
}

#[test]
fn a_label_in_a_record_restricts_only_that_record() {
    let json = r#"[{"domain":"a.example","tlp":"red"},{"domain":"b.example","tlp":"green"}]"#;
    assert_eq!(event(json), "tlp:green; domain a.example tlp:red; domain b.example");
}

#[test]
fn possible_victims_wait_for_review() {
    for json in [
        r#"{"site":"school.example","emails":["ann@school.example","bob@school.example"]}"#,
        r#"[{"Malware":"Malware","SourceIp":"192.0.2.8","DestinationIp":"192.0.2.9"}]"#,
        r#"[{"host":"192.0.2.8","networksourceasn":64500}]"#,
    ] {
        assert!(import_edition(json).unwrap().attributes[0].contains("identifier=\"unknown\""), "{json}");
    }
}

#[test]
fn error_replies_cut_off_downloads_and_other_formats_are_refused() {
    for json in [
        r#"{"error":"denied","ip":"192.0.2.8"}"#,
        r#"{"errors":[{"ip":"192.0.2.8"}]}"#,
        r#"{"message":"Slow down","url":"https://lists.example/help"}"#,
        r#"{"client":"192.0.2.8"}"#,
        r#"{"status":429,"data":["192.0.2.8"]}"#,
        r#"{"success":false,"data":[]}"#,
        "{\"ip\":\"192.0.2.8\"}\n{\"error\":\"timeout\"}\n",
        r#"[{"ip":"192.0.2.8"},"#,
        "{\"ip\":\"192.0.2.8\"}\n{\"ip\":\"192.0",
        "// export\n[{\"ip\":\"192.0.2.8\"}]",
        r#"{"data":[{"value":"192.0.2.8","object_marking_refs":["marking-definition--1"]}]}"#,
        r#"{"Attribute":[{"value":"192.0.2.8"}]}"#,
    ] {
        assert!(import_edition(json).is_err() && import(json.as_bytes(), &[]).is_err(), "{json}");
    }
}

#[test]
fn a_long_list_of_names_has_no_files() {
    let names = Vec::from_iter((0..60).map(|number| format!("host{number}.example")).chain(["login.zip".to_owned()]));
    let list = import_edition(&serde_json::json!({ "blacklist": names }).to_string()).unwrap();
    assert_eq!(list.attributes[60], "domain login.zip");
}
