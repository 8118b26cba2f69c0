//! Tests for the dates of values.

use cresset_interop::Formats;
use cresset_interop::dates::StatedDates;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use serde_json::{Value, json};

const UUID: &str = "0b1c2d3e-0000-4000-8000-00000000000";

/// Compares the reported day and the observed days, written as `REPORTED FIRST LAST` with `-` for none.
fn check(media_type: &str, document: &Value, expected: &str) {
    let formats = Formats::default();
    let object = formats.get(media_type).unwrap().parse(document.to_string().as_bytes()).unwrap();
    let dates = StatedDates::of(formats.schema(media_type), &object.units);
    let (first, last) = dates.observed().unzip();
    let date_of =
        |seconds: u64| jiff::Timestamp::from_second(seconds.try_into().unwrap()).unwrap().strftime("%F").to_string();
    let days = [dates.reported(), first, last].map(|time| time.map_or("-".to_owned(), date_of));
    assert_eq!(days.join(" "), expected, "{document}");
}

fn stix(objects: &[(&str, &str, Value)]) -> Value {
    let objects = objects.iter().enumerate().map(|(number, (kind, day, more))| {
        let time = format!("{day}T10:00:00.000Z");
        let mut object = json!({
            "type": kind, "spec_version": "2.1", "id": format!("{kind}--{UUID}{number}"), "created": time, "modified": time,
        });
        object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        object
    });
    json!({ "type": "bundle", "id": format!("bundle--{UUID}9"), "objects": Vec::from_iter(objects) })
}

#[test]
fn a_misp_event_has_its_date_and_the_times_of_its_attributes() {
    let event = |date: &str, attributes: Value| {
        json!({ "Event": {
            "uuid": format!("{UUID}1"), "timestamp": "1790000000", "info": "x", "date": date, "Attribute": attributes,
        }})
    };
    let seen = json!([
        { "type": "domain", "value": "a.example", "first_seen": "2017-02-01T08:00:00Z", "last_seen": "2017-03-01T08:00:00Z" },
        { "type": "domain", "value": "b.example", "Sighting": [{ "type": "0", "date_sighting": "1491004800" }] },
        { "type": "domain", "value": "c.example", "first_seen": "2001-01-01T00:00:00Z", "deleted": true },
    ]);
    check(MISP_MEDIA_TYPE, &event("2017-04-18", seen), "2017-04-18 2017-02-01 2017-04-01");
    check(MISP_MEDIA_TYPE, &event("1970-01-01", json!([])), "- - -");
}

#[test]
fn a_list_is_reported_on_its_newest_sighting_and_a_feed_on_arrival() {
    let list = |tags: Value| {
        json!({ "Event": { "uuid": format!("{UUID}1"), "timestamp": "1790000000", "info": "x", "Tag": tags, "Attribute": [
            { "type": "domain", "value": "a.example", "last_seen": "2023-04-26T00:00:00Z" },
            { "type": "domain", "value": "b.example", "last_seen": "2023-01-02T00:00:00Z" },
        ]}})
    };
    check(MISP_MEDIA_TYPE, &list(json!([])), "2023-04-26 2023-01-02 2023-04-26");
    check(MISP_MEDIA_TYPE, &list(json!([{ "name": "cresset-feed" }])), "- 2023-01-02 2023-04-26");
}

#[test]
fn a_stix_bundle_has_the_date_of_its_report_or_else_of_its_newest_object() {
    let report = |published: &str| {
        let more = json!({ "name": "x", "published": published, "object_refs": [format!("malware--{UUID}1")] });
        ("report", "2022-05-01", more)
    };
    let malware =
        ("malware", "2023-01-01", json!({ "name": "x", "is_family": true, "first_seen": "2009-01-01T00:00:00Z" }));
    let campaign = ("campaign", "2022-04-01", json!({ "name": "x", "first_seen": "2022-03-04T00:00:00Z" }));
    let technique = ("attack-pattern", "2024-01-01", json!({ "name": "x" }));
    let converted = json!({
        "first_observed": "2022-04-02T10:00:00Z", "last_observed": "2022-04-02T10:00:00Z", "number_observed": 1,
        "object_refs": [format!("url--{UUID}8")],
    });
    let all =
        [report("2022-05-10T20:49:50Z"), malware.clone(), campaign.clone(), ("observed-data", "2022-04-02", converted)];
    check(STIX_MEDIA_TYPE, &stix(&all), "2022-05-10 2022-03-04 2022-03-04");
    check(STIX_MEDIA_TYPE, &stix(&[report("1970-01-01T00:00:00Z"), malware.clone()]), "2022-05-01 - -");
    check(STIX_MEDIA_TYPE, &stix(&[campaign, malware, technique]), "2023-01-01 2022-03-04 2022-03-04");
}

#[test]
fn an_intelmq_event_is_reported_when_it_was_collected() {
    let event = json!({
        "classification.type": "c2-server", "source.fqdn": "a.example", "tlp": "GREEN", "feed.name": "Tracker",
        "time.source": "2026-02-27T12:00:00+00:00", "time.observation": "2026-03-01T12:00:00+00:00",
    });
    let batch = json!({ "__type": "Batch", "feed": "Tracker", "uuid": format!("{UUID}1"), "timestamp": 1_790_000_000, "events": [event] });
    check(INTELMQ_MEDIA_TYPE, &batch, "2026-03-01 2026-02-27 2026-02-27");
}
