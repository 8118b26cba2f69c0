//! Executing plans: a feed, and a membership that changes after the plan is made.

use cresset_protocol::log::leaf::LeafKind;
use serde_json::json;

use super::*;
use crate::publish::release::dispatch::{DocumentPlans, hold_or_commit};
use crate::startup::fixture::TestHub;
use crate::state::orders::OperatorDecision;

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
    let request = ReleaseRequest {
        native: event.to_string().into_bytes().into(),
        mode: PublishMode::Order(hub.resolve_parameters(&query).unwrap()),
        publisher: ALICE,
        hold_s: None,
    };

    let lu = hub.membership.snapshot().roster.find("LU").unwrap().id;
    let now = hub.log.now();
    let order = OperatorDecision { uid: 1_001, at: now, reason: "odd requests".into() };
    hub.membership.update_restrictions(now, |restrictions| restrictions.block(lu, order)).unwrap();
    let draft = DocumentPlans::plan_request(hub, &request).unwrap();
    assert!(draft.plans[0].quality.is_empty() && !draft.plans[0].plan.releases_nothing());
    assert!(hub.membership.update_restrictions(now, |restrictions| restrictions.unblock(&lu)).unwrap());
    let body = hub.membership.snapshot().roster.body().clone();
    alone.adopt_roster(&alone.roster_after(&body)).unwrap();

    let answer = cresset_tasks::block_in_place(|| hold_or_commit(hub, &request, draft)).unwrap();
    assert!(answer.hold.is_some(), "{answer:?}");
    assert_eq!(answer.objects[0].quality.listed.len(), 1);
}

/// The feed is long enough to be prepared in parallel, begins with a grant, and holds two versions of one event.
#[tokio::test(flavor = "multi_thread")]
async fn a_feed_is_logged_in_its_order_with_one_grant() {
    let alone = TestHub::start(|_| {}).await;
    let hub = &alone.services.publisher;
    let uuid = |n: u64| format!("5f1c2d8e-0d3c-4a3d-9f5e-{n:012}");
    let event = |n: u64, version: u64| json!({ "uuid": uuid(n), "timestamp": version.to_string(), "info": "Feed", "Tag": [{ "name": "tlp:green" }] });
    let names: Vec<(u64, u64)> = (0..40).map(|n| (n, 1)).chain([(3, 2)]).chain((40..80).map(|n| (n, 1))).collect();
    let feed = json!(names.iter().map(|(n, version)| event(*n, *version)).collect::<Vec<_>>()).to_string();

    let report = hub.publish(ALICE, feed.clone().into_bytes(), PublishQuery::default()).await.unwrap();
    let published: Vec<_> = report.objects.iter().map(|object| (object.uuid.clone(), object.version)).collect();
    assert_eq!(published, names.iter().map(|(n, version)| (uuid(*n), *version)).collect::<Vec<_>>());
    let indexes: Vec<u64> =
        report.objects.iter().map(|object| object.release.as_ref().unwrap().index.unwrap()).collect();
    assert!(indexes.is_sorted(), "{indexes:?}");
    let entries = hub.store.logs.entries(&hub.log.id, indexes[0]..*indexes.last().unwrap()).unwrap();
    assert_eq!(entries.iter().filter(|entry| entry.leaf.kind == LeafKind::KeyGrant).count(), 1);

    let again = hub.publish(ALICE, feed.into_bytes(), PublishQuery::default()).await.unwrap();
    assert!(again.objects.iter().all(|object| object.release.as_ref().unwrap().state.name() == "repeated"));
}
