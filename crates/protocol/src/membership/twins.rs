//! Conflicting rosters: different rosters with the same version, each signed by a quorum. They prove key misuse or a mistake.

use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::digest::roster_digest;
use super::roster::SignedRoster;
use super::snapshot::VerifiedRoster;
use crate::ids::RosterDigest;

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
