//! What a quarantine sets aside, and how it meets withdrawals and restrictions. Each feature tests its own output.

use cresset_network::Receipt;
use cresset_protocol::ids::{LogId, NodeHash, ObjectVersion, UnixSeconds};
use cresset_protocol::log::heads::{HeadsTable, LogHead};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{HeadsShare, PublicShare};
use cresset_protocol::suite::Suite;
use cresset_provenance::log_writer::Lane;
use cresset_tasks::block_in_place;
use serde_json::json;

use super::{
    GRACE_S, copies, envelopes, event, green, id, mirror, publish, receipt, replicate, two_hubs, withdraw, work,
};
use crate::catalog::Query;
use crate::ingest::receive_envelope;
use crate::log::is_durable;
use crate::startup::HubServices;
use crate::startup::breach_fixture::{BreachedHub, impose_quarantine, lift_quarantine};
use crate::startup::fixture::TestHub;
use crate::withdrawal::{Class, ComplianceReport, DestructionScope};

const GREEN: &str = "tlp:green";
const AMBER: &str = "tlp:amber";

fn served_version(hub: &HubServices, number: u8) -> Option<u64> {
    hub.catalog.current_version(&id(number)).unwrap().live().map(|record| record.object.version.0)
}

/// Lets time pass, and returns the time from which an intruder publishes.
fn begin_breach(hub: &TestHub) -> UnixSeconds {
    hub.pass(10);
    hub.services.log.now()
}

/// Logs a HEADS leaf with the mirrored size of `log`.
fn witness(hub: &HubServices, log: LogId) {
    let roster = hub.log.membership.snapshot().roster.clone();
    let head = LogHead { log, size: hub.store.logs.log_size(&log).unwrap(), root: NodeHash([1; 32]) };
    let mut table = HeadsTable::new();
    let share = PublicShare::Heads(HeadsShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        heads: table.name_moved([head], 1),
        roster_version: roster.version(),
        roster_digest: roster.digest(),
    });
    let leaf = hub.log.leaf_maker(false).build_public_leaf(&share, table.root()).unwrap();
    assert!(is_durable(&block_in_place(|| hub.log.writer.append_and_wait(vec![leaf], Lane::Urgent))));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_earlier_version_is_served_until_the_quarantine_is_lifted() {
    let (hub, holder) = two_hubs().await;
    let origin = &hub.services;
    green(&hub, 1, 100).await;
    replicate(origin, &holder);

    let since = begin_breach(&hub);
    green(&hub, 1, 200).await;
    green(&hub, 2, 200).await;
    replicate(origin, &holder);
    let query = serde_json::from_value(json!({ "lane": "urgent", "derived_from": id(2).hyphenated() })).unwrap();
    holder.publisher.publish(Some(1_001), event(9, 100, GREEN, GREEN), query).await.unwrap();

    let effects = impose_quarantine(&holder, &origin.log.me, since);
    assert_eq!((effects.versions, effects.reverted, effects.derived), (2, 1, [id(9)].into()));

    // An announced object waits unopened. A direct delivery is stored, and set aside.
    green(&hub, 3, 200).await;
    publish(&hub, event(4, 200, "tlp:red", "tlp:red"), Some("EE")).await;
    replicate(origin, &holder);
    assert_eq!([1, 2, 3, 4].map(|number| served_version(&holder, number)), [Some(100), None, None, None]);
    assert_eq!([1, 2, 3, 4].map(|number| copies(&holder, number)), [2, 1, 0, 1]);

    lift_quarantine(&holder, &origin.log.me);
    replicate(origin, &holder);
    assert_eq!([1, 2, 3, 4].map(|number| served_version(&holder, number)), [Some(200); 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_follows_what_this_hub_has_witnessed_and_not_the_times_of_leaves_or_storing() {
    let (hub, holder) = two_hubs().await;
    let origin = &hub.services;
    green(&hub, 1, 100).await;
    mirror(origin, &holder);
    witness(&holder, origin.log.id);

    // Both leaves are dated before the breach, and both objects are stored after it, as a restore would do.
    green(&hub, 2, 100).await;
    let since = begin_breach(&hub);
    replicate(origin, &holder);

    impose_quarantine(&holder, &origin.log.me, since);
    assert_eq!([1, 2].map(|number| served_version(&holder, number)), [Some(100), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_a_later_one_restricts_does_not_come_back() {
    let (hub, holder) = two_hubs().await;
    let origin = &hub.services;
    green(&hub, 1, 100).await;
    publish(&hub, event(2, 100, GREEN, AMBER), Some("EE,LU")).await;
    green(&hub, 3, 100).await;
    replicate(origin, &holder);

    // The strictest marking of the second event stays the same, so only the log tells that a part was raised.
    let since = begin_breach(&hub);
    publish(&hub, event(1, 200, GREEN, AMBER), Some("EE,LU")).await;
    publish(&hub, event(2, 200, AMBER, AMBER), Some("EE,LU")).await;
    green(&hub, 3, 200).await;
    for received in envelopes(origin, &holder) {
        receive_envelope(&holder.ingest, received).unwrap();
    }
    assert_eq!(impose_quarantine(&holder, &origin.log.me, since).not_reverted, [id(1)]);
    lift_quarantine(&holder, &origin.log.me);
    replicate(origin, &holder);
    assert_eq!(impose_quarantine(&holder, &origin.log.me, since).not_reverted, [id(1), id(2)]);

    // A restriction during the quarantine reaches the version that is served, and the one that is set aside.
    assert_eq!(served_version(&holder, 3), Some(100));
    publish(&hub, event(3, 300, AMBER, AMBER), Some("EE,LU")).await;
    mirror(origin, &holder);
    work(&holder);
    assert_eq!(served_version(&holder, 3), None);
    lift_quarantine(&holder, &origin.log.me);
    assert_eq!([1, 2, 3].map(|number| served_version(&holder, number)), [Some(200), Some(200), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawals_hide_but_destroy_nothing_without_a_person() {
    let (hub, holder) = two_hubs().await;
    let origin = &hub.services;
    green(&hub, 1, 100).await;
    green(&hub, 2, 100).await;
    replicate(origin, &holder);

    let since = begin_breach(&hub);
    withdraw(origin, 1, Class::SourceProtection);
    replicate(origin, &holder);
    assert_eq!(impose_quarantine(&holder, &origin.log.me, since).awaiting_confirmation, 1);
    withdraw(origin, 2, Class::PersonalData);
    replicate(origin, &holder);

    hub.pass(GRACE_S);
    work(&holder);
    lift_quarantine(&holder, &origin.log.me);
    work(&holder);
    for number in [1, 2] {
        assert_eq!((served_version(&holder, number), copies(&holder, number)), (None, 1));
        assert_eq!(receipt(origin, &holder, number), Receipt::AwaitsPerson);
    }

    block_in_place(|| holder.withdrawals.confirm_and_destroy(DestructionScope::From(origin.log.me))).unwrap();
    assert_eq!([1, 2].map(|number| copies(&holder, number)), [0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspension_pauses_the_destruction_that_the_hub_has_asked_for() {
    let (hub, holder) = two_hubs().await;
    let origin = &hub.services;
    green(&hub, 1, 100).await;
    replicate(origin, &holder);
    withdraw(origin, 1, Class::SourceProtection);
    replicate(origin, &holder);
    assert!(matches!(receipt(origin, &holder, 1), Receipt::Scheduled(_)));

    for version in 1..=6 {
        let mut edition: serde_json::Value = serde_json::from_slice(&event(2, version * 100, GREEN, GREEN)).unwrap();
        edition["Event"]["Tag"] = json!([{ "name": GREEN }, { "name": cresset_interop::feed::FEED_TAG }]);
        publish(&hub, edition.to_string().into_bytes(), None).await;
    }
    replicate(origin, &holder);

    let membership = &holder.log.membership;
    membership.accept_suspensions(&[hub.suspension(origin.log.me, 3_600)], holder.log.now()).unwrap();
    assert_eq!(receipt(origin, &holder, 1), Receipt::AwaitsPerson);

    block_in_place(|| holder.withdrawals.prune_editions(&id(2), |_| Vec::new())).unwrap();
    assert_eq!(copies(&holder, 2), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receipt_from_after_the_breach_does_not_prove_that_a_copy_was_gone() {
    let (hub, holder) = two_hubs().await;
    green(&hub, 1, 100).await;
    withdraw(&hub.services, 1, Class::PersonalData);

    let mut record = hub.services.withdrawals.find_record(&id(1)).unwrap().unwrap();
    let mut was_gone = |receipt, asked_at, version| {
        record.reports.insert(holder.log.me, ComplianceReport { receipt: Some(receipt), at: UnixSeconds(asked_at) });
        record.was_destroyed_before(&holder.log.me, ObjectVersion(version), UnixSeconds(50))
    };
    assert!(was_gone(Receipt::Destroyed(UnixSeconds(1)), 49, 100));
    assert!(!was_gone(Receipt::Destroyed(UnixSeconds(1)), 50, 100));
    assert!(!was_gone(Receipt::Destroyed(UnixSeconds(1)), 49, 200));
    assert!(!was_gone(Receipt::Revoked, 49, 100));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quarantine_survives_the_restore_of_an_earlier_backup() {
    let hub = TestHub::start(|_| ()).await;
    let breach = BreachedHub::start(&hub, &hub.services).await;
    let now = hub.services.log.now();
    hub.services.store.put_contacts(&breach.services.log.me, now, now, b"a card").unwrap();
    hub.back_up();
    breach.quarantine_at(&hub.services);

    let orders = hub.config.data_dir.join("roster/brake.cbor");
    let hub = hub.restore(|_| std::fs::remove_file(orders).unwrap()).await;
    let count_served = || {
        let objects = hub.services.catalog.scan(&Query::default()).count();
        (objects, hub.services.log.load_trusted_contacts().unwrap().len())
    };
    assert_eq!(count_served(), (1, 0));
    breach.lift_at(&hub.services);
    assert_eq!(count_served(), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawn_envelope_is_kept_counted_and_reported_until_a_person_confirms() {
    let (hub, holder) = two_hubs().await;
    let origin = &hub.services;
    let since = begin_breach(&hub);
    impose_quarantine(&holder, &origin.log.me, since);
    green(&hub, 1, 100).await;
    replicate(origin, &holder);
    withdraw(origin, 1, Class::PersonalData);
    mirror(origin, &holder);
    work(&holder);
    assert_eq!(impose_quarantine(&holder, &origin.log.me, since).awaiting_confirmation, 1);

    lift_quarantine(&holder, &origin.log.me);
    work(&holder);
    assert_eq!((copies(&holder, 1), receipt(origin, &holder, 1)), (0, Receipt::AwaitsPerson));

    block_in_place(|| holder.withdrawals.confirm_and_destroy(DestructionScope::From(origin.log.me))).unwrap();
    assert_eq!(receipt(origin, &holder, 1), Receipt::NoCopy);
    assert!(holder.withdrawals.count_kept_envelopes().unwrap().is_empty());
}
