//! Suspension: one officer's statement that takes a hub's rights for at most 48 hours.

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

/// One officer can keep out one in so many active hubs at a time, and always one.
const SUSPENDED_SHARE: usize = 3;

/// What the officer states.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SuspensionBody {
    /// Where.
    #[n(0)]
    pub consortium: ConsortiumId,
    /// Roster that makes the signer an officer and the hub a member.
    #[n(1)]
    pub roster: RosterDigest,
    /// Whom.
    #[n(2)]
    pub hub: HubId,
    /// When it was stated; in force from then on.
    #[n(3)]
    pub issued: UnixSeconds,
    /// End, exclusive.
    #[n(4)]
    pub until: UnixSeconds,
    /// Why; no personal data.
    #[n(5)]
    pub reason: String,
    /// Role id of the officer.
    #[n(6)]
    pub role: String,
}

/// A suspension as it travels.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SignedSuspension {
    /// Canonical bytes of a [`SuspensionBody`].
    #[cbor(n(0), with = "minicbor::bytes")]
    pub body: Vec<u8>,
    /// Both halves of the officer's signature.
    #[n(1)]
    pub signatures: OfficerSignatures,
}

/// Digest of what keeps hubs out beside the roster in force: suspensions, in whatever order they are given, and with unresolved twins the
/// hubs that they take out, ascending. Two hubs with the same know the same. `None` for nothing.
pub fn standing_digest(suspensions: &[SignedSuspension], taken_out: Option<&[HubId]>) -> Option<[u8; 32]> {
    let mut all: Vec<[u8; 32]> = suspensions.iter().map(|one| domain::STANDING.digest(&[&one.body])).collect();
    // No suspension's body begins like this word.
    let twins =
        |hubs: &[HubId]| domain::STANDING.digest(&[b"twins", &hubs.iter().flat_map(|hub| hub.0).collect::<Vec<_>>()]);
    all.extend(taken_out.map(twins));
    all.sort_unstable();
    (!all.is_empty()).then(|| domain::STANDING.digest(&[all.as_flattened()]))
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

    /// The same suspension with an earlier end, for the same officer to sign: this is how it is lifted.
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

    /// Verifies the statement as a hub does that is to act on it: an officer who was voted out since has no say, so the roster that counts
    /// must list the same keys. While twins are unresolved that is the version before them: no twin gives or takes an officer's say.
    ///
    /// # Errors
    /// The first rule that is broken.
    pub fn verify(
        &self,
        chain: &RosterChain,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<VerifiedSuspension, SuspensionError> {
        let stated = self.verify_as_stated(chain, now, verifier)?;
        self.check_officer(&stated.body, &chain.effective(), verifier)?;
        Ok(stated)
    }

    /// Verifies the statement against the roster version that it names, as an auditor does years later.
    ///
    /// # Errors
    /// The first rule that is broken.
    pub fn verify_as_stated(
        &self,
        chain: &RosterChain,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<VerifiedSuspension, SuspensionError> {
        let body: SuspensionBody = codec::decode(&self.body, STATEMENT_BYTES_MAX)?;
        let roster = chain.by_digest(&body.roster).ok_or(SuspensionError::UnknownRoster(body.roster))?;
        self.check_officer(&body, roster, verifier)?;
        ensure(body.consortium == roster.consortium(), SuspensionError::Consortium)?;
        ensure(roster.hub(&body.hub).is_some(), SuspensionError::UnknownHub(body.hub))?;
        ensure(is_reason(&body.reason), SuspensionError::Reason)?;
        let term = body.until.0.checked_sub(body.issued.0).filter(|term| *term > 0);
        if term.is_none_or(|term| term > SUSPENSION_SECONDS_MAX) {
            return Err(SuspensionError::Term);
        }
        ensure(body.issued.0 <= now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX), SuspensionError::FromTheFuture)?;
        Ok(VerifiedSuspension { body, signed: self.clone() })
    }

    fn check_officer(
        &self,
        body: &SuspensionBody,
        roster: &VerifiedRoster,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), SuspensionError> {
        let officer = roster.body().officers.iter().find(|officer| officer.role == body.role);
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

    /// The statement as it travels.
    pub fn signed(&self) -> &SignedSuspension {
        &self.signed
    }

    /// Whether a hub may still need it: one that knows only a later end would keep the suspended hub out until then.
    pub fn is_news(&self, now: UnixSeconds) -> bool {
        now.0 < self.body.issued.0.saturating_add(SUSPENSION_SECONDS_MAX)
    }

    /// Whether both are one suspension, perhaps with different ends.
    fn is_same_as(&self, other: &Self) -> bool {
        let key = |one: &Self| (one.body.hub, one.body.issued);
        key(self) == key(other) && self.body.role == other.body.role
    }
}

/// Suspensions accepted so far: at most one per officer and hub in 30 days.
#[derive(Clone, Debug, Default)]
pub struct Suspensions {
    by_hub: BTreeMap<HubId, Vec<VerifiedSuspension>>,
}

impl Suspensions {
    /// None yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes one in; returns whether that changed anything. Of an officer's statements about one hub within 30 days, the one that
    /// ends first counts, of two with one end that with the lower body, in whatever order they arrive: hubs agree, and a lift always lifts.
    ///
    /// # Errors
    /// [`SuspensionError::TooOften`] if this officer suspended this hub within 30 days before or after, until no later time.
    pub fn accept(&mut self, suspension: VerifiedSuspension) -> Result<bool, SuspensionError> {
        let known = self.by_hub.entry(suspension.body.hub).or_default();
        let is_close = |other: &VerifiedSuspension| {
            other.body.role == suspension.body.role
                && other.body.issued.0.abs_diff(suspension.body.issued.0) < SUSPENSION_INTERVAL_SECONDS
        };
        let rank = |one: &VerifiedSuspension| (one.body.until, one.signed.body.clone());
        if known.iter().any(|other| is_close(other) && rank(other) <= rank(&suspension)) {
            let is_known = known.iter().any(|one| one.is_same_as(&suspension));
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

    /// The suspensions in force at a moment, by hub. Of one officer's, only the first count: a stolen key must not stop a
    /// whole consortium of so many active hubs.
    pub fn counting(&self, active: usize, now: UnixSeconds) -> BTreeMap<HubId, &SuspensionBody> {
        let mut by_role: BTreeMap<&str, Vec<&SuspensionBody>> = BTreeMap::new();
        for body in self.iter().map(VerifiedSuspension::body).filter(|body| now < body.until) {
            by_role.entry(&body.role).or_default().push(body);
        }
        let mut counting: BTreeMap<HubId, &SuspensionBody> = BTreeMap::new();
        for bodies in by_role.values_mut() {
            bodies.sort_by_key(|body| (body.issued, body.hub));
            for body in bodies.iter().take((active / SUSPENDED_SHARE).max(1)) {
                let longest = counting.entry(body.hub).or_insert(body);
                if longest.until < body.until {
                    *longest = body;
                }
            }
        }
        counting
    }

    /// All of them, by hub.
    pub fn iter(&self) -> impl Iterator<Item = &VerifiedSuspension> {
        self.by_hub.values().flatten()
    }

    /// Forgets those that do not count any more.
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
#[non_exhaustive]
pub enum SuspensionError {
    /// Not canonical.
    #[error("suspension: {0}")]
    Codec(#[from] CodecError),
    /// Another consortium's.
    #[error("suspension of another consortium")]
    Consortium,
    /// It names a roster that we do not hold.
    #[error("suspension names unknown roster {0}")]
    UnknownRoster(RosterDigest),
    /// It names no hub of that roster.
    #[error("suspension names unknown hub {0}")]
    UnknownHub(HubId),
    /// Not longer than 0, or longer than 48 hours.
    #[error("suspension does not end within 48 hours after its issue")]
    Term,
    /// Dated after our clock.
    #[error("suspension is dated after our clock")]
    FromTheFuture,
    /// Reason missing or not well-formed.
    #[error("suspension gives no well-formed reason")]
    Reason,
    /// Signed by no officer.
    #[error("`{0}` is not an officer")]
    UnknownOfficer(String),
    /// One or both halves fail.
    #[error("signature of `{0}` does not verify")]
    BadSignature(String),
    /// Twice in 30 days.
    #[error("this officer has suspended this hub within 30 days already")]
    TooOften,
}
