//! Tests for the alert and message formats.

use cresset_interop::alert::{Alert, AlertFormat, AlertKind, Message, MessageFormat, TEXT_CHARS_MAX};
use cresset_interop::indicator::indicators;
use cresset_interop::{Format, Formats};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use serde_json::{Value, json};

fn report() -> Value {
    json!({
        "id": "0b1c6a52-3f0e-4b8b-9d5e-6f1f1a2b3c4d", "version": 1, "tlp": "TLP:AMBER", "exercise": true,
        "kind": "sensor", "severity": "high", "title": "Anchor dragged", "description": "Controlled from 198.51.100.7",
        "sectors": ["undersea", "energy"], "countries": ["EE", "FI"], "aware_at": 1_795_302_750,
        "sensor": {
            "kind": "das", "asset": "Cable 2", "imagery": ["https://images.example/1"],
            "geometry": { "type": "Polygon", "coordinates": [[[24.5, 59.5], [25.5, 59.5], [25.5, 60.5], [24.5, 59.5]]] }
        }
    })
}

fn object(document: &Value) -> CtiObject {
    AlertFormat.parse(document.to_string().as_bytes()).unwrap()
}

fn view(object: CtiObject) -> VerifiedView {
    VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([7; 32])).unwrap()
}

#[test]
fn a_report_survives_the_round_trip_and_holds_no_indicator() {
    let formats = Formats::default();
    assert_eq!(formats.recognise(report().to_string().as_bytes()).map(|format| format.name()), Some("alert"));
    let view = view(object(&report()));
    assert_eq!(serde_json::from_slice::<Value>(&formats.rebuild(&view).unwrap()).unwrap(), report());
    let alert = Alert::from_view(&view).unwrap();
    assert_eq!((alert.tlp, alert.exercise), (Tlp::Amber, true));
    assert_eq!(alert.sensor.unwrap().geometry.unwrap().centre(), Some((25.0, 60.0)));
    assert_eq!(indicators(AlertFormat.schema(), &view).count(), 0);
    for unit in view.units().iter() {
        assert!(unit.attributes.iter().all(|field| !AlertFormat.schema().roles(&unit, field).is_empty()), "{unit:?}");
    }
}

#[test]
fn each_fault_names_its_field() {
    let cases = [
        ("/title", json!(" "), "title"),
        ("/title", json!("two\nlines"), "title"),
        ("/description", json!("x".repeat(TEXT_CHARS_MAX + 1)), "description"),
        ("/description", json!("\u{1b}[31m"), "description"),
        ("/sectors/0", json!("fishing"), "sectors"),
        ("/countries/0", json!("Estonia"), "countries"),
        ("/aware_at", json!(1_795_302_750_000_u64), "aware_at"),
        ("/kind", json!("early-warning"), "kind"),
        ("/sensor", Value::Null, "sensor"),
        ("/sensor/kind", json!(""), "sensor.kind"),
        ("/sensor/geometry", json!({ "type": "Point", "coordinates": [59.5, 124.5] }), "sensor.geometry"),
        ("/sensor/geometry/coordinates/0/3", json!([24.0, 59.0]), "sensor.geometry"),
    ];
    for (pointer, value, field) in cases {
        let mut document = report();
        *document.pointer_mut(pointer).unwrap() = value;
        let faults = serde_json::from_value::<Alert>(document.clone()).unwrap().faults();
        assert_eq!(faults.0.iter().map(|fault| fault.field.as_str()).collect::<Vec<_>>(), [field], "{pointer}");
        assert!(AlertFormat.parse(document.to_string().as_bytes()).is_err(), "{pointer}");
    }
    let mut document = report();
    document["sensor"]["operator"] = json!("unchecked");
    assert!(AlertFormat.parse(document.to_string().as_bytes()).is_err());
}

#[test]
fn the_marking_counts_and_not_the_label_in_the_document() {
    let mut object = object(&report());
    object.marking = Marking::new(Tlp::Red);
    object.units.change(|unit| unit.marking = Marking::new(Tlp::Red));
    let alert = Alert::from_view(&view(object)).unwrap();
    assert_eq!((alert.tlp, alert.exercise), (Tlp::Red, false));
}

#[test]
fn words_of_a_later_release_are_read_and_an_invalid_alert_is_not() {
    let with = |from: &str, to: &str| {
        let mut object = object(&report());
        object.units.change(|unit| {
            unit.attributes
                .iter_mut()
                .filter(|field| field.value == from)
                .for_each(|field| field.value = to.to_owned());
        });
        view(object)
    };
    assert_eq!(Alert::from_view(&with("\"sensor\"", "\"meteor\"")).unwrap().kind, AlertKind::Other);
    assert_eq!(Alert::from_view(&with("\"energy\"", "\"fishing\"")).unwrap().sectors, ["undersea", "fishing"]);
    assert!(AlertFormat.check(&with("60.5", "600.5")).is_err());
    assert!(AlertFormat.check(&with("\"high\"", "7")).is_err());
}

#[test]
fn the_notice_of_a_superseded_alert_is_accepted_and_is_no_alert() {
    let CtiObject { uuid, version, marking, .. } = object(&report());
    let view = view(AlertFormat.superseded(uuid, version, &marking).unwrap());
    assert_eq!((AlertFormat.check(&view), Alert::from_view(&view)), (Ok(()), None));
}

#[test]
fn an_acknowledgement_carries_no_text() {
    let mut message = json!({
        "id": "95ab6a27-f79f-4d68-a06e-41992e7c1cdf", "kind": "acknowledgement", "tlp": "TLP:RED", "at": 7,
        "about": report()["id"]
    });
    let read = Message::from_view(&view(MessageFormat.parse(message.to_string().as_bytes()).unwrap())).unwrap();
    assert_eq!(serde_json::to_value(read).unwrap(), message);
    message["text"] = json!("Anchor dragged");
    assert!(MessageFormat.parse(message.to_string().as_bytes()).is_err());
}
