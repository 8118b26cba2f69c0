//! Tests objects from a later software version, and objects that an earlier version could not read.

use std::time::Duration;

use cresset_protocol::codec;
use cresset_protocol::envelope::header_digest_of_wire;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::record::{Blinding, Opening};
use cresset_protocol::log::slot::{LeafRef, ReceiptOutcome, SlotStatement};
use cresset_provenance::ProcessedLeaf;
use cresset_provenance::queues::Delivery;
use cresset_provenance::reception::ForeignEnvelope;
use cresset_tasks::block_in_place;
use minicbor::Decoder;

use super::*;
use crate::ingest::tests::published_with;
use crate::ingest::{ArrivalRoute, IngestOutcome, ReceivedBody, ReceivedEnvelope, receive_envelope};
use crate::migrate::refusals::requeue_unread_objects;
use crate::startup::fixture::TestHub;
use crate::tables::Table;

/// Adds key 99 to the map that begins at `at`.
fn add_field(bytes: &mut Vec<u8>, at: usize) {
    let mut decoder = Decoder::new(&bytes[at..]);
    decoder.skip().unwrap();
    let end = at + decoder.position();
    bytes.splice(end..end, [0x18, 99, 0]);
    bytes[at] += 1;
}

fn new_marking_field(_: &mut Vec<u8>, payload: &mut Vec<u8>) {
    // Map head, key of the markings, array head.
    add_field(payload, 3);
}

#[allow(clippy::ptr_arg, reason = "the signature that `published_with` takes")]
fn new_unit_kind(_: &mut Vec<u8>, payload: &mut Vec<u8>) {
    let mut decoder = Decoder::new(&payload[2..]);
    decoder.skip().unwrap();
    // Behind the markings: key of the units, array head, map head, key of the kind.
    let at = 2 + decoder.position() + 4;
    payload[at] = 23;
}

fn mirror(ingest: &IngestService, received: &ReceivedEnvelope) {
    let entry = Entry { leaf: received.leaf, header: Some(received.header.to_wire()), opening: None };
    ingest.store.logs.commit_mirror(&received.log, received.index, &[entry], None, &[]).unwrap();
}

/// Stores an object's leaf and envelope as a release that cannot read them would. `outcome` is its recorded rejection, if any.
fn left_behind(ingest: &IngestService, index: u64, outcome: Option<ReceiptOutcome>) -> LogId {
    let received = published_with(ingest, index, "readable", |_, _| ());
    mirror(ingest, &received);
    let log = received.log;
    let digest = received.digest();
    let target = LeafRef { log, index: received.index, leaf: received.leaf.hash() };
    let ReceivedBody::Brought(bytes) = received.body else { unreachable!() };
    let statement =
        |outcome| codec::encode(&SlotStatement::Receive { target, outcome, at: ingest.log.now(), reason: None });
    let reception = ProcessedLeaf {
        envelope: Some(ForeignEnvelope { digest, bytes, expires: UnixSeconds(u64::MAX >> 1) }),
        opening: outcome.map(|_| Opening { r: Blinding::new([3; 32]), share: Vec::new(), inner_mac: [0; 32] }),
        statement: outcome.map(statement),
        ..ProcessedLeaf::nothing(log, target.index)
    };
    ingest.store.receive(vec![reception]).unwrap();
    log
}

fn is_stored(ingest: &IngestService, index: u64) -> bool {
    let uuid = ObjectUuid::parse_hyphenated(&format!("00000000-0000-4000-8000-{index:012x}")).unwrap();
    !ingest.store.objects.object_versions(&uuid).unwrap().is_empty()
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect("it does not happen");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_later_version_wrote_waits_visibly_and_is_kept_for_others() {
    let hub = TestHub::start(|_| ()).await;
    let ingest = &hub.services.ingest;
    let mut new_flag = published_with(ingest, 3, "flag", |_, _| ());
    new_flag.leaf.kind = LeafKind::Unknown { code: 16, flags: 0x0005 };
    let later = [
        published_with(ingest, 0, "marking", new_marking_field),
        published_with(ingest, 1, "unit", new_unit_kind),
        published_with(ingest, 2, "share", |share, _| add_field(share, 0)),
        new_flag,
    ];
    let log = later[0].log;
    let mut leaf = later[0].leaf;
    for received in later {
        mirror(ingest, &received);
        let index = received.index;
        let digest = received.digest();
        assert_eq!(receive_envelope(ingest, received).unwrap(), IngestOutcome::Deferred, "leaf {index}");
        assert!(ingest.store.envelopes.holds_envelope(&digest).unwrap() && !is_stored(ingest, index.0));
    }
    let wire = vec![0xa1, 0x02, 0x18, 0x63];
    leaf.binding.0 = header_digest_of_wire(&wire, &ingest.log.consortium, &log).unwrap().0;
    let new_header = Entry { leaf, header: Some(wire), opening: None };
    ingest.store.logs.commit_mirror(&log, LeafIndex(4), &[new_header], None, &[LeafIndex(4)]).unwrap();
    until(|| ingest.store.queues.deferred_count(99).unwrap() == 5).await;
    assert!(ingest.store.queues.statements(99).unwrap().is_empty(), "no refusal is logged");

    // A damaged object is still rejected.
    let damaged = published_with(ingest, 5, "damaged", |_, payload| payload.push(0));
    assert_eq!(receive_envelope(ingest, damaged).unwrap(), IngestOutcome::Refused);
    // The same version still cannot read them.
    let hub = hub.restart().await;
    until(|| hub.services.ingest.store.queues.deferred_count(99).unwrap() == 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_object_is_admitted_by_the_first_start_that_can_read_it() {
    let hub = TestHub::start(|_| ()).await;
    let ingest = &hub.services.ingest;
    until(|| Table::RefusalsRevisited.open(&ingest.store).get("").unwrap().is_some()).await;
    let log = left_behind(ingest, 0, None);
    defer_until_upgrade(ingest, &log, LeafIndex(0), DeferredRetry::Inbox, "test").unwrap();
    let delivered =
        ReceivedEnvelope { arrival: ArrivalRoute::Delivered, ..published_with(ingest, 1, "delivered", new_unit_kind) };
    assert_eq!(receive_envelope(ingest, delivered).unwrap(), IngestOutcome::Deferred);
    assert_eq!((ingest.store.queues.deferred_count(9).unwrap(), is_stored(ingest, 0)), (2, false));

    let hub = hub.restart().await;
    let ingest = &hub.services.ingest;
    until(|| is_stored(ingest, 0)).await;
    assert_eq!(ingest.store.queues.deferred_count(9).unwrap(), 0);
    assert_eq!(ingest.store.queues.inbox_entry(&log, LeafIndex(1)).unwrap(), None, "its sender delivers it again");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_earlier_version_could_not_read_is_tried_again_and_what_policy_refused_is_not() {
    let hub = TestHub::start(|_| ()).await;
    let ingest = &hub.services.ingest;
    until(|| Table::RefusalsRevisited.open(&ingest.store).get("").unwrap().is_some()).await;
    left_behind(ingest, 0, Some(ReceiptOutcome::RefusedByPolicy));
    left_behind(ingest, 1, Some(ReceiptOutcome::RefusedInvalid));
    // One refusal is in a slot leaf by now, the next is still queued.
    block_in_place(|| {
        crate::sync::heartbeat::HeartbeatWriter::new(hub.services.sync.clone()).write_slot(ingest.log.now())
    })
    .unwrap();
    until(|| ingest.store.queues.statements(9).unwrap().is_empty() && ingest.log.writer.status().outstanding == 0)
        .await;
    left_behind(ingest, 2, Some(ReceiptOutcome::RefusedInvalid));
    left_behind(ingest, 3, None);
    requeue_unread_objects(ingest).await.unwrap();
    until(|| (1..=3).all(|index| is_stored(ingest, index))).await;
    assert!(!is_stored(ingest, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_that_was_refused_for_good_is_due_when_its_recipient_reconnects() {
    let hub = TestHub::start(|_| ()).await;
    let ingest = &hub.services.ingest;
    let to = ingest.membership.snapshot().roster.find("EE").unwrap().id;
    let refused = Delivery { to, index: None, body: Vec::new(), attempts: 1, next_try: UnixSeconds(u64::MAX >> 1) };
    ingest.store.queues.put_delivery(&refused).unwrap();
    crate::sync::deliver::reset_backoff(&hub.services.sync, &to).unwrap();
    assert!(ingest.store.queues.deliveries_to(&to, 9).unwrap()[0].1.next_try <= ingest.log.now());
}
