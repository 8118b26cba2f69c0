//! Tests that the classical key of a hybrid root authorises nothing alone, as a quantum computer could forge its signatures.

use cresset_protocol::codec;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{PublicShare, RosterShare};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::{consortium_id, p384_spki, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::extensions::RosterExtensions;
use cresset_protocol::membership::rescue::{RescueError, RescueProof, RootEndorsement, rescue_signing_bytes};
use cresset_protocol::membership::root_handover::{CaCertificates, HandoverTerms, RootHandover, RootHandoverError};
use cresset_protocol::membership::root_key::{EndorsementFile, HandoverFile, ml_dsa_87_spki};
use cresset_protocol::membership::roster::{RosterBody, RosterSignature, SignedRoster};
use cresset_protocol::membership::verify::RosterError;
use cresset_protocol::signing::MlDsa87Signature;
use cresset_protocol::suite::Suite;
use sha2::{Digest, Sha256};

use super::archive::{MemoryArchive, abridge_and_reload, sign_next};
use super::fixtures::*;

const P384_KEY: [u8; 97] = [5; 97];
const ML_DSA_KEY: [u8; 2592] = [6; 2592];
const NEW: [&str; 3] = ["officer-7", "officer-8", "officer-9"];

/// How a test makes the second signature from the signed bytes.
type SecondSignature = fn(&[u8]) -> Option<MlDsa87Signature>;
const VALID: SecondSignature = |message| Some(stretch(&ML_DSA_KEY, message).into());
const MISSING: SecondSignature = |_| None;
const FORGED: SecondSignature = |message| Some(stretch(b"another key", message).into());

fn classical_certificate() -> Vec<u8> {
    p384_spki(&P384_KEY.into())
}

fn hybrid_certificate() -> Vec<u8> {
    [classical_certificate(), ml_dsa_87_spki(&ML_DSA_KEY.into())].concat()
}

/// Three hubs in version 1, under this root.
fn build_chain(certificate: &[u8]) -> RosterChain {
    let founding =
        sign(&RosterBody { root_certificate: Sha256::digest(certificate).into(), ..founding_body() }, &OFFICERS);
    let mut chain = RosterChain::found(&consortium_id(&founding.body), &founding, &FakeVerifier).unwrap();
    chain.accept(&sign(&with_hubs(&chain.current()), &OFFICERS[..2]), NOW, &FakeVerifier).unwrap();
    chain
}

fn sign_rescue(chain: &RosterChain, root_certificate: Vec<u8>, second: SecondSignature) -> SignedRoster {
    let before = chain.effective();
    let body = next_body(&before, |body| body.officers = NEW.map(officer).to_vec());
    let digest = roster_digest(&codec::encode(&body));

    let message = rescue_signing_bytes(&before.consortium(), body.version, &digest);
    let classical = RootEndorsement { root_certificate, signature: stretch(&P384_KEY, &message).into() };
    let file = EndorsementFile::new(classical, second(&message));

    let share = PublicShare::Roster(RosterShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        version: before.version(),
        digest: before.digest(),
        successor: Some(digest),
    });
    let consents = [0, 1].map(|hub| proven_leaf(&before, hub, &share, 0)).to_vec();

    let mut signed = sign(&body, &NEW);
    signed.signatures.extend(file.to_roster_signature());
    let rescue = Some(RescueProof { endorsement: file.to_endorsement(), consents });
    SignedRoster { rescue, ..SignedRoster::new(signed.body, signed.signatures) }
}

fn sign_handover(chain: &RosterChain, second: SecondSignature) -> SignedRoster {
    let before = chain.effective();
    let old = CaCertificates { root: hybrid_certificate(), issuing: vec![1] };
    let new = CaCertificates { root: p384_spki(&[7; 97].into()), issuing: vec![2] };
    let body = next_body(&before, |body| body.root_certificate = new.root_digest());

    let terms = HandoverTerms { old, new, expires: body.issued };
    let message = terms.signing_bytes(&before.consortium());
    let root = Some(RootHandover { terms, signature: stretch(&P384_KEY, &message).into() });
    let fields = RosterExtensions { root, root_ml_dsa: second(&message), ..RosterExtensions::default() };

    let bytes = fields.append_to(&codec::encode(&body)).unwrap();
    let message = roster_signing_bytes(&before.consortium(), body.version, &roster_digest(&bytes));
    let signature =
        |role: &&str| RosterSignature { role: (*role).to_owned(), signatures: officer_signatures(role, &message) };
    SignedRoster::new(bytes, OFFICERS[..2].iter().map(signature).collect())
}

/// Adds enough versions that the newest so far is archived, and reads the chain back.
fn archive_and_reload(mut chain: RosterChain) -> RosterChain {
    let newest = chain.current().digest();
    for _ in 0..15 {
        chain.accept(&sign_next(&chain, |_| {}), NOW, &FakeVerifier).unwrap();
    }

    let reloaded = abridge_and_reload(&chain, &MemoryArchive::default());
    assert!(reloaded.find_archived(&newest).is_some());
    reloaded
}

#[test]
fn a_rescue_needs_both_keys_of_a_hybrid_root() {
    let mut chain = build_chain(&hybrid_certificate());
    for second in [MISSING, FORGED] {
        let refused = chain.accept(&sign_rescue(&chain, hybrid_certificate(), second), NOW, &FakeVerifier);
        assert_eq!(refused.unwrap_err(), RosterError::Rescue(RescueError::RootMlDsa));
    }

    // The roster pins the certificate, so its second key cannot be cut out.
    let refused = chain.accept(&sign_rescue(&chain, classical_certificate(), MISSING), NOW, &FakeVerifier);
    assert_eq!(refused.unwrap_err(), RosterError::Rescue(RescueError::RootCertificate));

    chain.accept(&sign_rescue(&chain, hybrid_certificate(), VALID), NOW, &FakeVerifier).unwrap();
    assert_eq!(archive_and_reload(chain).effective().body().officers[0].role, NEW[0]);
}

#[test]
fn a_rescue_under_a_classical_root_has_no_second_signature() {
    let mut chain = build_chain(&classical_certificate());
    let refused = chain.accept(&sign_rescue(&chain, classical_certificate(), VALID), NOW, &FakeVerifier);
    assert_eq!(refused.unwrap_err(), RosterError::Rescue(RescueError::RootSignature));
    chain.accept(&sign_rescue(&chain, classical_certificate(), MISSING), NOW, &FakeVerifier).unwrap();
}

#[test]
fn a_handover_needs_both_keys_of_a_hybrid_root() {
    let mut chain = build_chain(&hybrid_certificate());
    for second in [MISSING, FORGED] {
        let refused = chain.accept(&sign_handover(&chain, second), NOW, &FakeVerifier);
        assert_eq!(refused.unwrap_err(), RosterError::Root(RootHandoverError::MlDsa));
    }

    chain.accept(&sign_handover(&chain, VALID), NOW, &FakeVerifier).unwrap();
    assert!(chain.has_unconfirmed_authority());
    let new = chain.ca_certificates().cloned().unwrap();
    let reloaded = archive_and_reload(chain);
    assert_eq!((reloaded.ca_certificates(), reloaded.root_replacements().len()), (Some(&new), 1));
}

/// Earlier releases must read the files of a classical root, and must not use half of a hybrid root's.
#[test]
fn only_the_files_of_a_classical_root_have_the_earlier_format() {
    let endorsement = RootEndorsement { root_certificate: vec![1], signature: [2; 96].into() };
    let certificates = CaCertificates { root: vec![1], issuing: vec![2] };
    let terms = HandoverTerms { old: certificates.clone(), new: certificates, expires: NOW };
    let handover = RootHandover { terms, signature: [2; 96].into() };

    for second in [MISSING(b""), VALID(b"")] {
        let is_classical = second.is_none();
        let file = codec::encode(&EndorsementFile::new(endorsement.clone(), second.clone()));
        assert_eq!(codec::decode::<RootEndorsement>(&file, usize::MAX).is_ok(), is_classical);
        let file = codec::encode(&HandoverFile::new(handover.clone(), second));
        assert_eq!(codec::decode::<RootHandover>(&file, usize::MAX).is_ok(), is_classical);
    }
}
