use std::path::{Path, PathBuf};

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::view::{VerifiedView, verify};
use cresset_protocol::suite::Suite;
use serde_json::{Value, json};

use super::*;
use crate::formats::misp::MispFormat;
use crate::{Format, ParsedObject};

/// A recipient's view of an event.
pub(crate) fn view_of(parsed: &ParsedObject, keep: &dyn Fn(&Unit) -> bool) -> VerifiedView {
    let object = &parsed.object;
    let tree = AttributeTree::build(object, AttributeSeed::new([1; 32])).unwrap();
    let published = PublishedObject::new(object, &tree);
    let share = PublishShare::new(Suite::Hybrid2026, published, object.strictest_marking());
    let payload = tree.view(&|_, unit| keep(unit)).unwrap().to_bytes();
    verify(&payload, &share).unwrap()
}

pub(super) fn with_context<T>(take: impl FnOnce(ServerContext<'_>) -> T) -> T {
    let host = Organisation { uuid: ObjectUuid([7; 16]), name: "AT hub.at.example".to_owned() };
    let creator = Organisation { uuid: ObjectUuid([8; 16]), name: "EE hub.ee.example".to_owned() };
    take(ServerContext { host: &host, creator: &creator, published: UnixSeconds(1_795_000_000) })
}

fn served(parsed: &ParsedObject) -> ServedEvent {
    let portions = with_context(|context| EventPortions::new(view_of(parsed, &|_| true), context)).unwrap();
    ServedEvent::joined(portions.iter()).unwrap().unwrap()
}

pub(crate) fn serve(event: Value) -> ServedEvent {
    served(&MispFormat.parse_one(event.to_string().as_bytes()).unwrap())
}

fn layered() -> ServedEvent {
    let tagged = |value: &str, label: &str| json!({ "type": "domain", "value": value, "Tag": [{ "name": label }] });
    serve(json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1795302750", "info": "Layers", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [
            { "uuid": "0b1c2d3e-0000-4000-8000-000000000002", "type": "ip-dst", "category": "Network activity", "value": "192.0.2.1", "to_ids": true },
            tagged("nameless.example", "tlp:amber"),
            { "uuid": "0b1c2d3e-0000-4000-8000-000000000003", "type": "domain", "value": "gone.example", "deleted": "1" },
        ],
        "Object": [{
            "uuid": "0b1c2d3e-0000-4000-8000-000000000004", "name": "domain-ip", "Tag": [{ "name": "tlp:amber" }],
            "Attribute": [{
                "uuid": "0b1c2d3e-0000-4000-8000-000000000005", "type": "domain|ip", "value": "a.example|192.0.2.2",
                "object_relation": "ip",
            }],
        }],
    }}))
}

#[test]
fn an_event_is_completed_for_clients_that_know_servers_only() {
    let event = layered();
    let fields = event.fields();
    let text = |key: &str| fields[key].as_str().unwrap();
    assert_eq!((text("date"), text("attribute_count"), text("publish_timestamp")), ("2026-11-21", "3", "1795000000"));
    assert_eq!(
        (&fields["Orgc"]["name"], &fields["Org"]["name"]),
        (&json!("EE hub.ee.example"), &json!("AT hub.at.example"))
    );
    assert_eq!((&fields["published"], &fields["locked"]), (&json!(true), &json!(true)));
    for (object, attribute) in event.attributes() {
        assert_eq!(attribute["event_id"], fields["id"]);
        let object_id = object.map_or(json!("0"), |object| object["id"].clone());
        assert_eq!(attribute["object_id"], object_id);
        assert!(uuid_of(attribute).is_some());
    }
}

/// A pulling MISP server lowers the distribution by one hop.
#[test]
fn nothing_may_go_further_than_its_marking() {
    let event = layered();
    let distributions: Vec<&str> =
        event.attributes().map(|(_, attribute)| attribute["distribution"].as_str().unwrap()).collect();
    // TLP:GREEN attributes inherit from the event, and an object's attributes inherit from the object.
    assert_eq!((event.fields()["distribution"].as_str().unwrap(), distributions), ("2", vec!["5", "0", "5", "5"]));
    assert_eq!(event.objects().next().unwrap()["distribution"], "0");
    let limited = |fields: Value| {
        let mut event = json!({ "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "x" });
        event.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let served = serve(json!({ "Event": event }));
        let tags =
            served.fields()["Tag"].as_array().unwrap().iter().map(|tag| tag["name"].as_str().unwrap().to_owned());
        (served.fields()["distribution"].as_str().unwrap().to_owned(), tags.collect::<Vec<_>>())
    };
    let expected = |level: &str, tags: &[&str]| (level.to_owned(), tags.iter().map(|tag| (*tag).to_owned()).collect());
    // Without a TLP label, the default is written explicitly.
    assert_eq!(limited(json!({})), expected("0", &["tlp:amber+strict"]));
    assert_eq!(limited(json!({ "Tag": [{ "name": "tlp:white" }] })), expected("3", &["tlp:white"]));
    let group = json!({ "uuid": "11111111-1111-1111-1111-111111111111", "name": "g" });
    let in_group = json!({ "distribution": "4", "SharingGroup": group, "Tag": [{ "name": "tlp:green" }] });
    assert_eq!(limited(in_group), expected("0", &["tlp:green"]));
}

#[test]
fn no_wider_tag_stands_alone_on_an_attribute() {
    let served_tags = |of_object: &str, own: &str| {
        let event = serve(json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "x",
            "Tag": [{ "name": "tlp:amber" }, { "name": "PAP:GREEN" }],
            "Object": [{
                "uuid": "0b1c2d3e-0000-4000-8000-000000000002", "name": "domain-ip", "Tag": [{ "name": of_object }],
                "Attribute": [{
                    "uuid": "0b1c2d3e-0000-4000-8000-000000000003", "type": "domain", "value": "a.example",
                    "Tag": [{ "name": own }],
                }],
            }],
        }}));
        let (_, attribute) = event.attributes().next().unwrap();
        Vec::from_iter(tag_names(attribute)).join(" ")
    };

    assert_eq!(served_tags("c2", "c2"), "c2");
    assert_eq!(served_tags("c2", "tlp:clear"), "tlp:clear tlp:amber");
    assert_eq!(served_tags("PAP:AMBER", "c2"), "c2 tlp:amber PAP:AMBER");
}

/// Fields that the server sets. All other fields must be preserved.
const SERVER_FIELDS: [&str; 18] = [
    "id",
    "referenced_id",
    "event_id",
    "object_id",
    "org_id",
    "orgc_id",
    "Org",
    "Orgc",
    "distribution",
    "sharing_group_id",
    "SharingGroup",
    "published",
    "publish_timestamp",
    "attribute_count",
    "locked",
    "Tag",
    "timestamp",
    "uuid",
];

#[test]
fn every_event_of_the_corpus_keeps_what_it_says() {
    let mut events = 0;
    let mut attributes = 0;
    for (path, parsed) in corpus() {
        let whole: Value = serde_json::from_slice(&rebuilt(&parsed)).unwrap();
        let event = served(&parsed);
        assert_kept(whole.get("Event").unwrap_or(&whole), &Value::Object(event.fields().clone()), &path);
        attributes += event.attributes().count();
        events += 1;
    }
    println!("{events} events, {attributes} attributes");
    // All that `tests/misp.rs` parses; the other files of the corpus are refused there, each with its reason.
    assert!([0, 28].contains(&events), "{events}");
}

/// Every event of the shared corpus, with its file.
pub(super) fn corpus() -> Vec<(PathBuf, ParsedObject)> {
    let files =
        cresset_test_support::find_test_data("corpus/misp").map(|corpus| cresset_test_support::files_under(&corpus));
    let events = |path: PathBuf| {
        let parsed = MispFormat.parse_all(&std::fs::read(&path).unwrap());
        parsed.into_iter().flatten().map(move |parsed| (path.clone(), parsed))
    };
    files.into_iter().flatten().flat_map(events).collect()
}

fn rebuilt(parsed: &ParsedObject) -> Vec<u8> {
    let mut document = crate::values::json::DocumentBuilder::default();
    for unit in parsed.object.units.iter() {
        for attribute in &unit.attributes {
            document.insert(&attribute.path, &attribute.value).unwrap();
        }
    }
    document.finish().unwrap()
}

fn assert_kept(before: &Value, after: &Value, path: &Path) {
    match (before, after) {
        (Value::Object(before), Value::Object(after)) => {
            for (key, value) in before.iter().filter(|(key, _)| !SERVER_FIELDS.contains(&key.as_str())) {
                let original = after.get(conform::ORIGINAL).and_then(|originals| originals.get(key));
                let kept = original.or(after.get(key)).unwrap_or_else(|| panic!("{}: `{key}` is gone", path.display()));
                assert_kept(value, kept, path);
            }
        }
        (Value::Array(before), Value::Array(after)) => {
            assert_eq!(before.len(), after.len(), "{}", path.display());
            before.iter().zip(after).for_each(|(before, after)| assert_kept(before, after, path));
        }
        // The same meaning in the JSON type that MISP uses.
        (Value::Number(number), Value::String(text)) => assert_eq!(number.to_string(), *text, "{}", path.display()),
        (_, Value::Bool(flag)) => assert_eq!(is_true(Some(before)), *flag, "{}", path.display()),
        (Value::Null, Value::String(text)) => assert_eq!(text, "", "{}", path.display()),
        _ => assert_eq!(before, after, "{}", path.display()),
    }
}
