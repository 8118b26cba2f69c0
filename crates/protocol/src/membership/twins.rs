//! Twins: several rosters of one version, each signed by a quorum. They prove that officers' keys were misused, or that officers made
//! a grave mistake.

use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::digest::roster_digest;
use super::roster::SignedRoster;
use super::snapshot::VerifiedRoster;
use crate::ids::RosterDigest;

/// Rosters of one version that are held. The first two stay: they are what was acted upon. Of the others the newest do, and whoever passes
/// a resolution on sends its twins right before it: so both are among them, however many thieves have signed.
const HELD_MAX: usize = 6;
const ACTED_UPON: usize = 2;

/// Proof that the officers signed two rosters of one version: both bodies, both quorums. Whoever has the chain up to there can check it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TwinEvidence {
    /// The twin with the lower digest.
    #[n(0)]
    pub first: SignedRoster,
    /// The other.
    #[n(1)]
    pub second: SignedRoster,
}

impl TwinEvidence {
    pub(super) fn new(a: SignedRoster, b: SignedRoster) -> Self {
        if roster_digest(&a.body) < roster_digest(&b.body) {
            Self { first: a, second: b }
        } else {
            Self { first: b, second: a }
        }
    }
}

/// The rosters of one version: one, or twins.
#[derive(Clone, Debug)]
pub(super) struct Siblings {
    first: Arc<VerifiedRoster>,
    others: Vec<Arc<VerifiedRoster>>,
}

impl Siblings {
    pub(super) fn only(first: Arc<VerifiedRoster>) -> Self {
        Self { first, others: Vec::new() }
    }

    /// The one that was accepted first.
    pub(super) fn first(&self) -> &Arc<VerifiedRoster> {
        &self.first
    }

    /// All, in the order in which they were accepted.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<VerifiedRoster>> {
        std::iter::once(&self.first).chain(&self.others)
    }

    pub(super) fn are_twins(&self) -> bool {
        !self.others.is_empty()
    }

    pub(super) fn hold(&self, digest: &RosterDigest) -> bool {
        self.iter().any(|roster| roster.digest() == *digest)
    }

    /// Whether one of them names that version as a predecessor.
    pub(super) fn name(&self, digest: &RosterDigest) -> bool {
        self.iter().any(|roster| roster.body().predecessors.contains(digest))
    }

    /// Takes a twin in. What a later version names stays, and so does a rescue: without it the old quorum could go on.
    pub(super) fn add(&mut self, twin: Arc<VerifiedRoster>, is_named: impl Fn(&RosterDigest) -> bool) {
        if self.others.len() + 1 >= HELD_MAX {
            let can_go = |roster: &Arc<VerifiedRoster>| !is_named(&roster.digest()) && roster.signed().rescue.is_none();
            let Some(oldest) = (ACTED_UPON - 1..self.others.len()).find(|at| self.others.get(*at).is_some_and(can_go))
            else {
                return;
            };
            self.others.remove(oldest);
        }
        self.others.push(twin);
    }

    /// Forgets all but those with these digests, which are held.
    pub(super) fn keep(&mut self, named: &[RosterDigest]) {
        let mut kept = self.iter().filter(|roster| named.contains(&roster.digest())).cloned();
        if let Some(first) = kept.next() {
            *self = Self { first, others: kept.collect() };
        }
    }

    /// Puts the same roster in place of itself, with a stronger proof.
    pub(super) fn replace(&mut self, proven: &Arc<VerifiedRoster>) {
        let all = std::iter::once(&mut self.first).chain(&mut self.others);
        all.filter(|roster| roster.digest() == proven.digest()).for_each(|roster| *roster = Arc::clone(proven));
    }
}

#[cfg(test)]
#[path = "twins_tests.rs"]
mod tests;
