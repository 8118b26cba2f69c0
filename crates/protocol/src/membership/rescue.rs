//! Rescue: issuing a roster when too few officers remain for a quorum (`protocol-spec/05-membership.md` section 14).
//!
//! More than half of the active hubs must consent in their logs, and the root key and every listed officer must sign. Consent
//! covers the digest of the whole roster, so nothing can be added afterwards.

use thiserror::Error;

use super::digest::p384_key_of_pinned;
use super::proven_leaf::ProvenLeafError;
pub use super::roster::{Consent, RescueProof, RootEndorsement};
use super::roster::{HubStatus, ProvenLeaf};
use super::snapshot::VerifiedRoster;
use crate::diagnostic::ensure;
use crate::domain;
use crate::hash::sha256;
use crate::ids::{ConsortiumId, LogId, RosterDigest, RosterVersion, UnixSeconds};
use crate::log::public::PublicShare;
use crate::signing::SignatureVerifier;

/// Minimum number of active hubs for a rescue. Otherwise the keys of the first one or two hubs could later fork the chain.
pub const RESCUE_HUBS_MIN: usize = 3;

/// What the root key signs: label, consortium id, version (8 bytes, big-endian), digest.
pub fn rescue_signing_bytes(consortium: &ConsortiumId, version: RosterVersion, digest: &RosterDigest) -> Vec<u8> {
    domain::RESCUE.message(&[consortium.as_bytes(), &version.0.to_be_bytes(), digest.as_bytes()])
}

impl RescueProof {
    /// Verifies that the root key and more than half of the active hubs accept the roster with this `version` and
    /// `digest` as the successor of `before`.
    ///
    /// A roster, the consortium's member list, is normally signed by a quorum of officers. This proof takes the
    /// place of that quorum when too many of their keys are lost.
    pub(super) fn verify(
        &self,
        before: &VerifiedRoster,
        version: RosterVersion,
        digest: &RosterDigest,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RescueError> {
        // First, the signature of the consortium's root key.
        self.endorsement.verify(before, version, digest, verifier)?;

        // Then the hubs' votes, each an entry in that hub's signed log. Strictly ascending order ensures that no log
        // is counted twice.
        let mut previous_log = None;
        for consent in &self.consents {
            ensure(previous_log < Some(consent.log), RescueError::Order)?;
            previous_log = Some(consent.log);
            consent.agrees_to(before, digest, verifier)?;
        }

        // Each hub has one current log, so distinct logs mean distinct hubs. They must be a strict majority, in a
        // consortium of at least the minimum size.
        let agreeing = self.consents.len();
        let active = before.active_hubs().count();
        ensure(active >= RESCUE_HUBS_MIN, RescueError::FewHubs(active))?;
        ensure(agreeing * 2 > active, RescueError::NoMajority { agreeing, active })
    }
}

impl RootEndorsement {
    /// Checks certificate and signature.
    ///
    /// # Errors
    /// [`RescueError::RootCertificate`] or [`RescueError::RootSignature`].
    pub fn verify(
        &self,
        before: &VerifiedRoster,
        version: RosterVersion,
        digest: &RosterDigest,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RescueError> {
        if sha256(&[&self.root_certificate]) != before.body().root_certificate {
            return Err(RescueError::RootCertificate);
        }

        let key = p384_key_of_pinned(&self.root_certificate).ok_or(RescueError::RootCertificate)?;
        let message = rescue_signing_bytes(&before.consortium(), version, digest);
        ensure(verifier.verify_p384(&key, &message, &self.signature), RescueError::RootSignature)
    }
}

impl ProvenLeaf {
    /// Checks that an active hub consented, in its current log, to the roster with `digest` as the successor of `before`.
    ///
    /// # Errors
    /// [`RescueError::Consent`] with what is wrong.
    pub fn agrees_to(
        &self,
        before: &VerifiedRoster,
        digest: &RosterDigest,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RescueError> {
        self.verify_consent(before, digest, verifier).map_err(|fault| RescueError::Consent { log: self.log, fault })
    }

    /// Verifies one hub's vote to replace the roster (member list) `before` by the one with `digest`.
    ///
    /// A hub votes by writing an entry in its signed log. `self` is that entry, with the proof that it is in the
    /// log.
    fn verify_consent(
        &self,
        before: &VerifiedRoster,
        digest: &RosterDigest,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), ProvenLeafError> {
        // Only an active hub may vote, and only in its current log.
        let (hub, log) = before.log(&self.log).ok_or(ProvenLeafError::NotAnActiveLog)?;
        if hub.status != HubStatus::Active || hub.current_log() != Some(log) {
            return Err(ProvenLeafError::NotAnActiveLog);
        }

        // Verify the log's signature over the entry; `keys_at` picks the keys for the time that it claims. Accept
        // only the newest keys, because retired ones could backdate a signature, and no time before the roster that
        // is being replaced.
        let keys_at = |time: UnixSeconds| match log.keys.last() {
            Some(newest) if newest.covers(time) && time >= before.body().issued => Some(&newest.keys),
            _ => None,
        };
        let leaf = self.verify_and_decode(&before.consortium(), log, keys_at, verifier)?;

        // The entry's content (its `share`) must name exactly this change, so that a vote cannot be reused for another.
        let PublicShare::Roster(consent) = leaf.share else {
            return Err(ProvenLeafError::OtherVersion);
        };
        let names_predecessor = consent.version == before.version() && consent.digest == before.digest();
        let names_successor = consent.successor == Some(*digest);
        ensure(names_predecessor && names_successor, ProvenLeafError::OtherVersion)
    }
}

/// Why a rescue roster (one issued without a quorum of the previous officers) is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RescueError {
    #[error("the founding roster (version 0) cannot be a rescue roster")]
    NothingToRescue,
    /// The certificate does not match the digest in the roster.
    #[error("the root certificate does not match the roster")]
    RootCertificate,
    /// The root key has not signed this version.
    #[error("the root key's signature does not verify")]
    RootSignature,
    /// Consents repeat a log or are out of order.
    #[error("the hubs' consents to the rescue roster are not sorted by log, or contain duplicates")]
    Order,
    /// A consent is invalid. This rejects the whole proof, even if the other consents would suffice.
    #[error("invalid consent to the rescue roster in log {log}: {fault}")]
    Consent {
        log: LogId,
        /// The cause.
        fault: ProvenLeafError,
    },
    /// The version before has fewer than [`RESCUE_HUBS_MIN`] active hubs.
    #[error("a rescue needs at least {RESCUE_HUBS_MIN} active hubs, but the roster has {0}")]
    FewHubs(usize),
    /// Too few hubs.
    #[error("{agreeing} of {active} active hubs have agreed in their logs; more than half are needed")]
    NoMajority {
        /// Hubs that have agreed.
        agreeing: usize,
        /// Active hubs of the version before.
        active: usize,
    },
    /// A hybrid root has not signed with its ML-DSA key.
    #[error("the root is hybrid, but its ML-DSA signature is missing or does not verify")]
    RootMlDsa,
}
