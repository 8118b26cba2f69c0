use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::*;
use crate::formats::misp::MispFormat;
use crate::formats::misp::served::tests::{corpus, view_of, with_context};
use crate::{Format, ParsedObject};

fn portions(view: &VerifiedView, room: usize) -> EventPortions {
    let plan = PortionPlan::plan_within_byte_budget(view, room).unwrap();
    with_context(|context| EventPortions::from_plan(view.clone(), plan, context)).unwrap()
}

/// Checks that the result does not depend on the portion size. Returns the portion count at the smallest size.
fn check(view: &VerifiedView, place: &str) -> usize {
    let whole = portions(view, usize::MAX);
    assert!(whole.is_one(), "{place}");
    let event = whole.iter().next().unwrap().unwrap();
    // A single portion equals the rebuilt document plus the server's fields.
    let document = MispFormat.rebuild(view).unwrap();
    let markings = EventLabels::from_units(view.units(), &view.share().marking);
    let mut expected = with_context(|context| {
        ServedEvent::from_document(view.share(), &document, Arc::new(markings.clone()), context, Numbering::default())
    })
    .unwrap()
    .fields;
    expected.insert(COUNT.to_owned(), event.fields[COUNT].clone());
    assert_eq!(event.fields, expected, "{place}");

    let mut metadata = event.clone();
    metadata.retain_metadata();
    assert_eq!(whole.metadata().unwrap().fields, metadata.fields, "{place}");

    let mut count = 0;
    for room in [1, 10_000] {
        let small = portions(view, room);
        assert_eq!(ServedEvent::joined(small.iter()).unwrap().as_ref(), Some(&event), "{place}, {room}");
        count = count.max(small.iter().count());
    }
    MispFormat.check(view).unwrap();

    count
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
fn what_no_reader_of_json_holds_shows_at_once() {
    let check = |number: &str, is_strange: bool| {
        let event = format!(r#"{{"Event":{{"uuid":"0b1c2d3e-0000-4000-8000-000000000001","info":"x","x":{number}}}}}"#);
        let view = view_of(&MispFormat.parse_one(event.as_bytes()).unwrap(), &|_| true);
        let made = with_context(|context| EventPortions::new(view, context));
        assert_eq!(made.err(), is_strange.then_some(RebuildError::Number), "{number}");
    };
    check("-1e999", true);
    check(&"9".repeat(400), true);
    check("1.5e300", false);
    check(&"9".repeat(40), false);
}
