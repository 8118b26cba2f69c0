//! Abridging a chain, so that a hub's memory and start-up time do not grow with it (`protocol-spec/05-membership.md` section 21).
//!
//! Final versions move into a [`RosterArchive`], and leave a [`RosterSummary`] behind. The chain keeps in memory:
//! - version 0;
//! - the *milestones*: the versions that changed the officers or the root, and each rescue with the version before it;
//! - the newest few versions, of which the oldest, the *base*, is archived too.
//!
//! # Invariants
//! - The stored bytes are not trusted for membership. Every roster that is read back is verified with the officers of the
//!   last milestone before it, and each milestone in the same way, back to version 0. Whoever can write the files therefore
//!   still needs a quorum of officers to add a hub.
//! - The rules of succession between two milestones were checked on acceptance, and are not checked again.
//! - A roster is in the archive before any stored chain omits it.

use std::collections::BTreeSet;
use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::{ArchivedVersions, ChainError, Milestone, RosterChain};
use crate::codec;
use crate::ids::{ConsortiumId, RosterDigest, RosterVersion, UnixSeconds};
use crate::limits::ROSTER_CHAIN_BYTES_MAX;
use crate::membership::roster::SignedRoster;
use crate::membership::snapshot::VerifiedRoster;
use crate::membership::summary::RosterSummary;
use crate::membership::verify::{SameVersionRosters, verify_with_authority};
use crate::signing::SignatureVerifier;

/// A chain is abridged once it holds more versions than this in memory.
const HELD_VERSIONS_MAX: usize = 12;
/// It is abridged earlier if their bodies are larger than this together.
const HELD_BYTES_MAX: usize = 16 << 20;
/// How many versions in force stay in memory. With two or more, no later roster can change anything at or before the base.
const KEPT_VERSIONS: usize = 3;

/// Durable storage for the final versions of a chain.
pub trait RosterArchive {
    /// Why reading or writing fails.
    type Error: From<ChainError>;

    /// Stores a roster. Storing it again is harmless.
    fn store(&self, roster: &VerifiedRoster) -> Result<(), Self::Error>;

    /// Reads a stored roster, without verifying it.
    fn load(&self, summary: &RosterSummary) -> Result<SignedRoster, Self::Error>;
}

/// The stored form of a chain. That of a complete chain is a [`RosterFile`](super::RosterFile).
#[derive(Encode, Decode)]
#[cbor(map)]
struct StoredChain {
    /// Version 0, and the rosters from the base on.
    #[n(0)]
    rosters: Vec<SignedRoster>,
    #[cbor(n(1), skip_if = "Vec::is_empty")]
    summaries: Vec<RosterSummary>,
}

impl RosterChain {
    /// Moves old versions into `archive`, if the chain holds many. Afterwards [`RosterChain::iter`], and what builds on it,
    /// no longer gives them: use [`RosterChain::list_summaries`] and [`RosterChain::load_roster`].
    ///
    /// # Errors
    /// The archive fails. The chain is then unchanged.
    pub fn abridge<A: RosterArchive>(&mut self, archive: &A) -> Result<(), A::Error> {
        let held_bytes: usize = self.iter().map(|roster| roster.signed().body.len()).sum();
        if self.later.len() <= HELD_VERSIONS_MAX && held_bytes <= HELD_BYTES_MAX {
            return Ok(());
        }

        let last_archived = self.last_archived_version().unwrap_or(RosterVersion(0));
        let base = self.in_force().into_iter().nth_back(KEPT_VERSIONS - 1).map(|roster| roster.version());
        let Some(base) = base.filter(|base| *base > last_archived) else { return Ok(()) };

        for roster in self.iter().filter(|roster| roster.version() > last_archived && roster.version() <= base) {
            archive.store(roster)?;
        }

        let summaries = self.list_summaries().into_iter().skip(1).take_while(|summary| summary.version <= base);
        let mut archived = ArchivedVersions { summaries: summaries.collect(), milestones: Vec::new() };
        for summary in archived.list_needed_milestones() {
            let roster = self.by_digest(&summary.digest).or_else(|| self.archived.find_milestone(&summary.digest));
            let roster = roster.cloned().ok_or(ChainError::Archive(summary.version))?;
            archived.milestones.push(Milestone { roster, was_in_force: summary.was_in_force });
        }

        self.archived = Arc::new(archived);
        self.later.retain(|siblings| siblings.first().version() >= base);
        Ok(())
    }

    /// Encodes what the chain holds, for [`RosterChain::from_stored`].
    pub fn to_stored(&self) -> Vec<u8> {
        let summaries = self.archived.summaries.iter().map(|summary| RosterSummary::clone(summary)).collect();
        codec::encode(&StoredChain { rosters: self.to_file().rosters, summaries })
    }

    /// Reads and verifies a stored chain or a roster file. Of the archive, it reads only the milestones.
    ///
    /// # Errors
    /// The archive fails, or a roster does not verify.
    pub fn from_stored<A: RosterArchive>(
        consortium: &ConsortiumId,
        bytes: &[u8],
        archive: &A,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, A::Error> {
        let stored: StoredChain = codec::decode(bytes, ROSTER_CHAIN_BYTES_MAX).map_err(ChainError::from)?;
        let mut rosters = stored.rosters.into_iter().enumerate();

        let (_, founding) = rosters.next().ok_or(ChainError::Empty)?;
        let founded = Self::found(consortium, &founding, verifier);
        let mut chain = founded.map_err(|source| ChainError::Refused { position: 0, source })?;

        // Each milestone is verified with those before it, and then the base with the last.
        Arc::make_mut(&mut chain.archived).summaries = stored.summaries.into_iter().map(Arc::new).collect();
        for summary in chain.archived.list_needed_milestones() {
            let roster = chain.verify_archived(&summary, &archive.load(&summary)?, verifier)?;
            let milestone = Milestone { roster, was_in_force: summary.was_in_force };
            Arc::make_mut(&mut chain.archived).milestones.push(milestone);
        }
        if let Some(summary) = chain.archived.summaries.last() {
            let (_, base) = rosters.next().ok_or(ChainError::Archive(summary.version))?;
            let base = chain.verify_archived(summary, &base, verifier)?;
            chain.later.push(SameVersionRosters::new(base));
        }

        for (position, signed) in rosters {
            chain.accept(&signed, now, verifier).map_err(|source| ChainError::Refused { position, source })?;
        }
        Ok(chain)
    }

    pub fn find_archived(&self, digest: &RosterDigest) -> Option<&Arc<RosterSummary>> {
        self.archived.summaries.iter().find(|summary| summary.digest == *digest)
    }

    /// A roster by digest, from memory or from the archive.
    ///
    /// # Errors
    /// The archive fails, or what it has does not verify.
    pub fn load_roster<A: RosterArchive>(
        &self,
        digest: &RosterDigest,
        archive: &A,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Option<Arc<VerifiedRoster>>, A::Error> {
        if let Some(roster) = self.by_digest(digest).or_else(|| self.archived.find_milestone(digest)) {
            return Ok(Some(Arc::clone(roster)));
        }

        let Some(summary) = self.find_archived(digest) else { return Ok(None) };
        Ok(Some(self.verify_archived(summary, &archive.load(summary)?, verifier)?))
    }

    /// Verifies that `signed` is the archived roster of `summary`, with a valid proof.
    ///
    /// # Errors
    /// [`ChainError::Archive`].
    pub fn verify_archived(
        &self,
        summary: &RosterSummary,
        signed: &SignedRoster,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Arc<VerifiedRoster>, ChainError> {
        match verify_with_authority(self.find_signers(summary.version), signed, verifier) {
            Ok(roster) if roster.version() == summary.version && roster.digest() == summary.digest => {
                Ok(Arc::new(roster))
            }
            _ => Err(ChainError::Archive(summary.version)),
        }
    }

    /// A chain that ends with the archived `version`, and begins with the last one in force before it. It suffices to
    /// verify a roster that conflicts with that version.
    ///
    /// # Errors
    /// As [`RosterChain::load_roster`].
    pub fn load_excerpt<A: RosterArchive>(
        &self,
        version: RosterVersion,
        archive: &A,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, A::Error> {
        let summaries = &self.archived.summaries;
        let first = summaries.iter().rposition(|summary| summary.was_in_force && summary.version < version);

        let mut later: Vec<SameVersionRosters> = Vec::new();
        for summary in summaries.iter().skip(first.unwrap_or(0)).take_while(|summary| summary.version <= version) {
            let roster = self.load_roster(&summary.digest, archive, verifier)?;
            let roster = roster.ok_or(ChainError::Archive(summary.version))?;
            match later.last_mut() {
                Some(siblings) if siblings.first().version() == summary.version => {
                    siblings.add_with_eviction(roster, &[]);
                }
                _ => later.push(SameVersionRosters::new(roster)),
            }
        }
        Ok(Self { founding: Arc::clone(&self.founding), archived: Arc::default(), later })
    }

    /// The version of the base, if the chain is abridged.
    pub(super) fn last_archived_version(&self) -> Option<RosterVersion> {
        self.archived.summaries.last().map(|summary| summary.version)
    }

    /// Each roster after version 0 that may carry a handover of the root, oldest first, and whether it has been in force.
    pub(in crate::membership) fn list_milestones_and_held(&self) -> Vec<(&VerifiedRoster, bool)> {
        let in_force = BTreeSet::from_iter(self.in_force().into_iter().map(|roster| roster.digest()));
        let held = self.iter().skip(1).map(|roster| (&**roster, in_force.contains(&roster.digest())));

        let milestones = self.archived.milestones.iter().map(|milestone| (&*milestone.roster, milestone.was_in_force));
        milestones.filter(|(roster, _)| self.by_digest(&roster.digest()).is_none()).chain(held).collect()
    }
}
