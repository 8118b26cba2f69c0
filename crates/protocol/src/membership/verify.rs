//! Verification of one roster version after another, and of conflicting rosters: different ones with the same version,
//! each signed by a quorum (`protocol-spec/05-membership.md` section 4).
//!
//! Conflicting rosters prove key misuse or a mistake.

use std::collections::BTreeMap;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::digest::{consortium_id, roster_digest, roster_signing_bytes};
use super::rescue::RescueError;
use super::root_handover::RootHandoverError;
use super::root_key::{check_root_change_with_both_keys, split_off_root_signature};
use super::roster::{HubStatus, LogEntry, Officer, RosterBody, RosterSignature, SignedRoster};
use super::rules::{RosterBodyError, check_body};
use super::snapshot::VerifiedRoster;
use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::ids::{ConsortiumId, HubId, RosterDigest, RosterVersion, UnixSeconds};
use crate::limits::{CLOCK_SKEW_SECONDS_MAX, OFFICERS_MAX, ROSTER_BYTES_MAX};
use crate::log::key_period::LogKeyPeriod;
use crate::signing::SignatureVerifier;

/// Verifies version 0 against a consortium id from out of band. Every officer must have signed it: each shows possession.
pub fn verify_founding(
    expected: &ConsortiumId,
    signed: &SignedRoster,
    verifier: &dyn SignatureVerifier,
) -> Result<VerifiedRoster, RosterError> {
    let body: RosterBody = codec::decode(&signed.body, ROSTER_BYTES_MAX)?;
    ensure(body.version.0 == 0, RosterError::Version { expected: RosterVersion(0), found: body.version })?;
    let consortium = consortium_id(&signed.body);
    ensure(consortium == *expected, RosterError::Consortium { expected: *expected, found: consortium })?;

    ensure(signed.rescue.is_none(), RescueError::NothingToRescue)?;
    check_body(&body)?;

    let digest = roster_digest(&signed.body);
    let all = body.officers.len();
    verify_quorum_signatures(
        &signed.signatures,
        &roster_signing_bytes(&consortium, body.version, &digest),
        &body.officers,
        all,
        verifier,
    )?;

    Ok(VerifiedRoster::new(body, signed.clone(), digest, consortium))
}

/// Verifies the direct successor of `prev`. Expiry is not judged here, so that a chain verifies at any later time: see
/// [`VerifiedRoster::validity`].
pub fn verify_next(
    prev: &VerifiedRoster,
    signed: &SignedRoster,
    now: UnixSeconds,
    verifier: &dyn SignatureVerifier,
) -> Result<VerifiedRoster, RosterError> {
    verify_at_position(
        &RosterChainPosition::from_predecessor(prev),
        codec::decode(&signed.body, ROSTER_BYTES_MAX)?,
        roster_digest(&signed.body),
        signed,
        now,
        verifier,
    )
}

/// Checks a body that nobody has signed yet as a successor of `prev`: what officers' tools do before they sign.
pub fn check_unsigned(prev: &VerifiedRoster, body: &[u8], now: UnixSeconds) -> Result<RosterBody, RosterError> {
    let body: RosterBody = codec::decode(body, ROSTER_BYTES_MAX)?;
    RosterChainPosition::from_predecessor(prev).check_content(&body, now)?;
    Ok(body)
}

/// The position that a roster must occupy in the chain.
#[derive(Clone, Debug)]
pub(super) struct RosterChainPosition<'a> {
    /// The roster previously in force, whose officers must sign.
    before: &'a VerifiedRoster,
    /// The expected predecessor digests, sorted: that of `before`, or those of two conflicting rosters.
    predecessors: Vec<RosterDigest>,
    version: RosterVersion,
    /// One of the conflicting rosters is a rescue, so the old quorum cannot resolve the conflict.
    needs_rescue: bool,
}

impl<'a> RosterChainPosition<'a> {
    pub(super) fn from_predecessor(prev: &'a VerifiedRoster) -> Self {
        let version = RosterVersion(prev.version().0.saturating_add(1));
        Self { before: prev, predecessors: vec![prev.digest()], version, needs_rescue: false }
    }

    /// The position after a conflict. It continues `before`, so that nothing in a conflicting roster can bind or block the
    /// officers.
    pub(super) fn from_conflicting_rosters(
        before: &'a VerifiedRoster,
        twins: &SameVersionRosters,
        predecessors: [RosterDigest; 2],
    ) -> Self {
        let version = RosterVersion(twins.first().version().0.saturating_add(1));
        let needs_rescue = twins.iter().any(|roster| roster.is_rescue());
        Self { before, predecessors: predecessors.to_vec(), version, needs_rescue }
    }

    pub(super) fn version(&self) -> RosterVersion {
        self.version
    }

    /// Checks everything but signatures.
    pub(super) fn check_content(&self, body: &RosterBody, now: UnixSeconds) -> Result<(), RosterError> {
        self.check_version_consortium_and_predecessors(body)?;
        check_body(body)?;
        if body.issued.0 > now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX) {
            return Err(RosterError::FromTheFuture { issued: body.issued, now });
        }

        check_changes_allowed(self.before.body(), body)
    }

    /// Checks that `body` has the version, consortium and predecessors that belong to this position.
    fn check_version_consortium_and_predecessors(&self, body: &RosterBody) -> Result<(), RosterError> {
        if body.version != self.version {
            return Err(RosterError::Version { expected: self.version, found: body.version });
        }

        // A missing consortium is refused by `check_body`.
        let expected = self.before.consortium();
        if let Some(found) = body.consortium
            && found != expected
        {
            return Err(RosterError::Consortium { expected, found });
        }

        ensure(body.predecessors == self.predecessors, RosterError::Predecessor)
    }

    /// Verifies that a quorum of the previous officers signed the roster, or that a rescue proof stands in for them.
    fn verify_signatures(
        &self,
        body: &RosterBody,
        digest: &RosterDigest,
        signed: &SignedRoster,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RosterError> {
        let message = roster_signing_bytes(&self.before.consortium(), body.version, digest);

        if let Some(rescue) = &signed.rescue {
            let (of_root, of_officers) = split_off_root_signature(&signed.signatures);
            rescue.verify(self.before, body.version, digest, verifier)?;
            rescue.endorsement.verify_ml_dsa_half(of_root, self.before, body.version, digest, verifier)?;

            // As for the founding roster, every listed officer must sign, to prove possession of their keys.
            return verify_quorum_signatures(of_officers, &message, &body.officers, body.officers.len(), verifier);
        }

        // The previous officers' keys may be stolen, so they cannot overrule a rescue.
        ensure(!self.needs_rescue, RosterError::RescueNeeded)?;

        let previous = self.before.body();
        verify_quorum_signatures(&signed.signatures, &message, &previous.officers, previous.quorum as usize, verifier)
    }
}

/// Finds a hub whose log key changeover is already in the past, so that signers can be warned. The hub's checkpoints since that
/// time are invalid until it receives the new roster.
pub fn passed_changeover(old: &RosterBody, new: &RosterBody, now: UnixSeconds) -> Option<(HubId, UnixSeconds)> {
    for hub in &new.hubs {
        for log in &hub.logs {
            let mut old_logs = old.hubs.iter().flat_map(|old_hub| &old_hub.logs);
            let Some(old_log) = old_logs.find(|old_log| old_log.id == log.id) else { continue };

            let mut added_periods = log.keys.iter().skip(old_log.keys.len());
            if let Some(period) = added_periods.find(|period| period.from <= now) {
                return Some((hub.id, period.from));
            }
        }
    }
    None
}

/// Verifies a roster and its signatures for the given position in the chain. `body` and `digest` must be those of `signed`:
/// hashing is most of the work, so it is done once.
pub(super) fn verify_at_position(
    position: &RosterChainPosition<'_>,
    body: RosterBody,
    digest: RosterDigest,
    signed: &SignedRoster,
    now: UnixSeconds,
    verifier: &dyn SignatureVerifier,
) -> Result<VerifiedRoster, RosterError> {
    position.check_content(&body, now)?;
    verify_authorisation(position, body, digest, signed, verifier)
}

/// Verifies a roster that was accepted before, with any earlier version that has the same officers and root as its
/// predecessor. A rescue needs that predecessor itself.
pub(super) fn verify_with_authority(
    authority: &VerifiedRoster,
    signed: &SignedRoster,
    verifier: &dyn SignatureVerifier,
) -> Result<VerifiedRoster, RosterError> {
    let body: RosterBody = codec::decode(&signed.body, ROSTER_BYTES_MAX)?;
    ensure(body.version > authority.version(), RosterError::Predecessor)?;
    check_body(&body)?;

    let position = RosterChainPosition::from_predecessor(authority);
    verify_authorisation(&position, body, roster_digest(&signed.body), signed, verifier)
}

/// Verifies the signatures of a roster, and the old root's consent if it changes the root.
fn verify_authorisation(
    position: &RosterChainPosition<'_>,
    body: RosterBody,
    digest: RosterDigest,
    signed: &SignedRoster,
    verifier: &dyn SignatureVerifier,
) -> Result<VerifiedRoster, RosterError> {
    position.verify_signatures(&body, &digest, signed, verifier)?;

    // The officers alone cannot replace the root certificate: the old root must consent.
    let before = position.before;
    let roster = VerifiedRoster::new(body, signed.clone(), digest, before.consortium());
    check_root_change_with_both_keys(before, roster.body(), roster.extensions(), verifier)?;

    Ok(roster)
}

/// Checks that `new` differs from `old` only in ways that a successor may.
fn check_changes_allowed(old: &RosterBody, new: &RosterBody) -> Result<(), RosterError> {
    ensure(new.nonce == old.nonce, RosterError::Changed("nonce"))?;
    ensure(new.issued >= old.issued, RosterError::Changed("an earlier time of issue"))?;

    check_hub_changes(old, new)?;
    check_group_changes(old, new)?;
    check_log_history_is_kept(old, new)
}

/// Checks that every hub stays listed under its country, and that none returns after it left or was removed.
fn check_hub_changes(old: &RosterBody, new: &RosterBody) -> Result<(), RosterError> {
    let entries: BTreeMap<HubId, _> = new.hubs.iter().map(|hub| (hub.id, hub)).collect();
    for hub in &old.hubs {
        let next = entries.get(&hub.id).ok_or(RosterError::HubVanished(hub.id))?;
        if next.country != hub.country {
            return Err(RosterError::Changed("country of a hub"));
        }

        let ended = matches!(hub.status, HubStatus::Removed | HubStatus::Left);
        if ended && next.status != hub.status {
            return Err(RosterError::Revived(hub.id));
        }
    }
    Ok(())
}

/// Checks that no sharing group is rolled back, or changed under the same group version. A group may be deleted.
fn check_group_changes(old: &RosterBody, new: &RosterBody) -> Result<(), RosterError> {
    for group in &old.groups {
        let Some(next) = new.groups.iter().find(|next| next.id == group.id) else { continue };
        if next.version < group.version || (next.version == group.version && next.commitment != group.commitment) {
            return Err(RosterError::Changed("a sharing group changed without a higher group version"));
        }
    }
    Ok(())
}

/// Checks that no log or past log key is changed or removed.
fn check_log_history_is_kept(old: &RosterBody, new: &RosterBody) -> Result<(), RosterError> {
    for hub in &old.hubs {
        let logs = new.hub(&hub.id).map_or(&[][..], |next| &next.logs);
        let continued = logs.iter().zip(&hub.logs).all(|(log, before)| is_log_continued(before, log, old.issued));
        if !continued || logs.len() < hub.logs.len() {
            return Err(RosterError::LogHistory(hub.id));
        }
    }
    Ok(())
}

/// Whether `new` only closes the open key period or appends periods. The period must not end before `old_issued`, which would
/// invalidate checkpoints that were correctly signed.
fn is_log_continued(old: &LogEntry, new: &LogEntry, old_issued: UnixSeconds) -> bool {
    new.id == old.id
        && new.origin == old.origin
        && new.keys.len() >= old.keys.len()
        && old.keys.iter().zip(&new.keys).all(|(old, new)| is_period_continued(old, new, old_issued))
}

/// Whether a key period is unchanged, except that an open one may now end at or after `earliest_end`.
fn is_period_continued(old: &LogKeyPeriod, new: &LogKeyPeriod, earliest_end: UnixSeconds) -> bool {
    let is_end_valid = match old.until {
        Some(_) => new.until == old.until,
        None => new.until.is_none_or(|until| until >= earliest_end),
    };
    new.from == old.from && new.keys == old.keys && is_end_valid
}

/// Requires valid signatures over `message` from at least `needed` distinct `officers`.
///
/// Officers are the people who sign the roster, the consortium's member list, and each is identified by a role. Any
/// unknown signer or bad signature rejects the roster, even if enough good ones remain.
fn verify_quorum_signatures(
    signatures: &[RosterSignature],
    message: &[u8],
    officers: &[Officer],
    needed: usize,
    verifier: &dyn SignatureVerifier,
) -> Result<(), RosterError> {
    // Counting first is enough, because every signature must pass below. The upper limit bounds the work.
    let count = signatures.len();
    if count < needed || count > OFFICERS_MAX {
        return Err(RosterError::Quorum { count, needed });
    }

    let mut previous_role: Option<&str> = None;
    for signature in signatures {
        // Strictly ascending order ensures that no officer is counted twice.
        if previous_role.is_some_and(|previous_role| previous_role >= signature.role.as_str()) {
            return Err(RosterError::SignatureOrder);
        }
        previous_role = Some(&signature.role);

        let Some(officer) = officers.iter().find(|officer| officer.role == signature.role) else {
            return Err(RosterError::UnknownOfficer(signature.role.clone()));
        };
        if !officer.keys.verify(verifier, message, &signature.signatures) {
            return Err(RosterError::BadSignature(signature.role.clone()));
        }
    }

    Ok(())
}

/// Why a roster version is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RosterError {
    /// Not canonical.
    #[error("roster: {0}")]
    Codec(#[from] CodecError),
    /// The roster body is invalid.
    #[error(transparent)]
    Fault(#[from] RosterBodyError),
    /// The rescue proof is invalid.
    #[error(transparent)]
    Rescue(#[from] RescueError),
    /// The version number is not the next one.
    #[error("unexpected roster version {found}: expected {expected}")]
    Version {
        /// The next version.
        expected: RosterVersion,
        /// The version offered.
        found: RosterVersion,
    },
    /// The roster belongs to a different consortium.
    #[error("roster of consortium {found}, not {expected}")]
    Consortium {
        /// The local consortium.
        expected: ConsortiumId,
        found: ConsortiumId,
    },
    /// The roster does not follow an accepted version.
    #[error("roster does not name the accepted version as its predecessor")]
    Predecessor,
    #[error("roster is dated in the future: issued at {issued}, but the time is {now}")]
    FromTheFuture {
        /// Time of issue.
        issued: UnixSeconds,
        /// Our clock.
        now: UnixSeconds,
    },
    /// An immutable field was changed.
    #[error("roster makes a forbidden change: {0}")]
    Changed(&'static str),
    /// A hub of the predecessor is missing; removed hubs stay listed so that their logs verify.
    #[error("hub {0} of the predecessor is missing")]
    HubVanished(HubId),
    /// A removed hub, or one that left, has another status.
    #[error("hub {0} was removed or has left and cannot come back under this id")]
    Revived(HubId),
    #[error("logs or past log keys of hub {0} were changed")]
    LogHistory(HubId),
    /// Too few signatures, or more than there can be officers.
    #[error("{count} officers have signed, {needed} are needed")]
    Quorum {
        /// Signatures.
        count: usize,
        /// Quorum of the predecessor.
        needed: usize,
    },
    /// Signatures repeat a role or are out of order.
    #[error("signatures are not sorted by role, or contain duplicates")]
    SignatureOrder,
    /// Signed by a role that the predecessor does not list.
    #[error("`{0}` is not an officer of the predecessor")]
    UnknownOfficer(String),
    /// The ECDSA or ML-DSA signature is invalid.
    #[error("signature of `{0}` does not verify")]
    BadSignature(String),
    /// The version has conflicting rosters, so its successor must list both as predecessors.
    #[error("version {0} has conflicting rosters; the next version must list both as predecessors")]
    UnresolvedTwin(RosterVersion),
    /// Conflicting rosters have filled the room for versions that are not final.
    #[error("the unresolved conflicting rosters have reached their size limit")]
    ChainFull,
    /// The old quorum cannot override a rescue.
    #[error("one of the conflicting rosters is a rescue, so only another rescue can resolve the conflict")]
    RescueNeeded,
    /// The root changes without the old root's consent.
    #[error(transparent)]
    Root(#[from] RootHandoverError),
    /// The roster is unknown, and the chain has archived its version. See `RosterChain::load_excerpt`.
    #[error("the roster differs from the archived one of version {0}")]
    Archived(RosterVersion),
}

/// Maximum number of rosters stored per version: the first two, which were acted on, and the most recent others. A resolution is
/// always sent right after its two predecessors, so both are present however many rosters an attacker signs.
const HELD_MAX: usize = 6;
const ACTED_UPON: usize = 2;

/// Proof that officers signed two different rosters with the same version. Anyone with the preceding chain can verify it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RosterConflictEvidence {
    /// The roster with the lower digest.
    #[n(0)]
    pub first: SignedRoster,
    /// The roster with the higher digest.
    #[n(1)]
    pub second: SignedRoster,
}

impl RosterConflictEvidence {
    pub(super) fn new(a: SignedRoster, b: SignedRoster) -> Self {
        if roster_digest(&a.body) < roster_digest(&b.body) {
            Self { first: a, second: b }
        } else {
            Self { first: b, second: a }
        }
    }
}

/// The rosters of one version in order of acceptance. There are several only in a conflict.
#[derive(Clone, Debug)]
pub(super) struct SameVersionRosters {
    first: Arc<VerifiedRoster>,
    others: Vec<Arc<VerifiedRoster>>,
}

impl SameVersionRosters {
    pub(super) fn new(first: Arc<VerifiedRoster>) -> Self {
        Self { first, others: Vec::new() }
    }

    pub(super) fn first(&self) -> &Arc<VerifiedRoster> {
        &self.first
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<VerifiedRoster>> {
        std::iter::once(&self.first).chain(&self.others)
    }

    pub(super) fn has_conflict(&self) -> bool {
        !self.others.is_empty()
    }

    pub(super) fn contains(&self, digest: &RosterDigest) -> bool {
        self.iter().any(|roster| roster.digest() == *digest)
    }

    /// Whether any of these rosters lists `digest` as a predecessor.
    pub(super) fn has_predecessor(&self, digest: &RosterDigest) -> bool {
        self.iter().any(|roster| roster.body().predecessors.contains(digest))
    }

    /// The digests that any of these rosters lists as a predecessor.
    pub(super) fn collect_predecessors(&self) -> Vec<RosterDigest> {
        self.iter().flat_map(|roster| roster.body().predecessors.clone()).collect()
    }

    /// Adds a conflicting roster, evicting an older one if full. Rescue rosters and predecessors of later versions always stay.
    pub(super) fn add_with_eviction(&mut self, twin: Arc<VerifiedRoster>, predecessors: &[RosterDigest]) {
        if self.others.len() + 1 >= HELD_MAX {
            let is_evictable =
                |roster: &VerifiedRoster| !predecessors.contains(&roster.digest()) && !roster.is_rescue();
            let mut candidates = self.others.iter().enumerate().skip(ACTED_UPON - 1);
            let Some((oldest, _)) = candidates.find(|(_, roster)| is_evictable(roster)) else { return };
            self.others.remove(oldest);
        }

        self.others.push(twin);
    }

    /// Keeps only the rosters with these digests, if any is present.
    pub(super) fn retain_digests(&mut self, digests: &[RosterDigest]) {
        let mut retained = self.iter().filter(|roster| digests.contains(&roster.digest())).cloned();
        if let Some(first) = retained.next() {
            *self = Self { first, others: retained.collect() };
        }
    }

    /// Replaces a stored roster with the same roster under a stronger proof.
    pub(super) fn replace_with_stronger_proof(&mut self, proven: &Arc<VerifiedRoster>) {
        for roster in std::iter::once(&mut self.first).chain(&mut self.others) {
            if roster.digest() == proven.digest() {
                *roster = Arc::clone(proven);
            }
        }
    }
}
