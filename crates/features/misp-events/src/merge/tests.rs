use serde_json::json;

use super::*;
use crate::tests::serve;

const STAMP: MergeContext = MergeContext { now: UnixSeconds(2_000), after: None, spare: ObjectUuid([5; 16]) };

fn uuid(n: u8) -> String {
    format!("0b1c2d3e-0000-4000-8000-0000000000{n:02}")
}

/// An event of an attribute with odd but valid tokens, an object, and an attribute for named persons only.
fn stored() -> String {
    let [event, plain, secret, object, inner] = [1, 2, 3, 4, 5].map(uuid);
    let plain =
        format!(r#"{{"uuid":"{plain}","timestamp":"900","type":"domain","value":"a.example","comment":"c2","y":1e2}}"#);
    let secret = format!(
        r#"{{"uuid":"{secret}","timestamp":"900","type":"domain","value":"secret.example","comment":"from a friend",
        "Tag":[{{"name":"tlp:red"}}]}}"#
    );
    let inner = format!(r#"{{"uuid":"{inner}","timestamp":"900","type":"md5","value":"m"}}"#);
    format!(
        r#"{{"Event":{{"uuid":"{event}","timestamp":"1000","info":"be\u0066ore","distribution":"3","x":1.0,
        "Orgc":{{"name":"CERT"}},"Tag":[{{"name":"tlp:amber"}}],"Attribute":[{plain},{secret}],
        "Object":[{{"uuid":"{object}","timestamp":"900","name":"file","Attribute":[{inner}]}}]}}}}"#
    )
}

/// The stored event as served to a reader without clearance.
fn shown() -> ServedEvent {
    let mut shown = serve(serde_json::from_str(&stored()).unwrap());
    shown.retain(|element| element.get("value").is_none_or(|value| value != "secret.example"));
    shown
}

fn merged(change: Json, sender: UpdateSender<'_>) -> (MergedEvent, Json) {
    let merged = merge(stored().as_bytes(), change.to_string().as_bytes(), sender, STAMP).unwrap();
    let document: Json = serde_json::from_slice(&merged.document).unwrap();
    (merged, document["Event"].clone())
}

/// PyMISP fetches an event, changes one attribute and sends all of it: edited parts come without their time.
#[test]
fn what_comes_back_as_it_was_shown_stays_as_it_was_written() {
    let mut change = json!({ "Event": shown().fields() });
    let event = change["Event"].as_object_mut().unwrap();
    event.remove("timestamp");
    event["info"] = json!("after");
    event["distribution"] = json!(0);
    let attribute = event["Attribute"][0].as_object_mut().unwrap();
    attribute.remove("timestamp");
    attribute["comment"] = json!("sinkholed");
    let (merged, after) = merged(change, UpdateSender::Client(&shown()));
    assert_eq!((merged.version.0, merged.title.as_str(), merged.is_published), (2_000, "after", true));
    let before: Json = serde_json::from_str(&stored()).unwrap();
    let mut expected = before["Event"].clone();
    expected["info"] = json!("after");
    expected["timestamp"] = json!("2000");
    expected["Attribute"][0]["comment"] = json!("sinkholed");
    expected["Attribute"][0]["timestamp"] = json!("2000");
    assert_eq!(after, expected);
    let text = String::from_utf8(merged.document).unwrap();
    assert!(text.contains(r#""x":1.0"#) && text.contains(r#""y":1e2"#), "{text}");
}

#[test]
fn elements_are_added_changed_and_deleted_by_uuid() {
    let change = json!({
        "Attribute": [
            { "type": "url", "value": "https://new.example/" },
            { "uuid": uuid(2), "deleted": true },
            { "uuid": uuid(7), "value": "once" },
            { "uuid": uuid(7), "value": "twice" },
        ],
        "Object": [{ "uuid": uuid(4), "timestamp": "0", "Attribute": [{ "uuid": uuid(5), "value": "n" }] }],
        "EventReport": [{ "name": "report" }],
    });
    let (merged, after) = merged(change, UpdateSender::Client(&shown()));
    assert!(!merged.is_published);
    let attributes = after["Attribute"].as_array().unwrap();
    let values: Vec<&str> = attributes.iter().map(|attribute| attribute["value"].as_str().unwrap()).collect();
    assert_eq!(values, ["a.example", "secret.example", "https://new.example/", "once"]);
    assert_eq!((&attributes[0]["deleted"], &attributes[0]["comment"]), (&json!(true), &json!("c2")));
    assert!(ObjectUuid::parse_hyphenated(attributes[2]["uuid"].as_str().unwrap()).is_ok());
    let object = &after["Object"][0];
    assert_eq!((&object["timestamp"], &object["Attribute"][0]["value"]), (&json!("900"), &json!("n")));
    assert!(after["EventReport"][0]["uuid"].is_string());
}

/// Removing a hidden element's label must not reveal its content.
#[test]
fn what_a_sender_does_not_see_is_replaced_as_a_whole() {
    let shown = shown();
    let change = json!({ "Attribute": [{ "uuid": uuid(3), "Tag": [{ "name": "tlp:red", "deleted": true }] }] });
    for sender in [UpdateSender::Client(&shown), UpdateSender::Server(&shown)] {
        let (_, after) = merged(change.clone(), sender);
        assert!(
            !after.to_string().contains("secret.example") && !after.to_string().contains("from a friend"),
            "{after}"
        );
    }
}

/// References to the hidden element are protected only by these labels.
#[test]
fn the_labels_of_what_a_sender_does_not_see_stay() {
    let change = json!({ "Attribute": [
        { "uuid": uuid(2) },
        { "uuid": uuid(3), "type": "text", "value": "x", "distribution": "0", "Tag": [{ "name": "tlp:red", "deleted": true }, { "name": "tlp:clear" }] },
    ] });
    let shown = shown();
    for sender in [UpdateSender::Client(&shown), UpdateSender::Server(&shown)] {
        let attribute = &merged(change.clone(), sender).1["Attribute"][1];
        assert_eq!((&attribute["value"], &attribute["distribution"]), (&json!("x"), &json!("0")));
        assert_eq!(attribute["Tag"], json!([{ "name": "tlp:red" }, { "name": "tlp:clear" }]));
    }
}

/// An object that only named persons see, with an attribute of which a note repeats the value.
#[test]
fn what_stands_in_a_hidden_object_stays_unless_it_is_sent() {
    let mut stored: Json = serde_json::from_str(&stored()).unwrap();
    let object = &mut stored["Event"]["Object"][0];
    object["distribution"] = json!("1");
    object["Attribute"][0]["Tag"] = json!([{ "name": "tlp:red" }]);
    let mut shown = serve(stored.clone());
    shown.retain(|element| element.get("name").is_none_or(|name| name != "file"));
    let change = |distribution: &str, attribute: Json| {
        let change = json!({ "Object": [{ "uuid": uuid(4), "name": "x", "distribution": distribution, "Attribute": [attribute] }] });
        let stored = stored.to_string();
        let change = change.to_string();
        let merged = merge(stored.as_bytes(), change.as_bytes(), UpdateSender::Client(&shown), STAMP).unwrap();
        serde_json::from_slice::<Json>(&merged.document).unwrap()["Event"]["Object"][0].clone()
    };
    let added = change("3", json!({ "type": "md5", "value": "n" }));
    assert_eq!((&added["distribution"], added["Attribute"].as_array().unwrap().len()), (&json!("1"), 2));
    assert_eq!(added["Attribute"][0], stored["Event"]["Object"][0]["Attribute"][0]);
    let changed = change("0", json!({ "uuid": uuid(5), "type": "md5", "value": "n" }));
    assert_eq!((&changed["distribution"], changed["Attribute"].as_array().unwrap().len()), (&json!("0"), 1));
    assert_eq!(
        (&changed["Attribute"][0]["value"], &changed["Attribute"][0]["Tag"]),
        (&json!("n"), &json!([{ "name": "tlp:red" }]))
    );
    assert_eq!(change("4", json!({}))["distribution"], "0");
}

#[test]
fn a_client_says_which_tags_come_and_go_and_a_server_which_there_are() {
    let names = |event: &Json| -> Vec<String> {
        event["Tag"].as_array().unwrap().iter().map(|tag| tag["name"].as_str().unwrap().to_owned()).collect()
    };
    let tag = |name: &str| json!({ "name": name });
    let check = |tags: Json, sender: UpdateSender<'_>, expected: &[&str]| {
        assert_eq!(names(&merged(json!({ "info": "x", "Tag": tags }), sender).1), expected);
    };
    let shown = shown();
    let client = UpdateSender::Client(&shown);
    check(json!([tag("a"), tag("a"), tag("tlp:amber")]), client, &["tlp:amber", "a"]);
    check(json!([{ "name": "tlp:amber", "deleted": true }, tag("tlp:green")]), client, &["tlp:green"]);
    check(json!([tag("tlp:green")]), UpdateSender::Server(&shown), &["tlp:green"]);
    assert_eq!(names(&merged(json!({ "info": "x" }), client).1), ["tlp:amber"]);
}

#[test]
fn what_a_server_omits_is_removed() {
    let mut stored: Json = serde_json::from_str(&stored()).unwrap();
    stored["Event"]["SharingGroup"] = json!({ "uuid": uuid(9) });
    stored["Event"]["Note"] = json!([{ "uuid": uuid(8), "note": "pushed by itself" }]);
    stored["Event"]["Attribute"][0]["Tag"] = json!([{ "name": "PAP:RED" }]);
    let change =
        json!({ "timestamp": "1500", "Attribute": [{ "uuid": uuid(2), "timestamp": "900", "value": "a.example" }] });
    let shown = serve(stored.clone());
    let stored = stored.to_string();
    let change = change.to_string();
    let merged = merge(stored.as_bytes(), change.as_bytes(), UpdateSender::Server(&shown), STAMP).unwrap();
    let after = &serde_json::from_slice::<Json>(&merged.document).unwrap()["Event"];
    assert!(["Tag", "Object", "SharingGroup"].iter().all(|key| after.get(key).is_none()), "{after}");
    assert_eq!((after["Attribute"].as_array().unwrap().len(), after["Attribute"][0].get("Tag")), (1, None));
    assert_eq!(after["Note"][0]["uuid"], uuid(8));
}

#[test]
fn a_server_lifts_a_label_by_sending_a_newer_element() {
    let change = json!({ "Attribute": [{ "uuid": uuid(3), "timestamp": "1400", "value": "public.example" }] });
    let (_, after) = merged(change.clone(), UpdateSender::Server(&shown()));
    assert_eq!(after["Attribute"], change["Attribute"]);
}

#[test]
fn a_server_changes_what_is_newer_there_and_nothing_else() {
    let change = json!({ "Event": {
        "uuid": uuid(1), "timestamp": "1500", "info": "pushed", "distribution": "1", "published": true, "Orgc": { "name": "Mallory" },
        "Attribute": [
            { "uuid": uuid(2), "timestamp": "899", "value": "older.example" },
            { "uuid": uuid(3), "timestamp": "1400", "value": "newer.example" },
        ],
    }});
    let (merged, after) = merged(change, UpdateSender::Server(&shown()));
    assert_eq!((merged.version.0, merged.is_published), (1_500, true));
    assert_eq!((&after["distribution"], &after["Orgc"]["name"]), (&json!("1"), &json!("CERT")));
    assert_eq!(
        (&after["Attribute"][0]["value"], &after["Attribute"][1]["value"]),
        (&json!("a.example"), &json!("newer.example"))
    );
    assert_eq!(after["Attribute"][1]["timestamp"], "1400");
}

#[test]
fn the_next_version_is_above_what_others_have() {
    let stamp = MergeContext { after: Some(ObjectVersion(9_000)), ..STAMP };
    let change = merge(stored().as_bytes(), br#"{"info":"x"}"#, UpdateSender::Server(&shown()), stamp).unwrap();
    assert_eq!(change.version.0, 9_001);
    // A future timestamp is clamped to the current time.
    let change =
        merge(stored().as_bytes(), br#"{"info":"x","timestamp":"99999999999"}"#, UpdateSender::Server(&shown()), STAMP)
            .unwrap();
    assert_eq!(change.version.0, 2_000);
}

#[test]
fn what_is_older_or_no_event_changes_nothing() {
    let refused = |change: &str| {
        merge(stored().as_bytes(), change.as_bytes(), UpdateSender::Server(&shown()), STAMP).unwrap_err()
    };
    for old in [r#"{"timestamp":"1000"}"#, r#"{"Event":{"timestamp":999}}"#] {
        assert_eq!(refused(old), MergeError::NotNewer);
    }
    for wrong in ["", "[]", "7", r#"{"Event":[]}"#, r#"{"info":1,"info":2}"#, r#"{"info":"\ud800"}"#, &"[".repeat(100)]
    {
        assert!(matches!(refused(wrong), MergeError::Unreadable(_)), "{wrong}");
    }
}

/// A server pushes the whole event for one edit. Only elements with the same bytes stay out of the next version's patch.
#[test]
fn a_push_keeps_the_bytes_of_unchanged_elements() {
    let [event, plain, object, inner, report] = [1, 2, 3, 4, 5].map(uuid);
    let attribute = |uuid| format!(r#"{{"uuid":"{uuid}","type":"domain","timestamp":"900","value":"a.example"}}"#);
    let [plain, inner] = [plain, inner].map(attribute);
    let object = format!(r#"{{"uuid":"{object}","name":"domain-ip","timestamp":"900","Attribute":[{inner}]}}"#);
    let report = format!(r#"{{"uuid":"{report}","name":"report","timestamp":"900","content":"text"}}"#);
    let lists = format!(r#""Attribute":[{plain}],"Object":[{object}],"EventReport":[{report}]"#);
    let [before, pushed] = [1_000, 1_500].map(|time| {
        let head =
            format!(r#""uuid":"{event}","info":"at {time}","timestamp":"{time}","Tag":[{{"name":"tlp:green"}}]"#);
        format!(r#"{{"Event":{{{head},{lists}}}}}"#)
    });
    let shown = serve(serde_json::from_str(&before).unwrap());
    let merged = merge(before.as_bytes(), pushed.as_bytes(), UpdateSender::Server(&shown), STAMP).unwrap();
    assert_eq!(String::from_utf8(merged.document).unwrap(), pushed);
}

#[test]
fn a_label_that_an_attribute_inherits_is_not_stored_when_it_comes_back() {
    let mut stored: Json = serde_json::from_str(&stored()).unwrap();
    stored["Event"]["Object"][0]["Tag"] = json!([{ "name": "tlp:amber+strict" }]);
    let shown = serve(stored.clone());

    let mut change = json!(shown.fields());
    change.as_object_mut().unwrap().remove("timestamp");
    let attribute = change["Object"][0]["Attribute"][0].as_object_mut().unwrap();
    assert_eq!(attribute["Tag"][0]["name"], "tlp:amber+strict");
    attribute.remove("timestamp");
    attribute["comment"] = json!("sinkholed");

    let sender = UpdateSender::Client(&shown);
    let merged = merge(stored.to_string().as_bytes(), change.to_string().as_bytes(), sender, STAMP).unwrap();
    let after: Json = serde_json::from_slice(&merged.document).unwrap();
    let attribute = &after["Event"]["Object"][0]["Attribute"][0];
    assert_eq!((&attribute["comment"], attribute.get("Tag")), (&json!("sinkholed"), None));
}

/// Merges `change` into a `document` that is not packed.
pub(crate) fn merge(
    document: &[u8],
    change: &[u8],
    sender: UpdateSender<'_>,
    context: MergeContext,
) -> Result<MergedEvent, MergeError> {
    let (merged, out) = merge_update_if_newer(document, change, sender, None, context)?;
    Ok(MergedEvent { document: out.finish(), ..merged })
}
