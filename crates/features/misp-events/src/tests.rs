mod large_memory;
mod portions;

use std::path::PathBuf;

use cresset_interop::misp::MispFormat;
use cresset_interop::misp::served::{EventPortions, Organisation, ServedEvent, ServerContext, tag_names};
use cresset_interop::{Format, ParsedObject};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::view::{VerifiedView, verify};
use cresset_protocol::suite::Suite;
use serde_json::{Value, json};

use super::*;

/// A recipient's view of an event.
pub(crate) fn view_of(parsed: &ParsedObject, keep: &dyn Fn(&Unit) -> bool) -> VerifiedView {
    let object = &parsed.object;
    let tree = AttributeTree::build(object, AttributeSeed::new([1; 32])).unwrap();
    let published = PublishedObject::new(object, &tree);
    let share = PublishShare::new(Suite::Hybrid2026, published, object.strictest_marking());
    let payload = tree.view(&|_, unit| keep(unit)).unwrap().to_bytes();
    verify(&payload, &share).unwrap()
}

fn with_context<T>(take: impl FnOnce(ServerContext<'_>) -> T) -> T {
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

/// Every event of the shared corpus, with its file.
fn corpus() -> Vec<(PathBuf, ParsedObject)> {
    let files =
        cresset_test_support::find_test_data("corpus/misp").map(|corpus| cresset_test_support::files_under(&corpus));
    let events = |path: PathBuf| {
        let parsed = MispFormat.parse_all(&std::fs::read(&path).unwrap());
        parsed.into_iter().flatten().map(move |parsed| (path.clone(), parsed))
    };
    files.into_iter().flatten().flat_map(events).collect()
}
