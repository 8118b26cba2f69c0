//! The order of deliveries, and a helper for the tests of this module.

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

#[tokio::test(flavor = "multi_thread")]
async fn an_urgent_delivery_goes_before_those_that_wait() {
    let hub = TestHub::start(|_| ()).await;
    for (number, lane) in [(1, Lane::Normal), (2, Lane::Normal), (3, Lane::Urgent)] {
        publish(&hub, number, "tlp:red", lane).await;
    }
    let to = hub.services.log.membership.snapshot().roster.find("LU").unwrap().id;
    let due = super::deliver::load_due_deliveries(&hub.services.sync, &to).unwrap();
    let order: Vec<_> = due.iter().map(|(is_urgent, _, delivery)| (*is_urgent, delivery.index)).collect();
    assert!(
        matches!(order[..], [(true, alert), (false, first), (false, second), ..] if first < second && first < alert),
        "{order:?}"
    );
}
