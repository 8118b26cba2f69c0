use super::*;

const TIMESTAMP: &str = "1795302750";

fn conformed(mut event: Value) -> Value {
    let fields = event.as_object_mut().unwrap();
    fields.entry("timestamp").or_insert_with(|| TIMESTAMP.into());
    repair_event_for_clients(fields);
    let once = event.clone();
    repair_event_for_clients(event.as_object_mut().unwrap());
    assert_eq!(event, once, "a second pass changes it");
    event
}

fn attribute(attribute: Value) -> Value {
    conformed(json!({ "Attribute": [attribute] }))["Attribute"][0].take()
}

#[test]
fn numbers_flags_and_nulls_get_misps_json_types() {
    let port = attribute(json!({
        "type": "port", "value": 8443, "to_ids": "1", "comment": null, "Tag": null, "timestamp": "1795302700.25", "deleted": 0,
    }));
    let expected = json!({
        "type": "port", "category": "Network activity", "value": "8443", "to_ids": true, "comment": "", "Tag": [],
        "timestamp": "1795302700", "deleted": false,
    });
    assert_eq!(port, expected);
    let event = conformed(json!({ "info": 7, "analysis": 2, "threat_level_id": 1, "Object": null, "Note": null }));
    assert_eq!([&event["info"], &event["analysis"], &event["threat_level_id"]], ["7", "2", "1"]);
    assert_eq!((&event["Object"], &event["Note"], event.get(ORIGINAL)), (&json!([]), &json!([]), None));
}

#[test]
fn invalid_values_are_replaced_and_kept() {
    for (key, invalid, served) in [
        ("type", json!("ip"), json!("other")),
        ("type", json!("Domain "), json!("domain")),
        ("type", json!("datetime"), json!("other")),
        ("category", json!("Network"), json!("Network activity")),
        ("value", json!(["a", "b"]), json!("")),
        ("timestamp", json!("yesterday"), json!(TIMESTAMP)),
        ("first_seen", json!("soon"), json!(null)),
        ("last_seen", json!(1_795_302_750), json!("2026-11-21T23:12:30Z")),
        ("data", json!("not base64!"), json!(null)),
        ("Galaxy", json!("none"), json!([])),
        ("tags", json!(["a"]), json!(null)),
    ] {
        let mut stored = json!({ "type": "domain", "category": "Network activity", "value": "odd.example" });
        stored[key] = invalid.clone();
        let attribute = attribute(stored);
        assert_eq!((&attribute[key], &attribute[ORIGINAL]), (&served, &json!({ key: invalid })), "{key}");
    }
    let event = conformed(json!({ "date": "2026-02-30", "threat_level_id": "0", "analysis": "done" }));
    assert_eq!([&event["date"], &event["threat_level_id"], &event["analysis"]], ["2026-11-21", "4", "0"]);
    assert_eq!(event[ORIGINAL]["date"], "2026-02-30");
}

#[test]
fn times_in_other_units_and_forms_are_converted() {
    let event = conformed(json!({ "timestamp": "1795302750123", "date": "2026-11-20T10:00:00Z" }));
    assert_eq!([&event["timestamp"], &event["date"]], [TIMESTAMP, "2026-11-20"]);
    let note = &conformed(json!({ "Note": [{ "note": "n", "created": "2026-11-21T23:12:30Z" }] }))["Note"][0];
    assert_eq!(note["created"], "2026-11-21 23:12:30");
}

#[test]
fn unusable_members_leave_their_list() {
    let event = conformed(json!({
        "Tag": ["plain", { "Tag": { "name": "wrapped" }, "local": 1 }, { "colour": "#fff" }, null],
        "Opinion": [{ "opinion": "101" }, { "opinion": 50 }],
        "Object": [{ "ObjectReference": [{ "relationship_type": "drops" }] }, 7],
    }));
    assert_eq!(event["Tag"], json!([{ "name": "plain" }, { "name": "wrapped", "local": true }]));
    assert_eq!(event["Opinion"], json!([{ "opinion": 50, "comment": "" }]));
    assert_eq!((&event["Object"][0]["name"], &event["Object"][0]["ObjectReference"]), (&json!("unknown"), &json!([])));
    assert_eq!(event[ORIGINAL]["Object"], json!([7]));
    let cluster = json!({ "GalaxyClusterRelation": [{ "referenced_galaxy_cluster_uuid": "x" }] });
    let event = conformed(json!({ "Galaxy": [{ "GalaxyCluster": [cluster] }] }));
    assert_eq!(event["Galaxy"][0]["GalaxyCluster"][0].get("GalaxyClusterRelation"), None);
    // PyMISP needs the key, if only with null.
    assert_eq!(attribute(json!({ "object_relation": ["a"] })).get("object_relation"), Some(&Value::Null));
}

#[test]
fn attributes_of_a_deleted_object_are_deleted() {
    let object =
        |deleted| json!({ "name": "file", "deleted": deleted, "Attribute": [{ "type": "md5", "deleted": false }] });
    let event = conformed(json!({ "Object": [object("1"), object("0")] }));
    assert_eq!([0, 1].map(|number| &event["Object"][number]["Attribute"][0]["deleted"]), [true, false]);
}

#[test]
fn reserved_names_are_sorted() {
    assert!(RESERVED.is_sorted());
}
