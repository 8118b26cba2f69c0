use cresset_interop::misp::MispFormat;
use cresset_interop::misp::portions::PortionPlan;
use cresset_interop::misp::served::Fields;
use cresset_interop::{Format, ParsedObject};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::*;
use crate::history::DocumentWriter;
use crate::index::IndexEntry;
use crate::merge::tests::merge;
use crate::merge::{MergeContext, UpdateSender, merge_packed};
use crate::packed::{PackedEvent, PackedServedEvent};

fn portions(view: &VerifiedView, room: usize) -> EventPortions {
    let plan = PortionPlan::plan_within_byte_budget(view, room).unwrap();
    with_context(|context| EventPortions::from_plan(view.clone(), plan, context)).unwrap()
}

fn written(portions: &EventPortions) -> String {
    let mut text = Vec::new();
    let mut document = DocumentWriter::new(&mut text).unwrap();
    portions.iter().for_each(|portion| document.add(portion.unwrap()).unwrap());
    document.finish(&Fields::new()).unwrap();
    String::from_utf8(text).unwrap()
}

/// Checks that the result does not depend on the portion size. Returns the portion count at the smallest size.
fn check(view: &VerifiedView, place: &str) -> usize {
    let whole = portions(view, usize::MAX);
    assert!(whole.is_one(), "{place}");
    let event = whole.iter().next().unwrap().unwrap();

    let mut count = 0;
    for room in [1, 10_000] {
        let small = portions(view, room);

        assert_eq!(IndexEntry::of(small.iter()).unwrap(), IndexEntry::from(&event), "{place}, {room}");
        assert_eq!(IndexEntry::of_portions(&small).unwrap(), IndexEntry::from(&event), "{place}, {room}");
        let written: Value = serde_json::from_str(&written(&small)).unwrap();
        assert_eq!(written, event.clone().into_document(), "{place}, {room}");
        count = count.max(small.iter().count());
    }

    check_next_versions(view, &event, place);
    count
}

/// Checks that updates give the same result for packed and unpacked events.
fn check_next_versions(view: &VerifiedView, whole: &ServedEvent, place: &str) {
    let json = |text: &[u8]| serde_json::from_slice::<Value>(text).unwrap();
    let document = MispFormat.rebuild(view).unwrap();
    let stored = PackedEvent::from_plan(view, &PortionPlan::plan_within_byte_budget(view, 1).unwrap()).unwrap();
    let event_of = |document: Value| document.get("Event").cloned().unwrap_or(document);
    assert_eq!(event_of(json(&stored.document())), event_of(json(&document)), "{place}");

    // Of each list one member is left out and one is changed.
    let mut change = whole.fields().clone();
    change.remove("timestamp");
    for list in ["Attribute", "Object"] {
        let Some(Value::Array(members)) = change.get_mut(list) else { continue };
        members.pop();
        if let Some(Value::Object(last)) = members.last_mut() {
            last.remove("timestamp");
            last.insert("comment".into(), "changed".into());
        }
        members.push(json!({ "type": "domain", "value": "new.example" }));
    }
    let shown = PackedServedEvent::of(portions(view, 1).iter()).unwrap().unwrap();
    let stamp = MergeContext { now: UnixSeconds(1_900_000_000), after: None, spare: ObjectUuid([5; 16]) };
    let changes = [Value::Object(change).to_string(), r#"{"info":"renamed"}"#.to_owned()];
    for (change, is_push) in changes.iter().flat_map(|change| [(change, false), (change, true)]) {
        let sender = if is_push { UpdateSender::Server(whole) } else { UpdateSender::Client(whole) };
        let expected = merge(&stored.document(), change.as_bytes(), sender, stamp).unwrap();
        let merged = merge_packed(&stored, change.clone().into(), &shown, is_push, stamp).unwrap();
        assert_eq!(json(&merged.document), json(&expected.document), "{place}, push: {is_push}");
    }
}

#[test]
fn a_long_document_is_packed_and_its_annotated_elements_are_found() {
    let uuid = |n: usize| format!("0b1c2d3e-0000-4000-8000-{n:012}");
    let mut attributes: Vec<Value> = (0..1_200).map(|n| json!({ "uuid": uuid(n), "value": "é".repeat(450) })).collect();
    attributes[700]["Note"] = json!([{ "uuid": uuid(9_999) }]);
    let event = |attributes: &[Value]| json!({ "Event": { "info": "long", "Attribute": attributes, "Object": [] } });
    let packed = PackedEvent::from(event(&attributes).to_string().into_bytes()).pack().unwrap();
    assert!(packed.outline().len() < 100);
    let json = |text: &[u8]| serde_json::from_slice::<Value>(text).unwrap();
    assert!(json(&packed.document()) == event(&attributes));
    assert_eq!(json(&packed.annotated()), event(&attributes[700..701]));
}

#[test]
fn every_event_of_the_corpus_is_the_same_in_portions() {
    let mut most = 0;
    for (path, parsed) in corpus() {
        let place = path.display().to_string();
        let weakest = parsed.object.marking.clone();
        most = most.max(check(&view_of(&parsed, &|_| true), &place));
        check(&view_of(&parsed, &|unit| unit.marking == weakest), &place);
        // A redacted view, whose units are sorted by marking.
        let is_shown = |unit: &Unit| unit.kind == UnitKind::Container || unit.uuid.is_none_or(|uuid| uuid.0[0] % 3 > 0);
        check(&view_of(&parsed, &is_shown), &place);
    }
    assert!(most == 0 || most > 100, "{most}");
}

/// Each attribute has a tag, a note and a sighting, and these have four markings.
fn layered() -> ParsedObject {
    let attribute = |number: usize| {
        let uuid = |kind: u8| format!("0b1c2d3e-0000-4000-8000-{kind:04}{number:08}");
        let label = ["tlp:green", "tlp:amber", "tlp:amber+strict", "tlp:red"][number % 4];
        let note = ["tlp:amber+strict", "tlp:red"][number % 2];
        json!({
            "uuid": uuid(1), "type": "domain", "value": format!("v{number}.example"), "deleted": number.is_multiple_of(5),
            "Tag": [{ "name": label }, { "name": format!("case:{number}"), "local": true }],
            "Note": [{ "uuid": uuid(2), "note": format!("note {number}"), "Tag": [{ "name": note }] }],
            "Sighting": [{ "uuid": uuid(3), "source": format!("sensor {number}") }],
        })
    };
    let attributes = |numbers: std::ops::Range<usize>| numbers.map(attribute).collect::<Value>();
    let object = |number: usize| {
        let inside = attributes(number * 100..number * 100 + 3);
        json!({ "uuid": format!("0b1c2d3e-0000-4000-8000-0004{number:08}"), "name": "file", "Attribute": inside })
    };
    let event = json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1795302750", "info": "Layers", "Tag": [{ "name": "tlp:green" }],
        "Object": (1..9).map(object).collect::<Value>(), "EventReport": [{ "name": "a report", "content": "c" }],
        "Attribute": attributes(0..40), "Galaxy": [{ "uuid": "0b1c2d3e-0000-4000-8000-000000000009", "name": "Tool" }],
    }});
    MispFormat.parse_one(event.to_string().as_bytes()).unwrap()
}

#[test]
fn elements_whose_units_are_far_apart_come_together() {
    let parsed = layered();
    assert_eq!(check(&view_of(&parsed, &|_| true), "all"), 49, "one for each element");
    for hidden in [Tlp::Red, Tlp::AmberStrict, Tlp::Amber] {
        let view = view_of(&parsed, &|unit| unit.marking.tlp != hidden);
        assert!(!view.is_full() && check(&view, &format!("{hidden:?}")) > 10);
    }
}

#[test]
fn no_portion_shows_what_is_hidden() {
    let parsed = layered();
    let is_shown = |unit: &Unit| unit.marking.tlp <= Tlp::Amber;
    let token = |unit: &Unit| unit.attributes.iter().map(|attribute| attribute.value.clone()).collect::<Vec<_>>();
    let secrets = parsed.object.units.iter().filter(|unit| !is_shown(unit)).flat_map(|unit| token(&unit));
    let secrets: Vec<String> = secrets.filter(|token| token.contains(['.', ' ', ':', '-'])).collect();
    assert!(secrets.len() > 50, "{secrets:?}");
    // Hidden from this hub, or from one of its readers only.
    let excerpt = view_of(&parsed, &|_| true).only(|_, unit, _| is_shown(unit));
    for view in [view_of(&parsed, &is_shown), excerpt] {
        for room in [1, 10_000, usize::MAX] {
            let text = written(&portions(&view, room));
            let leak = secrets.iter().find(|secret| text.contains(secret.as_str()));
            assert!(text.contains("v0.example") && leak.is_none(), "{leak:?}");
        }
    }
}

#[test]
fn only_a_list_of_plain_attributes_is_indexed_without_rebuilding_them() {
    let uuid = |number: usize| format!("0b1c2d3e-0000-4000-8000-{number:012}");
    for (key, value, is_plain) in [
        ("comment", json!("sinkholed"), true),
        ("deleted", json!(true), true),
        ("value", json!(null), false),
        ("Tag", json!([{ "name": "c2" }]), false),
        ("Tag", json!([{ "name": "tlp:red" }]), false),
        ("Note", json!([{ "uuid": uuid(99), "note": "seen twice" }]), false),
    ] {
        let attribute = |n| json!({ "uuid": uuid(n), "type": "domain", "value": format!("v{n}.example") });
        let mut attributes: Value = (1..6).map(attribute).collect();
        attributes[3][key] = value;
        let event = json!({ "Event": {
            "uuid": uuid(0), "timestamp": "1795302750", "info": "List", "distribution": "3",
            "Tag": [{ "name": "tlp:green" }], "Attribute": attributes,
        }});
        let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
        let list = portions(&view_of(&ParsedObject { object, warnings: Vec::new() }, &|_| true), 1);
        assert_eq!(list.has_only_bare_attributes(), is_plain, "{key}");
        assert_eq!(IndexEntry::of_portions(&list).unwrap(), IndexEntry::of(list.iter()).unwrap(), "{key}");
    }
}
