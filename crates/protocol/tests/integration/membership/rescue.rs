//! Tests for valid and invalid rescues of a three-hub consortium that has lost its officers, and for replacing its root.

use cresset_protocol::codec;
use cresset_protocol::ids::{PolicyDigest, RosterDigest, UnixSeconds};
use cresset_protocol::log::checkpoint::{NoteError, Origin};
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::log::public::{PublicShare, RosterShare};
use cresset_protocol::log::record::OpeningError;
use cresset_protocol::membership::chain::RosterAcceptance;
use cresset_protocol::membership::digest::{consortium_id, p384_spki, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::extensions::RosterExtensions;
use cresset_protocol::membership::proven_leaf::ProvenLeafError;
use cresset_protocol::membership::rescue::{Consent, RescueError, RescueProof, RootEndorsement, rescue_signing_bytes};
use cresset_protocol::membership::root_handover::{CaCertificates, HandoverTerms, RootHandover, RootHandoverError};
use cresset_protocol::membership::roster::{HubStatus, RosterBody, SignedRoster};
use cresset_protocol::membership::verify::{RosterError, verify_founding, verify_next};
use cresset_protocol::membership::{RosterChain, RosterFile, VerifiedRoster};
use cresset_protocol::signing::{LogKeys, MlDsa65PublicKey, P384PublicKey};
use cresset_protocol::suite::Suite;
use sha2::{Digest, Sha256};

use super::fixtures::*;

const NEW: [&str; 3] = ["officer-7", "officer-8", "officer-9"];

fn root_key() -> P384PublicKey {
    [5; 97].into()
}

fn certificate() -> Vec<u8> {
    [b"names and dates".as_slice(), &p384_spki(&root_key()), b"extensions and signature"].concat()
}

/// Version 0 under the root key above.
fn founding() -> VerifiedRoster {
    let body = RosterBody { root_certificate: Sha256::digest(certificate()).into(), ..founding_body() };
    let signed = sign(&body, &OFFICERS);
    verify_founding(&consortium_id(&signed.body), &signed, &FakeVerifier).unwrap()
}

/// Version 1 with three hubs.
fn before() -> VerifiedRoster {
    let founding = founding();
    let body = with_hubs(&founding);
    verify_next(&founding, &sign(&body, &OFFICERS[..2]), NOW, &FakeVerifier).unwrap()
}

fn new_officers(before: &VerifiedRoster) -> RosterBody {
    next_body(before, |body| body.officers = NEW.map(officer).to_vec())
}

fn digest(body: &RosterBody) -> RosterDigest {
    roster_digest(&codec::encode(body))
}

fn endorsement(before: &VerifiedRoster, body: &RosterBody) -> RootEndorsement {
    let message = rescue_signing_bytes(&before.consortium(), body.version, &digest(body));
    RootEndorsement { root_certificate: certificate(), signature: stretch(root_key().as_bytes(), &message).into() }
}

/// The consent of the roster's `hub`-th hub, modified by `change`.
fn consent(before: &VerifiedRoster, body: &RosterBody, hub: usize, change: impl FnOnce(&mut RosterShare)) -> Consent {
    let mut share = RosterShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        version: before.version(),
        digest: before.digest(),
        successor: Some(digest(body)),
    };
    change(&mut share);
    proven_leaf(before, hub, &PublicShare::Roster(share), 0)
}

/// The roster, signed by its new officers, endorsed by the root key, and with the consent of the first two hubs.
fn rescued(before: &VerifiedRoster, body: &RosterBody) -> SignedRoster {
    let consents = [0, 1].map(|hub| consent(before, body, hub, |_| {})).to_vec();
    SignedRoster { rescue: Some(RescueProof { endorsement: endorsement(before, body), consents }), ..sign(body, &NEW) }
}

#[test]
fn hubs_and_root_key_together_seat_new_officers() {
    let founding = founding();
    let before = before();
    let rosters = vec![founding.signed().clone(), before.signed().clone(), rescued(&before, &new_officers(&before))];
    let file = RosterFile::from_bytes(&RosterFile { rosters }.to_bytes()).unwrap();
    let mut chain = RosterChain::verify_file(&founding.consortium(), &file, NOW, &FakeVerifier).unwrap();
    let onwards = next_body(&chain.current(), |body| body.policy = Some(PolicyDigest([1; 32])));
    assert!(matches!(chain.accept(&sign(&onwards, &NEW[..2]), NOW, &FakeVerifier), Ok(RosterAcceptance::Newer(_))));
}

#[test]
fn nothing_less_seats_them() {
    let before = before();
    let body = new_officers(&before);
    let check = |change: &dyn Fn(&mut SignedRoster), expected: RosterError| {
        let mut signed = rescued(&before, &body);
        change(&mut signed);
        assert_eq!(verify_next(&before, &signed, NOW, &FakeVerifier).unwrap_err(), expected);
    };
    check(&|signed| signed.rescue = None, RosterError::UnknownOfficer(NEW[0].to_owned()));
    check(&|signed| drop(signed.signatures.pop()), RosterError::Quorum { count: 2, needed: 3 });
    let other = next_body(&before, |body| body.policy = Some(PolicyDigest([1; 32])));

    let rescue = |change: &dyn Fn(&mut RescueProof), expected: RescueError| {
        check(&|signed| change(signed.rescue.as_mut().unwrap()), expected.into());
    };
    let few = |agreeing| RescueError::NoMajority { agreeing, active: 3 };
    rescue(&|rescue| rescue.consents.clear(), few(0));
    rescue(&|rescue| rescue.consents.truncate(1), few(1));
    rescue(&|rescue| rescue.consents[1] = rescue.consents[0].clone(), RescueError::Order);
    rescue(&|rescue| rescue.consents.reverse(), RescueError::Order);
    rescue(&|rescue| rescue.endorsement = endorsement(&before, &other), RescueError::RootSignature);
    rescue(&|rescue| rescue.endorsement.root_certificate[0] ^= 1, RescueError::RootCertificate);

    let log = before.hubs()[1].logs[0].id;
    let consents = |second: &dyn Fn(&mut Consent), fault: ProvenLeafError| {
        rescue(&|rescue| second(&mut rescue.consents[1]), RescueError::Consent { log, fault });
    };
    let share = |change: fn(&mut RosterShare)| {
        consents(&|second| *second = consent(&before, &body, 1, change), ProvenLeafError::OtherVersion);
    };
    share(|share| share.successor = None);
    share(|share| share.successor = Some(RosterDigest([1; 32])));
    share(|share| share.version.0 += 1);
    share(|share| share.digest = RosterDigest([1; 32]));
    consents(&|second| second.opening.inner_mac = [0; 32], ProvenLeafError::Opening(OpeningError::Commitment));
    // The proof of another hub's log.
    let foreign = consent(&before, &body, 0, |_| {});
    let named = Origin::parse(&before.hubs()[0].logs[0].origin).unwrap();
    consents(&|second| second.proof = foreign.proof.clone(), ProvenLeafError::Note(NoteError::OtherLog(named)));
    let cut = |second: &mut Consent| second.proof.truncate(99);
    consents(&cut, ProvenLeafError::Proof(ProofFile::parse(&foreign.proof[..99]).unwrap_err()));
}

#[test]
fn only_active_hubs_have_a_say() {
    let before = before();
    let suspended = next_body(&before, |body| body.hubs[1].status = HubStatus::Suspended);
    let before = verify_next(&before, &sign(&suspended, &OFFICERS[..2]), NOW, &FakeVerifier).unwrap();
    let refused = verify_next(&before, &rescued(&before, &new_officers(&before)), NOW, &FakeVerifier).unwrap_err();
    let fault = ProvenLeafError::NotAnActiveLog;
    assert_eq!(refused, RescueError::Consent { log: before.hubs()[1].logs[0].id, fault }.into());

    // Two are left, and both agree.
    let body = new_officers(&before);
    let mut signed = rescued(&before, &body);
    signed.rescue.as_mut().unwrap().consents[1] = consent(&before, &body, 2, |_| {});
    assert_eq!(verify_next(&before, &signed, NOW, &FakeVerifier).unwrap_err(), RescueError::FewHubs(2).into());
}

#[test]
fn neither_retired_keys_nor_an_earlier_time_agree() {
    let old = before();
    let later = UnixSeconds(NOW.0 + 1);
    let keys = LogKeys { p384: P384PublicKey::from([77; 97]), ml_dsa_65: MlDsa65PublicKey::from([78; 1952]) };
    let retired = next_body(&old, |body| {
        let periods = &mut body.hubs[0].logs[0].keys;
        periods[0].until = Some(later);
        periods.push(LogKeyPeriod { from: later, until: None, keys });
    });
    for body in [retired, next_body(&old, |body| body.issued = later)] {
        let before = verify_next(&old, &sign(&body, &OFFICERS[..2]), NOW, &FakeVerifier).unwrap();
        let refused = verify_next(&before, &rescued(&before, &new_officers(&before)), NOW, &FakeVerifier).unwrap_err();
        let fault = ProvenLeafError::Outdated;
        assert_eq!(refused, RescueError::Consent { log: before.hubs()[0].logs[0].id, fault }.into());
    }
}

/// Attackers with the old quorum's keys sign the rescue's body, a conflicting roster, and a resolution of the two.
#[test]
fn a_stolen_quorum_does_not_set_a_rescue_aside() {
    let founding = founding();
    let before = before();
    let file = RosterFile { rosters: vec![founding.signed().clone(), before.signed().clone()] };
    let mut chain = RosterChain::verify_file(&founding.consortium(), &file, NOW, &FakeVerifier).unwrap();
    let mut accept = |signed: &SignedRoster| chain.accept(signed, NOW, &FakeVerifier);
    let rescue = new_officers(&before);
    let theirs = next_body(&before, |body| body.policy = Some(PolicyDigest([1; 32])));
    assert!(matches!(accept(&sign(&rescue, &OFFICERS[..2])), Ok(RosterAcceptance::Newer(_))));
    assert!(matches!(accept(&sign(&theirs, &OFFICERS[..2])), Ok(RosterAcceptance::Twin(_))));
    assert!(matches!(accept(&rescued(&before, &rescue)), Ok(RosterAcceptance::Rescued(_))));
    assert!(matches!(accept(&sign(&rescue, &OFFICERS[..2])), Ok(RosterAcceptance::Known)));

    let resolution = next_body(&before, |body| {
        body.version.0 += 1;
        body.predecessors = vec![digest(&rescue), digest(&theirs)];
        body.predecessors.sort();
        body.officers = NEW.map(officer).to_vec();
    });
    assert_eq!(accept(&sign(&resolution, &OFFICERS[..2])).unwrap_err(), RosterError::RescueNeeded);
    assert!(matches!(accept(&rescued(&before, &resolution)), Ok(RosterAcceptance::Newer(_))));
    let reread = RosterChain::verify_file(&founding.consortium(), &chain.to_file(), NOW, &FakeVerifier).unwrap();
    assert_eq!(reread.current().digest(), digest(&resolution));
}

/// Attackers have already resolved their own conflict when the rescue arrives. Every hub must still reach the same state as one
/// that received the rescue first.
#[test]
fn a_rescue_that_comes_late_undoes_what_the_old_quorum_resolved() {
    let founding = founding();
    let before = before();
    let with = |number| next_body(&before, |body| body.policy = Some(PolicyDigest([number; 32])));
    let a = new_officers(&before);
    let b = with(1);
    let rescue = with(2);
    let resolution = next_body(&before, |body| {
        body.version.0 += 1;
        body.predecessors = vec![digest(&a), digest(&b)];
        body.predecessors.sort();
    });
    let old_quorum = |body: &RosterBody| sign(body, &OFFICERS[..2]);
    // A rescue is signed by the officers that it lists.
    let third = SignedRoster { signatures: sign(&rescue, &OFFICERS).signatures, ..rescued(&before, &rescue) };
    for late in [third, rescued(&before, &a)] {
        let file = RosterFile { rosters: vec![founding.signed().clone(), before.signed().clone()] };
        let mut chain = RosterChain::verify_file(&founding.consortium(), &file, NOW, &FakeVerifier).unwrap();
        for signed in [old_quorum(&a), old_quorum(&b), old_quorum(&resolution)] {
            chain.accept(&signed, NOW, &FakeVerifier).unwrap();
        }
        assert!(!chain.is_disputed());
        chain.accept(&late, NOW, &FakeVerifier).unwrap();
        assert!(chain.is_disputed());
        assert_eq!(chain.effective().digest(), before.digest());
        // Further conflicting rosters never evict the rescue.
        for number in 10..20 {
            chain.accept(&old_quorum(&with(number)), NOW, &FakeVerifier).unwrap();
        }
        let refused = chain.accept(&old_quorum(&resolution), NOW, &FakeVerifier).unwrap_err();
        assert_eq!(refused, RosterError::RescueNeeded);
        let reread = RosterChain::verify_file(&founding.consortium(), &chain.to_file(), NOW, &FakeVerifier).unwrap();
        assert_eq!(reread.to_file(), chain.to_file());
    }
}

#[test]
fn a_founding_is_not_rescued() {
    let before = before();
    let rescue = rescued(&before, &new_officers(&before)).rescue;
    let signed = SignedRoster { rescue, ..founding().signed().clone() };
    let refused = verify_founding(&founding().consortium(), &signed, &FakeVerifier).unwrap_err();
    assert_eq!(refused, RescueError::NothingToRescue.into());
}

fn new_root_key() -> P384PublicKey {
    [6; 97].into()
}

/// Version 2, which replaces the root. `change` edits the terms before `signer` signs them.
fn replacement(signer: &P384PublicKey, change: fn(&mut HandoverTerms)) -> SignedRoster {
    let before = before();
    let old = CaCertificates { root: certificate(), issuing: vec![1] };
    let new = CaCertificates { root: p384_spki(&new_root_key()), issuing: vec![2] };
    let body = next_body(&before, |body| body.root_certificate = new.root_digest());
    let mut terms = HandoverTerms { old, new, expires: body.issued };
    change(&mut terms);
    let signature = stretch(signer.as_bytes(), &terms.signing_bytes(&before.consortium())).into();
    let fields = RosterExtensions { root: Some(RootHandover { terms, signature }), ..RosterExtensions::default() };
    let mut signed = sign(&body, &OFFICERS[..2]);
    signed.body = fields.append_to(&signed.body).unwrap();
    let message = roster_signing_bytes(&before.consortium(), body.version, &roster_digest(&signed.body));
    for entry in &mut signed.signatures {
        entry.signatures = officer_signatures(&entry.role, &message);
    }
    signed
}

#[test]
fn replacing_the_root_needs_the_old_root_and_a_quorum() {
    let before = before();
    let refused = |signed: SignedRoster, expected: RosterError| {
        assert_eq!(verify_next(&before, &signed, NOW, &FakeVerifier).unwrap_err(), expected);
    };
    let quorum_alone = sign(&next_body(&before, |body| body.root_certificate = [1; 32]), &OFFICERS);
    refused(quorum_alone, RootHandoverError::Missing.into());
    let mut one_officer = replacement(&root_key(), |_| {});
    one_officer.signatures.truncate(1);
    refused(one_officer, RosterError::Quorum { count: 1, needed: 2 });
    refused(replacement(&new_root_key(), |_| {}), RootHandoverError::Signature.into());
    refused(replacement(&new_root_key(), |terms| terms.old = terms.new.clone()), RootHandoverError::OtherRoot.into());
    refused(replacement(&root_key(), |terms| terms.new.root.push(0)), RootHandoverError::OtherSuccessor.into());
    refused(replacement(&root_key(), |terms| terms.expires.0 -= 1), RootHandoverError::Expired.into());
    refused(replacement(&root_key(), |terms| terms.new.issuing.clear()), RootHandoverError::Missing.into());
}

#[test]
fn only_the_new_root_endorses_a_rescue() {
    let before = verify_next(&before(), &replacement(&root_key(), |_| {}), NOW, &FakeVerifier).unwrap();
    let body = new_officers(&before);
    let mut signed = rescued(&before, &body);
    let error = verify_next(&before, &signed, NOW, &FakeVerifier).unwrap_err();
    assert_eq!(error, RosterError::Rescue(RescueError::RootCertificate));
    let message = rescue_signing_bytes(&before.consortium(), body.version, &digest(&body));
    let signature = stretch(new_root_key().as_bytes(), &message).into();
    signed.rescue.as_mut().unwrap().endorsement =
        RootEndorsement { root_certificate: p384_spki(&new_root_key()), signature };
    assert!(verify_next(&before, &signed, NOW, &FakeVerifier).is_ok());
}

#[test]
fn a_conflict_restores_the_old_root_from_the_chain() {
    let founding = founding();
    let rosters = vec![founding.signed().clone(), before().signed().clone(), replacement(&root_key(), |_| {})];
    let mut chain =
        RosterChain::verify_file(&founding.consortium(), &RosterFile { rosters }, NOW, &FakeVerifier).unwrap();
    assert_eq!(chain.ca_certificates().unwrap().root, p384_spki(&new_root_key()));
    assert_eq!(chain.root_replacements().len(), 1);
    chain.accept(&sign(&next_body(&before(), |_| {}), &OFFICERS[..2]), NOW, &FakeVerifier).unwrap();
    assert_eq!(chain.ca_certificates().unwrap().root, certificate());
    assert!(chain.root_replacements().is_empty());
}
