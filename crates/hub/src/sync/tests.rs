//! What the tests of this module share.

use serde_json::json;

use crate::publish::request::{Lane, PublishQuery};
use crate::startup::fixture::TestHub;

/// Publishes an event with this TLP tag. TLP:RED goes to LU.
pub(super) async fn publish(hub: &TestHub, number: u8, tag: &str, lane: Lane) {
    let event = json!({ "Event": {
        "uuid": format!("5f1c2d8e-0d3c-4a3d-9f5e-{number:012}"), "info": "Beacons", "timestamp": "1", "Tag": [{ "name": tag }],
        "Attribute": [{ "type": "ip-dst", "category": "Network activity", "value": "203.0.114.7" }],
    } });
    let query = PublishQuery { lane, to: (tag == "tlp:red").then(|| "LU".into()), ..PublishQuery::default() };
    let answer = hub.services.publisher.publish(Some(1_001), event.to_string().into_bytes(), query).await.unwrap();
    assert!(answer.objects[0].release.is_some());
}
