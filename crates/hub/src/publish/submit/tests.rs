//! The membership changes between plan and execution.

use serde_json::json;

use super::*;
use crate::startup::fixture::TestHub;
use crate::state::orders::Order;

const ALICE: Option<u32> = Some(1_001);

/// A list names a value that only LU would get, and LU is blocked while the first plan is made.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_second_plan_releases_can_be_taken_back_as_well() {
    let folder = tempfile::tempdir().unwrap();
    let list =
        json!({ "name": "Resolvers", "type": "cidr", "list": ["8.8.8.0/24"], "matching_attributes": ["ip-dst"] });
    std::fs::write(folder.path().join("resolvers.json"), list.to_string()).unwrap();
    let alone = TestHub::start(|config| {
        config.publish.warninglists = Some(folder.path().to_owned());
        config.publish.hold_listed = 3_600;
    });
    let alone = alone.await;
    let hub = &alone.services.publisher;
    let attribute = |value: &str, tag: &str| json!({ "type": "ip-dst", "category": "Network activity", "value": value, "Tag": [{ "name": tag }] });
    let event = json!({ "Event": {
        "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "timestamp": "1", "info": "Beacons", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [attribute("203.0.114.7", "tlp:green"), attribute("8.8.8.8", "tlp:amber")],
    } });
    let query = PublishQuery { to: Some("LU".into()), ..PublishQuery::default() };
    let request = Request {
        native: event.to_string().into_bytes().into(),
        terms: Terms::Order(hub.order(&query).unwrap()),
        publisher: ALICE,
        hold_s: None,
        keep_at_home: false,
    };

    let (lu, now) = (hub.membership.snapshot().roster.find("LU").unwrap().id, hub.log.now());
    let order = Order { uid: 1_001, at: now, reason: "odd requests".into() };
    hub.membership.order(now, |restrictions| restrictions.block(lu, order)).unwrap();
    let draft = Draft::of(hub, &request).unwrap();
    assert!(draft.plans[0].quality.is_empty() && !draft.plans[0].plan.releases_nothing());
    assert!(hub.membership.order(now, |restrictions| restrictions.unblock(&lu)).unwrap());
    let body = hub.membership.snapshot().roster.body().clone();
    alone.adopt_roster(&alone.roster_after(&body)).unwrap();

    let answer = tokio::task::block_in_place(|| carry_out(hub, &request, draft)).unwrap();
    assert!(answer.hold.is_some(), "{answer:?}");
    assert_eq!(answer.objects[0].quality.listed.len(), 1);
}
