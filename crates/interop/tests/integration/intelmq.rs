//! Tests for the IntelMQ format.

use std::collections::BTreeSet;

use cresset_interop::indicator::indicators;
use cresset_interop::intake::{Amendment, IntakeContext, IntakeError};
use cresset_interop::intelmq::{Batch, IntelMqFormat, export_identified};
use cresset_interop::misp::MispFormat;
use cresset_interop::{Correction, Format, Formats, ParsedObject};
use cresset_protocol::ids::{Country, ObjectUuid};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::{CtiObject, ObjectKind, Unit};
use cresset_protocol::object::marking::{IdentifierRole, Pap, Tlp};
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use serde_json::{Value, json};

const SAMPLE: &str = include_str!("../../../../testnet/samples/intelmq.ndjson");

fn document(text: &str, label: Option<Tlp>) -> Result<Vec<u8>, IntakeError> {
    let normalised = IntelMqFormat.normalise(text.into(), &IntakeContext { secret: &[7; 32], groups: &[] })?;
    let amendment = Amendment { uuid: None, label, distribution: None, timestamp: Some(1_790_000_000) };
    IntelMqFormat.amend(normalised.document, &[amendment; 8])
}

fn parsed(text: &str) -> Vec<ParsedObject> {
    IntelMqFormat.parse_all(&document(text, None).unwrap()).unwrap()
}

fn object(events: &Value) -> CtiObject {
    parsed(&events.to_string()).remove(0).object
}

fn view(object: CtiObject) -> VerifiedView {
    VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap()
}

fn rebuilt(view: &VerifiedView) -> Value {
    serde_json::from_slice::<Value>(&IntelMqFormat.rebuild(view).unwrap()).unwrap()["events"].take()
}

fn lines(text: &str) -> Value {
    text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).collect()
}

fn exported(view: &VerifiedView) -> (Vec<Value>, usize) {
    let mut events = Vec::new();
    let skipped =
        export_identified(&Formats::default(), view, None, |_, line| events.push(serde_json::from_str(&line).unwrap()));
    (events, skipped.unwrap())
}

/// Whether the baseline policy releases a unit to everybody.
fn is_released(unit: &Unit) -> bool {
    unit.marking.tlp <= Tlp::Green && unit.marking.identifier_role.is_none()
}

#[test]
fn lines_an_array_and_an_export_give_the_same_events() {
    let events = lines(SAMPLE);
    let export = IntelMqFormat.rebuild(&view(object(&events))).unwrap();
    for text in
        [SAMPLE.to_owned(), format!("{events:#}"), SAMPLE.replace('\n', "\r\n"), String::from_utf8(export).unwrap()]
    {
        assert_eq!(Formats::default().recognise(text.as_bytes()).map(|format| format.name()), Some("intelmq"));
        assert_eq!(rebuilt(&view(parsed(&text).remove(0).object)), events);
    }
}

#[test]
fn an_invalid_event_fails_alone_unless_it_restricts_the_file() {
    let with = |comment: &str| {
        let invalid = json!({ "source.ip": "no address", "comment": comment });
        document(&format!("{}\n{invalid}\n", SAMPLE.trim_end()), Some(Tlp::Green))
    };
    assert!(with("seen twice").is_ok());
    for comment in ["This document is TLP:RED.", "Do not forward this report."] {
        let error = with(comment).unwrap_err().to_string();
        assert!(error.contains("restricts the whole file"), "{comment}: {error}");
    }
}

#[test]
fn the_events_of_the_corpus_come_out_equal() {
    let Some(folder) = cresset_test_support::find_test_data("corpus/intelmq/tests/bots") else { return };
    for file in ["parsers/json/data.json", "parsers/json/data2.json", "experts/aggregate/testdata/events.txt"] {
        let text = std::fs::read_to_string(folder.join(file)).unwrap();
        assert_eq!(rebuilt(&view(parsed(&text).remove(0).object)), lines(&text), "{file}");
    }
}

#[test]
fn victims_and_red_events_are_units_that_stay() {
    let shared = view(object(&lines(SAMPLE))).only(|_, unit, _| is_released(unit));
    let text = rebuilt(&shared).to_string();
    assert!(!text.contains("198.51.100") && !text.contains("red-canary") && !text.contains("infected"), "{text}");
    let found = indicators(IntelMqFormat.schema(), &shared).map(|it| (it.type_name, it.to_detect, it.marking.pap));
    let green = Pap::Green;
    let amber = Pap::Amber;
    let expected = [
        ("domain", true, green),
        ("ip-dst", false, green),
        ("ip-src", true, green),
        ("url", true, amber),
        ("sha256", true, amber),
    ];
    assert_eq!(Vec::from_iter(found), expected.map(|(name, to_detect, pap)| (name.to_owned(), to_detect, pap)));
}

#[test]
fn the_feeds_own_record_and_unknown_fields_stay_national() {
    let event = json!({
        "tlp": "GREEN", "classification.type": "scanner", "source.ip": "203.0.113.1", "extra.rate": [1, { "a": {} }],
        "raw": "c2VjcmV0", "feed.url": "https://feed.example/?key=1", "source.local_ip": "10.0.0.1", "own.field": "x",
        "extra.dst_ip": "198.51.100.1", "event_description.target": "Example Bank", "extra.tags": ["ssh"],
    });
    let whole = view(object(&event));
    assert_eq!(exported(&whole).0[0]["extra.own.field"], "x");
    let shared = rebuilt(&whole.only(|_, unit, _| is_released(unit)));
    let keys = BTreeSet::from_iter(shared[0].as_object().unwrap().keys().map(String::as_str));
    assert_eq!(keys, BTreeSet::from(["classification.type", "extra.tags", "source.ip", "tlp"]));
}

#[test]
fn nested_keys_are_read_like_flat_ones() {
    let flat =
        json!([{ "classification.type": "infected-system", "source.geolocation.cc": "EE", "extra.a": { "b": 1 } }]);
    for extra in [json!({ "a": { "b": 1 } }), json!(r#"{"a":{"b":1}}"#)] {
        let source = json!({ "geolocation": { "cc": "EE" } });
        let nested = json!({ "classification": { "type": "infected-system" }, "source": source, "extra": extra });
        assert_eq!(rebuilt(&view(object(&nested))), flat);
    }
    let twice = json!({ "source.ip": "203.0.113.1", "source": { "ip": "203.0.113.2" } });
    assert!(document(&twice.to_string(), None).is_err());
}

#[test]
fn an_invalid_event_fails_alone_and_is_named() {
    let text =
        "{\"source.ip\":\n{\"source.ip\":\"203.0.113.1\"}\n\n{\"source.ip\":\"nowhere\"}\n7\n{\"__type\":\"Report\"}\n";
    let ParsedObject { object, warnings } = parsed(text).remove(0);
    assert_eq!(rebuilt(&view(object)), json!([{ "source.ip": "203.0.113.1" }]));
    let warnings = Vec::from_iter(warnings.iter().map(ToString::to_string));
    assert_eq!(warnings.len(), 4, "{warnings:?}");
    assert_eq!(warnings[1], "the event in line 4 is not published: `source.ip` must be an IP address");
    let error = document("[\n{\"source.port\":\"a\"}\n]", None).unwrap_err();
    assert_eq!(error.to_string(), "invalid IntelMQ event in line 2: `source.port` must be an integer");
    assert_eq!(document("[\n{\"source.port\":1},\n", None).unwrap_err().position.map(|at| at.line), Some(3));
}

#[test]
fn each_feed_is_an_object_with_that_source() {
    let events = json!([{ "feed.name": "b" }, { "feed.name": "a" }, { "source.port": 1 }, { "feed.name": "b" }]);
    let objects = parsed(&events.to_string()).into_iter().map(|it| (it.object.source, it.object.units.len() - 1));
    assert_eq!(Vec::from_iter(objects), [(None, 1), (Some("a".into()), 1), (Some("b".into()), 2)]);
    let batch = Batch {
        uuid: ObjectUuid([1; 16]),
        timestamp: Some(1),
        feed: Some("a".into()),
        default_tlp: None,
        notify: None,
    };
    assert!(IntelMqFormat.parse(batch.write(r#"{"feed.name":"b"}"#).as_bytes()).is_err());
}

#[test]
fn a_label_is_added_only_where_none_is_stated() {
    let events = json!([
        { "source.port": 1 }, { "source.port": 2, "tlp": "RED" }, { "source.port": 3, "extra.tlp": "amber" },
        { "source.port": 4, "comment": "TLP:RED, do not pass on" }, { "source.port": 5, "tlp": "BLUE" },
    ]);
    let object = IntelMqFormat.parse(&document(&events.to_string(), Some(Tlp::Green)).unwrap()).unwrap();
    let labels = Vec::from_iter(object.units.iter().map(|unit| unit.marking.tlp));
    assert_eq!(labels, [Tlp::Green, Tlp::Green, Tlp::Red, Tlp::Amber, Tlp::Amber, Tlp::Red, Tlp::Red]);
}

#[test]
fn a_label_below_extra_restricts_its_event() {
    for extra in [
        json!({ "TLP": "RED" }),
        json!({ "tlp_level": "red" }),
        json!({ "marking": "TLP:RED" }),
        json!({ "Weitergabe": "rot" }),
        json!({ "tags": ["phishing", "tlp:red"] }),
        json!(r#"{"tlp":"red"}"#),
    ] {
        let event = json!({ "source.port": 1, "extra": extra }).to_string();
        let object = IntelMqFormat.parse(&document(&event, Some(Tlp::Green)).unwrap()).unwrap();
        assert!(object.units.markings().all(|marking| marking.tlp == Tlp::Red), "{extra}");
    }
}

#[test]
fn a_withheld_event_leaves_no_gap() {
    let event = |tlp: &str| json!({ "source.port": 1, "tlp": tlp }).to_string();
    let batch = Batch { uuid: ObjectUuid([1; 16]), timestamp: Some(1), feed: None, default_tlp: None, notify: None };
    let green = |labels: &[&str]| {
        let events = Vec::from_iter(labels.iter().map(|tlp| event(tlp))).join(",");
        let units = IntelMqFormat.parse(batch.write(&events).as_bytes()).unwrap().units;
        Vec::from_iter(units.into_iter().filter(|unit| unit.marking.tlp == Tlp::Green))
    };
    assert_eq!(green(&["RED", "GREEN", "RED", "GREEN"]), green(&["GREEN", "GREEN"]));
}

#[test]
fn a_notification_frees_only_the_victims_of_its_country() {
    let victim = |cc: &str| json!({ "classification.type": "infected-system", "source.ip": "198.51.100.1", "source.geolocation.cc": cc, "tlp": "GREEN" });
    let country = Country::parse("EE").unwrap();
    let batch =
        Batch { uuid: ObjectUuid([1; 16]), timestamp: Some(1), feed: None, default_tlp: None, notify: Some(country) };
    let object = IntelMqFormat.parse(batch.write(&format!("{},{}", victim("EE"), victim("LU"))).as_bytes()).unwrap();
    assert_eq!(object.kind, ObjectKind::VictimNotification);
    for marking in object.units.markings() {
        assert_eq!((marking.tlp, marking.pap, &marking.releasable_to), (Tlp::Amber, Pap::Red, &Some([country].into())));
    }
    let found = Vec::from_iter(
        indicators(IntelMqFormat.schema(), &view(object)).map(|it| (it.marking.identifier_role, it.to_detect)),
    );
    assert_eq!(found, [(None, false), (Some(IdentifierRole::Victim), false)]);
}

#[test]
fn a_reviewer_says_whose_an_unclassified_address_is() {
    let events =
        json!([{ "source.ip": "203.0.113.1", "tlp": "GREEN" }, { "source.ip": "203.0.113.2", "tlp": "GREEN" }]);
    let native = document(&events.to_string(), None).unwrap();
    let before = IntelMqFormat.parse(&native).unwrap();
    let elements = before.units.get(2).unwrap().uuid.into_iter().collect();
    let corrected =
        IntelMqFormat.correct(&native, &Correction::Role { elements, role: IdentifierRole::Attacker }).unwrap();
    let after = IntelMqFormat.parse(&corrected.native).unwrap();
    assert!(after.version > before.version);
    let roles = Vec::from_iter(indicators(IntelMqFormat.schema(), &view(after)).map(|it| it.marking.identifier_role));
    assert_eq!(roles, [Some(IdentifierRole::Unknown), None]);
}

#[test]
fn an_answer_keeps_what_the_replaced_fields_restrict() {
    let answer = |event: Value, correction: &dyn Fn(&CtiObject) -> Correction| {
        let native = document(&event.to_string(), None).unwrap();
        let corrected = IntelMqFormat.correct(&native, &correction(&IntelMqFormat.parse(&native).unwrap())).unwrap();
        IntelMqFormat.parse(&corrected.native).unwrap().units.get(1).unwrap().marking.clone()
    };

    let event = json!({ "source.ip": "203.0.113.1", "tlp": "AMBER\nPAP:RED tlp:ex:chr" });
    let labelled = answer(event, &|_| Correction::Label(Tlp::Amber));
    assert_eq!((labelled.tlp, labelled.pap, labelled.held), (Tlp::Amber, Pap::Red, None));
    assert!(labelled.strip_attribution);

    let event = json!({ "source.ip": "203.0.113.1", "tlp": "GREEN", "extra.cresset_tags": "tlp:red" });
    let with_role = answer(event, &|object| Correction::Role {
        elements: object.units.get(1).unwrap().uuid.into_iter().collect(),
        role: IdentifierRole::Attacker,
    });
    assert!(with_role.held.is_some(), "{with_role:?}");
}

#[test]
fn an_answer_does_not_lower_the_label_of_the_batch() {
    let events = json!([{ "source.ip": "203.0.113.1" }, { "source.ip": "203.0.113.2", "tlp": "GREEN PAP:RED" }]);
    let native = document(&events.to_string(), Some(Tlp::Red)).unwrap();
    let corrected = IntelMqFormat.correct(&native, &Correction::Label(Tlp::Green)).unwrap();
    assert_eq!(corrected.at_the_source, "set `tlp` to GREEN, and add the tag `PAP:RED`");

    let after = IntelMqFormat.parse(&corrected.native).unwrap();
    assert_eq!(after.units.get(1).unwrap().marking.tlp, Tlp::Red);
}

#[test]
fn indicators_of_other_formats_become_events() {
    let event = json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "Beacons", "Tag": [{ "name": "tlp:clear" }],
        "Attribute": [
            { "type": "ip-dst|port", "value": "203.0.113[.]7|443", "to_ids": true },
            { "type": "md5", "value": "D41D8CD98F00B204E9800998ECF8427E", "to_ids": true, "Tag": [{ "name": "tlp:amber+strict" }] },
            { "type": "domain", "value": "context.example", "to_ids": false },
            { "type": "mutex", "value": "a", "to_ids": true },
        ],
    }});
    let (events, skipped) = exported(&view(MispFormat.parse(event.to_string().as_bytes()).unwrap()));
    let expected = json!({
        "__type": "Event", "classification.type": "blacklist", "source.ip": "203.0.113.7", "source.port": 443, "tlp": "WHITE",
        "time.source": "2026-09-21T14:13:20+00:00", "event_description.text": "Beacons", "extra.cresset_tags": ["PAP:AMBER"],
        "extra.cresset_object": "0b1c2d3e-0000-4000-8000-000000000001",
    });
    assert_eq!((&events[0], events.len(), skipped), (&expected, 2, 2));
    assert_eq!(
        (&events[1]["malware.hash.md5"], &events[1]["tlp"]),
        (&json!("d41d8cd98f00b204e9800998ecf8427e"), &json!("RED"))
    );
}
