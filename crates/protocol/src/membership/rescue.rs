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
use crate::domain;
use crate::hash::sha256;
use crate::ids::{ConsortiumId, LogId, RosterDigest, RosterVersion, UnixSeconds};
use crate::log::public::{PublicShare, RosterShare};
use crate::signing::SignatureVerifier;

pub use self::{RescueProof as Rescue, RootEndorsement as Endorsement}; // former names

/// Minimum number of active hubs for a rescue. Otherwise the keys of the first one or two hubs could later fork the chain.
pub const RESCUE_HUBS_MIN: usize = 3;

/// What the root key signs: label, consortium id, version (8 bytes, big-endian), digest.
pub fn rescue_signing_bytes(consortium: &ConsortiumId, version: RosterVersion, digest: &RosterDigest) -> Vec<u8> {
    domain::RESCUE.message(&[consortium.as_bytes(), &version.0.to_be_bytes(), digest.as_bytes()])
}

impl RescueProof {
    /// Checks the agreement of root key and hubs to the version with this digest, as the successor of `before`.
    pub(super) fn verify(
        &self,
        before: &VerifiedRoster,
        version: RosterVersion,
        digest: &RosterDigest,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RescueError> {
        self.endorsement.verify(before, version, digest, verifier)?;
        let mut last = None;
        for consent in &self.consents {
            if last >= Some(consent.log) {
                return Err(RescueError::Order);
            }
            last = Some(consent.log);
            consent.agrees_to(before, digest, verifier)?;
        }
        // Each hub has one current log, so distinct logs mean distinct hubs.
        let agreeing = self.consents.len();
        let active = before.active_hubs().count();
        if active < RESCUE_HUBS_MIN {
            return Err(RescueError::FewHubs(active));
        }
        if agreeing * 2 > active { Ok(()) } else { Err(RescueError::NoMajority { agreeing, active }) }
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
        if verifier.verify_p384(&key, &message, &self.signature) { Ok(()) } else { Err(RescueError::RootSignature) }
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
        self.check(before, digest, verifier).map_err(|fault| RescueError::Consent { log: self.log, fault })
    }

    fn check(
        &self,
        before: &VerifiedRoster,
        digest: &RosterDigest,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), ProvenLeafError> {
        let (hub, log) = before.log(&self.log).ok_or(ProvenLeafError::NotAnActiveLog)?;
        if hub.status != HubStatus::Active || hub.current_log() != Some(log) {
            return Err(ProvenLeafError::NotAnActiveLog);
        }
        // Accept only the newest keys, because retired keys could sign a backdated checkpoint.
        let newest = |time: UnixSeconds| {
            let newest = log.keys.last().filter(|period| period.covers(time) && time >= before.body().issued);
            newest.map(|period| &period.keys)
        };
        match self.open(&before.consortium(), log, newest, verifier)?.share {
            PublicShare::Roster(RosterShare { version, digest: held, successor, .. })
                if (version, held, successor) == (before.version(), before.digest(), Some(*digest)) =>
            {
                Ok(())
            }
            _ => Err(ProvenLeafError::OtherVersion),
        }
    }
}

/// Why a rescue roster (one issued without a quorum of the previous officers) is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RescueError {
    /// Version 0 cannot be a rescue.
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
        /// The log.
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
}
