//! What the engine remembers about a frozen log.

use std::sync::Arc;

use super::budget::ForkBackoff;
use crate::ids::{NodeHash, TreeSize};
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};
use crate::log::evidence::EvidenceShare;

/// The state of a log that is frozen because it forked.
pub(super) struct FrozenLogState {
    /// The size up to which the log remains valid.
    pub(super) at: TreeSize,
    /// The common prefix of both histories, if the fork point is known.
    pub(super) common: Option<Checkpoint>,
    pub(super) older: Arc<SignedCheckpoint>,
    pub(super) newer: Arc<SignedCheckpoint>,
    /// The number of fetches started, for round-robin peer selection.
    pub(super) fetches: usize,
    /// Back-off between rounds of asking all peers.
    pub(super) fetch_backoff: ForkBackoff,
    /// Back-off between searches for the fork point.
    pub(super) search_backoff: ForkBackoff,
    /// Evidence that has not yet been written to this hub's log.
    pub(super) unlogged_evidence: Option<Box<EvidenceShare>>,
    pub(super) logging_backoff: ForkBackoff,
}

impl FrozenLogState {
    /// The signed checkpoint that covers the missing leaves, and the head to fetch up to.
    pub(super) fn choose_fetch_target(&self) -> (Arc<SignedCheckpoint>, Checkpoint) {
        if let Some(common) = &self.common {
            return (self.older.clone(), common.clone());
        }

        // If the sizes are equal, alternate, because peers may have either history.
        let same_size = self.older.checkpoint.size == self.newer.checkpoint.size;
        let note = if same_size && !self.fetch_backoff.is_odd_attempt() { &self.older } else { &self.newer };
        (note.clone(), note.checkpoint.clone())
    }

    /// A checkpoint that contradicts the local copy, if the point of divergence is still unknown.
    pub(super) fn find_conflicting_checkpoint(
        &self,
        on_disk: impl Fn(TreeSize) -> Option<NodeHash>,
    ) -> Option<&Arc<SignedCheckpoint>> {
        if let Some(common) = &self.common
            && on_disk(common.size)? == common.root
        {
            return None;
        }

        // Try the newer checkpoint first, because the author of the evidence has at least that history.
        let mut notes = [&self.newer, &self.older];
        if self.search_backoff.is_odd_attempt() {
            notes.reverse();
        }
        notes.into_iter().find(|note| match on_disk(note.checkpoint.size) {
            Some(root) => root != note.checkpoint.root,
            // With a known common prefix, reaching this point means that the local copy matches neither history.
            None => self.common.is_some(),
        })
    }
}
