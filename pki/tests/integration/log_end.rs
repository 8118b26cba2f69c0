//! A roster that ends a log must leave its last checkpoint valid, also if the hub's clock is ahead of the officer's.

use std::fs;

use cresset_protocol::codec;
use cresset_protocol::ids::{Binding, LeafIndex, NodeHash, SECONDS_PER_DAY, TreeSize, UnixSeconds};
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::log::checkpoint::{Checkpoint, SignedCheckpoint};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::{Leaf, LeafFlags};
use cresset_protocol::log::manifest::{EndReason, LogManifest, PreviousGeneration, log_id_of};
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::log::public::{CloseShare, DestructionStatus, PublicShare};
use cresset_protocol::log::record::{Blinding, Opening};
use cresset_protocol::membership::proven_leaf::Departure;
use cresset_protocol::membership::renewal::SuccessionRequest;
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::signing::LogSignatures;
use cresset_protocol::suite::Suite;
use cresset_token::KeyStore;
use cresset_token::csr::HubKeyNames;

use crate::support::service::Connected;
use crate::support::{Consortium, Hub, now};

fn enrolled_yesterday() -> (Consortium, Hub) {
    let consortium = Consortium::found();
    let hub = consortium.hub("PT", UnixSeconds(now().0 - SECONDS_PER_DAY));
    consortium.write_request(&hub, "PT.request");
    consortium.next(&consortium.approve("PT"));
    (consortium, hub)
}

fn manifest(hub: &Hub) -> LogManifest {
    LogManifest::decode(&hub.body.log_manifest).unwrap().into_value()
}

fn sign(hub: &Hub, message: &[u8]) -> LogSignatures {
    let names = HubKeyNames::standard().unwrap();
    LogSignatures {
        p384: hub.store.sign_p384(&names.log_p384, message).unwrap(),
        ml_dsa_65: hub.store.sign_ml_dsa_65(&names.log_ml_dsa, message).unwrap(),
    }
}

fn write_departure(consortium: &Consortium, hub: &Hub, time: UnixSeconds) {
    let LogManifest { origin, keys, .. } = manifest(hub);
    let log = log_id_of(&hub.body.log_manifest);
    let share = PublicShare::Close(CloseShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        reason: EndReason::Planned,
        successor: None,
        destruction: Some(DestructionStatus::Complete),
    });
    let opening = Opening { r: Blinding::new([1; 32]), share: share.to_bytes(), inner_mac: [2; 32] };
    let flags = LeafFlags::default();
    let commitment = opening.commitment(&consortium.id(), &log, share.leaf_kind(), flags);
    let leaf = Leaf { kind: share.leaf_kind(), flags, time, commitment, binding: Binding([0; 32]) };
    let checkpoint = Checkpoint { origin, size: TreeSize(1), root: leaf.hash() };
    let signatures = sign(hub, checkpoint.bytes_to_sign(time).as_bytes());
    let note = SignedCheckpoint { checkpoint, timestamp: time, signatures }.to_note(&keys);
    let proof = ProofFile { leaf, index: LeafIndex(0), path: Vec::new(), note }.to_text();
    fs::write(consortium.path("departure"), codec::encode(&Departure { log, opening, proof })).unwrap();
}

/// The proposal's keys cover `last_signed`, and end as soon after it as the time of issue allows.
fn assert_keys_end_after(consortium: &Consortium, last_signed: UnixSeconds) {
    let body: RosterBody = codec::decode(&fs::read(consortium.path("next.body")).unwrap(), ROSTER_BYTES_MAX).unwrap();
    let log = &body.hubs[0].logs[0];
    assert!(log.keys_at(last_signed).is_some(), "no key is valid for the last checkpoint");
    assert_eq!(log.keys[0].until, Some(body.issued.max(UnixSeconds(last_signed.0 + 1))));
}

#[test]
fn a_departure_keeps_the_last_checkpoint_valid() {
    let (consortium, hub) = enrolled_yesterday();
    for hub_clock_offset in [-3_600, 0, 240] {
        let closed = UnixSeconds(now().0.saturating_add_signed(hub_clock_offset));
        write_departure(&consortium, &hub, closed);
        consortium.on_chain("roster next --left departure -o next.body", 0);
        assert_keys_end_after(&consortium, closed);
    }
    consortium.next("--left departure");
}

#[test]
fn continue_proposes_a_departure() {
    let connected = Connected::found();
    write_departure(&connected.consortium, &connected.admit("PT"), now());
    assert!(connected.run(1, "continue ../departure", "yes\n", 0).contains("pt.hub.example has left"));
    connected.run(2, "continue", "yes\n", 0);
    assert_eq!(connected.json(3, "roster show")["hubs"][0]["status"], "left");
}

#[test]
fn a_departure_from_the_future_is_refused() {
    let (consortium, hub) = enrolled_yesterday();
    write_departure(&consortium, &hub, UnixSeconds(now().0 + SECONDS_PER_DAY));
    let refusal = consortium.on_chain("roster next --left departure -o refused.body", 9);
    assert!(refusal.contains("correct this machine's clock"), "{refusal}");
    assert!(!consortium.path("refused.body").exists());
}

#[test]
fn a_new_generation_keeps_the_last_checkpoint_valid() {
    let (consortium, hub) = enrolled_yesterday();
    let created = UnixSeconds(now().0 + 240);
    let new_keys = consortium.hub_named("next", "PT", created);
    let old = manifest(&hub);
    let prologue = Some(PreviousGeneration {
        log: log_id_of(&hub.body.log_manifest),
        origin: old.origin.clone(),
        size: TreeSize(9),
        root: NodeHash([5; 32]),
        reason: EndReason::Planned,
    });
    let origin = old.origin.next_generation().unwrap();
    let next = codec::encode(&LogManifest { origin, keys: manifest(&new_keys).keys, prologue, created, ..old });
    let message = SuccessionRequest::signing_bytes(&next);
    let authentication = hub.store.sign_ml_dsa_65(&HubKeyNames::standard().unwrap().authentication, &message).unwrap();
    let request = SuccessionRequest { manifest: next, authentication, log: sign(&new_keys, &message) };
    fs::write(consortium.path("next.request"), request.to_bytes()).unwrap();

    consortium.next("--generation next.request");
    assert_keys_end_after(&consortium, created);
}
