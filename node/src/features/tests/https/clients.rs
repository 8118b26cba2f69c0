//! Requests in the forms that TheHive, Splunk, Zeek, scripts and other MISP servers send.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use cresset_gateway::accounts::AccountKind;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::{Bench, LAYERED, SECRET, event, header, layered, uuid};

#[tokio::test(flavor = "multi_thread")]
async fn other_spellings_and_options_for_detail_get_the_same_answer() {
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    let key = bench.account(AccountKind::Organisation, &["read only"]);

    let view = format!("/events/view/{LAYERED}");
    for path in ["/servers/getVersion", "/servers/getPyMISPVersion", "/events/index", "/events", "/tags", &view] {
        let plain = bench.get(&key, path).await.expect(path);
        for suffix in [".json", "/", ".json/"] {
            assert_eq!(bench.get(&key, &format!("{path}{suffix}")).await.as_ref(), Some(&plain), "{path}{suffix}");
        }
    }
    let found = bench.get(&key, "/attributes/restSearch/?limit=1").await.unwrap();
    assert_eq!(found["response"]["Attribute"].as_array().unwrap().len(), 1);
    assert!(bench.get(&key, "/feeds/blocklist/text.json").await.is_none(), "only MISP's routes have these spellings");
    assert_eq!(bench.push(&key, "/events/add.json", layered()).await.0, StatusCode::FORBIDDEN);

    let plain = bench.pushed(&key, "/events/restSearch", json!({})).await;
    let detail = json!({ "includeSightingdb": true, "includeCorrelations": 1, "includeFeedCorrelations": 1 });
    assert_eq!(bench.pushed(&key, "/events/restSearch", detail).await, plain);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_pulls_notes_by_post_and_caches_hashes() {
    let bench = Bench::open().await;
    let mut event = layered();
    event["Note"] = [20, 21].map(|n| json!({ "uuid": uuid(n), "note": "Seen", "distribution": "3" })).into();
    bench.publish(event).await;
    let key = bench.account(AccountKind::Constituent, &["read only"]);

    let notes = bench.pushed(&key, "/analyst_data/index/Note", json!({ "uuid": [uuid(21)] })).await;
    assert_eq!((notes.as_array().unwrap().len(), &notes[0]["Note"]["uuid"]), (1, &json!(uuid(21))));

    let cache = async |key: &str, page: u8| {
        let request = json!({ "returnFormat": "cache", "includeEventUuid": 1, "page": page, "limit": 50_000 });
        bench.ask(key, "POST", "/attributes/restSearch.json", &request).await.1
    };
    assert_eq!(cache(&key, 1).await, format!("60c87033dd87b86455cdabf5ab1eaed8,{LAYERED}\n"));
    assert_eq!(cache(&key, 2).await, "");
    let cleared = bench.account(AccountKind::Person, &["need to know", "cleared"]);
    assert_eq!(cache(&cleared, 1).await.lines().count(), 3, "the hash of a TLP:RED value stays out");
}

#[tokio::test(flavor = "multi_thread")]
async fn thehive_exports_a_case_with_its_files_and_fetches_them() {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &["publishes", "need to know"]);
    let case = json!({ "Event": {
        "date": "2026-09-01", "threat_level_id": "2", "info": "Case 7", "published": false, "analysis": "0",
        "distribution": 0, "extends_uuid": null, "Tag": [{ "name": "tlp:amber" }],
        "Attribute": [{ "category": "Network activity", "type": "domain", "value": "c.example", "comment": null, "Tag": [] }],
    }});
    let read_only = bench.account(AccountKind::Organisation, &["publishes", "read only"]);
    assert_eq!(bench.call(&read_only, "POST", "/events", case.clone()).await.0, StatusCode::FORBIDDEN);
    assert_eq!(bench.call(&read_only, "POST", "/events", json!({ "limit": 5 })).await, (StatusCode::OK, json!([])));
    let (_, added) = bench.call(&key, "POST", "/events", case).await;
    let id = added["Event"]["id"].as_str().unwrap_or_else(|| panic!("{added}"));

    let target = format!("/events/upload_sample/{id}");
    let upload = async |name: &str, data: &str| {
        let files = json!([{ "filename": name, "data": data }]);
        let body = json!({ "request": { "category": "Payload delivery", "type": "malware-sample", "files": files } });
        bench.call(&key, "POST", &target, body).await.0.as_u16()
    };
    assert_eq!(tokio::join!(upload("a\".exe", "YWJj"), upload("b.exe", "ZGVm"), upload("c.exe", "!")), (200, 200, 400));

    let search = json!({ "request": { "timestamp": 0, "eventid": id } });
    let (_, found) = bench.call(&key, "POST", "/attributes/restSearch/json", search).await;
    let found = found["response"]["Attribute"].as_array().unwrap();
    assert_eq!(found.len(), 13);
    assert!(found.iter().any(|attribute| attribute["value"] == "a9993e364706816aba3e25717850c26c9cd0d89d"));
    let sample = found.iter().find(|one| one["value"] == "a\".exe|900150983cd24fb0d6963f7d28e17f72").unwrap();

    let target = format!("/attributes/download/{}", sample["id"].as_str().unwrap());
    let request = Request::get(&target).header("authorization", &key).body(Body::empty()).unwrap();
    let (parts, body) = bench.router.clone().oneshot(request).await.unwrap().into_parts();
    assert_eq!(header(&parts, "content-disposition"), "attachment; filename=\"a_.exe.zip\"");
    let archive = axum::body::to_bytes(body, 1 << 20).await.unwrap();
    assert!(archive.starts_with(b"PK\x03\x04") && archive[6] & 1 == 1, "an encrypted ZIP archive");
    assert!(bench.get(&bench.partner(), &target).await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn zeek_and_downloads_get_only_what_labels_allow() {
    let bench = Bench::open().await;
    let rows = [
        ("domain", "Evil[.]example", "PAP:GREEN"),
        ("url", "https://bad.example/gate", "PAP:GREEN"),
        ("ip-dst|port", "45.66.77.88|443", "PAP:GREEN"),
        ("ip-src", "45.66.78.0/24", "PAP:GREEN"),
        ("filename", "a\tb.exe", "PAP:GREEN"),
        ("ip-dst", "127.0.0.1", "PAP:GREEN"),
        ("domain", "watched.example", "PAP:AMBER"),
        ("domain", "red.example", "tlp:red"),
        ("attachment", "open.txt", "tlp:green"),
        ("attachment", "closed.txt", "tlp:amber"),
    ];
    let attribute = |(index, (kind, value, tag)): (usize, (&str, &str, &str))| {
        let data = if kind == "attachment" { "YWJj" } else { "" };
        json!({ "uuid": uuid(index), "type": kind, "value": value, "data": data, "to_ids": true, "Tag": [{ "name": tag }] })
    };
    let mut event = event(SECRET, "Sensors", "tlp:green");
    event["Tag"] = json!([{ "name": "tlp:green" }, { "name": "PAP:GREEN" }]);
    event["Attribute"] = rows.into_iter().enumerate().map(attribute).collect();
    bench.publish(event).await;

    let key = bench.account(AccountKind::Person, &["need to know", "cleared"]);
    let indicators = async |group: &str| {
        let (_, file) = bench.ask(&key, "GET", &format!("/attributes/bro/download/{group}"), &Value::Null).await;
        assert!(file.starts_with("#fields\tindicator\tindicator_type\t"), "{file}");
        assert!(file.lines().skip(1).all(|line| line.split('\t').count() == 7), "{file}");
        Vec::from_iter(file.lines().skip(1).map(|line| Vec::from_iter(line.split('\t').take(2)).join(" ")))
    };
    let expected = [
        "evil.example Intel::DOMAIN",
        "bad.example/gate Intel::URL",
        "45.66.77.88 Intel::ADDR",
        "45.66.78.0/24 Intel::SUBNET",
    ];
    assert_eq!(indicators("all").await, expected);
    assert_eq!(indicators("ip").await, expected[2..]);

    let key = bench.account(AccountKind::Constituent, &[]);
    let file = |index| format!("/attributes/download/{}", uuid(index));
    assert_eq!(bench.ask(&key, "GET", &file(8), &Value::Null).await.1, "abc");
    assert!(bench.get(&key, &file(9)).await.is_none() && bench.get(&key, &file(0)).await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_keeps_the_restriction_in_its_text() {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &["publishes"]);
    bench.call(&key, "POST", "/events", event(SECRET, "Files", "tlp:green")).await;

    // "abc", "TLP:RED", "Do not share this document." and "to=ann@school.example"
    let files = [
        ("open", "YWJj"),
        ("red", "VExQOlJFRA=="),
        ("unclear", "RG8gbm90IHNoYXJlIHRoaXMgZG9jdW1lbnQu"),
        ("log", "dG89YW5uQHNjaG9vbC5leGFtcGxl"),
    ];
    let files = json!({ "files": files.map(|(name, data)| json!({ "filename": name, "data": data })) });
    for (route, body) in [("upload_sample", files), ("publish", Value::Null)] {
        let (status, answer) = bench.call(&key, "POST", &format!("/events/{route}/{SECRET}"), body).await;
        assert_eq!(status, StatusCode::OK, "{answer}");
    }

    let reader = bench.account(AccountKind::Constituent, &[]);
    let found = bench.get(&reader, "/attributes/restSearch/type:malware-sample").await.unwrap();
    let values = Vec::from_iter(found["response"]["Attribute"].as_array().unwrap().iter().map(|one| &one["value"]));
    assert_eq!(values, ["open|900150983cd24fb0d6963f7d28e17f72"]);
}
