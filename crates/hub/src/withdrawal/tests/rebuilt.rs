//! A restored origin takes back what it published after its backup. The tests hand it what its peers would.

use cresset_network::Receipt;
use cresset_protocol::ids::{LeafIndex, ObjectVersion};
use cresset_protocol::log::backup::BackedUpLeaf;
use cresset_provenance::objects::ObjectStatus;
use cresset_tasks::block_in_place;
use serde_json::json;

use super::{envelopes, event, green, id, is_served, publish, receipt, replicate, two_hubs, withdraw, work};
use crate::catalog::ownership::{Claimant, Owner};
use crate::ingest::{ArrivalRoute, receive_envelope};
use crate::lifecycle::rebuild;
use crate::log::{openings, outbox, rebuild_queue};
use crate::publish::versions::history::PublishedVersion;
use crate::startup::HubServices;
use crate::startup::fixture::{TestHub, until_signed};
use crate::subject::{RemainderAction, SubjectEraseRequest};
use crate::withdrawal::Class;

fn red(number: u8, version: u64) -> Vec<u8> {
    event(number, version, "tlp:red", "tlp:red")
}

/// Restores the backup, and gives back the log and the announced envelopes. Returns the openings that peers keep.
async fn lose_disk(hub: TestHub) -> (TestHub, Vec<BackedUpLeaf>) {
    lose_disk_after(hub, |_| ()).await
}

/// Like [`lose_disk`], but no peer has what `unseen` logs.
async fn lose_disk_after(hub: TestHub, unseen: impl FnOnce(&HubServices)) -> (TestHub, Vec<BackedUpLeaf>) {
    let log = hub.services.log.id;
    let logs = &hub.services.store.logs;
    block_in_place(|| hub.services.log.writer.pause());
    let head = logs.head(&log).unwrap().unwrap();
    let entries = logs.entries(&log, 0..head.head.size.0).unwrap();
    let announced = envelopes(&hub.services, &hub.services);
    let mut openings = Vec::new();
    for (index, opening) in logs.openings(&log, LeafIndex(0), entries.len()).unwrap() {
        if index.0 < head.head.size.0 {
            openings.push(BackedUpLeaf { index, opening, audit: logs.audit_part(&log, index).unwrap() });
        }
    }

    unseen(&hub.services);
    let hub = hub.restore(|_| ()).await;
    let HubServices { store, ingest, log: local, .. } = &hub.services;
    block_in_place(|| {
        local.writer.pause();
        store.set_aside_unsigned(&log).unwrap();
        let size = store.logs.log_size(&log).unwrap().0;
        store.logs.commit_head(&log, &head).unwrap();
        store.logs.commit_mirror(&log, LeafIndex(size), &entries[size as usize..], None, &[]).unwrap();
        store.settle_queue(&log).unwrap();
        for envelope in announced {
            receive_envelope(ingest, envelope).unwrap();
        }
        local.writer.resume().unwrap();
    });
    local.writer.override_gate();
    until_signed(local).await;
    (hub, openings)
}

fn recover(hub: &HubServices, openings: &[BackedUpLeaf]) {
    hub.store.logs.put_backed_up(&hub.log.id, openings).unwrap();
    block_in_place(|| {
        rebuild::rebuild_catalog_from_own_logs(&hub.lifecycle).unwrap();
        restrict_rebuilt(hub);
    });
}

/// Takes turns with the background task, which may have logged a withdrawal that is not signed yet.
fn restrict_rebuilt(hub: &HubServices) {
    let _turn = hub.log.state.rebuilding.lock();
    while !hub.withdrawals.reapply_withdrawals_to_rebuilt_copies(&hub.ingest.ingest_lock).unwrap() {}
}

fn examine(hub: &HubServices) {
    block_in_place(|| while hub.withdrawals.withdraw_overshared_in_next_page().unwrap() {});
}

#[tokio::test(flavor = "multi_thread")]
async fn an_organisation_owns_again_what_it_published_and_not_what_it_only_claimed() {
    let hub = TestHub::start(|_| ()).await;
    hub.back_up();
    for (number, claimed) in [(1, 100), (2, 50)] {
        let claimant = Claimant { organisation: id(9), version: Some(ObjectVersion(claimed)) };
        hub.services.catalog.set_or_clear_claimant(&id(number), Some(claimant)).unwrap();
        publish(&hub, event(number, 100, "tlp:green", "tlp:green"), None).await;
    }

    let (hub, openings) = lose_disk(hub).await;
    recover(&hub.services, &openings);

    assert_eq!(hub.services.catalog.find_owner(&id(1)).unwrap(), Some(Owner::Organisation(id(9))));
    assert_eq!(hub.services.catalog.find_owner(&id(2)).unwrap(), Some(Owner::Operator));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_and_keys_are_those_of_the_publishes() {
    let hub = TestHub::start(|_| ()).await;
    hub.back_up();
    let two_views = event(1, 100, "tlp:green", "tlp:amber");
    publish(&hub, two_views.clone(), Some("EE")).await;
    // The second version leaves LU with a notice.
    publish(&hub, event(2, 100, "tlp:amber", "tlp:amber"), Some("EE,LU")).await;
    publish(&hub, event(2, 200, "tlp:amber", "tlp:amber"), Some("EE")).await;
    let rows = |hub: &TestHub| {
        let records = [1, 2].map(|number| hub.services.store.objects.object_versions(&id(number)).unwrap()).concat();
        Vec::from_iter(records.into_iter().map(|it| (it.object, it.standing, it.header, it.units, it.title)))
    };
    let before = rows(&hub);
    block_in_place(|| rebuild::rebuild_catalog_from_own_logs(&hub.services.lifecycle)).unwrap();
    assert_eq!(rows(&hub), before);

    let (hub, openings) = lose_disk(hub).await;
    assert_eq!(rows(&hub).len(), 5);
    recover(&hub.services, &openings);

    assert_eq!(rows(&hub), before);
    assert_eq!(PublishedVersion::load_newest(&hub.services.publisher, &id(1)).unwrap().releases.len(), 1);
    assert!(publish(&hub, two_views, Some("EE")).await.contains("repeated"));
    assert!(publish(&hub, event(2, 200, "tlp:amber", "tlp:amber"), Some("EE")).await.contains("repeated"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_copy_can_be_read_after_its_move() {
    let hub = TestHub::start(|_| ()).await;
    hub.back_up();
    let mut large: serde_json::Value = serde_json::from_slice(&event(1, 100, "tlp:green", "tlp:amber")).unwrap();
    let attributes = large["Event"]["Attribute"].as_array_mut().unwrap();
    attributes.extend((0..1_100).map(|n| json!({ "type": "domain", "value": format!("many-{n}.example") })));
    publish(&hub, large.to_string().into_bytes(), Some("EE")).await;
    let before = hub.services.catalog.current_version(&id(1)).unwrap().live().unwrap();

    let (hub, openings) = lose_disk(hub).await;
    recover(&hub.services, &openings);

    let view = hub.services.catalog.open(&before.object).unwrap().unwrap();
    assert_eq!(view.units().len() as u64, before.units);
    assert!(!hub.services.store.catalog.is_unindexed(&before.object).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_version_hides_its_predecessor_and_is_withdrawn_with_all_its_copies() {
    let (hub, peer) = two_hubs().await;
    publish(&hub, red(1, 100), Some("EE")).await;
    hub.back_up();
    publish(&hub, red(1, 200), Some("EE")).await;
    publish(&hub, red(2, 100), Some("EE")).await;
    replicate(&hub.services, &peer);

    let (hub, openings) = lose_disk(hub).await;
    recover(&hub.services, &openings);
    assert!(!is_served(&hub.services, 1));

    // The same file has the same root, so the recipient sees no conflict.
    publish(&hub, red(1, 200), Some("EE")).await;
    replicate(&hub.services, &peer);
    assert_eq!(
        hub.services.catalog.current_version(&id(1)).unwrap().live().unwrap().object.version,
        ObjectVersion(200)
    );
    let copies = peer.store.version_records(&id(1), ObjectVersion(200)).unwrap();
    assert_eq!(Vec::from_iter(copies.iter().map(|copy| copy.standing)), [ObjectStatus::Admitted; 2]);

    for number in [1, 2] {
        assert_eq!(withdraw(&hub.services, number, Class::Error).hubs, [peer.log.me].into());
        replicate(&hub.services, &peer);
        assert!(!is_served(&peer, number));
        assert_eq!(receipt(&hub.services, &peer, number), Receipt::Revoked);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_direct_view_of_the_last_slot_is_withdrawn_with_its_journaled_opening() {
    let (hub, peer) = two_hubs().await;
    hub.back_up();
    for number in [1, 2] {
        publish(&hub, red(number, 100), Some("EE")).await;
    }
    replicate(&hub.services, &peer);

    let (hub, _) = lose_disk(hub).await;
    block_in_place(|| openings::restore_lost_openings(&hub.services.log)).unwrap();
    recover(&hub.services, &[]);

    for number in [1, 2] {
        assert!(is_served(&peer, number));
        assert_eq!(withdraw(&hub.services, number, Class::Error).hubs, [peer.log.me].into());
        replicate(&hub.services, &peer);
        assert!(!is_served(&peer, number));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_withdrawal_of_a_direct_view_waits_for_its_opening() {
    let (hub, peer) = two_hubs().await;
    hub.back_up();
    publish(&hub, red(1, 100), Some("EE")).await;
    replicate(&hub.services, &peer);

    let unseen = |hub: &HubServices| {
        block_in_place(|| hub.log.writer.resume()).unwrap();
        hub.log.writer.override_gate();
        withdraw(hub, 1, Class::Error);
    };
    let (hub, _) = lose_disk_after(hub, unseen).await;
    block_in_place(|| hub.services.withdrawals.log_missing_withdrawals()).unwrap();
    replicate(&hub.services, &peer);
    assert!(is_served(&peer, 1));

    block_in_place(|| openings::restore_lost_openings(&hub.services.log)).unwrap();
    recover(&hub.services, &[]);
    replicate(&hub.services, &peer);
    assert!(!is_served(&peer, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_recipients_lose_what_is_restricted_and_are_warned_of() {
    let (hub, peer) = two_hubs().await;
    hub.back_up();
    green(&hub, 1, 100).await;
    publish(&hub, red(2, 100), Some("EE")).await;
    replicate(&hub.services, &peer);
    let (hub, _) = lose_disk(hub).await;

    assert!(publish(&hub, red(1, 200), Some("LU")).await.contains("recipients was lost in a restore"));
    examine(&hub.services);
    replicate(&hub.services, &peer);
    let first = peer.store.version_records(&id(1), ObjectVersion(100)).unwrap();
    assert_eq!(first[0].standing, ObjectStatus::Withdrawn);

    // The owner can name only the second copy.
    publish(&hub, red(2, 100), Some("EE")).await;
    replicate(&hub.services, &peer);
    withdraw(&hub.services, 2, Class::PersonalData);
    replicate(&hub.services, &peer);
    assert_eq!(peer.withdrawals.list_cases_of_object(&id(2)).unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_repairs_a_store_that_was_recovered_without_rebuilding() {
    let (hub, peer) = two_hubs().await;
    hub.back_up();
    publish(&hub, red(1, 100), Some("EE")).await;
    replicate(&hub.services, &peer);

    let (hub, openings) = lose_disk(hub).await;
    hub.services.store.logs.put_backed_up(&hub.services.log.id, &openings).unwrap();
    publish(&hub, red(1, 200), Some("LU")).await;
    withdraw(&hub.services, 1, Class::Error);
    replicate(&hub.services, &peer);
    assert!(is_served(&peer, 1));

    rebuild_queue::reset_backfill_marker(&hub.services.log).unwrap();
    let hub = hub.restart().await;
    block_in_place(|| restrict_rebuilt(&hub.services));
    replicate(&hub.services, &peer);
    assert_eq!(peer.withdrawals.latest_withdrawal_class(&id(1)).unwrap(), Some(Class::Error));

    // The peer has missed version 200, so the hub may also have sent it the empty version below that.
    let served =
        peer.catalog.current_version(&id(1)).unwrap().live().map(|record| (record.object.version.0, record.units));
    assert!(matches!(served, None | Some((199, 1))), "{served:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_derived_object_follows_an_input_whether_or_not_that_comes_back() {
    let (hub, peer) = two_hubs().await;
    hub.back_up();
    for number in [1, 2] {
        let query = serde_json::from_value(json!({ "hold_s": 0, "to": "AT" })).unwrap();
        peer.publisher.publish(Some(1_001), event(number, 100, "tlp:amber", "tlp:amber"), query).await.unwrap();
        replicate(&peer, &hub.services);

        // LU lacks the input, so no view names it.
        let query = json!({ "hold_s": 0, "to": "EE,LU", "derived_from": id(number).hyphenated() });
        let derived = event(number + 10, 100, "tlp:amber", "tlp:amber");
        hub.services.publisher.publish(Some(1_001), derived, serde_json::from_value(query).unwrap()).await.unwrap();
    }

    let (hub, openings) = lose_disk(hub).await;
    recover(&hub.services, &openings);
    for number in [1, 2] {
        assert!(is_served(&hub.services, number + 10));
        withdraw(&peer, number, Class::PersonalData);
        replicate(&peer, &hub.services);
        block_in_place(|| while hub.services.withdrawals.propagate_withdrawals_to_derived_objects().unwrap() {});
        assert_eq!(
            hub.services.withdrawals.latest_withdrawal_class(&id(number + 10)).unwrap(),
            Some(Class::PersonalData)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_receipt_denies_a_copy_that_is_served() {
    let (hub, peer) = two_hubs().await;
    green(&hub, 1, 100).await;
    replicate(&hub.services, &peer);
    let copy = peer.catalog.current_version(&id(1)).unwrap().live().unwrap();
    withdraw(&hub.services, 1, Class::Error);
    replicate(&hub.services, &peer);
    assert_eq!(receipt(&hub.services, &peer, 1), Receipt::Revoked);

    let standings = vec![(copy.object, ObjectStatus::Admitted)];
    peer.store.update(cresset_provenance::withdrawal::WithdrawalBatch { standings, ..Default::default() }).unwrap();
    work(&peer);
    assert_eq!(receipt(&hub.services, &peer, 1), Receipt::Unaware);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_publish_delivers_its_direct_views_again() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    let queued = || owner.store.queues.deliveries_to(&peer.log.me, 100).unwrap();

    publish(&hub, red(1, 100), Some("EE")).await;
    queued().iter().for_each(|(number, delivery)| outbox::complete_delivery(&owner.log, *number, delivery).unwrap());
    assert!(owner.publisher.find_unacknowledged_recipients(&id(1)).unwrap().is_empty());
    let answer = publish(&hub, red(1, 100), Some("EE")).await;
    assert!(answer.contains("repeated") && answer.contains("not-connected"), "{answer}");
    assert!(envelopes(owner, &peer).iter().any(|envelope| envelope.arrival == ArrivalRoute::Delivered));
    replicate(owner, &peer);
    assert!(is_served(&peer, 1));

    // Earlier releases kept no header, so it takes a new release.
    publish(&hub, red(2, 100), Some("EE")).await;
    queued().iter().for_each(|(number, _)| owner.store.queues.finish_delivery(&peer.log.me, *number).unwrap());
    assert!(!publish(&hub, red(2, 100), Some("EE")).await.contains("repeated"));
    replicate(owner, &peer);
    assert!(is_served(&peer, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_keeps_the_rest_and_reaches_a_lost_version() {
    let (hub, peer) = two_hubs().await;
    publish(&hub, red(3, 100), Some("EE")).await;
    hub.back_up();
    green(&hub, 1, 100).await;
    green(&hub, 2, 100).await;
    publish(&hub, red(3, 200), Some("EE")).await;
    replicate(&hub.services, &peer);

    let (hub, openings) = lose_disk(hub).await;
    let served_after_erasure = |number: u8| {
        let request = SubjectEraseRequest {
            value: format!("host-1.evil-{number}.example"),
            reason: "request 7".to_owned(),
            rest: RemainderAction::Republish,
            objects: vec![id(number).hyphenated()],
            items: [].into(),
        };
        block_in_place(|| hub.services.subjects.erase_or_correct_value(&request, 1_001)).unwrap();
        replicate(&hub.services, &peer);
        peer.catalog.current_version(&id(number)).unwrap().live().map(|record| record.object.version)
    };

    // The recipients are still unknown here.
    assert!(served_after_erasure(1) > Some(ObjectVersion(100)));
    recover(&hub.services, &openings);
    assert!(served_after_erasure(2) > Some(ObjectVersion(100)));
    assert_eq!(served_after_erasure(3), None);
}
