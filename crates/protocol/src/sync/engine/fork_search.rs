//! The state of a search for the point at which a log forked.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::StoredLogTrees;
use crate::ids::{HubId, LeafIndex, LogId, UnixSeconds};
use crate::log::checkpoint::SignedCheckpoint;
use crate::log::evidence::{ForkPoint, LeafPath};

/// Time limit of a fork search, in seconds.
pub const INQUIRY_S: u64 = 60;

pub(super) struct ForkSearch {
    /// A checkpoint whose leaves are all stored locally.
    pub(super) local: Arc<SignedCheckpoint>,
    /// The conflicting checkpoint.
    pub(super) other: Arc<SignedCheckpoint>,
    /// Lower bound on the length of the common prefix.
    pub(super) common: u64,
    /// A size at which the histories are known to differ. `None` while the other may simply be longer.
    pub(super) differing: Option<u64>,
    /// The inclusion proof of leaf `common` in the other history.
    pub(super) path: Option<LeafPath>,
    /// The peer that sent an invalid package. It is blamed if there is no fork.
    pub(super) accused: Option<HubId>,
    pub(super) request: PendingProofRequest,
    pub(super) started_at: UnixSeconds,
    /// Peers that lack the other history or did not respond.
    pub(super) failed_peers: BTreeSet<HubId>,
}

#[derive(Clone, Copy)]
pub(super) struct PendingProofRequest {
    pub(super) to: HubId,
    pub(super) at: UnixSeconds,
    pub(super) index: LeafIndex,
}

pub(super) enum ForkSearchStep {
    Ask(LeafIndex),
    /// The first differing leaf, with its inclusion proof in the other history.
    Found(LeafIndex, LeafPath),
    NoFork,
}

impl ForkSearch {
    pub(super) fn is_timed_out(&self, now: UnixSeconds) -> bool {
        now.0.saturating_sub(self.started_at.0) >= INQUIRY_S
    }

    pub(super) fn next_step(&self) -> ForkSearchStep {
        let Some(differing) = self.differing else {
            // The proof of the first leaf after the shorter history shows whether it is a prefix of the longer one.
            return ForkSearchStep::Ask(LeafIndex(self.local.checkpoint.size.0));
        };

        let range = differing.saturating_sub(self.common);
        let index = LeafIndex(self.common + range / 2);
        match (range, &self.path) {
            (0, _) => ForkSearchStep::NoFork,
            (1, Some(path)) => ForkSearchStep::Found(index, path.clone()),
            _ => ForkSearchStep::Ask(index),
        }
    }

    /// Narrows the search with an inclusion proof. Returns false if the proof is invalid.
    pub(super) fn narrow_with_proof(
        &mut self,
        history: &dyn StoredLogTrees,
        log: &LogId,
        index: LeafIndex,
        path: LeafPath,
    ) -> bool {
        let Ok(before) = path.frontier_before(index, &self.other.checkpoint) else { return false };
        if history.root(log, before.size()) == Some(before.root()) {
            // If the whole local copy matches, the other history only extends it, and the search range becomes empty.
            self.differing.get_or_insert(index.0);
            self.common = index.0;
            self.path = Some(path);
        } else {
            self.differing = Some(index.0);
        }
        true
    }

    pub(super) fn build_fork_point(
        &self,
        history: &dyn StoredLogTrees,
        log: &LogId,
        index: LeafIndex,
        other: LeafPath,
    ) -> Option<ForkPoint> {
        let local_path = LeafPath::of(&*history.tree(log)?, index, self.local.checkpoint.size).ok()?;
        let (older, newer) = if self.is_local_shorter() { (local_path, other) } else { (other, local_path) };
        Some(ForkPoint { index, older, newer })
    }

    pub(super) fn is_local_shorter(&self) -> bool {
        self.local.checkpoint.size < self.other.checkpoint.size
    }
}
