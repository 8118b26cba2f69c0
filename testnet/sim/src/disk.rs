//! A hub's simulated disk: database and fence, each with synced and unsynced writes.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::ids::{LeafIndex, NodeHash, TreeSize, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::writer::{FenceValue, Head};

use super::archive::{BranchNo, ReleasedHead};
use super::founding::HubNo;
use super::random::SeededRandom;

/// A value that is written in atomic steps and synced later. A crash keeps some of the steps that were not synced: the
/// operating system may have written them all the same.
#[derive(Clone, Debug, Default)]
pub(super) struct JournaledValue<T> {
    synced: T,
    unsynced: Vec<T>,
}

impl<T: Clone> JournaledValue<T> {
    pub(super) fn new(value: T) -> Self {
        Self { synced: value, unsynced: Vec::new() }
    }

    /// The value as a running process reads it.
    pub(super) fn latest_value(&self) -> &T {
        self.unsynced.last().unwrap_or(&self.synced)
    }

    /// One atomic step.
    pub(super) fn apply_unsynced_change(&mut self, change: impl FnOnce(&mut T)) {
        let mut value = self.latest_value().clone();
        change(&mut value);
        self.unsynced.push(value);
    }

    /// Makes all steps durable.
    pub(super) fn sync(&mut self) {
        if let Some(newest) = self.unsynced.pop() {
            self.synced = newest;
            self.unsynced.clear();
        }
    }

    /// Simulates a power failure, which keeps a random prefix of the unsynced writes.
    pub(super) fn simulate_power_failure(&mut self, random: &mut SeededRandom) {
        let kept = random.next_below(self.unsynced.len() as u64 + 1) as usize;
        self.unsynced.truncate(kept);
        self.sync();
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    /// The own log's part of the database.
    pub(super) own: JournaledValue<OwnLog>,
    /// Mirrors of all logs by number; each commit is synced before anything else happens.
    pub(super) mirrors: Vec<Mirror>,
    /// Fork evidence against other logs.
    pub(super) evidence: Vec<EvidenceShare>,
    /// The fence, apart from the database.
    pub(super) fence: JournaledValue<Option<FenceValue>>,
}

/// Stored state of the hub's own log. Released leaves are in the archive.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnLog {
    /// Over all persisted leaves.
    pub(super) frontier: Frontier,
    /// Newest head with a note.
    pub(super) signed: Option<Head>,
    /// Persisted and without a note.
    pub(super) pending: Option<FlushedBatch>,
    /// The flush under the newest note, to be released again after a crash.
    pub(super) last: Option<(FlushedBatch, Arc<ReleasedHead>)>,
    /// Appends that wait for their place in the log.
    pub(super) queue: BTreeMap<u64, QueuedLeaves>,
    /// Start of the last slot that was written.
    pub(super) last_slot: Option<UnixSeconds>,
}

/// Leaves of one flush.
#[derive(Clone, Debug)]
pub(super) struct FlushedBatch {
    pub(super) head: Head,
    pub(super) before: Frontier,
    pub(super) entries: Arc<[Arc<Entry>]>,
}

impl FlushedBatch {
    pub(super) fn first_leaf_index(&self) -> LeafIndex {
        LeafIndex(self.before.size().0)
    }
}

/// An append in the durable queue.
#[derive(Clone, Debug)]
pub(super) struct QueuedLeaves {
    pub(super) entries: Arc<[Arc<Entry>]>,
    pub(super) urgent: bool,
}

/// A verified copy of another hub's log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mirror {
    pub(super) branch: BranchNo,
    /// Leaves held.
    pub(super) size: u64,
    /// The newest head whose leaves are all held; 0 for none.
    pub(super) head: u64,
    /// Root of that head.
    pub(super) root: Option<NodeHash>,
}

impl Mirror {
    pub(super) fn newest_head(&self, log: HubNo) -> Option<LogHead> {
        self.root.map(|root| LogHead { log: log.log_id(), size: TreeSize(self.head), root })
    }

    /// Whether the mirror ends exactly at a signed head.
    pub(super) const fn ends_at_signed_head(&self) -> bool {
        self.head == self.size
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_keeps_what_is_synced_and_a_prefix_of_the_rest() {
        let mut kept = [0; 4];
        for seed in 0..100 {
            let mut value = JournaledValue::new(0);
            value.apply_unsynced_change(|value| *value = 1);
            value.sync();
            value.apply_unsynced_change(|value| *value = 2);
            value.apply_unsynced_change(|value| *value = 3);
            assert_eq!(*value.latest_value(), 3);
            value.simulate_power_failure(&mut SeededRandom::new(seed));
            kept[*value.latest_value()] += 1;
        }
        assert!(kept[0] == 0 && kept[1] > 10 && kept[2] > 10 && kept[3] > 10, "{kept:?}");
    }
}
