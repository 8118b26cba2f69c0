use std::io::Write;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

use super::*;
use crate::formats::misp::served::Organisation;
use crate::formats::misp::served::tests::serve;
use crate::formats::stix::object_markings::SELECTORS_MAX;
use crate::formats::stix::read_labels;

const EVENT: &str = "0b1c2d3e-0000-4000-8000-000000000001";

fn uuid(number: usize) -> String {
    format!("0b1c2d3e-0000-4000-8000-0000000001{number:02}")
}

fn attribute(number: usize, (type_name, value): (&str, &str), more: Value) -> Value {
    let mut attribute = json!({ "uuid": uuid(number), "type": type_name, "value": value, "category": "Other" });
    attribute.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    attribute
}

fn event(more: Value) -> ServedEvent {
    let mut event = json!({
        "uuid": EVENT, "timestamp": "1795302750", "info": "Title", "Tag": [{ "name": "tlp:green" }],
        "Orgc": { "uuid": "0b1c2d3e-0000-4000-8000-00000000000c", "name": "CERT Example" },
    });
    event.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serve(json!({ "Event": event }))
}

fn only<'c>(converted: &'c ConvertedResults, type_name: &str) -> &'c Value {
    let mut of_type = converted.results[0].iter().filter(|object| object["type"] == type_name);
    let first = of_type.next().unwrap_or_else(|| panic!("no {type_name} in {converted:?}"));
    assert_eq!(of_type.next(), None);
    first
}

fn bundle(results: Vec<ConvertedResults>) -> String {
    let mut shared = SharedStixObjects::default();
    let mut objects = Vec::new();
    for converted in results {
        objects.extend(converted.results.iter().flatten().map(Value::to_string));
        converted.shared.into_iter().for_each(|object| shared.add(object));
    }
    let mut text = Vec::new();
    let mut bundle = BundleWriter::new(&mut text);
    write!(bundle, "{BUNDLE_BEGINNING}{}", objects.join(",")).unwrap();
    bundle.finish(shared, &Organisation { uuid: ObjectUuid([7; 16]), name: "AT hub.at.example".into() }).unwrap();
    String::from_utf8(text).unwrap()
}

/// The TLP that a reader of the bundle derives for an object.
fn tlp_of(converted: &ConvertedResults, object: &Value) -> Tlp {
    let read = read_labels(bundle(vec![converted.clone()]).as_bytes()).unwrap();
    read.elements.iter().find(|element| object["id"] == element.name.as_str()).unwrap().marking.tlp
}

#[test]
fn each_attribute_becomes_what_stix_has_for_it() {
    let for_detection = json!({ "to_ids": true, "comment": "seen", "first_seen": "2026-11-01T00:00:00+00:00" });
    let event = event(json!({
        "Attribute": [
            attribute(1, ("domain", "evil.example"), for_detection),
            attribute(2, ("domain", "known.example"), json!({ "last_seen": "2026-12-01T00:00:00+00:00" })),
            attribute(3, ("text", "some words"), json!({ "to_ids": true, "comment": "seen" })),
        ],
        "Object": [{ "uuid": uuid(4), "name": "rules", "Attribute": [
            attribute(5, ("yara", "rule a { condition: true }"), json!({ "to_ids": "1", "object_relation": "yara", "deleted": true })),
        ] }],
    }));
    let converted = convert_event(&event);
    let indicators: Vec<&Value> = converted.results[0].iter().filter(|object| object["type"] == "indicator").collect();
    assert_eq!(indicators[0]["id"], format!("indicator--{}", uuid(1)));
    assert_eq!(indicators[0]["pattern"], "[domain-name:value = 'evil.example']");
    assert_eq!(
        (&indicators[0]["valid_from"], &indicators[0]["description"]),
        (&json!("2026-11-01T00:00:00.000Z"), &json!("seen"))
    );
    assert_eq!((&indicators[1]["pattern_type"], &indicators[1]["revoked"]), (&json!("yara"), &json!(true)));
    assert_eq!(
        indicators[1]["labels"],
        json!(["misp:type=\"yara\"", "misp:category=\"Other\"", "misp:object_relation=\"yara\""])
    );
    let seen = only(&converted, "observed-data");
    let name = only(&converted, "domain-name");
    assert_eq!((&seen["object_refs"][0], &name["value"]), (&name["id"], &json!("known.example")));
    assert_eq!(
        (&seen["first_observed"], &seen["last_observed"]),
        (&json!("2026-11-21T23:12:30.000Z"), &json!("2026-12-01T00:00:00.000Z"))
    );
    let other = only(&converted, "x-misp-attribute");
    assert_eq!((&other["x_misp_value"], &other["x_misp_comment"]), (&json!("some words"), &json!("seen")));
    let report = only(&converted, "report");
    let grouping = only(&converted, "grouping");
    assert_eq!((&report["id"], &report["name"]), (&json!(format!("report--{EVENT}")), &json!("Title")));
    assert_eq!(report["object_refs"].as_array().unwrap().len(), 6);
    assert_eq!(grouping["object_refs"], json!([indicators[1]["id"]]));
    assert!(converted.results[0].iter().all(|object| object["type"] != "note"), "{converted:?}");
}

/// Reading the bundle back gives the markings of the event's units.
#[test]
fn nothing_is_marked_wider_than_its_unit() {
    let group = json!({ "distribution": "4", "SharingGroup": { "uuid": "11111111-1111-1111-1111-111111111111" } });
    let tagged = |tag: &str| json!({ "Tag": [{ "name": tag }] });
    let event = event(json!({ "Attribute": [
        attribute(1, ("domain", "a.example"), tagged("tlp:clear")),
        attribute(2, ("domain", "b.example"), tagged("tlp:amber")),
        attribute(3, ("text", "c"), tagged("tlp:red")),
        attribute(4, ("text", "d"), group),
    ] }));
    let read = read_labels(bundle(vec![convert_event(&event)]).as_bytes()).unwrap();
    assert_eq!(read.warnings, []);
    let tlp = |name: &str| read.elements.iter().find(|element| element.name == name).map(|element| element.marking.tlp);
    let report = format!("report--{EVENT}");
    assert_eq!(tlp(&report), Some(Tlp::Green));
    for (number, type_name, expected) in [
        (1, "observed-data", Tlp::Green),
        (2, "observed-data", Tlp::Amber),
        (3, "x-misp-attribute", Tlp::Red),
        // STIX cannot express a sharing group, so the object is limited to its recipient.
        (4, "x-misp-attribute", Tlp::AmberStrict),
    ] {
        assert_eq!(tlp(&format!("{type_name}--{}", uuid(number))), Some(expected), "{number}");
    }
    // Observables follow their observation.
    let references: Vec<Option<Tlp>> = (0..6).map(|n| tlp(&format!("{report} object_refs.[{n}]"))).collect();
    let [amber, red, strict] = [Tlp::Amber, Tlp::Red, Tlp::AmberStrict].map(Some);
    assert_eq!(references, [None, None, amber, amber, red, strict]);
}

#[test]
fn a_report_with_too_many_strict_references_is_as_strict() {
    let strict =
        |number: usize| json!({ "type": "text", "value": number.to_string(), "Tag": [{ "name": "tlp:amber" }] });
    let event = event(json!({ "Attribute": (0..=SELECTORS_MAX).map(strict).collect::<Vec<_>>() }));
    let converted = convert_event(&event);
    let report = only(&converted, "report");
    assert_eq!(report.get("granular_markings"), None);
    assert_eq!(tlp_of(&converted, report), Tlp::Amber);
}

#[test]
fn what_stix_has_no_place_for_is_named_to_those_who_may_know_of_it() {
    let report = json!([{ "uuid": uuid(9), "name": "r", "content": "c", "Tag": [{ "name": "tlp:amber" }] }]);
    let converted = convert_event(&event(json!({ "EventReport": report })));
    let note = only(&converted, "note");
    assert_eq!(note["content"], "STIX cannot express: event reports.");
    assert_eq!(tlp_of(&converted, note), Tlp::Amber);
    // An event without content refers to its creator.
    assert_eq!(only(&converted, "report")["object_refs"], json!(["identity--0b1c2d3e-0000-4000-8000-00000000000c"]));
}

#[test]
fn tags_of_the_house_and_labels_stay_out() {
    let tags = json!([{ "name": "tlp:green" }, { "name": "case:4711", "local": true }, { "name": "a:b=\"c\"" }]);
    let converted = convert_event(&event(json!({ "Tag": tags })));
    assert_eq!(only(&converted, "report")["labels"], json!(["a:b=\"c\""]));
}

#[test]
fn what_two_results_share_is_in_a_bundle_once_and_under_both_markings() {
    let results = || {
        let titles = ["tlp:green", "tlp:amber"].map(|tag| event(json!({ "Tag": [{ "name": tag }] })));
        titles.iter().map(convert_event).collect::<Vec<_>>()
    };
    let text = bundle(results());
    let parsed: Value = serde_json::from_str(&text).unwrap();
    let of_type = |name: &str| parsed["objects"].as_array().unwrap().iter().filter(|o| o["type"] == name).count();
    assert_eq!((of_type("report"), of_type("identity"), of_type("marking-definition")), (2, 2, 3));
    let read = read_labels(text.as_bytes()).unwrap();
    let creator = read.elements.iter().find(|element| element.name.ends_with("00000000000c")).unwrap();
    assert_eq!(creator.marking.tlp, Tlp::Amber);
    assert_eq!(text, bundle(results()), "the same answer differs");
    let empty: Value = serde_json::from_str(&bundle(Vec::new())).unwrap();
    assert_eq!((&empty["type"], empty["objects"].as_array().unwrap().len()), (&json!("bundle"), 1));
}

/// Converts a whole event into one result.
fn convert_event(event: &ServedEvent) -> ConvertedResults {
    let mut converter = EventConverter::default();
    let mut objects = converter.add(event);
    let ConvertedResults { results, shared } = converter.finish(event);
    objects.extend(results.into_iter().flatten());
    ConvertedResults { results: vec![objects], shared }
}

#[test]
fn the_namespace_is_what_its_comment_says() {
    assert_eq!(BUNDLES, Uuid::new_v5(&Uuid::NAMESPACE_URL, b"cresset/stix-bundle"));
}
