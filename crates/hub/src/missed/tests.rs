//! AT and EE block each other, and the tests carry logs and envelopes across as a third hub would.

use cresset_interop::Formats;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::sync::envelope_queue::EnvelopeQueue;
use cresset_tasks::block_in_place;

use super::MissedUpdatesState::{self, Unsent, Waiting};
use crate::ingest;
use crate::log::two_person::OperatorApproval;
use crate::policy::national::{self, NationalPolicyProposal};
use crate::publish::request::PublishQuery;
use crate::publish::response::PublishedObject;
use crate::publish::supersede::notices::HubsBehind;
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::state::orders::{OperatorDecision, OperatorRestrictions};
use crate::withdrawal::Class;
use crate::withdrawal::tests::{event, id, replicate, withdraw};

async fn hubs() -> (TestHub, HubServices) {
    let at = TestHub::start(|_| ()).await;
    let ee = at.start_peer("EE", Formats::default()).await;
    (at, ee)
}

fn order<T>(hub: &HubServices, change: impl FnOnce(&mut OperatorRestrictions, OperatorDecision) -> T) {
    let decision = OperatorDecision { uid: 0, at: hub.log.now(), reason: "a test".into() };
    hub.log.membership.update_restrictions(hub.log.now(), |restrictions| change(restrictions, decision)).unwrap();
}

fn block(hub: &HubServices, other: HubId) {
    order(hub, |restrictions, decision| restrictions.block(other, decision));
}

fn unblock(hub: &HubServices, other: HubId) {
    order(hub, |restrictions, _| restrictions.unblock(&other));
}

fn adopt(hub: &HubServices, rule: &str) {
    let policies = format!("@id(\"law\") @words(\"the law\") {rule}");
    let proposal = NationalPolicyProposal { name: "law".into(), version: None, policies };
    let by = OperatorApproval { uid: 0, at: hub.log.now(), reason: "a test".into(), about: String::new() };
    block_in_place(|| national::adopt_bundle(&hub.policy, &proposal, &by)).unwrap();
}

async fn publish(hub: &HubServices, number: u8, version: u64, label: &str, to: Option<&str>) {
    let query = PublishQuery { to: to.map(str::to_owned), ..PublishQuery::default() };
    hub.publisher.publish(Some(1_001), event(number, version, label, label), query).await.unwrap();
}

async fn edition(hub: &TestHub, first: usize) -> PublishedObject {
    hub.pass(2);
    let list: String = (first..first + 10).map(|number| format!("host-{number}.example\n")).collect();
    let query = PublishQuery { feed: Some("c2".into()), label: Some("green".into()), ..PublishQuery::default() };
    hub.services.publisher.publish_file(Some(1_001), list.into_bytes(), query).await.unwrap().objects.remove(0)
}

/// Does the background work, and returns what is still owed.
fn settle(hub: &HubServices) -> Vec<(String, usize, MissedUpdatesState)> {
    while block_in_place(|| hub.missed.queue_and_send_next_page()).unwrap() {}
    hub.missed.report().unwrap().into_iter().map(|missed| (missed.country, missed.count, missed.state)).collect()
}

/// The version that `to` serves once it has everything from `from`.
fn served(from: &HubServices, to: &HubServices, uuid: ObjectUuid) -> Option<u64> {
    (0..2).for_each(|_| replicate(from, to));
    to.catalog.current_version(&uuid).unwrap().live().map(|record| record.object.version.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unblocked_hub_gets_the_version_that_was_meant_for_it_or_else_a_notice() {
    let (hub, ee) = hubs().await;
    let at = &hub.services;
    publish(at, 1, 100, "tlp:green", None).await;
    publish(at, 2, 100, "tlp:amber", Some("EE,LU")).await;
    publish(at, 3, 100, "tlp:green", None).await;

    block(at, ee.log.me);
    publish(at, 1, 101, "tlp:green", None).await;
    publish(at, 2, 200, "tlp:amber", Some("LU")).await;
    publish(at, 3, 200, "tlp:green", None).await;
    publish(at, 4, 200, "tlp:green", None).await;
    assert_eq!(settle(at), [("EE".into(), 4, Waiting)]);
    withdraw(at, 3, Class::Error);
    assert_eq!(settle(at), [("EE".into(), 3, Waiting)]);

    unblock(at, ee.log.me);
    assert_eq!(settle(at), []);
    assert_eq!([1, 2, 3, 4].map(|number| served(at, &ee, id(number))), [Some(101), Some(199), None, Some(200)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unblocked_hub_gets_only_the_new_objects_that_were_meant_for_it() {
    let (hub, ee) = hubs().await;
    block(&hub.services, ee.log.me);
    for (number, label, to) in [
        (1, "tlp:green", None),
        (2, "tlp:amber", Some("EE,LU")),
        (3, "tlp:amber", Some("LU")),
        (4, "tlp:red", Some("EE,LU")),
        (5, "tlp:green", None),
    ] {
        publish(&hub.services, number, 100, label, to).await;
    }
    publish(&hub.services, 1, 200, "tlp:green", None).await;
    withdraw(&hub.services, 5, Class::Error);

    let hub = hub.restart().await;
    let at = &hub.services;
    assert_eq!(settle(at), [("EE".into(), 3, Waiting)]);
    assert_eq!(served(at, &ee, id(1)), None);

    unblock(at, ee.log.me);
    assert_eq!(settle(at), [("EE".into(), 1, Unsent)]);
    assert_eq!([1, 2, 3, 4, 5].map(|number| served(at, &ee, id(number))), [Some(200), Some(100), None, None, None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_was_named_while_it_was_blocked_inherits_amber_and_no_red() {
    let (hub, ee) = hubs().await;
    let at = &hub.services;
    block(at, ee.log.me);
    publish(at, 1, 100, "tlp:amber", Some("EE")).await;
    publish(at, 2, 100, "tlp:red", Some("EE")).await;

    unblock(at, ee.log.me);
    publish(at, 1, 200, "tlp:amber", None).await;
    publish(at, 2, 200, "tlp:red", None).await;
    assert_eq!([1, 2].map(|number| served(at, &ee, id(number))), [Some(200), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missed_red_version_waits_until_it_is_published_again() {
    let (hub, ee) = hubs().await;
    let at = &hub.services;
    publish(at, 1, 100, "tlp:green", None).await;
    block(at, ee.log.me);
    publish(at, 1, 101, "tlp:red", Some("EE,LU")).await;
    let is_behind = || {
        HubsBehind::find(&at.publisher, &id(1))
            .unwrap()
            .is_some_and(|behind| behind.find_hubs_to_update(&at.publisher).unwrap().contains(&ee.log.me))
    };

    unblock(at, ee.log.me);
    assert_eq!(settle(at), [("EE".into(), 1, Unsent)]);
    assert!(is_behind());

    publish(at, 1, 101, "tlp:red", Some("EE,LU")).await;
    assert!(!is_behind());
    assert_eq!(settle(at), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notice_outlasts_the_emergency_stop_and_a_restart() {
    let (hub, ee) = hubs().await;
    publish(&hub.services, 1, 100, "tlp:amber", Some("EE")).await;
    order(&hub.services, |restrictions, decision| restrictions.releases = Some(decision));
    publish(&hub.services, 1, 200, "tlp:amber", Some("all")).await;

    let hub = hub.restart().await;
    let at = &hub.services;
    assert_eq!(settle(at), [("EE".into(), 1, Waiting)]);

    order(at, |restrictions, _| restrictions.releases = None);
    assert_eq!(settle(at), []);
    assert_eq!(served(at, &ee, id(1)), Some(199));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_may_not_even_get_a_notice_stops_serving_its_version() {
    let (hub, ee) = hubs().await;
    let at = &hub.services;
    publish(at, 1, 100, "tlp:green", None).await;
    block(at, ee.log.me);
    publish(at, 1, 200, "tlp:green", None).await;
    assert_eq!(served(at, &ee, id(1)), Some(100));

    adopt(at, r#"forbid (principal, action == Action::"release", resource) when { principal.country == "EE" };"#);
    unblock(at, ee.log.me);
    assert_eq!(settle(at), []);
    while !block_in_place(|| at.withdrawals.log_supersessions()).unwrap() {}
    assert_eq!(served(at, &ee, id(1)), None);
    assert!(at.catalog.current_version(&id(1)).unwrap().live().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn catching_up_gives_no_other_hub_what_was_withheld_from_it() {
    let (hub, ee) = hubs().await;
    let lu = hub.start_peer("LU", Formats::default()).await;
    let at = &hub.services;
    let not_to_lu = r#"forbid (principal, action == Action::"release", resource) when { principal.country == "LU" };"#;
    adopt(at, not_to_lu);
    publish(at, 1, 100, "tlp:green", None).await;
    block(at, ee.log.me);
    publish(at, 1, 200, "tlp:green", None).await;

    adopt(at, &not_to_lu.replace("LU", "PT"));
    unblock(at, ee.log.me);
    assert_eq!(settle(at), [("EE".into(), 1, Unsent)]);
    assert_eq!([served(at, &ee, id(1)), served(at, &lu, id(1))], [Some(199), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_holder_of_a_pruned_edition_gets_the_current_one() {
    let (hub, ee) = hubs().await;
    let at = &hub.services;
    let feed = ObjectUuid::parse_hyphenated(&edition(&hub, 0).await.uuid).unwrap();
    assert!(served(at, &ee, feed).is_some());

    block(at, ee.log.me);
    for first in 1..7 {
        edition(&hub, first).await;
    }
    block_in_place(|| at.withdrawals.prune_editions(&feed, |_| Vec::new())).unwrap();
    assert!(at.catalog.last_pruned_version(&feed).unwrap().is_some());
    let last = edition(&hub, 7).await;
    assert!(!last.earlier[0].notified);

    unblock(at, ee.log.me);
    assert_eq!(settle(at), []);
    assert_eq!(served(at, &ee, feed), Some(last.version));
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::await_holding_lock, reason = "only the background job waits for it")]
async fn an_edition_is_unchanged_only_if_no_hub_lacks_it() {
    let (hub, ee) = hubs().await;
    let at = &hub.services;
    block(at, ee.log.me);
    let first = edition(&hub, 0).await;
    assert!(edition(&hub, 0).await.feed.unwrap().unchanged);

    // The background job would send the edition too, and might be first.
    let paused = at.missed.turn.lock();
    unblock(at, ee.log.me);
    assert!(!edition(&hub, 0).await.feed.unwrap().unchanged);
    drop(paused);

    assert_eq!(served(at, &ee, ObjectUuid::parse_hyphenated(&first.uuid).unwrap()), Some(first.version));
    assert!(edition(&hub, 0).await.feed.unwrap().unchanged);
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_a_blocked_origin_wait_while_its_withdrawals_apply() {
    let (hub, ee) = hubs().await;
    let at = &hub.services;
    publish(&ee, 1, 100, "tlp:green", None).await;
    publish(&ee, 2, 100, "tlp:green", None).await;
    assert_eq!(served(&ee, at, id(2)), Some(100));

    block(at, ee.log.me);
    for number in [1, 3, 4] {
        publish(&ee, number, 200, "tlp:green", None).await;
    }
    replicate(&ee, at);
    withdraw(&ee, 2, Class::Error);
    withdraw(&ee, 4, Class::Error);
    assert_eq!([1, 2, 3, 4].map(|number| served(&ee, at, id(number))), [Some(100), None, None, None]);

    // The inbox alone must admit them, and the clock stands still.
    unblock(at, ee.log.me);
    block_in_place(|| ingest::retry_due_inbox_rows(&at.ingest, &mut EnvelopeQueue::default(), drop)).unwrap();
    let version =
        |number| at.catalog.current_version(&id(number)).unwrap().live().map(|record| record.object.version.0);
    assert_eq!([1, 2, 3, 4].map(version), [Some(200), None, Some(200), None]);
}
