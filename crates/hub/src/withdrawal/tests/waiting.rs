//! What a version takes away while it waits for disk space or for the end of a quarantine.

use cresset_tasks::block_in_place;
use serde_json::json;

use super::{copies, envelopes, event, green, is_served, mirror, replicate, two_hubs, work};
use crate::ingest::{WaitCause, apply_restrictions, receive_envelope};
use crate::startup::HubServices;
use crate::startup::breach_fixture::{impose_quarantine, lift_quarantine};
use crate::startup::fixture::TestHub;

/// Gives EE the events 1 to 3.
async fn share_three_events() -> (TestHub, HubServices) {
    let (hub, holder) = two_hubs().await;
    for number in 1..=3 {
        green(&hub, number, 100).await;
    }
    replicate(&hub.services, &holder);
    (hub, holder)
}

/// Drops EE as a recipient of event 1, edits event 2 and adds event 4. The log restricts none of them.
async fn publish_changes_that_wait(hub: &TestHub, holder: &HubServices, cause: WaitCause) {
    let query = serde_json::from_value(json!({ "to": "LU", "only": true, "lane": "urgent" })).unwrap();
    hub.services.publisher.publish(Some(1_001), event(1, 200, "tlp:green", "tlp:green"), query).await.unwrap();
    green(hub, 2, 200).await;
    green(hub, 4, 200).await;
    mirror(&hub.services, holder);
    work(holder);

    for received in envelopes(&hub.services, holder) {
        block_in_place(|| apply_restrictions(&holder.ingest, received, cause)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_full_disk_a_version_ends_its_predecessor_and_only_a_notice_is_stored() {
    let (hub, holder) = share_three_events().await;
    publish_changes_that_wait(&hub, &holder, WaitCause::FullDisk).await;
    assert_eq!([1, 2, 3, 4].map(|number| copies(&holder, number)), [2, 1, 1, 0]);
    assert_eq!([2, 3, 4].map(|number| is_served(&holder, number)), [false, true, false]);

    replicate(&hub.services, &holder);
    assert_eq!([2, 3, 4].map(|number| is_served(&holder, number)), [true; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_a_quarantine_only_a_notice_ends_its_predecessor() {
    let (hub, holder) = share_three_events().await;
    let origin = &hub.services;
    hub.pass(10);
    impose_quarantine(&holder, &origin.log.me, origin.log.now());

    publish_changes_that_wait(&hub, &holder, WaitCause::Quarantine).await;
    assert_eq!([1, 2, 3, 4].map(|number| copies(&holder, number)), [2, 1, 1, 0]);
    assert_eq!([1, 2, 3, 4].map(|number| is_served(&holder, number)), [false, true, true, false]);

    lift_quarantine(&holder, &origin.log.me);
    replicate(origin, &holder);
    assert_eq!([1, 2, 3, 4].map(|number| copies(&holder, number)), [2, 2, 1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notice_in_quarantine_ends_a_predecessor_that_arrives_later() {
    let (hub, holder) = two_hubs().await;
    green(&hub, 1, 100).await;
    green(&hub, 2, 100).await;
    let delayed = envelopes(&hub.services, &holder);

    publish_changes_that_wait(&hub, &holder, WaitCause::Quarantine).await;
    assert_eq!(copies(&holder, 1), 0);

    for received in delayed {
        block_in_place(|| receive_envelope(&holder.ingest, received)).unwrap();
    }
    assert_eq!([1, 2].map(|number| is_served(&holder, number)), [false, true]);
}
