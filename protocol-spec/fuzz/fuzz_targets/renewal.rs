//! Renewal and recovery requests, checked against a roster and applied to the hub's entry.
#![no_main]

mod roster_vector;
mod seeds;
mod vectors;

use std::sync::LazyLock;

use cresset_protocol::codec;
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::enrolment::PossessionProofs;
use cresset_protocol::membership::recovery::{RecoveryBody, RecoveryRequest};
use cresset_protocol::membership::renewal::{NextLogKeys, RenewalBody, RenewalPossession, RenewalRequest};
use cresset_protocol::membership::roster::{EncryptionKeyEntry, HubEntry, RosterBody};
use cresset_protocol::signing::{LogKeys, LogSignatures};
use libfuzzer_sys::fuzz_target;
use roster_vector::{CONSORTIUM, LenientVerifier, NOW, found_chain, read_roster};

const TLS_KEY: [u8; 97] = [4; 97];

/// The vector has only digests of TLS keys, so the first hub gets a key that a request can name.
static CHAIN: LazyLock<RosterChain> = LazyLock::new(|| {
    let mut signed = read_roster("three hubs");
    let mut body: RosterBody = codec::decode(&signed.body, ROSTER_BYTES_MAX).expect("a roster body");
    body.hubs[0].tls_keys = vec![p384_spki_digest(&TLS_KEY.into())];
    signed.body = codec::encode(&body);

    let mut chain = found_chain();
    chain.accept(&signed, *NOW, &LenientVerifier).expect("the roster is valid");
    chain
});

fuzz_target!(init: seeds::write("renewal", &build_seeds()), |data: &[u8]| {
    check_renewal(data);
    check_recovery(data);
});

/// Returns whether the request is accepted.
fn check_renewal(input: &[u8]) -> bool {
    let Ok(request) = RenewalRequest::from_bytes(input) else { return false };
    assert_eq!(RenewalRequest::from_bytes(&request.to_bytes()).as_ref(), Ok(&request));

    let roster = CHAIN.effective();
    let Ok(renewal) = request.check(&roster, *NOW, &LenientVerifier) else { return false };
    let body = renewal.body();
    assert!(body.consortium == *CONSORTIUM && body.tls_key == TLS_KEY.into(), "a stranger has renewed a hub's keys");

    renewal.ends_newer_key(&CHAIN);
    let mut hub = roster.hub(&body.hub).expect("the hub is a member").clone();
    renewal.apply(&mut hub, *NOW);
    assert!(hub.tls_keys.contains(&p384_spki_digest(&body.tls_key)));
    true
}

/// Returns whether the request is accepted.
fn check_recovery(input: &[u8]) -> bool {
    let Ok(request) = RecoveryRequest::from_bytes(input) else { return false };
    assert_eq!(RecoveryRequest::from_bytes(&request.to_bytes()).as_ref(), Ok(&request));

    let roster = CHAIN.effective();
    let Ok(recovery) = request.check(&roster, *NOW, &LenientVerifier) else { return false };
    let mut hub = roster.hub(&request.body().hub).expect("the hub is a member").clone();
    recovery.apply(&mut hub, *NOW);
    assert!(request.body().is_listed_in(&hub));
    true
}

fn build_seeds() -> Vec<Vec<u8>> {
    let roster = CHAIN.effective();
    let hub = &roster.hubs()[0];
    let renewal = build_renewal(hub).to_bytes();
    let recovery = build_recovery(hub).to_bytes();
    assert!(check_renewal(&renewal) && check_recovery(&recovery), "the seeds are valid");
    vec![renewal, recovery]
}

fn build_renewal(hub: &HubEntry) -> RenewalRequest {
    let body = RenewalBody {
        consortium: *CONSORTIUM,
        hub: hub.id,
        created: *NOW,
        tls_key: TLS_KEY.into(),
        log: Some(NextLogKeys { log: hub.current_log().expect("a log").id, keys: build_log_keys() }),
        encryption_keys: vec![build_next_encryption_key(hub)],
        next_tls_key: Some(build_point(5).into()),
        next_authentication_key: Some([6; 1952].into()),
    };
    let PossessionProofs { tls, authentication, log } = build_proofs();
    let possession = RenewalPossession {
        next_tls: Some(tls.clone()),
        next_authentication: Some(authentication.clone()),
        tls,
        authentication,
        log: Some(log),
    };
    RenewalRequest { body: body.to_bytes_with_recovery_key(Some(&[7; 1665].into())), possession }
}

fn build_recovery(hub: &HubEntry) -> RecoveryRequest {
    let tls_key = build_point(5).into();
    let body = RecoveryBody::new(*CONSORTIUM, hub.id, *NOW, tls_key, [6; 1952].into(), build_log_keys(), hub.pq);
    body.with_encryption_keys(vec![build_next_encryption_key(hub)]).with_possession(build_proofs())
}

fn build_next_encryption_key(hub: &HubEntry) -> EncryptionKeyEntry {
    let mut next = hub.encryption_keys.last().expect("an encryption key").clone();
    next.period.0 += 1;
    next.active_from = *NOW;
    next.key = [8; 1665].into();
    next
}

fn build_log_keys() -> LogKeys {
    LogKeys { p384: build_point(9).into(), ml_dsa_65: [10; 1952].into() }
}

/// Has the form of an uncompressed point.
fn build_point(filler: u8) -> [u8; 97] {
    let mut point = [filler; 97];
    point[0] = 4;
    point
}

fn build_proofs() -> PossessionProofs {
    let log = LogSignatures { p384: [1; 96].into(), ml_dsa_65: [1; 3309].into() };
    PossessionProofs { tls: [1; 96].into(), authentication: [1; 3309].into(), log }
}
