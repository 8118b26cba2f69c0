//! The post-quantum half of a hybrid root (`protocol-spec/05-membership.md` section 4).
//!
//! The root certificate of a hybrid root has an ML-DSA-87 key beside its P-384 key, so the roster pins both. Such a root
//! signs rescues and handovers with both, and neither signature counts alone.

use minicbor::{Decode, Encode};

use super::extensions::RosterExtensions;
use super::rescue::{RescueError, rescue_signing_bytes};
use super::root_handover::{HandoverTerms, RootHandover, RootHandoverError, check_root_change};
use super::roster::{RootEndorsement, RosterBody, RosterSignature};
use super::snapshot::VerifiedRoster;
use crate::diagnostic::ensure;
use crate::ids::{RosterDigest, RosterVersion, UnixSeconds};
use crate::signing::{MlDsa87PublicKey, MlDsa87Signature, OfficerSignatures, P384Signature, SignatureVerifier};

/// The role under which a rescue lists the signatures of a hybrid root. No officer can have it, and it sorts before theirs.
pub const ROOT_SIGNER: &str = "(root)";

/// The certificate extension `subjectAltPublicKeyInfo` of ITU-T X.509, which holds the ML-DSA-87 key.
pub const ALT_PUBLIC_KEY_EXTENSION: [u64; 4] = [2, 5, 29, 72];

/// DER of an `id-ml-dsa-87` SubjectPublicKeyInfo up to the key.
const ML_DSA_87_SPKI_PREFIX: [u8; 22] = [
    0x30, 0x82, 0x0a, 0x32, 0x30, 0x0b, 0x06, 0x09, 0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x03, 0x13, 0x03, 0x82,
    0x0a, 0x21, 0x00,
];

/// DER SubjectPublicKeyInfo of an ML-DSA-87 key.
pub fn ml_dsa_87_spki(key: &MlDsa87PublicKey) -> Vec<u8> {
    [ML_DSA_87_SPKI_PREFIX.as_slice(), key.as_bytes()].concat()
}

/// The ML-DSA-87 key of a root certificate, found by its constant prefix. `None` for a classical root.
pub fn find_ml_dsa_87_key(certificate: &[u8]) -> Option<MlDsa87PublicKey> {
    let start = certificate.windows(ML_DSA_87_SPKI_PREFIX.len()).position(|window| window == ML_DSA_87_SPKI_PREFIX)?;
    let key = certificate.get(start + ML_DSA_87_SPKI_PREFIX.len()..)?.get(..MlDsa87PublicKey::LEN)?;
    MlDsa87PublicKey::try_from(key).ok()
}

/// Whether `signature` is what the root of `certificate` has to add to its classical one: nothing, unless it is hybrid.
fn is_ml_dsa_half_valid(
    certificate: &[u8],
    message: &[u8],
    signature: Option<&MlDsa87Signature>,
    verifier: &dyn SignatureVerifier,
) -> bool {
    let Some(key) = find_ml_dsa_87_key(certificate) else { return true };
    signature.is_some_and(|signature| verifier.verify_ml_dsa_87(&key, message, signature))
}

/// Separates the signatures of a rescue into that of a hybrid root, if there is one, and those of the officers.
pub(super) fn split_off_root_signature(
    signatures: &[RosterSignature],
) -> (Option<&OfficerSignatures>, &[RosterSignature]) {
    match signatures.split_first() {
        Some((first, rest)) if first.role == ROOT_SIGNER => (Some(&first.signatures), rest),
        _ => (None, signatures),
    }
}

impl RootEndorsement {
    /// Checks that a rescue has the entry of [`ROOT_SIGNER`] exactly if the root is hybrid, and that it is valid.
    /// [`RootEndorsement::verify`] must have succeeded.
    pub(super) fn verify_ml_dsa_half(
        &self,
        entry: Option<&OfficerSignatures>,
        before: &VerifiedRoster,
        version: RosterVersion,
        digest: &RosterDigest,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RescueError> {
        // Anybody could add an unchecked entry, and earlier releases would refuse that copy of the roster.
        let is_hybrid = find_ml_dsa_87_key(&self.root_certificate).is_some();
        ensure(entry.is_none_or(|entry| is_hybrid && entry.p384 == self.signature), RescueError::RootSignature)?;

        let message = rescue_signing_bytes(&before.consortium(), version, digest);
        let signature = entry.map(|entry| &entry.ml_dsa_87);
        ensure(is_ml_dsa_half_valid(&self.root_certificate, &message, signature, verifier), RescueError::RootMlDsa)
    }
}

/// The root's endorsement of a rescue, as a file. That of a classical root has the bytes of a [`RootEndorsement`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EndorsementFile {
    #[cbor(n(0), with = "minicbor::bytes")]
    root_certificate: Vec<u8>,
    #[n(1)]
    p384: P384Signature,
    #[n(2)]
    ml_dsa_87: Option<MlDsa87Signature>,
}

impl EndorsementFile {
    /// Joins the classical endorsement with the second signature of a hybrid root.
    pub fn new(endorsement: RootEndorsement, ml_dsa_87: Option<MlDsa87Signature>) -> Self {
        Self { root_certificate: endorsement.root_certificate, p384: endorsement.signature, ml_dsa_87 }
    }

    /// The part for the rescue proof.
    pub fn to_endorsement(&self) -> RootEndorsement {
        RootEndorsement { root_certificate: self.root_certificate.clone(), signature: self.p384.clone() }
    }

    /// The part for the roster's signatures, if the root is hybrid.
    pub fn to_roster_signature(&self) -> Option<RosterSignature> {
        let signatures = OfficerSignatures { p384: self.p384.clone(), ml_dsa_87: self.ml_dsa_87.clone()? };
        Some(RosterSignature { role: ROOT_SIGNER.to_owned(), signatures })
    }

    /// Checks the certificate and every signature that it calls for.
    ///
    /// # Errors
    /// [`RescueError::RootCertificate`], [`RescueError::RootSignature`] or [`RescueError::RootMlDsa`].
    pub fn verify(
        &self,
        before: &VerifiedRoster,
        version: RosterVersion,
        digest: &RosterDigest,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RescueError> {
        let endorsement = self.to_endorsement();
        endorsement.verify(before, version, digest, verifier)?;

        let entry = self.to_roster_signature().map(|signature| signature.signatures);
        endorsement.verify_ml_dsa_half(entry.as_ref(), before, version, digest, verifier)
    }
}

/// The old root's consent to its successor, as a file. That of a classical root has the bytes of a [`RootHandover`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct HandoverFile {
    /// The signed terms.
    #[n(0)]
    pub terms: HandoverTerms,
    /// The signature of the old root's P-384 key.
    #[n(1)]
    pub p384: P384Signature,
    /// The signature of its ML-DSA-87 key over the same bytes, if it is hybrid.
    #[n(2)]
    pub ml_dsa_87: Option<MlDsa87Signature>,
}

impl HandoverFile {
    /// Joins the classical handover with the second signature of a hybrid root.
    pub fn new(handover: RootHandover, ml_dsa_87: Option<MlDsa87Signature>) -> Self {
        Self { terms: handover.terms, p384: handover.signature, ml_dsa_87 }
    }

    /// The classical part.
    pub fn to_handover(&self) -> RootHandover {
        RootHandover { terms: self.terms.clone(), signature: self.p384.clone() }
    }

    /// Checks that the root of `before` has signed with each of its keys, and that the handover can be used at the time `at`.
    ///
    /// # Errors
    /// What is wrong with the handover.
    pub fn verify(
        &self,
        before: &VerifiedRoster,
        at: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RootHandoverError> {
        self.to_handover().verify(&before.consortium(), before.body(), at, verifier)?;
        check_handover_ml_dsa_half(before, &self.terms, self.ml_dsa_87.as_ref(), verifier)
    }
}

/// Checks that `body` keeps the root of `before`, or changes it by a handover that the old root has signed with each of its keys.
///
/// # Errors
/// What is wrong with the change.
pub fn check_root_change_with_both_keys(
    before: &VerifiedRoster,
    body: &RosterBody,
    extensions: &RosterExtensions,
    verifier: &dyn SignatureVerifier,
) -> Result<(), RootHandoverError> {
    check_root_change(&before.consortium(), before.body(), body, extensions.root.as_ref(), verifier)?;

    let Some(handover) = &extensions.root else { return Ok(()) };
    check_handover_ml_dsa_half(before, &handover.terms, extensions.root_ml_dsa.as_ref(), verifier)
}

fn check_handover_ml_dsa_half(
    before: &VerifiedRoster,
    terms: &HandoverTerms,
    signature: Option<&MlDsa87Signature>,
    verifier: &dyn SignatureVerifier,
) -> Result<(), RootHandoverError> {
    let message = terms.signing_bytes(&before.consortium());
    ensure(is_ml_dsa_half_valid(&terms.old.root, &message, signature, verifier), RootHandoverError::MlDsa)
}
