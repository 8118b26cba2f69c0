//! Hubs with real logs and envelopes; the tests carry them across in place of the network.

mod derived;
mod overlaps;
mod quarantine;
mod rebuilt;
mod restored;
mod superseded;
mod waiting;

use cresset_interop::Formats;
use cresset_network::Receipt;
use cresset_protocol::codec;
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{HeaderDigest, LeafIndex, ObjectUuid, UnixSeconds};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::slot::SlotStatement;
use serde_json::json;

use super::{Class, ComplianceReport, ComplianceStatus, DestructionScope, LocalWithdrawalRequest};
use crate::catalog::CurrentVersion;
use crate::error::ErrorKind;
use crate::ingest::{ArrivalRoute, ReceivedEnvelope, receive_envelope};
use crate::publish::request::PublishQuery;
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;

const GRACE_S: u64 = 72 * 3_600;

pub(crate) fn id(number: u8) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&format!("7d0c1b52-3f0e-4b8b-9d5e-{number:012}")).unwrap()
}

/// An event with a label, and a second attribute with its own.
pub(crate) fn event(number: u8, version: u64, label: &str, second: &str) -> Vec<u8> {
    let attribute = |n: u8, label: &str| {
        json!({ "uuid": format!("7d0c1b52-3f0e-4b8b-9d5{n}-{number:012}"), "type": "domain", "category": "Network activity",
            "to_ids": true, "value": format!("host-{n}.evil-{number}.example"), "Tag": [{ "name": label }] })
    };
    let event = json!({ "Event": { "uuid": id(number).hyphenated(), "info": "Beacons", "timestamp": version.to_string(),
        "distribution": "3", "published": true, "Tag": [{ "name": label }], "Attribute": [attribute(1, label), attribute(2, second)] } });
    event.to_string().into_bytes()
}

async fn publish(hub: &TestHub, event: Vec<u8>, to: Option<&str>) -> String {
    let query = json!({ "to": to, "lane": "urgent" });
    let query: PublishQuery = serde_json::from_value(query).unwrap();
    match hub.services.publisher.publish(Some(1_001), event, query).await {
        Ok(answer) => serde_json::to_string(&answer).unwrap(),
        Err(error) => error.to_string(),
    }
}

async fn green(hub: &TestHub, number: u8, version: u64) -> String {
    publish(hub, event(number, version, "tlp:green", "tlp:green"), None).await
}

pub(crate) fn withdraw(hub: &HubServices, number: u8, class: Class) -> super::LocalWithdrawalOutcome {
    let order =
        LocalWithdrawalRequest { uuid: id(number), class, reason: "a mistake".to_owned(), by: "a test".to_owned() };
    cresset_tasks::block_in_place(|| hub.withdrawals.withdraw(&order)).unwrap()
}

/// The envelopes that a hub can get now, by fetching or as deliveries.
fn envelopes(from: &HubServices, to: &HubServices) -> Vec<ReceivedEnvelope> {
    let log = from.log.id;
    let store = &from.log.store;
    let deliveries = store.queues.deliveries_to(&to.log.me, 1_000).unwrap();
    let envelope = |(index, entry): (LeafIndex, cresset_protocol::log::entry::Entry)| {
        let delivered = deliveries.iter().find(|(_, delivery)| delivery.index == Some(index));
        let (wire, arrival) = match entry.header {
            Some(wire) => (wire, ArrivalRoute::Fetched),
            None => (delivered?.1.body.clone(), ArrivalRoute::Delivered),
        };
        let header = EnvelopeHeader::from_wire(&wire, &from.log.consortium, &log).unwrap();
        let body = store.envelopes.envelope(&HeaderDigest(entry.leaf.binding.0)).unwrap()?.into();
        Some(ReceivedEnvelope { log, index, leaf: entry.leaf, header, body, arrival })
    };
    (0..).map(LeafIndex).zip(store.logs.entries(&log, 0..u64::MAX).unwrap()).filter_map(envelope).collect()
}

fn mirror(from: &HubServices, to: &HubServices) {
    let log = from.log.id;
    let store = &to.log.store;
    store.logs.register_log(&log, from.log.origin.as_str(), b"manifest").unwrap();
    let size = store.logs.log_size(&log).unwrap().0;
    let entries = from.log.store.logs.entries(&log, size..u64::MAX).unwrap();
    if !entries.is_empty() {
        let with_envelope = (size..).map(LeafIndex).zip(&entries).filter(|(_, entry)| entry.header.is_some());
        let inbox = Vec::from_iter(with_envelope.map(|(index, _)| index));
        store.logs.commit_mirror(&log, LeafIndex(size), &entries, None, &inbox).unwrap();
    }
}

/// Does now what the background tasks would do.
fn work(hub: &HubServices) {
    cresset_tasks::block_in_place(|| {
        while hub.withdrawals.apply_withdrawals_from_logs(&hub.ingest.ingest_lock).unwrap() {}
        hub.withdrawals.destroy_due_copies(hub.withdrawals.list_open_cases().unwrap()).unwrap();
    });
}

pub(crate) fn replicate(from: &HubServices, to: &HubServices) {
    mirror(from, to);
    envelopes(from, to).into_iter().for_each(|received| drop(receive_envelope(&to.ingest, received)));
    work(to);
}

fn is_served(hub: &HubServices, number: u8) -> bool {
    matches!(hub.catalog.current_version(&id(number)).unwrap(), CurrentVersion::Live(_))
}

fn copies(hub: &HubServices, number: u8) -> usize {
    hub.log.store.catalog.object_records(&id(number)).unwrap().iter().filter(|record| record.data_key.is_some()).count()
}

/// What a hub would answer the owner.
fn receipt(owner: &HubServices, hub: &HubServices, number: u8) -> Receipt {
    let views = owner.withdrawals.find_record(&id(number)).unwrap().unwrap().list_views_visible_to(&hub.log.me);
    views.iter().map(|(log, index)| hub.withdrawals.receipt_for_leaf(log, *index).unwrap()).max().unwrap()
}

/// The statements about withdrawals that a hub has logged or will log.
fn statements(hub: &HubServices) -> Vec<SlotStatement> {
    let store = &hub.log.store;
    let queued = store.queues.statements(1_000).unwrap();
    let mut all: Vec<SlotStatement> = queued.iter().map(|(_, bytes)| codec::decode(bytes, 1 << 16).unwrap()).collect();
    for (_, part) in store.logs.audit_parts(&hub.log.id, LeafIndex(0), 1_000).unwrap() {
        let slot = cresset_protocol::log::slot::SlotAudit::decode(&part.audit);
        all.extend(
            slot.into_iter().flat_map(|slot| slot.statements).filter(|one| !all.contains(one)).collect::<Vec<_>>(),
        );
    }
    all.retain(|statement| !matches!(statement, SlotStatement::Receive { .. }));
    all
}

fn leaves(hub: &HubServices, kind: LeafKind) -> usize {
    hub.log.store.logs.entries(&hub.log.id, 0..u64::MAX).unwrap().iter().filter(|entry| entry.leaf.kind == kind).count()
}

pub(crate) async fn two_hubs() -> (TestHub, HubServices) {
    let owner = TestHub::start(|_| ()).await;
    let peer = owner.start_peer("EE", Formats::default()).await;
    (owner, peer)
}

#[tokio::test(flavor = "multi_thread")]
async fn personal_data_is_hidden_at_once_and_destroyed_after_the_grace_period() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    green(&hub, 1, 100).await;
    green(&hub, 1, 200).await;
    green(&hub, 2, 100).await;
    replicate(owner, &peer);
    let withdrawn = withdraw(owner, 1, Class::PersonalData);
    assert_eq!((withdrawn.versions, withdrawn.hubs.len(), withdrawn.is_signed), (2, 2, true));
    assert!(!is_served(owner, 1));
    assert_eq!(receipt(owner, &peer, 1), Receipt::Unaware);

    replicate(owner, &peer);
    assert_eq!((is_served(&peer, 1), copies(&peer, 1), is_served(&peer, 2)), (false, 2, true));
    assert_eq!(receipt(owner, &peer, 1), Receipt::Scheduled(UnixSeconds(owner.log.now().0 + GRACE_S)));
    for record in peer.log.store.catalog.object_records(&id(1)).unwrap() {
        let envelope = record.header.unwrap();
        assert!(
            !peer.log.store.envelopes.holds_envelope(&envelope).unwrap()
                && !owner.log.store.envelopes.holds_envelope(&envelope).unwrap()
        );
    }

    // A clock that jumps past the deadline does not end the grace period.
    let before_jump = (copies(owner, 1), copies(&peer, 1));
    hub.shift_wall_clock(GRACE_S.cast_signed());
    [owner, &peer].into_iter().for_each(work);
    assert_eq!((copies(owner, 1), copies(&peer, 1)), before_jump);
    hub.shift_wall_clock(-GRACE_S.cast_signed());

    hub.pass(GRACE_S);
    [owner, &peer].into_iter().for_each(work);
    assert_eq!((copies(owner, 1), copies(&peer, 1), copies(&peer, 2)), (0, 0, 1));
    assert_eq!(receipt(owner, &peer, 1), Receipt::Destroyed(peer.log.now()));
    assert_eq!((leaves(owner, LeafKind::Withdraw), leaves(owner, LeafKind::Erase)), (2, 2));
    let stated = statements(&peer);
    assert_eq!(stated.iter().filter(|one| matches!(one, SlotStatement::Ack { .. })).count(), 2, "{stated:?}");
    assert_eq!(stated.iter().filter(|one| matches!(one, SlotStatement::Erase { kept_on: None, .. })).count(), 2);
    assert!(peer.withdrawals.list_open_cases().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_is_kept_until_a_stronger_class_follows_and_only_a_newer_version_comes_back() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    green(&hub, 1, 100).await;
    replicate(owner, &peer);
    assert!(!withdraw(owner, 1, Class::Error).is_repeated);
    assert!(withdraw(owner, 1, Class::Error).is_repeated);
    assert!(green(&hub, 1, 100).await.contains("was withdrawn"));
    replicate(owner, &peer);
    assert_eq!((receipt(owner, &peer, 1), is_served(&peer, 1)), (Receipt::Revoked, false));

    assert!(!withdraw(owner, 1, Class::SourceProtection).is_repeated);
    green(&hub, 1, 200).await;
    replicate(owner, &peer);
    work(owner);
    peer.withdrawals.confirm_and_destroy(DestructionScope::Object(id(1))).unwrap();
    assert_eq!((is_served(owner, 1), is_served(&peer, 1), copies(&peer, 1)), (true, true, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_legal_hold_wins_is_stated_and_is_reported() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    green(&hub, 1, 100).await;
    replicate(owner, &peer);
    peer.withdrawals.place_hold(id(1), "court order 7").unwrap();
    withdraw(owner, 1, Class::PersonalData);
    replicate(owner, &peer);
    peer.withdrawals.confirm_and_destroy(DestructionScope::Object(id(1))).unwrap();
    work(&peer);
    assert_eq!((is_served(&peer, 1), copies(&peer, 1)), (false, 1));
    assert_eq!(receipt(owner, &peer, 1), Receipt::Held("court order 7".to_owned()));
    let is_kept = |one: &&SlotStatement| matches!(one, SlotStatement::Erase { kept_on: Some(_), .. });
    assert_eq!(statements(&peer).iter().filter(is_kept).count(), 1);

    peer.withdrawals.release_hold(&id(1)).unwrap();
    work(&peer);
    assert_eq!(copies(&peer, 1), 0);
    assert_eq!(peer.withdrawals.place_hold(id(1), "too late").unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mass_withdrawal_stops_serving_and_deletes_nothing_without_a_person() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    for number in 1..=11 {
        green(&hub, number, 100).await;
    }
    replicate(owner, &peer);
    // The first is scheduled before anybody can know that more follow.
    withdraw(owner, 1, Class::PersonalData);
    replicate(owner, &peer);
    (2..=11).for_each(|number| drop(withdraw(owner, number, Class::PersonalData)));
    replicate(owner, &peer);
    hub.pass(GRACE_S);
    work(&peer);
    for number in 1..=11 {
        let found = (is_served(&peer, number), copies(&peer, number), receipt(owner, &peer, number));
        assert_eq!(found, (false, 1, Receipt::AwaitsPerson), "{number}");
    }
    let envelope = peer.log.store.catalog.object_records(&id(11)).unwrap()[0].header.unwrap();
    assert!(peer.log.store.envelopes.holds_envelope(&envelope).unwrap());

    peer.withdrawals.confirm_and_destroy(DestructionScope::From(owner.log.me)).unwrap();
    assert!((1..=11).all(|number| copies(&peer, number) == 0));
    assert!(!peer.log.store.envelopes.holds_envelope(&envelope).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_red_withdrawal_is_recognised_by_its_recipient_alone_even_before_the_delivery() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    let outsider = hub.start_peer("LU", Formats::default()).await;
    publish(&hub, event(1, 100, "tlp:red", "tlp:red"), Some("EE")).await;
    replicate(owner, &peer);
    publish(&hub, event(2, 100, "tlp:red", "tlp:red"), Some("EE")).await;
    let under_way = envelopes(owner, &peer);
    assert!(is_served(&peer, 1));
    assert_eq!(withdraw(owner, 1, Class::SourceProtection).hubs, [peer.log.me].into());
    withdraw(owner, 2, Class::SourceProtection);
    assert_eq!(leaves(owner, LeafKind::Withdraw), 0);

    replicate(owner, &peer);
    replicate(owner, &outsider);
    assert_eq!((is_served(&peer, 1), receipt(owner, &peer, 2)), (false, Receipt::NoCopy));
    assert!(outsider.withdrawals.list_cases().unwrap().is_empty());
    assert!(owner.withdrawals.find_record(&id(1)).unwrap().unwrap().list_views_visible_to(&outsider.log.me).is_empty());

    under_way.into_iter().for_each(|received| drop(receive_envelope(&peer.ingest, received)));
    work(&peer);
    assert_eq!((copies(&peer, 2), is_served(&peer, 2)), (1, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_envelope_that_arrives_after_its_withdrawal_is_not_opened() {
    let (hub, peer) = two_hubs().await;
    green(&hub, 1, 100).await;
    let from_a_relay = envelopes(&hub.services, &peer);
    withdraw(&hub.services, 1, Class::Error);
    replicate(&hub.services, &peer);
    from_a_relay.into_iter().for_each(|received| drop(receive_envelope(&peer.ingest, received)));
    assert_eq!((copies(&peer, 1), receipt(&hub.services, &peer, 1)), (0, Receipt::NoCopy));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_attribute_withdraws_the_earlier_versions_and_an_ordinary_edit_does_not() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    let examine =
        || while cresset_tasks::block_in_place(|| owner.withdrawals.withdraw_overshared_in_next_page()).unwrap() {};
    examine();
    green(&hub, 1, 100).await;
    green(&hub, 1, 200).await;
    publish(&hub, event(2, 100, "tlp:green", "tlp:red"), None).await;
    publish(&hub, event(2, 200, "tlp:green", "tlp:red"), None).await;
    examine();
    assert_eq!(leaves(owner, LeafKind::Withdraw), 0);
    replicate(owner, &peer);

    publish(&hub, event(1, 300, "tlp:green", "tlp:red"), None).await;
    examine();
    replicate(owner, &peer);
    hub.pass(GRACE_S);
    [owner, &peer].into_iter().for_each(work);
    assert_eq!((is_served(&peer, 1), copies(&peer, 1), copies(&peer, 2)), (true, 1, 2));
    assert_eq!((is_served(owner, 1), copies(owner, 1)), (true, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_edition_also_withdraws_the_editions_that_its_origin_has_pruned() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    let examine =
        || while cresset_tasks::block_in_place(|| owner.withdrawals.withdraw_overshared_in_next_page()).unwrap() {};
    let edition = |version: u64, second: &str| {
        let mut document: serde_json::Value = serde_json::from_slice(&event(1, version, "tlp:green", second)).unwrap();
        document["Event"]["Tag"] = json!([{ "name": "tlp:green" }, { "name": cresset_interop::feed::FEED_TAG }]);
        document.to_string().into_bytes()
    };
    examine();
    for number in 1..=6 {
        publish(&hub, edition(number * 100, "tlp:green"), None).await;
    }
    replicate(owner, &peer);
    cresset_tasks::block_in_place(|| owner.withdrawals.prune_editions(&id(1), |_| Vec::new())).unwrap();
    assert_eq!((copies(owner, 1), copies(&peer, 1)), (2, 6));

    publish(&hub, edition(700, "tlp:red"), None).await;
    examine();
    replicate(owner, &peer);
    hub.pass(GRACE_S);
    work(&peer);
    assert_eq!((is_served(&peer, 1), copies(&peer, 1)), (true, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_or_foreign_object_is_refused_and_nothing_is_logged() {
    let (hub, peer) = two_hubs().await;
    green(&hub, 1, 100).await;
    replicate(&hub.services, &peer);
    let refusal = |number| {
        let order =
            LocalWithdrawalRequest { uuid: id(number), class: Class::Error, reason: "r".to_owned(), by: String::new() };
        peer.withdrawals.withdraw(&order).unwrap_err()
    };
    assert!(refusal(1).message.contains("belongs to at.hub.example"));
    assert_eq!(refusal(9).kind, ErrorKind::NotFound);
    assert_eq!((is_served(&peer, 1), leaves(&peer, LeafKind::Withdraw)), (true, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recipient_is_unreachable_then_overdue_until_it_complies() {
    let (hub, peer) = two_hubs().await;
    let service = &hub.services.withdrawals;
    let ee = peer.log.me;
    green(&hub, 1, 100).await;
    withdraw(&hub.services, 1, Class::PersonalData);
    let outcome_after = |receipt: Option<Receipt>| {
        let asked = service.find_record(&id(1)).unwrap().unwrap();
        let at = peer.log.now();
        service.store_reports(ee, vec![(&asked, ComplianceReport { receipt, at })]).unwrap();
        service.find_record(&id(1)).unwrap().unwrap().compliance_status(&ee, at)
    };
    assert_eq!(
        service.find_record(&id(1)).unwrap().unwrap().compliance_status(&ee, peer.log.now()),
        ComplianceStatus::Unreachable
    );
    assert_eq!(outcome_after(None), ComplianceStatus::Unsupported);
    assert_eq!(outcome_after(Some(Receipt::AwaitsPerson)), ComplianceStatus::Reported(Receipt::AwaitsPerson));
    hub.pass(GRACE_S + 7_200);
    assert_eq!(outcome_after(Some(Receipt::AwaitsPerson)), ComplianceStatus::Overdue);
    let held = Receipt::Held("a law".to_owned());
    assert_eq!(outcome_after(Some(held.clone())), ComplianceStatus::Reported(held));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_public_leaf_points_at_a_destroyed_red_view() {
    let hub = TestHub::start(|_| ()).await;
    let owner = &hub.services;
    publish(&hub, event(1, 100, "tlp:red", "tlp:red"), Some("EE")).await;
    let record = owner.log.store.catalog.object_records(&id(1)).unwrap().remove(0);
    let view = owner.catalog.load_views_of_copy(&record).unwrap().remove(0);
    withdraw(owner, 1, Class::PersonalData);
    cresset_tasks::block_in_place(|| owner.withdrawals.confirm_and_destroy(DestructionScope::Object(id(1)))).unwrap();
    let entries = owner.log.store.logs.entries(&owner.log.id, 0..u64::MAX).unwrap();
    assert!(view.is_direct && entries.iter().all(|entry| entry.leaf.binding.0 != view.leaf.leaf.0));
    assert_eq!((copies(owner, 1), leaves(owner, LeafKind::Erase)), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_all_that_waits_on_its_object_and_nothing_else() {
    let hub = TestHub::start(|_| ()).await;
    green(&hub, 1, 100).await;
    let next = || event(1, 200, "tlp:green", "tlp:green");
    for document in [next(), [next(), event(2, 100, "tlp:green", "tlp:green")].concat()] {
        let query = PublishQuery { hold_s: Some(600), ..PublishQuery::default() };
        hub.services.publisher.publish(Some(1_001), document, query).await.unwrap();
    }
    withdraw(&hub.services, 1, Class::Error);
    let held = hub.services.publisher.review().list_unsent().unwrap();
    let [(_, other)] = held.as_slice() else { panic!("{held:?}") };
    assert!(other.version.0 == 100 && other.leaves_at().is_some(), "{other:?}");

    // This one has never been stored.
    withdraw(&hub.services, 2, Class::PersonalData);
    assert!(hub.services.review.list_waiting().unwrap().is_empty());
}
