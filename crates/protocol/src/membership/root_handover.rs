//! Replacing the root key: the old root's signed consent, and the rule that demands it (`protocol-spec/05-membership.md` section 4).
//!
//! Both roots certify the same key of the issuing CA, so hub certificates and revocation lists stay valid under either.

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::digest::p384_key_of_pinned;
use super::roster::RosterBody;
use crate::diagnostic::ensure;
use crate::hash::sha256;
use crate::ids::{ConsortiumId, SECONDS_PER_DAY, UnixSeconds};
use crate::limits::CERTIFICATE_BYTES_MAX;
use crate::signing::{P384Signature, SignatureVerifier};
use crate::{codec, domain};

/// How long hubs still accept the old root after the replacing version was issued: the lifetime of a hub certificate.
pub const ROOT_OVERLAP_SECONDS: u64 = 90 * SECONDS_PER_DAY;

/// A root certificate, and the issuing CA's certificate under it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct CaCertificates {
    /// The root certificate, DER.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub root: Vec<u8>,
    /// The issuing CA's certificate, DER.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub issuing: Vec<u8>,
}

/// What the old root signs.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct HandoverTerms {
    /// The certificates that are replaced.
    #[n(0)]
    pub old: CaCertificates,
    /// The certificates that replace them.
    #[n(1)]
    pub new: CaCertificates,
    /// The latest time of issue of a roster version that uses the handover.
    #[n(2)]
    pub expires: UnixSeconds,
}

/// The old root's consent to its successor. It takes effect in a roster version that the officers sign.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct RootHandover {
    /// The signed terms.
    #[n(0)]
    pub terms: HandoverTerms,
    /// The old root key's signature over [`HandoverTerms::signing_bytes`].
    #[n(1)]
    pub signature: P384Signature,
}

impl CaCertificates {
    /// The digest by which a roster pins this root.
    pub fn root_digest(&self) -> [u8; 32] {
        sha256(&[&self.root])
    }
}

impl HandoverTerms {
    /// The signed message: label, consortium id, encoded terms.
    pub fn signing_bytes(&self, consortium: &ConsortiumId) -> Vec<u8> {
        domain::ROOT_HANDOVER.message(&[consortium.as_bytes(), &codec::encode(self)])
    }
}

impl RootHandover {
    pub(super) fn is_within_limits(&self) -> bool {
        let HandoverTerms { old, new, .. } = &self.terms;
        let certificates = [&old.root, &old.issuing, &new.root, &new.issuing];
        certificates.iter().all(|der| (1..=CERTIFICATE_BYTES_MAX).contains(&der.len()))
    }

    /// Checks that the root of the roster `before` has signed this handover, and that it can be used at the time `at`.
    pub fn verify(
        &self,
        consortium: &ConsortiumId,
        before: &RosterBody,
        at: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RootHandoverError> {
        ensure(self.terms.old.root_digest() == before.root_certificate, RootHandoverError::OtherRoot)?;
        let key = p384_key_of_pinned(&self.terms.old.root).ok_or(RootHandoverError::Signature)?;
        let message = self.terms.signing_bytes(consortium);
        ensure(verifier.verify_p384(&key, &message, &self.signature), RootHandoverError::Signature)?;
        ensure(at <= self.terms.expires, RootHandoverError::Expired)
    }
}

/// Checks that `body` keeps the root of `before`, or changes it as its `handover` says.
pub fn check_root_change(
    consortium: &ConsortiumId,
    before: &RosterBody,
    body: &RosterBody,
    handover: Option<&RootHandover>,
    verifier: &dyn SignatureVerifier,
) -> Result<(), RootHandoverError> {
    let Some(handover) = handover else {
        return ensure(body.root_certificate == before.root_certificate, RootHandoverError::Missing);
    };
    handover.verify(consortium, before, body.issued, verifier)?;
    ensure(handover.terms.new.root_digest() == body.root_certificate, RootHandoverError::OtherSuccessor)
}

/// Why a change of the root is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RootHandoverError {
    #[error("the roster changes the root certificate without a handover signed by the old root")]
    Missing,
    /// The handover is not from the root in force.
    #[error("the root handover is not from the current root: it was already used, or belongs to another consortium")]
    OtherRoot,
    #[error("the roster names a different new root than the handover does")]
    OtherSuccessor,
    /// The signature is invalid.
    #[error("the old root's signature on the handover does not verify")]
    Signature,
    /// The roster was issued too late.
    #[error("the root handover has expired; ask the holder of the old root for a new one")]
    Expired,
    /// A hybrid root has not signed with its ML-DSA key.
    #[error("the old root is hybrid, but its ML-DSA signature on the handover is missing or does not verify")]
    MlDsa,
}
