//! Enrolment requests, welcome bundles, and what officers sign: approvals, offers and suspensions.
#![no_main]

mod roster_vector;
mod seeds;
mod vectors;

use std::sync::LazyLock;

use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::enrolment::{
    DESIGNATION, EnrolmentBody, EnrolmentRequest, PossessionProofs, VettingEvidence,
};
use cresset_protocol::membership::officer_offer::{OfferBody, OfficerOffer};
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody, Suspensions};
use cresset_protocol::membership::welcome::{WelcomeBundle, WelcomeContent};
use cresset_protocol::signing::{LogSignatures, OfficerSignatures};
use libfuzzer_sys::fuzz_target;
use roster_vector::{CONSORTIUM, LenientVerifier, NOW, found_chain, read_roster};

static CHAIN: LazyLock<RosterChain> = LazyLock::new(|| {
    let mut chain = found_chain();
    chain.accept(&read_roster("three hubs"), *NOW, &LenientVerifier).expect("the vector verifies");
    chain
});

fuzz_target!(init: seeds::write("enrolment", &build_seeds()), |data: &[u8]| {
    let _ = WelcomeBundle::from_bytes(data);
    let _ = WelcomeContent::from_bytes(data);
    is_accepted(data);
});

/// Tries the input as every kind of statement.
fn is_accepted(input: &[u8]) -> bool {
    let is_request = EnrolmentRequest::from_bytes(input)
        .is_ok_and(|request| request.check(&CONSORTIUM, *NOW, &LenientVerifier).is_ok());
    let is_approval = Approval::from_bytes(input)
        .is_ok_and(|approval| approval.verify(&CHAIN.effective(), *NOW, &LenientVerifier).is_ok());
    let is_offer =
        OfficerOffer::from_bytes(input).is_ok_and(|offer| offer.check(&CONSORTIUM, *NOW, &LenientVerifier).is_ok());
    is_accepted_suspension(input) || is_request || is_approval || is_offer
}

fn is_accepted_suspension(input: &[u8]) -> bool {
    let Ok(signed) = SignedSuspension::from_bytes(input) else { return false };
    let Ok(suspension) = signed.verify(&CHAIN, *NOW, &LenientVerifier) else { return false };

    let mut suspensions = Suspensions::new();
    let is_accepted = suspensions.accept(suspension).is_ok();
    assert!(suspensions.counting(3, *NOW).len() <= 1);
    is_accepted
}

fn build_seeds() -> Vec<Vec<u8>> {
    let roster = CHAIN.effective();
    let hub = &roster.hubs()[0];
    let officer = roster.body().officers[0].clone();
    let signatures = OfficerSignatures { p384: [1; 96].into(), ml_dsa_87: [1; 4627].into() };

    let approval = ApprovalBody {
        consortium: *CONSORTIUM,
        request: [2; 32],
        verdict: ApprovalVerdict::Approve,
        reason: None,
        issued: *NOW,
        role: officer.role.clone(),
        vet_again: Some(UnixSeconds(NOW.0 + 365 * 86_400)),
        evidence: Vec::new(),
    };
    let suspension = SuspensionBody {
        consortium: *CONSORTIUM,
        roster: roster.digest(),
        hub: hub.id,
        issued: *NOW,
        until: UnixSeconds(NOW.0 + 3_600),
        reason: "a stolen key".to_owned(),
        role: officer.role.clone(),
    };
    let offer = OfferBody { consortium: *CONSORTIUM, officer, created: *NOW };

    let seeds = vec![
        build_request(hub).to_bytes(),
        approval.sign_with(signatures.clone()).to_bytes(),
        codec::encode(&suspension.sign_with(signatures.clone())),
        offer.sign_with(signatures).to_bytes(),
    ];
    for (number, seed) in seeds.iter().enumerate() {
        assert!(is_accepted(seed), "seed {number} is valid");
    }
    seeds
}

fn build_request(hub: &HubEntry) -> EnrolmentRequest {
    let manifest = LogManifest {
        consortium: *CONSORTIUM,
        hub: hub.id,
        origin: Origin::parse(&hub.logs[0].origin).expect("an origin"),
        keys: hub.logs[0].keys[0].keys.clone(),
        prologue: None,
        created: *NOW,
    };
    let body = EnrolmentBody {
        consortium: *CONSORTIUM,
        hub: hub.id,
        country: hub.country,
        jurisdiction: hub.jurisdiction,
        domain: hub.domain.clone(),
        endpoints: hub.endpoints.clone(),
        created: *NOW,
        tls_key: [4; 97].into(),
        csr: vec![0x30, 0],
        authentication_key: hub.authentication_key.clone(),
        log_manifest: codec::encode(&manifest),
        encryption_keys: hub.encryption_keys.clone(),
        recovery_key: hub.recovery_key.clone(),
        pq: hub.pq,
        evidence: vec![VettingEvidence { kind: DESIGNATION.to_owned(), digest: [3; 32] }],
    };

    let log = LogSignatures { p384: [1; 96].into(), ml_dsa_65: [1; 3309].into() };
    body.with_possession(PossessionProofs { tls: [1; 96].into(), authentication: [1; 3309].into(), log })
}
