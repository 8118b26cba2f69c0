//! Objects of a later version at a whole node, and what an earlier version left behind.

use std::time::Duration;

use cresset_protocol::envelope::header_digest_of_wire;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::record::{Blinding, Opening};
use cresset_protocol::log::slot::LeafRef;
use cresset_provenance::Reception;
use cresset_provenance::queues::Delivery;
use cresset_provenance::reception::ForeignEnvelope;
use minicbor::Decoder;

use super::*;
use crate::receive::tests::published_with;
use crate::receive::{Body, Fate, Received, Way, take};
use crate::startup::fixture::TestNode;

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

fn mirror(parts: &Parts, received: &Received) {
    let entry = Entry { leaf: received.leaf, header: Some(received.header.to_wire()), opening: None };
    parts.store.commit_mirror(&received.log, received.index, &[entry], None, &[]).unwrap();
}

/// Stores a readable object's leaf and envelope as a version would that cannot read it. With an outcome, it refused the object.
fn left_behind(parts: &Parts, index: u64, outcome: Option<Outcome>) -> LogId {
    let received = published_with(parts, index, "readable", |_, _| ());
    mirror(parts, &received);
    let (log, digest) = (received.log, received.digest());
    let target = LeafRef { log, index: received.index, leaf: received.leaf.hash() };
    let Body::Brought(bytes) = received.body else { unreachable!() };
    let statement = |outcome| codec::encode(&Statement::Receive { target, outcome, at: parts.now(), reason: None });
    let reception = Reception {
        envelope: Some(ForeignEnvelope { digest, bytes, expires: UnixSeconds(u64::MAX >> 1) }),
        opening: outcome.map(|_| Opening { r: Blinding::new([3; 32]), share: Vec::new(), inner_mac: [0; 32] }),
        statement: outcome.map(statement),
        ..Reception::nothing(log, target.index)
    };
    parts.store.receive(vec![reception]).unwrap();
    log
}

fn is_stored(parts: &Parts, index: u64) -> bool {
    let uuid = ObjectUuid::parse_hyphenated(&format!("00000000-0000-4000-8000-{index:012x}")).unwrap();
    !parts.store.object_versions(&uuid).unwrap().is_empty()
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
    let hub = TestNode::start(|_| ()).await;
    let parts = &hub.node.parts;
    let mut new_flag = published_with(parts, 3, "flag", |_, _| ());
    new_flag.leaf.kind = LeafKind::Unknown { code: 16, flags: 0x0005 };
    let later = [
        published_with(parts, 0, "marking", new_marking_field),
        published_with(parts, 1, "unit", new_unit_kind),
        published_with(parts, 2, "share", |share, _| add_field(share, 0)),
        new_flag,
    ];
    let (log, mut leaf) = (later[0].log, later[0].leaf);
    for received in later {
        mirror(parts, &received);
        let (index, digest) = (received.index, received.digest());
        assert_eq!(take(parts, received).unwrap(), Fate::Deferred, "leaf {index}");
        assert!(parts.store.holds_envelope(&digest).unwrap() && !is_stored(parts, index.0));
    }
    let wire = vec![0xa1, 0x02, 0x18, 0x63];
    leaf.binding.0 = header_digest_of_wire(&wire, &parts.consortium, &log).unwrap().0;
    let new_header = Entry { leaf, header: Some(wire), opening: None };
    parts.store.commit_mirror(&log, LeafIndex(4), &[new_header], None, &[LeafIndex(4)]).unwrap();
    until(|| parts.store.deferred_count(99).unwrap() == 5).await;
    assert!(parts.store.statements(99).unwrap().is_empty(), "no refusal is logged");
    let status = hub.node.hub.status().await.unwrap();
    assert!(status.deferred == 5 && status.warnings.iter().any(|warning| warning.contains("cannot read: 5")));

    // Damage is still a refusal.
    let damaged = published_with(parts, 5, "damaged", |_, payload| payload.push(0));
    assert_eq!(take(parts, damaged).unwrap(), Fate::Refused);
    // The same version still cannot read them.
    let hub = hub.restart().await;
    until(|| hub.node.parts.store.deferred_count(99).unwrap() == 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_object_is_admitted_by_the_first_start_that_can_read_it() {
    let hub = TestNode::start(|_| ()).await;
    let parts = &hub.node.parts;
    until(|| parts.store.cursor(REVISITED).unwrap().is_some()).await;
    let log = left_behind(parts, 0, None);
    defer(parts, &log, LeafIndex(0), Retry::Inbox, "test").unwrap();
    let delivered = Received { way: Way::Delivered, ..published_with(parts, 1, "delivered", new_unit_kind) };
    assert_eq!(take(parts, delivered).unwrap(), Fate::Deferred);
    assert_eq!((parts.store.deferred_count(9).unwrap(), is_stored(parts, 0)), (2, false));

    let hub = hub.restart().await;
    let parts = &hub.node.parts;
    until(|| is_stored(parts, 0)).await;
    assert_eq!(parts.store.deferred_count(9).unwrap(), 0);
    assert_eq!(parts.store.inbox_entry(&log, LeafIndex(1)).unwrap(), None, "its sender delivers it again");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_earlier_version_could_not_read_is_tried_again_and_what_policy_refused_is_not() {
    let hub = TestNode::start(|_| ()).await;
    let parts = &hub.node.parts;
    until(|| parts.store.cursor(REVISITED).unwrap().is_some()).await;
    left_behind(parts, 0, Some(Outcome::RefusedByPolicy));
    left_behind(parts, 1, Some(Outcome::RefusedInvalid));
    // One refusal is in a slot leaf by now, the next is still queued.
    block_in_place(|| crate::pulse::Pulse::resume(parts.clone()).slot(parts.now())).unwrap();
    until(|| parts.store.statements(9).unwrap().is_empty() && parts.writer.status().outstanding == 0).await;
    left_behind(parts, 2, Some(Outcome::RefusedInvalid));
    left_behind(parts, 3, None);
    revisit(parts).await.unwrap();
    until(|| (1..=3).all(|index| is_stored(parts, index))).await;
    assert!(!is_stored(parts, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_that_was_refused_for_good_is_due_when_its_recipient_reconnects() {
    let hub = TestNode::start(|_| ()).await;
    let parts = &hub.node.parts;
    let to = parts.membership.snapshot().roster.find("EE").unwrap().id;
    let refused = Delivery { to, index: None, body: Vec::new(), attempts: 1, next_try: UnixSeconds(u64::MAX >> 1) };
    parts.store.put_delivery(&refused).unwrap();
    crate::deliver::make_due(parts, &to).unwrap();
    assert!(parts.store.deliveries_to(&to, 9).unwrap()[0].1.next_try <= parts.now());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_says_when_the_roster_demands_a_wire_version_that_it_does_not_speak() {
    use cresset_protocol::membership::roster::{RosterBody, VersionRange};

    let hub = TestNode::start(|_| ()).await;
    let body = hub.node.parts.membership.snapshot().roster.body().clone();
    let roster = |version| {
        let mut file = RosterBody { versions: VersionRange { min: version, max: version }, ..body.clone() };
        file.version.0 += 1;
        file.predecessors = vec![cresset_protocol::membership::digest::roster_digest(&codec::encode(&body))];
        hub.signed_roster(&file)
    };
    assert!(hub.node.hub.adopt_roster(roster(3)).await.unwrap_err().message.contains("upgrade Cresset"));
    let status = hub.node.hub.status().await.unwrap();
    assert!(status.warnings.iter().any(|warning| warning.contains("raises the wire version to 3")));
    assert_eq!((status.wire_version.in_force, status.wire_version.not_ready.len()), (1, 2));

    hub.node.hub.adopt_roster(roster(2)).await.unwrap();
    let status = hub.node.hub.status().await.unwrap();
    assert_eq!(status.wire_version.in_force, 2);
    assert!(!status.warnings.iter().any(|warning| warning.contains("wire version")));
}
