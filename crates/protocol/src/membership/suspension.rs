//! Suspensions, with which a single officer revokes a hub's rights for at most 48 hours.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::chain::RosterChain;
use super::snapshot::VerifiedRoster;
use super::syntax::is_reason;
use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::domain;
use crate::ids::{ConsortiumId, HubId, RosterDigest, UnixSeconds};
use crate::limits::{CLOCK_SKEW_SECONDS_MAX, STATEMENT_BYTES_MAX, SUSPENSION_INTERVAL_SECONDS, SUSPENSION_SECONDS_MAX};
use crate::signing::{OfficerSignatures, SignatureVerifier};

/// One officer can suspend at most 1/N of the active hubs at a time, but always at least one.
const SUSPENDED_SHARE: usize = 3;

/// The signed content of a suspension.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SuspensionBody {
    #[n(0)]
    pub consortium: ConsortiumId,
    /// Roster that makes the signer an officer and the hub a member.
    #[n(1)]
    pub roster: RosterDigest,
    /// The suspended hub.
    #[n(2)]
    pub hub: HubId,
    /// The time of issue, when the suspension takes effect.
    #[n(3)]
    pub issued: UnixSeconds,
    /// End, exclusive.
    #[n(4)]
    pub until: UnixSeconds,
    /// The reason. Must not contain personal data.
    #[n(5)]
    pub reason: String,
    /// Role id of the officer.
    #[n(6)]
    pub role: String,
}

/// A suspension with the officer's signature.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SignedSuspension {
    /// Canonical bytes of a [`SuspensionBody`].
    #[cbor(n(0), with = "minicbor::bytes")]
    pub body: Vec<u8>,
    /// The officer's ECDSA and ML-DSA signatures.
    #[n(1)]
    pub signatures: OfficerSignatures,
}

/// A digest with which peers compare their known exclusions: `suspensions` (in any order) and the hubs deactivated by conflicting
/// rosters (`taken_out`, sorted). `None` if there are neither.
pub fn standing_digest(suspensions: &[SignedSuspension], taken_out: Option<&[HubId]>) -> Option<[u8; 32]> {
    let mut digests: Vec<[u8; 32]> =
        suspensions.iter().map(|suspension| domain::STANDING.digest(&[&suspension.body])).collect();
    if let Some(hubs) = taken_out {
        let hub_ids: Vec<u8> = hubs.iter().flat_map(|hub| hub.0).collect();
        // The prefix cannot collide with an encoded suspension.
        digests.push(domain::STANDING.digest(&[b"twins", &hub_ids]));
    }
    if digests.is_empty() {
        return None;
    }

    digests.sort_unstable();
    Some(domain::STANDING.digest(&[digests.as_flattened()]))
}

/// A suspension whose officer, hub, term and signature have been checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedSuspension {
    body: SuspensionBody,
    signed: SignedSuspension,
}

impl SuspensionBody {
    /// What the officer signs: label, canonical body.
    pub fn signing_bytes(&self) -> Vec<u8> {
        signing_bytes(&codec::encode(self))
    }

    /// Attaches the officer's signature.
    pub fn sign_with(self, signatures: OfficerSignatures) -> SignedSuspension {
        SignedSuspension { body: codec::encode(&self), signatures }
    }

    /// Returns a copy that ends at `now`. The same officer signs it to lift the suspension.
    pub fn ending(self, now: UnixSeconds) -> Self {
        let until = UnixSeconds(now.0.max(self.issued.0.saturating_add(1)).min(self.until.0));
        Self { until, ..self }
    }
}

impl SignedSuspension {
    /// Parses a statement from outside.
    ///
    /// # Errors
    /// Not canonical, or too large.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SuspensionError> {
        Ok(codec::decode(bytes, STATEMENT_BYTES_MAX)?)
    }

    /// Verifies a suspension for enforcement. The signer must also be an officer of the effective roster, so neither former
    /// officers nor those added by a conflicting roster can suspend a hub.
    pub fn verify(
        &self,
        chain: &RosterChain,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<VerifiedSuspension, SuspensionError> {
        let stated = self.verify_as_stated(chain, now, verifier)?;
        self.verify_officer_signature(&stated.body, &chain.effective(), verifier)?;
        Ok(stated)
    }

    /// Verifies the statement against the roster version that it names, as an auditor does years later.
    pub fn verify_as_stated(
        &self,
        chain: &RosterChain,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<VerifiedSuspension, SuspensionError> {
        let body: SuspensionBody = codec::decode(&self.body, STATEMENT_BYTES_MAX)?;
        let roster = chain.find_officers_of(&body.roster).ok_or(SuspensionError::UnknownRoster(body.roster))?;
        self.verify_officer_signature(&body, roster, verifier)?;

        ensure(body.consortium == roster.consortium(), SuspensionError::Consortium)?;
        ensure(chain.is_hub_listed_in(&body.roster, &body.hub), SuspensionError::UnknownHub(body.hub))?;
        ensure(is_reason(&body.reason), SuspensionError::Reason)?;

        let term = body.until.0.saturating_sub(body.issued.0);
        ensure((1..=SUSPENSION_SECONDS_MAX).contains(&term), SuspensionError::Term)?;
        ensure(body.issued.0 <= now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX), SuspensionError::FromTheFuture)?;

        Ok(VerifiedSuspension { body, signed: self.clone() })
    }

    fn verify_officer_signature(
        &self,
        body: &SuspensionBody,
        roster: &VerifiedRoster,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), SuspensionError> {
        let officer = roster.body().officer(&body.role);
        let officer = officer.ok_or_else(|| SuspensionError::UnknownOfficer(body.role.clone()))?;
        if officer.keys.verify(verifier, &signing_bytes(&self.body), &self.signatures) {
            Ok(())
        } else {
            Err(SuspensionError::BadSignature(body.role.clone()))
        }
    }
}

impl VerifiedSuspension {
    /// The statement.
    pub fn body(&self) -> &SuspensionBody {
        &self.body
    }

    /// The suspension with its signature.
    pub fn signed(&self) -> &SignedSuspension {
        &self.signed
    }

    /// Whether to keep forwarding this statement. Even a lifted suspension is forwarded, because a peer may still enforce it.
    pub fn is_news(&self, now: UnixSeconds) -> bool {
        now.0 < self.body.issued.0.saturating_add(SUSPENSION_SECONDS_MAX)
    }

    /// Whether both statements describe the same suspension, ignoring the end time.
    fn has_same_hub_officer_and_start(&self, other: &Self) -> bool {
        self.body.hub == other.body.hub && self.body.issued == other.body.issued && self.body.role == other.body.role
    }
}

/// Suspensions accepted so far: at most one per officer and hub in 30 days.
#[derive(Clone, Debug, Default)]
pub struct Suspensions {
    by_hub: BTreeMap<HubId, Vec<VerifiedSuspension>>,
}

impl Suspensions {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a suspension and returns whether the set changed. Among one officer's suspensions of a hub within 30 days, the earliest
    /// end wins, with ties broken by encoding. Hubs therefore agree regardless of arrival order, and lifting always works.
    ///
    /// # Errors
    /// [`SuspensionError::TooOften`] if the officer issued another suspension of this hub within 30 days that ends no later.
    pub fn accept(&mut self, suspension: VerifiedSuspension) -> Result<bool, SuspensionError> {
        let known = self.by_hub.entry(suspension.body.hub).or_default();
        let is_close = |other: &VerifiedSuspension| {
            other.body.role == suspension.body.role
                && other.body.issued.0.abs_diff(suspension.body.issued.0) < SUSPENSION_INTERVAL_SECONDS
        };
        let rank = |one: &VerifiedSuspension| (one.body.until, one.signed.body.clone());

        if known.iter().any(|other| is_close(other) && rank(other) <= rank(&suspension)) {
            let is_known = known.iter().any(|one| one.has_same_hub_officer_and_start(&suspension));
            return if is_known { Ok(false) } else { Err(SuspensionError::TooOften) };
        }

        known.retain(|other| !is_close(other));
        known.push(suspension);
        Ok(true)
    }

    /// The suspension of a hub in force at a moment, the one that lasts longest.
    pub fn in_force(&self, hub: &HubId, now: UnixSeconds) -> Option<&SuspensionBody> {
        let of_hub = self.by_hub.get(hub)?.iter().map(VerifiedSuspension::body);
        of_hub.filter(|body| now < body.until).max_by_key(|body| body.until)
    }

    /// The suspensions enforced at `now`. Each officer's are capped by the number of `active` hubs, so that one stolen key cannot
    /// stop the consortium.
    pub fn counting(&self, active: usize, now: UnixSeconds) -> BTreeMap<HubId, &SuspensionBody> {
        let mut by_role: BTreeMap<&str, Vec<&SuspensionBody>> = BTreeMap::new();
        for body in self.iter().map(VerifiedSuspension::body).filter(|body| now < body.until) {
            by_role.entry(&body.role).or_default().push(body);
        }

        let mut enforced: BTreeMap<HubId, &SuspensionBody> = BTreeMap::new();
        for bodies in by_role.values_mut() {
            bodies.sort_by_key(|body| (body.issued, body.hub));
            for body in bodies.iter().take((active / SUSPENDED_SHARE).max(1)) {
                let longest = enforced.entry(body.hub).or_insert(body);
                if longest.until < body.until {
                    *longest = body;
                }
            }
        }

        enforced
    }

    /// All suspensions, sorted by hub.
    pub fn iter(&self) -> impl Iterator<Item = &VerifiedSuspension> {
        self.by_hub.values().flatten()
    }

    /// Keeps only the suspensions for which `keep` returns true.
    pub fn retain(&mut self, keep: impl Fn(&VerifiedSuspension) -> bool) {
        self.by_hub.values_mut().for_each(|known| known.retain(&keep));
        self.by_hub.retain(|_, known| !known.is_empty());
    }
}

fn signing_bytes(body: &[u8]) -> Vec<u8> {
    domain::SUSPENSION.message(&[body])
}

/// Why a suspension is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SuspensionError {
    /// Not canonical.
    #[error("suspension: {0}")]
    Codec(#[from] CodecError),
    /// The suspension is for a different consortium.
    #[error("suspension of another consortium")]
    Consortium,
    /// It names a roster that we do not hold.
    #[error("suspension names unknown roster {0}")]
    UnknownRoster(RosterDigest),
    /// The hub is not in the referenced roster.
    #[error("suspension names unknown hub {0}")]
    UnknownHub(HubId),
    /// The duration is zero or exceeds 48 hours.
    #[error("suspension does not end within 48 hours after its issue")]
    Term,
    #[error("suspension is dated in the future")]
    FromTheFuture,
    /// Reason missing or not well-formed.
    #[error("the suspension's reason is missing or invalid")]
    Reason,
    /// The signer is not an officer.
    #[error("`{0}` is not an officer")]
    UnknownOfficer(String),
    /// The ECDSA or ML-DSA signature is invalid.
    #[error("signature of `{0}` does not verify")]
    BadSignature(String),
    /// Twice in 30 days.
    #[error("this officer has suspended this hub within 30 days already")]
    TooOften,
}
