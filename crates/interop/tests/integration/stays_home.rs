//! Parts of a MISP event that are never shared: unknown fields, parts of other events, and what MISP does not synchronise.

use cresset_interop::misp::MispFormat;
use cresset_interop::{Format, Warning};
use cresset_protocol::object::marking::Tlp;
use serde_json::{Value, json};

const SECRET: &str = "kept-at-home";

fn uuid(number: u8) -> String {
    format!("0b1c2d3e-0000-4000-8000-0000000000{number:02}")
}

fn with(mut element: Value, fields: Value) -> Value {
    element.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    element
}

fn attribute(number: u8, value: &str, fields: Value) -> Value {
    with(json!({ "uuid": uuid(number), "type": "domain", "category": "Network activity", "value": value }), fields)
}

fn event(fields: Value) -> Value {
    let event = json!({
        "uuid": uuid(1), "id": "18", "info": "x", "timestamp": "1", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [attribute(2, "open.example", json!({ "event_id": "18" }))],
    });
    json!({ "Event": with(event, fields) })
}

/// The paths and values that every hub may receive, and the warnings.
fn leaving(document: &Value) -> (String, Vec<Warning>) {
    let parsed = MispFormat.parse_one(document.to_string().as_bytes()).unwrap();
    let leaves =
        parsed.object.units.into_iter().filter(|unit| unit.marking.groups.is_none() && unit.marking.tlp <= Tlp::Green);
    (leaves.map(|unit| format!("{:?}", unit.attributes)).collect(), parsed.warnings)
}

#[track_caller]
fn assert_stays(document: &Value) -> Vec<Warning> {
    assert!(document.to_string().contains(SECRET));
    let (leaves, warnings) = leaving(document);
    assert!(!leaves.contains(SECRET) && leaves.contains("open.example"), "{document}\n{leaves}");
    warnings
}

#[test]
fn what_stands_beside_the_event_stays_and_the_publisher_is_told() {
    let document = with(event(json!({})), json!({ "Attribute": attribute(3, SECRET, json!({})), "action": SECRET }));
    let mut warnings = assert_stays(&document);
    warnings.sort_by_key(ToString::to_string);
    let unknown = |field: &str| Warning::UnknownField { field: field.into(), place: "document" };
    assert_eq!(warnings, [unknown("Attribute"), unknown("action")]);
}

#[test]
fn an_unknown_field_stays_at_any_depth() {
    let open = |fields| json!({ "Attribute": [attribute(2, "open.example", fields)] });
    let cluster =
        |fields| json!({ "Galaxy": [{ "name": "g", "GalaxyCluster": [with(json!({ "value": "c" }), fields)] }] });
    for fields in [
        json!({ "x_ticket": SECRET }),
        json!({ "info": { "text": SECRET } }),
        json!({ "Orgc": { "name": "CERT", "phone": SECRET } }),
        json!({ "Tag": [{ "name": "tlp:green", "why": SECRET }] }),
        json!({ "EventReport": [{ "name": "r", "draft": [SECRET] }] }),
        open(json!({ "analyst": SECRET })),
        open(json!({ SECRET: true })),
        open(json!({ "comment": [SECRET] })),
        cluster(json!({ "GalaxyElement": [{ "key": "k", "value": "v", "x": SECRET }] })),
    ] {
        let warnings = assert_stays(&event(fields));
        assert!(matches!(warnings[..], [Warning::UnknownField { .. }]), "{warnings:?}");
    }
}

#[test]
fn warnings_about_unknown_fields_are_bounded() {
    let fields: serde_json::Map<_, _> = (0..500).map(|number| (format!("x{number}"), json!(SECRET))).collect();
    let warnings = assert_stays(&event(fields.into()));
    assert_eq!((warnings.len(), warnings.last()), (21, Some(&Warning::MoreUnknownFields)));
}

#[test]
fn elements_of_other_events_stay() {
    let open = attribute(2, "open.example", json!({ "event_id": "18" }));
    let extended = |fields| with(json!({ "extensionEvents": { "19": { "id": "19", "info": SECRET } } }), fields);
    for fields in [
        json!({ "Attribute": [open, attribute(3, SECRET, json!({ "event_id": 19 }))] }),
        json!({ "Attribute": [open, attribute(3, SECRET, json!({ "event_uuid": uuid(9) }))] }),
        extended(json!({ "Attribute": [open, attribute(3, SECRET, json!({}))] })),
        extended(
            json!({ "Object": [{ "name": "file", "event_id": "19", "Attribute": [attribute(3, SECRET, json!({}))] }] }),
        ),
        extended(json!({ "EventReport": [{ "event_id": "19", "content": SECRET }] })),
        extended(json!({ "ShadowAttribute": [attribute(3, SECRET, json!({ "event_id": "19" }))] })),
        extended(json!({ "Galaxy": [{ "name": "g", "GalaxyCluster": [{ "value": SECRET }] }] })),
        extended(json!({ "Tag": [{ "name": "tlp:green" }, { "name": SECRET }] })),
    ] {
        assert_eq!(assert_stays(&event(fields)), [Warning::OfOtherEvent]);
    }
    for fields in [
        json!({ "Attribute": [open, attribute(3, SECRET, json!({ "object_id": "7" }))] }),
        json!({ "ShadowAttribute": [attribute(3, SECRET, json!({ "old_id": "7" }))] }),
    ] {
        assert_eq!(assert_stays(&event(fields)), [Warning::Detached]);
    }
}

#[test]
fn what_misp_does_not_synchronise_stays() {
    let open = |fields| json!({ "Attribute": [attribute(2, "open.example", fields)] });
    let galaxy = |of_galaxy, of_cluster| {
        let cluster = with(json!({ "value": SECRET }), of_cluster);
        json!({ "Galaxy": [with(json!({ "name": "g", "GalaxyCluster": [cluster] }), of_galaxy)] })
    };
    let relation = json!({ "referenced_galaxy_cluster_type": SECRET, "distribution": "0" });
    let copy = attribute(2, SECRET, json!({ "distribution": "0" }));
    for fields in [
        open(json!({ "Tag": [{ "name": SECRET, "exportable": false }] })),
        open(json!({ "Tag": [{ "name": SECRET, "local_only": true }] })),
        open(json!({ "AttributeTag": [{ "local": 1, "Tag": { "name": SECRET, "local": 0 } }] })),
        open(json!({ "warnings": [{ "warninglist_name": SECRET }], "decay_score": [{ "model": SECRET }] })),
        open(json!({ "RelationshipInbound": [{ "relationship_type": SECRET }] })),
        open(json!({ "Note": [{ "note": "n", "authors": format!("{SECRET}@cert.example") }] })),
        open(json!({ "Note": [{ "note": "n", "Opinion": [{ "comment": SECRET, "distribution": 0 }] }] })),
        open(json!({ "ShadowAttribute": [attribute(3, "other.example", json!({ "email": SECRET }))] })),
        galaxy(json!({ "local_only": true }), json!({})),
        galaxy(json!({ "name": SECRET }), json!({ "local": true })),
        galaxy(json!({ "name": SECRET }), json!({ "distribution": "0" })),
        galaxy(json!({}), json!({ "default": false, "published": false })),
        galaxy(json!({}), json!({ "value": "c", "GalaxyClusterRelation": [relation] })),
        galaxy(json!({}), json!({ "value": "c", "TargetingClusterRelation": [{ "value": SECRET }] })),
        json!({ "User": { "email": SECRET }, "Orgc": { "name": "CERT", "contacts": SECRET } }),
        json!({ "EventReport": [{ "content": SECRET, "Tag": [{ "name": "misp:should-not-sync" }] }] }),
        json!({ "Object": [{ "name": "file", "ObjectReference": [{ "referenced_uuid": uuid(2), "Attribute": copy }] }] }),
    ] {
        assert_eq!(assert_stays(&event(fields)), []);
    }
}

#[test]
fn labels_in_unusual_places_restrict() {
    let open = attribute(2, "open.example", json!({}));
    for stray in [json!({ "tags": ["TLP:RED"] }), json!({ "tlp": "amber" }), json!({ "tag": { "name": "tlp:red" } })] {
        assert_stays(&event(json!({ "Attribute": [open, attribute(3, SECRET, stray)] })));
    }
    let beside = with(event(json!({})), json!({ "EventTag": [{ "Tag": { "name": "tlp:red" } }] }));
    assert_eq!(leaving(&beside).0, "");
}

#[test]
fn clusters_notes_attachments_and_groups_are_known() {
    let org = json!({ "id": "1", "name": "CERT", "uuid": uuid(20), "local": true });
    let group = json!({
        "uuid": uuid(21), "name": "Energy", "releasability": "members", "roaming": false, "Organisation": org,
        "SharingGroupOrg": [{ "org_id": "1", "extend": true, "Organisation": org }],
        "SharingGroupServer": [{ "server_id": "0", "all_orgs": false, "Server": { "id": 0, "url": "https://misp.example" } }],
    });
    let cluster = json!({
        "uuid": uuid(5), "value": "Own actor", "default": false, "published": true, "distribution": "3", "authors": ["CERT"],
        "Orgc": org, "meta": { "synonyms": ["Other name"] }, "GalaxyElement": [{ "key": "country", "value": "XX" }],
        "GalaxyClusterRelation": [{ "referenced_galaxy_cluster_uuid": uuid(6), "distribution": "3", "Tag": [{ "name": "likely" }] }],
    });
    let document = event(json!({
        "distribution": "4", "SharingGroup": group,
        "Galaxy": [{ "name": "Actors", "kill_chain_order": { "a": ["b"] }, "GalaxyCluster": [cluster] }],
        "Note": [{ "uuid": uuid(7), "note": "n", "authors": "Night shift", "object_uuid": uuid(30), "Orgc": org }],
        "Attribute": [attribute(2, "a.txt", json!({ "type": "attachment", "data": "eA==" }))],
    }));
    let parsed = MispFormat.parse_one(document.to_string().as_bytes()).unwrap();
    assert_eq!(parsed.warnings, []);
    assert!(parsed.object.units.iter().all(|unit| unit.marking.groups == parsed.object.marking.groups));
}
