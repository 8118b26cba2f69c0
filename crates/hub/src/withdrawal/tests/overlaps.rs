//! A restored recipient decides nothing again. AT is the recipient here, and EE the origin.

use cresset_network::Receipt;
use cresset_protocol::ids::{LeafIndex, ObjectVersion};
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::membership::roster::HubStatus;
use cresset_tasks::block_in_place;
use serde_json::json;

use super::superseded::forbid_admission;
use super::{GRACE_S, copies, event, id, is_served, receipt, replicate, two_hubs, withdraw, work};
use crate::ingest::{HeldObjectDecision, IngestBatch, rule_on_held_object};
use crate::review::{self, ReviewQueueCase};
use crate::serving::{Update, WithdrawalCase};
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::state::orders::OperatorDecision;
use crate::tables::Table;
use crate::withdrawal::{Class, DestructionScope};

const REVIEW: &str = r#"@review("true")"#;

async fn send(origin: &HubServices, to: &TestHub, number: u8, version: u64) {
    let query = serde_json::from_value(json!({ "lane": "urgent" })).unwrap();
    origin.publisher.publish(Some(1_001), event(number, version, "tlp:green", "tlp:green"), query).await.unwrap();
    replicate(origin, &to.services);
}

fn served_version(hub: &TestHub, number: u8) -> Option<ObjectVersion> {
    hub.services.catalog.current_version(&id(number)).unwrap().live().map(|copy| copy.object.version)
}

/// What the next round of the inbox does.
fn notice_new_terms(hub: &TestHub) {
    block_in_place(|| drop(IngestBatch::new(&hub.services.ingest).unwrap()));
}

fn rule_on(hub: &TestHub, number: u8, decision: HeldObjectDecision) {
    let cases = review::load_cases(&hub.services.review).unwrap();
    let Some((at, ReviewQueueCase::Received(case))) = cases.iter().find(|(_, case)| case.object().0 == id(number))
    else {
        panic!("{cases:?}");
    };
    block_in_place(|| rule_on_held_object(&hub.services.ingest, *at, case, decision)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_admitted_returns_under_a_block_a_suspension_a_removal_or_a_stricter_policy_and_nothing_newer_does() {
    for change in ["block", "suspend", "remove", "policy"] {
        let (hub, origin) = two_hubs().await;
        send(&origin, &hub, 1, 100).await;
        hub.back_up();
        send(&origin, &hub, 1, 200).await;
        send(&origin, &hub, 2, 100).await;

        let log = &hub.services.log;
        let mut body = log.membership.snapshot().roster.body().clone();
        match change {
            "block" => {
                let order = OperatorDecision { uid: 1, at: log.now(), reason: "a test".to_owned() };
                log.membership.update_restrictions(log.now(), |orders| orders.block(origin.log.me, order)).unwrap();
            }
            "policy" => forbid_admission(&hub.services, ""),
            _ => {
                let predecessors = vec![log.membership.snapshot().roster.digest()];
                let entry = body.hubs.iter_mut().find(|entry| entry.id == origin.log.me).unwrap();
                entry.status = if change == "suspend" { HubStatus::Suspended } else { HubStatus::Removed };
                body.version.0 += 1;
                body.predecessors = predecessors;
                assert!(hub.adopt_roster(&hub.signed_roster(&body)).unwrap());
            }
        }
        notice_new_terms(&hub);
        send(&origin, &hub, 3, 100).await;

        let hub = hub.restore(|_| ()).await;
        (0..2).for_each(|_| replicate(&origin, &hub.services));
        let served = [1, 2, 3].map(|number| served_version(&hub, number).map(|version| version.0));
        assert_eq!(served, [Some(200), Some(100), None], "{change}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reviewers_decisions_stay_whether_the_backup_has_the_objects_or_not() {
    for is_in_backup in [true, false] {
        let (hub, origin) = two_hubs().await;
        if !is_in_backup {
            hub.back_up();
        }
        forbid_admission(&hub.services, REVIEW);
        for number in 1..=3 {
            send(&origin, &hub, number, 100).await;
        }
        if is_in_backup {
            hub.back_up();
        }
        rule_on(&hub, 1, HeldObjectDecision::Drop);
        rule_on(&hub, 2, HeldObjectDecision::Admit);

        let hub = hub.restore(|_| ()).await;
        if !is_in_backup {
            (0..2).for_each(|_| replicate(&origin, &hub.services));
        }
        assert_eq!([1, 2, 3].map(|number| is_served(&hub.services, number)), [false, true, false]);
        assert_eq!(copies(&hub.services, 1), 0);
        let waiting = review::load_cases(&hub.services.review).unwrap();
        assert_eq!(Vec::from_iter(waiting.iter().map(|(_, case)| case.object().0)), [id(3)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawals_destructions_and_the_policy_stay_in_force_without_a_peer() {
    let (hub, origin) = two_hubs().await;
    for number in 1..=5 {
        send(&origin, &hub, number, 100).await;
    }
    hub.back_up();

    withdraw(&origin, 1, Class::PersonalData);
    withdraw(&origin, 2, Class::LegalOrder);
    withdraw(&origin, 3, Class::LegalOrder);
    let query = serde_json::from_value(json!({ "to": "LU" })).unwrap();
    origin.publisher.publish(Some(1_001), event(4, 200, "tlp:red", "tlp:red"), query).await.unwrap();
    replicate(&origin, &hub.services);
    block_in_place(|| hub.services.withdrawals.confirm_and_destroy(DestructionScope::Object(id(2)))).unwrap();
    forbid_admission(&hub.services, "");
    let bundles = hub.services.policy.current_engine().bundles().to_vec();

    let hub = hub.restore(|_| ()).await;
    assert_eq!(hub.services.policy.current_engine().bundles(), bundles);
    assert_eq!([1, 2, 3, 4, 5].map(|number| is_served(&hub.services, number)), [false, false, false, false, true]);

    work(&hub.services);
    assert_eq!([1, 2, 3].map(|number| copies(&hub.services, number)), [1, 0, 1]);
    assert_eq!(receipt(&origin, &hub.services, 3), Receipt::AwaitsPerson);
    hub.pass(GRACE_S);
    work(&hub.services);
    assert_eq!(copies(&hub.services, 1), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn facts_that_fill_several_pages_all_return_and_later_ones_follow_them() {
    let (hub, origin) = two_hubs().await;
    for number in 1..=3 {
        send(&origin, &hub, number, 100).await;
    }

    // Cases about leaves that do not exist change nothing.
    let fill = |hub: &TestHub, count: u64| {
        let copy = hub.services.store.catalog.object_records(&id(3)).unwrap()[0].object;
        let case = |index| WithdrawalCase {
            origin: origin.log.me,
            log: copy.log,
            index: LeafIndex(1_000 + index),
            object: None,
            class: WithdrawCode(Class::Error),
            since: origin.log.now(),
            is_mass: false,
            is_confirmed: false,
            destroyed: None,
        };
        let mut update = Update::default();
        (0..count).for_each(|index| update.open_case(&case(index)));
        hub.services.publisher.serving.apply(update).unwrap();
    };

    let mut hub = hub;
    fill(&hub, 100);
    for (number, count) in [(1, 600), (2, 65)] {
        hub.back_up();
        fill(&hub, count);
        withdraw(&origin, number, Class::Error);
        replicate(&origin, &hub.services);
        hub = hub.restore(|_| ()).await;
        assert_eq!([1, 2, 3].map(|number| is_served(&hub.services, number)), [false, number == 1, true]);
    }
    assert_eq!(Table::FactPages.open(&hub.services.store).list_names("").unwrap().len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_migration_explains_every_status_and_lifts_none() {
    let (hub, origin) = two_hubs().await;
    for number in 1..=4 {
        send(&origin, &hub, number, 100).await;
    }
    withdraw(&origin, 1, Class::Error);
    replicate(&origin, &hub.services);

    // As an earlier release left it: 2 is superseded, and nothing says why 3 is withdrawn.
    let store = &hub.services.store;
    let [second, third] = [2, 3].map(|number| store.catalog.object_records(&id(number)).unwrap()[0].object);
    let standings = [second, third].map(|copy| (copy, cresset_provenance::objects::ObjectStatus::Withdrawn)).into();
    store.update(cresset_provenance::withdrawal::WithdrawalBatch { standings, ..Default::default() }).unwrap();
    Table::HiddenCopies.open(store).set(crate::tables::leaf_name(&second.log, second.index), &[]).unwrap();
    Table::Exclusions.open(store).remove(id(1)).unwrap();
    Table::ExclusionsDerived.open(store).remove("").unwrap();

    let hub = hub.restart().await;
    let store = &hub.services.store;
    let state = |number| {
        let record = store.catalog.object_records(&id(number)).unwrap().remove(0);
        let exclusions = crate::serving::load_exclusions(store, &id(number)).unwrap();
        (is_served(&hub.services, number), crate::serving::is_hidden(store, &record).unwrap(), !exclusions.is_empty())
    };
    assert_eq!(
        [1, 2, 3, 4].map(state),
        [(false, false, true), (false, true, true), (false, false, true), (true, false, false)]
    );
}
