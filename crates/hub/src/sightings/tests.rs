//! Tests which hubs receive a sighting, on a whole node.

use std::collections::BTreeSet;

use cresset_interop::Formats;
use cresset_interop::sightings::{SIGHTINGS_MEDIA_TYPE, Sighting, SightingKind};
use cresset_protocol::ids::{HubId, LeafIndex, ObjectUuid, RosterDigest, UnixSeconds};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_provenance::objects::ObjectRecord;
use serde_json::json;

use super::exchange::{RecentAudiences, forward_due_sightings};
use super::*;
use crate::access::AccountId;
use crate::publish::request::PublishQuery;
use crate::publish::versions::history::PublishedVersion;
use crate::startup::breach_fixture::BreachedHub;
use crate::startup::fixture::TestHub;
use crate::withdrawal::tests::replicate;

const EVENT: ObjectUuid = ObjectUuid([7; 16]);
const LABELS: [&str; 4] = ["tlp:green", "tlp:amber", "tlp:amber+strict", "tlp:red"];

fn attribute(number: usize) -> ObjectUuid {
    ObjectUuid([number as u8 + 1; 16])
}

/// An event of this hub whose TLP:AMBER goes to Luxembourg, and whose TLP:GREEN goes to everybody.
async fn published() -> TestHub {
    let alone = TestHub::start(|_| ()).await;
    let attributes = LABELS.iter().enumerate().map(|(number, label)| {
        json!({ "uuid": attribute(number).hyphenated(), "type": "domain", "value": format!("{number}.example.org"), "Tag": [{ "name": label }] })
    });
    let event = json!({
        "uuid": EVENT.hyphenated(), "info": "x", "timestamp": "1790000000", "Tag": [{ "name": "tlp:green" }],
        "Attribute": attributes.collect::<Vec<_>>(),
    });
    let query = PublishQuery { to: Some("LU".into()), ..PublishQuery::default() };
    alone.services.publisher.publish(None, json!({ "Event": event }).to_string().into_bytes(), query).await.unwrap();
    alone
}

fn hub(service: &SightingService, country: &str) -> HubId {
    service.membership.snapshot().roster.find(country).unwrap().id
}

fn seen(number: usize, reporter: SightingReporter) -> ReportedSighting {
    let sighting = Sighting {
        uuid: ObjectUuid(uuid::Uuid::new_v4().into_bytes()),
        event: EVENT,
        attribute: attribute(number),
        seen: UnixSeconds(1_790_000_000),
        kind: SightingKind::Seen,
    };
    ReportedSighting {
        sighting,
        stored: UnixSeconds(1_790_000_000),
        reporter,
        authority: SightingAuthority::None,
        leaf: None,
    }
}

fn by_account() -> SightingReporter {
    let source = "sensor in the cellar".to_owned();
    SightingReporter::Account { account: AccountId::generate().unwrap(), organisation: ObjectUuid([9; 16]), source }
}

/// Forwards the due sightings, and returns how many each country received.
fn told(service: &SightingService) -> BTreeSet<(String, usize)> {
    let is_batch = |record: &ObjectRecord| record.format == SIGHTINGS_MEDIA_TYPE;
    let batches = || -> BTreeSet<ObjectUuid> {
        let records = service.store.objects.objects_from(&ObjectUuid([0; 16])).map(Result::unwrap);
        records.filter(is_batch).map(|record| record.object.uuid).collect()
    };
    let before = batches();
    cresset_tasks::block_in_place(|| forward_due_sightings(service, &mut RecentAudiences::default())).unwrap();
    let mut heard = BTreeSet::new();
    for batch in &batches() - &before {
        let published = PublishedVersion::load_newest(&service.publisher, &batch).unwrap();
        assert!(!format!("{:?}", published.units).contains("cellar"));
        for release in &published.releases {
            for (at, recipient) in release.table.recipients.iter().enumerate() {
                // The container is one of the units.
                let sightings = release.released_units(at).len().saturating_sub(1);
                heard.extend((sightings > 0).then(|| (recipient.country.to_string(), sightings)));
            }
        }
    }
    assert!(service.store.sightings.sightings_due(1).unwrap().is_empty());
    heard
}

fn countries(heard: &[(&str, usize)]) -> BTreeSet<(String, usize)> {
    heard.iter().map(|(country, sightings)| ((*country).to_owned(), *sightings)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn hubs_hear_of_what_they_have() {
    let alone = published().await;
    let service = &alone.services.sightings;
    let store =
        |reported: Vec<ReportedSighting>| assert_eq!(add(&service.store, &reported).unwrap().len(), reported.len());
    store(vec![seen(0, by_account()), seen(0, by_account())]);
    assert_eq!(told(service), countries(&[("EE", 2), ("LU", 2)]));
    store(vec![seen(1, by_account())]);
    assert_eq!(told(service), countries(&[("LU", 1)]));
    // Sightings of stricter or unknown attributes are not forwarded.
    store(vec![seen(2, by_account()), seen(3, by_account()), seen(9, by_account())]);
    assert_eq!(told(service), countries(&[]));
    assert_eq!(load_for_event(&service.store, &EVENT).unwrap().len(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_passes_on_what_the_community_may_know() {
    let alone = published().await;
    let service = &alone.services.sightings;
    let of_luxembourg =
        |tlp| SightingReporter::Hub { hub: hub(service, "LU"), marking: Marking::new(tlp), is_passed_on: false };
    add(&service.store, &[seen(0, of_luxembourg(Tlp::Green)), seen(1, of_luxembourg(Tlp::Amber))]).unwrap();
    assert_eq!(told(service), countries(&[("EE", 1), ("LU", 1)]));
    // Estonia never received the TLP:AMBER attribute, so its sighting is not forwarded.
    let estonia =
        SightingReporter::Hub { hub: hub(service, "EE"), marking: Marking::new(Tlp::Green), is_passed_on: false };
    add(&service.store, &[seen(1, estonia)]).unwrap();
    assert_eq!(told(service), countries(&[]));
    // A sighting that its reporter marked TLP:AMBER is not forwarded.
    add(&service.store, &[seen(0, of_luxembourg(Tlp::Amber))]).unwrap();
    assert_eq!(told(service), countries(&[]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_sighting_is_recalled_and_the_rest_of_its_batch_stays() {
    let alone = published().await;
    let service = &alone.services.sightings;
    let peer = alone.start_peer("EE", Formats::default()).await;
    let known_to_peer = || {
        replicate(&alone.services, &peer);
        cresset_tasks::block_in_place(|| exchange::remove_sightings_of_withdrawn_batches(&peer.sightings)).unwrap();
        BTreeSet::from_iter(load_for_event(&peer.log.store, &EVENT).unwrap().iter().map(ReportedSighting::name))
    };

    let reported = [seen(0, by_account()), seen(0, by_account())];
    let [deleted, rest] = reported.each_ref().map(ReportedSighting::name);
    add(&service.store, &reported).unwrap();
    assert_eq!(told(service), countries(&[("EE", 2), ("LU", 2)]));
    assert_eq!(known_to_peer(), [deleted, rest].into());

    service.store.sightings.remove_sighting(&deleted).unwrap();
    assert_eq!(told(service), countries(&[("EE", 1), ("LU", 1)]));
    assert_eq!(known_to_peer(), [rest].into());
}

/// Sightings must leave most of the hourly quota of audience keys for alerts.
#[test]
fn few_sets_of_hubs_hear_of_sightings_within_an_hour() {
    let mut circles = RecentAudiences::default();
    let roster = RosterDigest([1; 32]);
    let mut admitted =
        |at: u64, number: u8| circles.admit_within_hourly_limit(roster, &[HubId([number; 16])].into(), UnixSeconds(at));
    let first = (0..100).filter(|number| admitted(1_000, *number)).count();
    assert_eq!((first, admitted(4_599, 0), admitted(4_599, 99), admitted(4_600, 99)), (16, true, false, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn sightings_in_quarantine_are_neither_read_nor_forwarded() {
    let alone = published().await;
    let service = &alone.services.sightings;
    let breach = BreachedHub::start(&alone, &alone.services).await;
    breach.quarantine_at(&alone.services);

    let origin = &breach.services.log;
    let reporter = SightingReporter::Hub { hub: origin.me, marking: Marking::new(Tlp::Green), is_passed_on: false };
    let sent_in = |index: Option<u64>| ReportedSighting {
        stored: breach.since,
        leaf: index.map(|index| (origin.id, LeafIndex(index))),
        ..seen(0, reporter.clone())
    };
    add(&service.store, &[sent_in(Some(1_000)), sent_in(None)]).unwrap();
    assert_eq!(told(service), countries(&[]));

    let genuine = [sent_in(Some(0))];
    add(&service.store, &genuine).unwrap();
    assert_eq!(service.load_trusted_sightings(&EVENT).unwrap(), genuine);
    breach.lift_at(&alone.services);
    assert_eq!(service.load_trusted_sightings(&EVENT).unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sighting_reaches_a_blocked_hub_once_it_is_unblocked() {
    let owner = published().await;
    let reporter = owner.start_peer("LU", Formats::default()).await;
    replicate(&owner.services, &reporter);

    let log = &reporter.log;
    let order = crate::state::orders::OperatorDecision { uid: 0, at: log.now(), reason: "a test".into() };
    log.membership.update_restrictions(log.now(), |orders| orders.block(owner.services.log.me, order)).unwrap();
    let reported = seen(0, by_account());
    let name = cresset_provenance::sightings::SightingName { event: EVENT, uuid: reported.sighting.uuid };
    add(&reporter.store, &[reported]).unwrap();
    assert_eq!(told(&reporter.sightings), countries(&[]));

    log.membership.update_restrictions(log.now(), |orders| orders.unblock(&owner.services.log.me)).unwrap();
    let arrived = async {
        while find(&owner.services.store, &name).unwrap().is_none() {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            replicate(&reporter, &owner.services);
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), arrived).await.unwrap();
}
