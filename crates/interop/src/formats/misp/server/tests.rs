use std::path::{Path, PathBuf};

use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::view::{VerifiedView, verify};
use cresset_protocol::suite::Suite;
use serde_json::json;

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
        assert!(fields::uuid_of(attribute).is_some());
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
fn the_index_tells_what_searches_and_servers_look_at() {
    let entry = IndexEntry::from(&layered());
    assert_eq!(entry.full()["EventTag"][0]["Tag"]["name"], "tlp:green");
    assert!(entry.full().get("Attribute").is_none() && entry.full()["attribute_count"] == "3");
    let minimal = entry.minimal();
    assert_eq!((&minimal["timestamp"], &minimal["published"]), (&json!("1795302750"), &json!(true)));
    assert_eq!(
        entry.attribute_tags().iter().map(|((name, _), uses)| (name.as_str(), *uses)).collect::<Vec<_>>(),
        [("tlp:amber", 2)]
    );
}

#[test]
fn an_attribute_has_the_labels_of_its_object_in_json_csv_and_filters() {
    let event = layered();
    let (object, attribute) = event.attributes().last().unwrap();
    assert_eq!(Vec::from_iter(tag_names(attribute)), ["tlp:amber"]);

    let columns = CsvColumns::new(Some(&json!("attribute_tag")), false);
    assert_eq!(columns.row(event.fields(), object, attribute), "tlp:amber\n");

    let asked = json!({ "tags": ["!tlp:amber"] });
    let criteria = SearchCriteria::read(asked.as_object().unwrap(), RestSearchScope::Attributes, 0).unwrap();
    assert!(!criteria.accept_attribute(&event, object, attribute));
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

#[test]
fn a_search_finds_what_it_asks_for() {
    let event = layered();
    let entry = IndexEntry::from(&event);
    let found = |scope: RestSearchScope, asked: Value| {
        let criteria = SearchCriteria::read(asked.as_object().unwrap(), scope, 1_795_400_000).unwrap();
        let attributes = || {
            event
                .attributes()
                .filter(|(object, attribute)| criteria.accept_attribute(&event, *object, attribute))
                .count()
        };
        match (criteria.may_hold(&entry) && criteria.accept_event(&event), scope) {
            (false, _) => 0,
            (true, RestSearchScope::Events) => 1,
            (true, _) => attributes(),
        }
    };
    let events = |asked: Value| found(RestSearchScope::Events, asked);
    let attributes = |asked: Value| found(RestSearchScope::Attributes, asked);
    assert_eq!(events(json!({})), 1);
    assert_eq!(
        (attributes(json!({})), attributes(json!({"deleted": 1})), attributes(json!({"deleted": [0, 1]}))),
        (3, 1, 4)
    );
    for hit in [
        json!({"value": "A.example"}),
        json!({"value": ["x", "192.0.2.%"]}),
        json!({"type": "ip-dst", "to_ids": 1}),
        json!({"uuid": "0b1c2d3e-0000-4000-8000-000000000001"}),
        json!({"eventid": "0b1c2d3e-0000-4000-8000-000000000001"}),
        json!({"eventinfo": "layer", "from": "2026-11-21", "to": "2026-11-21"}),
        json!({"tags": "tlp:amber"}),
        json!({"event_tags": {"OR": ["tlp:green"], "NOT": ["tlp:red"]}}),
        json!({"timestamp": "2d", "published": 1}),
        json!({"last": ["2026-11-01", 1_795_100_000]}),
        json!({"searchall": "nameless"}),
        json!({"org": "EE hub.ee.example", "threat_level_id": [4]}),
    ] {
        assert_eq!(events(hit.clone()), 1, "{hit}");
    }
    for miss in [
        json!({"value": "gone.example"}),
        json!({"value": "192.0.2.1", "to_ids": 0}),
        json!({"eventinfo": "layer", "to": "2026-11-20"}),
        json!({"tags": "!tlp:green"}),
        json!({"event_tags": "tlp:amber"}),
        json!({"timestamp": "1h"}),
        json!({"published": false}),
        json!({"uuid": "0b1c2d3e-0000-4000-8000-00000000000f"}),
    ] {
        assert_eq!(events(miss.clone()), 0, "{miss}");
    }
}

#[test]
fn what_cannot_be_searched_is_refused() {
    let read = |asked: Value| SearchCriteria::read(asked.as_object().unwrap(), RestSearchScope::Events, 0).err();
    assert_eq!(read(json!({"sharinggroup": 1})), Some(CriteriaError::Unsupported("sharinggroup")));
    assert_eq!(read(json!({"enforceWarninglist": 0, "excludeDecayed": false, "sharinggroup": null})), None);
    assert_eq!(read(json!({"timestamp": "soon"})), Some(CriteriaError::Time("timestamp".to_owned())));
    assert_eq!(read(json!({"limit": "many"})), Some(CriteriaError::Number("limit")));
    let page = SearchCriteria::read(json!({"limit": 10, "page": "3"}).as_object().unwrap(), RestSearchScope::Events, 0)
        .unwrap()
        .page;
    assert_eq!((page.skipped(), page.taken()), (20, 10));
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
