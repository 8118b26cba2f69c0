//! The chain of accepted rosters from version 0, including conflicts (different valid rosters with the same version).
//!
//! Questions about its whole past have the same answers for a complete and for an abridged chain.

mod accept;
mod archive;

use std::collections::BTreeSet;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::digest::roster_digest;
use super::root_handover::{CaCertificates, HandoverTerms};
use super::roster::{RosterBody, SignedRoster};
use super::snapshot::{RosterValidity, VerifiedRoster};
use super::verify::{
    RosterChainPosition, RosterConflictEvidence, RosterError, SameVersionRosters, verify_at_position, verify_founding,
};
use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::ids::{ConsortiumId, HubId, RosterDigest, RosterVersion, UnixSeconds};
use crate::limits::{ROSTER_BYTES_MAX, ROSTER_FILE_BYTES_MAX, ROSTER_FILE_ROSTERS_MAX};
use crate::membership::summary::{KeyListing, RosterSummary, has_other_authority};
use crate::signing::SignatureVerifier;

pub use self::archive::RosterArchive;

/// The verified rosters from version 0 on, including the conflicting rosters needed to verify the chain.
///
/// A chain is complete unless its owner calls [`RosterChain::abridge`], as a hub does. Methods that return rosters then cover
/// only those in memory.
#[derive(Clone, Debug)]
pub struct RosterChain {
    founding: Arc<VerifiedRoster>,
    archived: Arc<ArchivedVersions>,
    /// The rosters of each version from 1 on, or from the base of an abridged chain.
    later: Vec<SameVersionRosters>,
}

/// The result of adding a roster to the chain.
#[derive(Clone, Debug)]
pub enum RosterAcceptance {
    /// The roster is now the newest version.
    Newer(Arc<VerifiedRoster>),
    /// The roster was already in the chain.
    Known,
    /// A known roster, signed by the old quorum, now also has a rescue proof from the hubs and the root key.
    Rescued(Arc<VerifiedRoster>),
    /// The roster conflicts with another of the same version: raise an alarm and forward the evidence. If that is the newest
    /// version, the previous one applies, minus any rights that either roster removes. An older conflict changes nothing.
    Twin(RosterConflictEvidence),
}

/// All or part of a chain as a file or message, sorted by version. Conflicting rosters appear in order of acceptance.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RosterFile {
    #[n(0)]
    pub rosters: Vec<SignedRoster>,
}

impl RosterChain {
    /// Starts from version 0 and the consortium id.
    ///
    /// # Errors
    /// As [`verify_founding`].
    pub fn found(
        consortium: &ConsortiumId,
        founding: &SignedRoster,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, RosterError> {
        let founding = Arc::new(verify_founding(consortium, founding, verifier)?);
        Ok(Self { founding, archived: Arc::default(), later: Vec::new() })
    }

    /// Verifies a whole file from version 0 on. An unresolved conflict in the file is kept in the chain.
    ///
    /// # Errors
    /// [`ChainError::Empty`], or the first roster that is refused.
    pub fn verify_file(
        consortium: &ConsortiumId,
        file: &RosterFile,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, ChainError> {
        let (founding, later) = file.rosters.split_first().ok_or(ChainError::Empty)?;
        let mut chain = Self::found(consortium, founding, verifier)
            .map_err(|source| ChainError::Refused { position: 0, source })?;

        for (position, signed) in later.iter().enumerate() {
            let refused = |source| ChainError::Refused { position: position + 1, source };
            chain.accept(signed, now, verifier).map_err(refused)?;
        }

        Ok(chain)
    }

    /// Verifies a roster against its predecessors, without adding it.
    fn verify_candidate(
        &self,
        signed: &SignedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<VerifiedRoster, RosterError> {
        let body: RosterBody = codec::decode(&signed.body, ROSTER_BYTES_MAX)?;
        verify_at_position(&self.find_position(&body)?, body, roster_digest(&signed.body), signed, now, verifier)
    }

    /// Finds a roster's position in the chain from the predecessors that it lists.
    ///
    /// # Errors
    /// [`RosterError::UnresolvedTwin`] if it follows only one of two conflicting rosters, which would let an attacker carry on.
    /// [`RosterError::Predecessor`] if it claims to resolve a conflict whose rosters are not both known, because an invented
    /// conflict would bypass the newest officers' signatures.
    pub(super) fn find_position(&self, body: &RosterBody) -> Result<RosterChainPosition<'_>, RosterError> {
        if let [first, second] = body.predecessors.as_slice() {
            return self.find_position_after_conflict(first, second);
        }

        let Some(parent) = body.predecessors.first().and_then(|digest| self.by_digest(digest)) else {
            // If the predecessor is unknown, checking against the newest version gives the clearest error.
            return Ok(RosterChainPosition::from_predecessor(self.newest_accepted()));
        };

        let has_twin = self.later.iter().any(|siblings| siblings.has_conflict() && siblings.contains(&parent.digest()));
        if has_twin {
            return Err(RosterError::UnresolvedTwin(parent.version()));
        }

        Ok(RosterChainPosition::from_predecessor(parent))
    }

    /// Finds the position of a roster that resolves the conflict between two known rosters, given in ascending digest.
    fn find_position_after_conflict(
        &self,
        first: &RosterDigest,
        second: &RosterDigest,
    ) -> Result<RosterChainPosition<'_>, RosterError> {
        ensure(first < second, RosterError::Predecessor)?;

        let Some(twins) = self.later.iter().find(|siblings| siblings.contains(first) && siblings.contains(second))
        else {
            return Err(RosterError::Predecessor);
        };
        let before = self.before(twins.first()).ok_or(RosterError::Predecessor)?;

        Ok(RosterChainPosition::from_conflicting_rosters(before, twins, [*first, *second]))
    }

    /// The newest accepted version. During a conflict, callers must also apply [`RosterChain::taken_out_by_twins`] and grant no
    /// rights beyond those of the previous version.
    pub fn current(&self) -> Arc<VerifiedRoster> {
        Arc::clone(self.newest_accepted())
    }

    /// Version 0.
    pub fn founding(&self) -> &Arc<VerifiedRoster> {
        &self.founding
    }

    /// Whether the newest version has an unresolved conflict, and therefore is not in force.
    pub fn is_disputed(&self) -> bool {
        self.later.last().is_some_and(SameVersionRosters::has_conflict)
    }

    /// The newest version, provided that it is undisputed. Use this before granting any right.
    ///
    /// # Errors
    /// [`RosterError::UnresolvedTwin`] during a conflict.
    pub fn settled(&self) -> Result<Arc<VerifiedRoster>, RosterError> {
        let current = self.current();
        if self.is_disputed() { Err(RosterError::UnresolvedTwin(current.version())) } else { Ok(current) }
    }

    /// All known rosters of the newest version: one, or several during a conflict.
    pub fn newest(&self) -> Vec<Arc<VerifiedRoster>> {
        match self.later.last() {
            Some(newest) => newest.iter().cloned().collect(),
            None => vec![self.current()],
        }
    }

    /// The roster that determines membership: the newest, or the previous one during a conflict.
    pub fn effective(&self) -> Arc<VerifiedRoster> {
        let current = self.newest_accepted();
        if self.is_disputed()
            && let Some(before) = self.before(current)
        {
            return Arc::clone(before);
        }

        Arc::clone(current)
    }

    /// Looks up a version. Among conflicting rosters, returns the first accepted.
    pub fn version(&self, version: RosterVersion) -> Option<&Arc<VerifiedRoster>> {
        self.iter().find(|roster| roster.version() == version)
    }

    /// A version by digest.
    pub fn by_digest(&self, digest: &RosterDigest) -> Option<&Arc<VerifiedRoster>> {
        self.iter().find(|roster| roster.digest() == *digest)
    }

    /// All rosters by version. Conflicting rosters come in order of acceptance, except that predecessors of the next version come
    /// last, so that a reader can verify the chain however many other conflicting rosters it has.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<VerifiedRoster>> {
        let in_order = self.later.iter().enumerate().flat_map(|(index, siblings)| {
            let next = self.later.get(index.saturating_add(1));
            let is_predecessor =
                move |roster: &&Arc<VerifiedRoster>| next.is_some_and(|next| next.has_predecessor(&roster.digest()));
            siblings.iter().filter(move |roster| !is_predecessor(roster)).chain(siblings.iter().filter(is_predecessor))
        });
        std::iter::once(&self.founding).chain(in_order)
    }

    /// The rosters that have been in force, in ascending order. Excludes all conflicting rosters, resolved or not.
    pub fn in_force(&self) -> Vec<&Arc<VerifiedRoster>> {
        let mut rosters = Vec::with_capacity(self.later.len().saturating_add(1));

        // Follow the predecessors from the newest version back to the founding roster.
        let mut digest = self.newest_accepted().digest();
        let mut was_in_force = !self.is_disputed();
        for siblings in self.later.iter().rev() {
            let Some(roster) = siblings.iter().find(|roster| roster.digest() == digest) else { break };
            if was_in_force {
                rosters.push(roster);
            }

            // A roster with two predecessors resolves a conflict, so neither of them was in force.
            let predecessors = &roster.body().predecessors;
            was_in_force = predecessors.len() != 2;
            if let Some(predecessor) = predecessors.first() {
                digest = *predecessor;
            }
        }

        rosters.push(&self.founding);
        rosters.reverse();
        rosters
    }

    /// Hubs that are active in the effective roster, but not in all of the unresolved conflicting rosters.
    pub fn taken_out_by_twins(&self) -> Vec<HubId> {
        if !self.is_disputed() {
            return Vec::new();
        }

        let effective = self.effective();
        let twins = self.newest();
        let ids = effective.active_hubs().map(|hub| hub.id);
        ids.filter(|id| !twins.iter().all(|twin| twin.is_active(id))).collect()
    }

    /// Checks a newly received chain: it must be unexpired, and most of its active hubs must confirm its newest digest.
    ///
    /// # Errors
    /// [`ChainError::Expired`] or [`ChainError::NoMajority`].
    pub fn check_first_contact(&self, named_by: &[(HubId, RosterDigest)], now: UnixSeconds) -> Result<(), ChainError> {
        let current = self.current();
        ensure(current.validity(now) == RosterValidity::Current, ChainError::Expired(current.version()))?;

        let active = current.active_hubs().count();
        let agreeing = current.active_hubs().filter(|hub| named_by.contains(&(hub.id, current.digest()))).count();
        ensure(agreeing * 2 > active, ChainError::NoMajority { agreeing, active })
    }

    pub fn to_file(&self) -> RosterFile {
        RosterFile { rosters: self.iter().map(|roster| roster.signed().clone()).collect() }
    }

    /// The roster whose officers signed `roster`: its predecessor, or the version before the conflict that it resolves.
    pub fn before(&self, roster: &VerifiedRoster) -> Option<&Arc<VerifiedRoster>> {
        match roster.body().predecessors.as_slice() {
            [twin, _] => self.before(self.by_digest(twin)?),
            named => self.by_digest(named.first()?),
        }
    }

    fn newest_accepted(&self) -> &Arc<VerifiedRoster> {
        self.later.last().map_or(&self.founding, SameVersionRosters::first)
    }

    /// A summary of every roster from version 0 on, archived ones included, in the order of [`RosterChain::iter`].
    pub fn list_summaries(&self) -> Vec<Arc<RosterSummary>> {
        let mut summaries = vec![Arc::new(RosterSummary::new(&self.founding, None, true))];
        summaries.extend(self.archived.summaries.iter().cloned());

        let in_force = BTreeSet::from_iter(self.in_force().into_iter().map(|roster| roster.digest()));
        let last_summarised = self.last_archived_version().unwrap_or(RosterVersion(0));
        for roster in self.iter().filter(|roster| roster.version() > last_summarised) {
            let before = self.before(roster).map(Arc::as_ref);
            summaries.push(Arc::new(RosterSummary::new(roster, before, in_force.contains(&roster.digest()))));
        }
        summaries
    }

    /// Every admission of a hub and every change of its long-term keys that has been in force, oldest first.
    pub fn list_key_history(&self) -> Vec<KeyListing> {
        let mut listings = Vec::new();
        for summary in self.list_summaries().iter().filter(|summary| summary.was_in_force) {
            for keys in &summary.key_changes {
                listings.push(KeyListing { version: summary.version, issued: summary.issued, keys: keys.clone() });
            }
        }
        listings
    }

    /// The part of [`RosterChain::list_key_history`] that concerns one hub.
    pub fn list_hub_key_history(&self, hub: &HubId) -> Vec<KeyListing> {
        let mut listings = self.list_key_history();
        listings.retain(|listing| listing.keys.hub == *hub);
        listings
    }

    /// Whether the chain has this roster, in memory or in its archive.
    pub fn contains(&self, digest: &RosterDigest) -> bool {
        self.by_digest(digest).is_some() || self.find_archived(digest).is_some()
    }

    /// A roster with the officers who had to sign `version`.
    pub fn find_signers(&self, version: RosterVersion) -> &Arc<VerifiedRoster> {
        let held = self.in_force().into_iter().skip(1).rfind(|roster| roster.version() < version);
        held.or_else(|| self.archived.find_last_milestone_before(version)).unwrap_or(&self.founding)
    }

    /// Whether the version in force has changed the officers or the root. Until a successor makes it final, the replaced
    /// keys can undo it by signing a conflicting roster.
    pub fn has_unconfirmed_authority(&self) -> bool {
        let roster = self.effective();
        self.before(&roster).is_some_and(|before| has_other_authority(before, &roster))
    }

    /// A roster with the same officers as the one with this digest.
    pub(in crate::membership) fn find_officers_of(&self, digest: &RosterDigest) -> Option<&Arc<VerifiedRoster>> {
        if let Some(roster) = self.by_digest(digest).or_else(|| self.archived.find_milestone(digest)) {
            return Some(roster);
        }
        Some(self.find_signers(self.find_archived(digest)?.version))
    }

    /// Whether the roster with this digest lists a hub, with any status.
    pub(in crate::membership) fn is_hub_listed_in(&self, digest: &RosterDigest, hub: &HubId) -> bool {
        if let Some(roster) = self.by_digest(digest) {
            return roster.hub(hub).is_some();
        }

        // No hub ever leaves the list, so it suffices that this roster or one in force before it has admitted the hub.
        let Some(named) = self.find_archived(digest) else { return false };
        self.archived.summaries.iter().any(|summary| {
            let counts = summary.digest == *digest || (summary.was_in_force && summary.version < named.version);
            counts && summary.key_changes.iter().any(|keys| keys.hub == *hub)
        })
    }

    /// The versions in force that replaced the root, oldest first.
    pub fn root_replacements(&self) -> Vec<(&VerifiedRoster, &HandoverTerms)> {
        // Version 0 has no predecessor, so nothing has verified a handover in it.
        let in_force = self.list_milestones_and_held().into_iter().filter(|(_, was_in_force)| *was_in_force);
        in_force.filter_map(|(roster, _)| Some((roster, &roster.extensions().root.as_ref()?.terms))).collect()
    }

    /// The root in force, with a certificate of the issuing CA under it. `None` if the chain has no handover.
    ///
    /// Conflicting rosters count as a source: a conflict can undo a replacement after the old certificates were overwritten.
    pub fn ca_certificates(&self) -> Option<&CaCertificates> {
        let pinned = self.effective().body().root_certificate;
        let rosters = self.list_milestones_and_held().into_iter();
        let handovers = rosters.filter_map(|(roster, _)| roster.extensions().root.as_ref());
        let mut known = handovers.flat_map(|handover| [&handover.terms.old, &handover.terms.new]);
        known.rfind(|certificates| certificates.root_digest() == pinned)
    }
}

impl RosterFile {
    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses a file. Nothing in it is verified yet.
    ///
    /// # Errors
    /// Not canonical, too large, or too many versions.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ChainError> {
        let file: Self = codec::decode(bytes, ROSTER_FILE_BYTES_MAX)?;
        ensure(file.rosters.len() <= ROSTER_FILE_ROSTERS_MAX, ChainError::TooLong(file.rosters.len()))?;
        Ok(file)
    }
}

/// Why a chain is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ChainError {
    /// Not canonical.
    #[error("roster file: {0}")]
    Codec(#[from] CodecError),
    /// No roster at all.
    #[error("roster file is empty")]
    Empty,
    /// More versions than a file may have.
    #[error("roster file has {0} versions where at most {ROSTER_FILE_ROSTERS_MAX} are allowed")]
    TooLong(usize),
    #[error("roster at position {position}: {source}")]
    Refused {
        /// Position in the file.
        position: usize,
        /// The cause.
        source: RosterError,
    },
    /// The newest roster of a newly received chain has expired.
    #[error("roster version {0} has expired")]
    Expired(RosterVersion),
    /// Too few of the roster's hubs confirm it.
    #[error("only {agreeing} of {active} active hubs confirm this roster")]
    NoMajority {
        /// The number of hubs that confirm the roster.
        agreeing: usize,
        /// Active hubs.
        active: usize,
    },
    /// The archive of an abridged chain has other bytes than were stored.
    #[error("the archived roster of version {0} is damaged")]
    Archive(RosterVersion),
}

impl RosterConflictEvidence {
    /// Verifies that the rosters differ, have the same version, and are both valid in `chain`.
    ///
    /// # Errors
    /// The [`RosterError`] of an invalid roster, or [`RosterError::Predecessor`] if the two do not conflict.
    pub fn verify(
        &self,
        chain: &RosterChain,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RosterError> {
        let first = chain.verify_candidate(&self.first, now, verifier)?;
        let second = chain.verify_candidate(&self.second, now, verifier)?;
        let are_twins = first.version() == second.version() && first.digest() < second.digest();
        ensure(are_twins, RosterError::Predecessor)
    }
}

/// What a chain keeps of its archived versions. Empty for a complete chain.
#[derive(Clone, Debug, Default)]
struct ArchivedVersions {
    /// From version 1 up to and including the base.
    summaries: Vec<Arc<RosterSummary>>,
    milestones: Vec<Milestone>,
}

/// An archived roster that is needed to verify later ones.
#[derive(Clone, Debug)]
struct Milestone {
    roster: Arc<VerifiedRoster>,
    was_in_force: bool,
}

impl ArchivedVersions {
    fn find_milestone(&self, digest: &RosterDigest) -> Option<&Arc<VerifiedRoster>> {
        self.milestones.iter().map(|milestone| &milestone.roster).find(|roster| roster.digest() == *digest)
    }

    /// The last milestone in force before `version`.
    fn find_last_milestone_before(&self, version: RosterVersion) -> Option<&Arc<VerifiedRoster>> {
        let in_force = self.milestones.iter().filter(|milestone| milestone.was_in_force);
        in_force.map(|milestone| &milestone.roster).rfind(|roster| roster.version() < version)
    }

    fn list_needed_milestones(&self) -> Vec<Arc<RosterSummary>> {
        let mut needed = BTreeSet::new();
        let mut last_in_force = None;
        for summary in &self.summaries {
            if summary.changes_authority || summary.is_rescue {
                needed.insert(summary.digest);
            }

            // The hubs' consents to a rescue are verified with the log keys of the version before it.
            if summary.is_rescue {
                needed.extend(last_in_force);
            }
            if summary.was_in_force {
                last_in_force = Some(summary.digest);
            }
        }
        self.summaries.iter().filter(|summary| needed.contains(&summary.digest)).cloned().collect()
    }
}
