//! What other hubs are given and in which order, and helpers for the tests of this module.

use std::time::Duration;

use cresset_interop::Formats;
use cresset_network::transport::peer_id;
use cresset_network::{Delivery, DeliveryHead, EnvelopeRange, Peer, RequestRejection, Serve};
use cresset_protocol::codec;
use cresset_protocol::envelope::RelayScope;
use cresset_protocol::ids::{Country, HeaderDigest, HubId, LeafIndex};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::merkle::prove_inclusion;
use cresset_protocol::membership::roster::{HubEntry, RosterBody};
use cresset_protocol::object::publish_share::PublishShare;
use serde_json::json;

use super::deliver::{load_due_deliveries, verify_and_accept_delivery};
use super::serve::StoreServer;
use crate::log::relay::{may_fetch_envelope, may_gossip, may_receive_envelope};
use crate::publish::request::{Lane, PublishQuery};
use crate::startup::fixture::TestHub;

/// Publishes an event with this TLP tag. TLP:RED goes to LU.
pub(super) async fn publish(hub: &TestHub, number: u8, tag: &str, lane: Lane) {
    let event = json!({ "Event": {
        "uuid": format!("5f1c2d8e-0d3c-4a3d-9f5e-{number:012}"), "info": "Beacons", "timestamp": "1", "Tag": [{ "name": tag }],
        "Attribute": [{ "type": "ip-dst", "category": "Network activity", "value": "203.0.114.7" }],
    } });
    let query = PublishQuery { lane, to: (tag == "tlp:red").then(|| "LU".into()), ..PublishQuery::default() };
    let answer = hub.services.publisher.publish(Some(1_001), event.to_string().into_bytes(), query).await.unwrap();
    assert!(answer.objects[0].release.is_some());
}

/// Adopts a roster in which the entry of the hub `id` is changed.
pub(super) fn change_roster_entry(hub: &TestHub, id: HubId, change: impl FnOnce(&mut HubEntry)) {
    let roster = hub.services.log.membership.snapshot().roster.clone();
    let mut body = RosterBody { predecessors: vec![roster.digest()], ..roster.body().clone() };
    body.version.0 += 1;
    change(body.hubs.iter_mut().find(|entry| entry.id == id).unwrap());
    assert!(hub.adopt_roster(&hub.signed_roster(&body)).unwrap());
}

fn peer_of(hub: &TestHub, country: &str) -> Peer {
    let roster = hub.services.log.membership.snapshot().roster.clone();
    let entry = roster.find(country).unwrap();
    Peer { hub: entry.id, peer: peer_id(&entry.tls_keys[0]), limited: false, roster_version: roster.version() }
}

/// Asks for the envelope of a leaf as `peer`, and returns the refusal.
fn request_envelope(hub: &TestHub, peer: &Peer, leaf: &Leaf) -> Option<RequestRejection> {
    let server = StoreServer::default();
    server.attach_replicator(hub.services.sync.clone());
    server.envelope(peer, &EnvelopeRange { header: HeaderDigest(leaf.binding.0), offset: 0, length: 1 }).err()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_urgent_delivery_goes_before_those_that_wait() {
    let hub = TestHub::start(|_| ()).await;
    for (number, lane) in [(1, Lane::Normal), (2, Lane::Normal), (3, Lane::Urgent)] {
        publish(&hub, number, "tlp:red", lane).await;
    }
    let to = hub.services.log.membership.snapshot().roster.find("LU").unwrap().id;
    let due = load_due_deliveries(&hub.services.sync, &to).unwrap();
    let order: Vec<_> = due.iter().map(|(is_urgent, _, delivery)| (*is_urgent, delivery.index)).collect();
    assert!(
        matches!(order[..], [(true, alert), (false, first), (false, second), ..] if first < second && first < alert),
        "{order:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_relay_rule_decides_what_is_inlined_fetched_and_served() {
    let hub = TestHub::start(|_| ()).await;
    let log = &hub.services.log;
    let [ee, lu] = ["EE", "LU"].map(|country| peer_of(&hub, country));
    let leave_europe = |id| change_roster_entry(&hub, id, |entry| entry.jurisdiction = Country::parse("US").unwrap());
    let scopes = [RelayScope::Nobody, RelayScope::Europe, RelayScope::Members];
    let foreign_log = log.membership.snapshot().roster.find("LU").unwrap().logs[0].id;
    publish(&hub, 1, "tlp:green", Lane::Urgent).await;
    let entries = log.store.logs.entries(&log.id, 0..u64::MAX).unwrap();
    let leaf = entries.iter().find(|entry| entry.leaf.kind == LeafKind::Publish).unwrap().leaf;

    assert_eq!(scopes.map(|scope| may_gossip(log, scope)), [false, true, true]);
    assert_eq!(scopes.map(|scope| may_fetch_envelope(log, scope)), [true; 3]);
    assert_eq!(scopes.map(|scope| may_receive_envelope(log, &ee, &foreign_log, scope)), [false, true, true]);
    assert_eq!(request_envelope(&hub, &lu, &leaf), None);

    leave_europe(lu.hub);
    assert_eq!(scopes.map(|scope| may_gossip(log, scope)), [false, false, true]);
    assert_eq!(request_envelope(&hub, &lu, &leaf), Some(RequestRejection::NotAllowed));

    leave_europe(log.me);
    assert_eq!(scopes.map(|scope| may_fetch_envelope(log, scope)), [false, false, true]);
    assert_eq!(scopes.map(|scope| may_receive_envelope(log, &ee, &foreign_log, scope)), [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_red_view_cannot_be_fetched_and_its_delivery_needs_a_verified_checkpoint() {
    let hub = TestHub::start(|_| ()).await;
    let recipient = hub.start_peer("LU", Formats::default()).await;
    let log = &hub.services.log;
    let logs = &log.store.logs;
    publish(&hub, 1, "tlp:red", Lane::Urgent).await;
    let due = load_due_deliveries(&hub.services.sync, &recipient.log.me).unwrap();
    let queued = &due[0].2;
    let index = queued.index.unwrap();

    let entry = logs.entry(&log.id, index).unwrap();
    assert!(entry.header.is_none() && entry.opening.is_none());
    assert_eq!(request_envelope(&hub, &peer_of(&hub, "EE"), &entry.leaf), Some(RequestRejection::NotFound));

    // On a busy machine, a publish may return before its checkpoint is signed.
    let covered = async {
        while logs.head(&log.id).unwrap().unwrap().head.size.0 <= index.0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), covered).await.unwrap();
    let signed = logs.head(&log.id).unwrap().unwrap();
    let envelope = log.store.envelopes.envelope(&HeaderDigest(entry.leaf.binding.0)).unwrap().unwrap();
    let genuine = DeliveryHead {
        log: log.id,
        index,
        leaf: entry.leaf,
        header: queued.body.clone(),
        proof: prove_inclusion(&logs.tree(&log.id).unwrap(), index, signed.head.size).unwrap(),
        note: signed.note,
        envelope_bytes: envelope.len() as u64,
    };
    recipient.log.store.logs.register_log(&log.id, log.origin.as_str(), b"manifest").unwrap();
    let deliver =
        |head| verify_and_accept_delivery(&recipient.sync, log.me, Delivery { head, envelope: envelope.clone() });

    let mut unproven = genuine.clone();
    unproven.proof[0].0[0] ^= 1;
    assert_eq!(deliver(unproven), Err(RequestRejection::DoesNotVerify));

    let mut unsigned = genuine.clone();
    let at = unsigned.note.len() - 30;
    unsigned.note.replace_range(at..at + 8, "FORGERY0");
    assert_eq!(deliver(unsigned), Err(RequestRejection::DoesNotVerify));
    assert_eq!(deliver(genuine), Err(RequestRejection::Busy), "it verifies, and waits for the mirror");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replicated_log_names_no_object_and_its_commitments_are_blinded() {
    let hub = TestHub::start(|_| ()).await;
    let log = &hub.services.log;
    for number in [1, 2] {
        publish(&hub, number, "tlp:green", Lane::Urgent).await;
    }
    let entries = log.store.logs.entries(&log.id, 0..u64::MAX).unwrap();
    let replicated = codec::encode(&entries);
    let is_replicated = |bytes: &[u8]| replicated.windows(bytes.len()).any(|window| window == bytes);

    let mut blindings = Vec::new();
    for (index, entry) in (0..).zip(&entries).filter(|(_, entry)| entry.leaf.kind == LeafKind::Publish) {
        let opening = log.store.logs.opening(&log.id, LeafIndex(index)).unwrap().unwrap();
        let share = PublishShare::from_bytes(&opening.share).unwrap();
        let blinding = codec::encode(&opening.r);
        assert!(is_replicated(&entry.leaf.commitment.0));
        assert!(!is_replicated(&share.uuid.0) && !is_replicated(&share.object_root.0) && !is_replicated(&blinding));
        blindings.push(blinding);
    }
    assert_eq!(blindings.len(), 2);
    assert_ne!(blindings[0], blindings[1]);
}
