use cresset_interop::misp::served::EventName;
use serde_json::json;

use super::*;
use crate::merge::tests::merge;
use crate::merge::{MergeContext, UpdateSender};
use crate::tests::serve;

const NOW: UnixSeconds = UnixSeconds(2_000);
const SPARE: ObjectUuid = ObjectUuid([5; 16]);

fn uuid(n: u8) -> String {
    format!("{n:02}1c2d3e-0000-4000-8000-000000000000")
}

fn stored() -> serde_json::Value {
    json!({ "Event": {
        "uuid": uuid(1), "timestamp": "1000", "info": "x", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [{ "uuid": uuid(2), "timestamp": "900", "type": "domain", "value": "a.example" }],
        "Object": [{ "uuid": uuid(3), "timestamp": "900", "name": "file", "Attribute": [{ "uuid": uuid(4), "timestamp": "900", "value": "m" }] }],
    }})
}

fn after(change: &[u8]) -> serde_json::Value {
    let stamp = MergeContext { now: NOW, after: None, spare: SPARE };
    let shown = serve(stored());
    let merged = merge(stored().to_string().as_bytes(), change, UpdateSender::Client(&shown), stamp).unwrap();
    serde_json::from_slice(&merged.document).unwrap()
}

fn edited(n: u8, edit: ElementEdit<'_>) -> serde_json::Value {
    let shown = serve(stored());
    let by_uuid = EventName::parse(&uuid(n)).unwrap();
    let by_number =
        EventName::Number(cresset_interop::misp::served::number_of(&ObjectUuid::parse_hyphenated(&uuid(n)).unwrap()));
    let change = shown.element(by_uuid).unwrap().change(edit).unwrap();
    assert_eq!(shown.element(by_number).unwrap().change(edit).unwrap(), change);
    after(&change)
}

#[test]
fn each_element_is_changed_where_it_stands() {
    let tag = ElementEdit::Tag { name: "a \"b\"", is_local: true };
    assert_eq!(edited(1, tag)["Event"]["Tag"][1], json!({ "name": "a \"b\"", "local": true }));
    assert_eq!(edited(2, tag)["Event"]["Attribute"][0]["Tag"][0]["name"], "a \"b\"");
    assert_eq!(edited(1, ElementEdit::Untag("tlp:green"))["Event"]["Tag"], json!([]));
    assert_eq!(edited(2, ElementEdit::Delete)["Event"]["Attribute"][0]["deleted"], true);
    let inner = edited(4, ElementEdit::Fields(br#"{"Attribute":{"value":"n","uuid":"other"}}"#));
    let object = &inner["Event"]["Object"][0];
    assert_eq!((&object["timestamp"], &object["Attribute"][0]["value"]), (&json!("900"), &json!("n")));
    assert_eq!(object["Attribute"][0]["uuid"], json!(uuid(4)));
}

#[test]
fn what_is_not_there_has_no_place() {
    let shown = serve(stored());
    assert!(shown.element(EventName::parse(&uuid(9)).unwrap()).is_none());
    let event = shown.element(EventName::parse(&uuid(1)).unwrap()).unwrap();
    assert!(event.has_tag("tlp:green") && !event.has_tag("tlp") && event.list().is_none());
    for wrong in ["", "[]", "7", "{"] {
        assert!(event.change(ElementEdit::Fields(wrong.as_bytes())).is_err(), "{wrong}");
    }
}

#[test]
fn new_elements_come_alone_or_together() {
    let read = |body: &str, list: ElementList| ElementAddition::of_kind(body.as_bytes(), list.kind(), SPARE, NOW);
    for (body, count) in [
        (r#"{"type":"url","value":"u"}"#, 1),
        (r#"{"Attribute":{"type":"url","value":"u"}}"#, 1),
        (r#"[{"value":"u"},{"value":"v"}]"#, 2),
    ] {
        let ElementAddition { uuids, change } = read(body, ElementList::Attributes).unwrap();
        let attributes = &after(&change)["Event"]["Attribute"];
        assert_eq!((uuids.len(), attributes.as_array().unwrap().len()), (count, 1 + count), "{body}");
        assert_eq!(attributes[1]["uuid"], json!(uuids[0].hyphenated()));
    }
    let object = read(r#"{"name":"file","Attribute":[{"value":"u"}]}"#, ElementList::Objects).unwrap();
    assert_eq!(after(&object.change)["Event"]["Object"][1]["Attribute"][0]["value"], "u");
    for wrong in ["", "7", "[]", "[7]", r#"{"uuid":"../x"}"#] {
        assert!(read(wrong, ElementList::Attributes).is_err(), "{wrong}");
    }
}
