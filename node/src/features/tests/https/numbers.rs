//! Numeric ids: distinct, stable and 31 bits wide.

use cresset_interop::misp::served::number_of;
use cresset_protocol::ids::ObjectUuid;

use super::*;

/// Pairs of UUIDs with the same hash. All begin alike, as the UUIDs of older MISP versions do.
const EVENTS: [&str; 2] = ["5a3c2fda-78f4-44b7-8366-000000002e85", "5a3c2fda-78f4-44b7-8366-00000000342b"];
const ATTRIBUTES: [&str; 2] = ["5a3c2fda-78f4-44b7-8366-000000000166", "5a3c2fda-78f4-44b7-8366-000000005e57"];

fn parsed(uuid: &str) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(uuid).unwrap()
}

async fn json(bench: &Bench, key: &str, method: &str, target: &str, body: Value) -> Value {
    let (parts, text) = bench.ask(key, method, target, &body).await;
    assert_eq!(parts.status, StatusCode::OK, "{target}: {text}");
    serde_json::from_str(&text).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn colliding_uuids_get_distinct_stable_ids() {
    for [one, other] in [EVENTS, ATTRIBUTES] {
        assert_eq!(number_of(&parsed(one)), number_of(&parsed(other)));
    }
    let mut bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &[]);
    for (uuid, attribute) in EVENTS.into_iter().zip(ATTRIBUTES) {
        let mut event = event(uuid, "Alike", "tlp:green");
        event["Attribute"] = json!([{ "uuid": attribute, "type": "domain", "value": "alike.example.org" }]);
        bench.publish(event).await;
    }
    let mut ids = Vec::new();
    for uuid in EVENTS {
        let event = &json(&bench, &key, "GET", &format!("/events/view/{uuid}"), Value::Null).await["Event"];
        ids.push([&event["id"], &event["Attribute"][0]["id"]].map(|id| id.as_str().unwrap().parse::<i32>().unwrap()));
    }
    assert_eq!(ids.iter().flatten().collect::<BTreeSet<_>>().len(), 4, "{ids:?}");

    // After a restart, and asked in the other order.
    bench.reopen();
    for (number, [event_id, attribute_id]) in ids.into_iter().enumerate().rev() {
        let event = &json(&bench, &key, "GET", &format!("/events/view/{event_id}"), Value::Null).await["Event"];
        assert_eq!((&event["uuid"], &event["id"]), (&json!(EVENTS[number]), &json!(event_id.to_string())));
        let found = json(&bench, &key, "POST", "/attributes/restSearch", json!({ "eventid": event_id })).await;
        let [attribute] = found["response"]["Attribute"].as_array().unwrap().as_slice() else { panic!("{found}") };
        assert_eq!(attribute["uuid"], ATTRIBUTES[number]);
        let seen = json(&bench, &key, "POST", &format!("/sightings/add/{attribute_id}"), json!({})).await;
        assert_eq!(seen["Sighting"]["attribute_id"], attribute_id.to_string());
        assert_eq!(seen["Sighting"]["event_id"], event_id.to_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_number_that_was_never_served_names_nothing() {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &[]);
    let mut event = event(EVENTS[0], "Stored", "tlp:green");
    event["Attribute"] = json!([{ "uuid": ATTRIBUTES[0], "type": "domain", "value": "stored.example.org" }]);
    bench.publish(event).await;

    // The second is the start of both UUIDs, which release 0.1.0 served as their id.
    for number in [7, 0x5a3c_2fda_78f4_u64] {
        let (parts, _) = bench.ask(&key, "GET", &format!("/events/view/{number}"), &Value::Null).await;
        assert_eq!(parts.status, StatusCode::NOT_FOUND);
        let found = json(&bench, &key, "POST", "/events/restSearch", json!({ "eventid": number })).await;
        assert_eq!(found["response"], json!([]));
        let found = json(&bench, &key, "POST", "/attributes/restSearch", json!({ "eventid": number })).await;
        assert_eq!(found["response"]["Attribute"], json!([]));
    }
}
