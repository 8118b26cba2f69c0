//! What the watcher remembers between runs, apart from rosters.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use cresset_protocol::ids::{LogId, NodeHash, PolicyDigest, TreeSize};
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::merkle::{Frontier, node_hash};
use minicbor::{Decode, Encode};

use crate::demand::RosterSpans;
use crate::events::LogTimeline;
use crate::verdict::FINDINGS_MAX;

#[derive(Default, Encode, Decode)]
pub(super) struct WatchState {
    #[n(0)]
    pub(super) logs: BTreeMap<LogId, WatchedLog>,
    /// The time of each hub's newest signed bundle with its own current log, by domain.
    #[n(1)]
    pub(super) exports: BTreeMap<String, u64>,
    /// The files in the watched directories, by path.
    #[n(2)]
    pub(super) files: BTreeMap<String, SeenFile>,
    #[n(3)]
    pub(super) findings: Vec<WatchFinding>,
}

#[derive(Clone, Default, Encode, Decode)]
pub(super) struct WatchedLog {
    /// The checkpoint up to which the leaves are verified.
    #[n(0)]
    pub(super) verified: SizeAt,
    /// The largest size that the log has signed, with a time by which its hub had reached it.
    #[n(1)]
    pub(super) largest: SizeAt,
    /// The size in the newest bundle of the log's own hub.
    #[n(2)]
    pub(super) exported: SizeAt,
    /// The time of the checkpoint with the largest size.
    #[n(3)]
    pub(super) newest: u64,
    /// The newest head of each other log that this log has recorded.
    #[n(4)]
    pub(super) heads: BTreeMap<LogId, LogHead>,
    /// The sizes of other logs that this log has confirmed with the right root.
    #[n(5)]
    pub(super) confirms: BTreeMap<LogId, u64>,
    #[n(6)]
    pub(super) timeline: LogTimeline,
    #[n(7)]
    pub(super) is_closed: bool,
    #[n(8)]
    pub(super) private: PrivateProgress,
    /// Absent in the state of releases up to 0.5.0.
    #[n(9)]
    pub(super) roster_spans: Option<RosterSpans>,
}

/// Private records come only from the log's own hub, so they can lag behind the leaves.
#[derive(Clone, Default, Encode, Decode)]
pub(super) struct PrivateProgress {
    #[n(0)]
    pub(super) size: u64,
    #[n(1)]
    pub(super) policy: Option<Vec<PolicyDigest>>,
    #[n(2)]
    pub(super) releases: u64,
    /// Leaves without an opening. Reported once the watcher has caught up, because a later ERASE leaf may excuse them.
    #[n(3)]
    pub(super) unopened: BTreeSet<u64>,
}

#[derive(Clone, Copy, Default, Encode, Decode)]
pub(super) struct SizeAt {
    #[n(0)]
    pub(super) size: u64,
    #[n(1)]
    pub(super) time: u64,
}

#[derive(Encode, Decode)]
pub(super) struct SeenFile {
    /// Length and change time (seconds, nanoseconds). The file is read again when they differ.
    #[n(0)]
    pub(super) stamp: (u64, i64, i64),
    /// Why the file is not completely verified.
    #[n(1)]
    pub(super) problem: Option<String>,
    /// The file is also read again when one of these is met.
    #[n(2)]
    pub(super) waits_for: Vec<Prerequisite>,
}

/// What the watcher must have before it can use a part of a bundle.
#[derive(Clone, Copy, Encode, Decode)]
pub(super) enum Prerequisite {
    #[n(0)]
    Leaves(#[n(0)] LogId, #[n(1)] u64),
    #[n(1)]
    PrivateRecords(#[n(0)] LogId, #[n(1)] u64),
    #[n(2)]
    Roster(#[n(0)] u64),
    #[n(3)]
    Time(#[n(0)] u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(super) enum FindingKind {
    #[n(0)]
    Invalid,
    #[n(1)]
    Fork,
    #[n(2)]
    Rollback,
    #[n(3)]
    NotReplayed,
    #[n(4)]
    PastSilence,
    #[n(9)]
    ClockJump,
    // The remaining kinds describe the present. They are never stored, and end with their cause.
    #[n(5)]
    Waiting,
    #[n(6)]
    Silent,
    #[n(7)]
    Overdue,
    #[n(8)]
    ExpiredRoster,
}

#[derive(Clone, Encode, Decode)]
pub(super) struct WatchFinding {
    #[n(0)]
    pub(super) kind: FindingKind,
    /// A log's origin, a hub's domain, a file or `roster`.
    #[n(1)]
    pub(super) subject: String,
    #[n(2)]
    pub(super) what: String,
    /// When the watcher found it.
    #[n(3)]
    pub(super) time: u64,
}

impl WatchState {
    /// Stores a finding unless it is known. Each kind has its own limit, so that no flood can displace a fork.
    pub(super) fn add_finding(&mut self, new: WatchFinding) {
        // A new invalid file can have the name of one that the auditor has dismissed, so it gets the new time.
        if new.kind == FindingKind::Invalid {
            self.findings.retain(|old| old.kind != new.kind || old.subject != new.subject || old.what != new.what);
        }

        let alike = || self.findings.iter().enumerate().filter(|(_, old)| old.kind == new.kind);
        if alike().any(|(_, old)| old.subject == new.subject && old.what == new.what) {
            return;
        }

        let oldest = alike().nth_back(FINDINGS_MAX - 1).map(|(position, _)| position);
        if let Some(position) = oldest {
            self.findings.remove(position);
        }
        self.findings.push(new);
    }
}

/// A log's Merkle tree in one file, with the nodes in the order in which they are completed. It takes 64 bytes per leaf.
///
/// The file has no size of its own: the state says how many leaves count, and whatever a crash left after them is overwritten.
pub(super) struct StoredTree(File);

impl StoredTree {
    pub(super) fn open_or_create(directory: &Path, log: &LogId) -> io::Result<Self> {
        let path = directory.join(format!("{log}.tree"));
        File::options().read(true).write(true).create(true).truncate(false).open(path).map(Self)
    }

    pub(super) fn read_node(&self, level: u8, index: u64) -> io::Result<NodeHash> {
        let last_leaf = ((index + 1) << level) - 1;
        let mut hash = [0; NodeHash::LEN];
        self.0.read_exact_at(&mut hash, offset_of_leaf(last_leaf) + u64::from(level) * NodeHash::LEN as u64)?;
        Ok(NodeHash(hash))
    }

    pub(super) fn root_at(&self, size: u64) -> io::Result<NodeHash> {
        Ok(Frontier::from_parts(TreeSize(size), self.read_frontier(size)?).map_err(io::Error::other)?.root())
    }

    /// Writes leaf hashes after the first `size` leaves.
    pub(super) fn write_leaves(&self, size: u64, leaves: impl Iterator<Item = NodeHash>) -> io::Result<()> {
        let mut frontier = self.read_frontier(size)?;
        let mut bytes: Vec<u8> = Vec::new();
        for (index, mut hash) in (size..).zip(leaves) {
            bytes.extend(hash.0);
            let siblings = frontier.split_off(frontier.len() - index.trailing_ones() as usize);
            for left in siblings.iter().rev() {
                hash = node_hash(left, &hash);
                bytes.extend(hash.0);
            }
            frontier.push(hash);
        }
        self.0.write_all_at(&bytes, offset_of_leaf(size))
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn read_frontier(&self, size: u64) -> io::Result<Vec<NodeHash>> {
        frontier_nodes(size).map(|(level, index)| self.read_node(level, index)).collect()
    }
}

/// The level and index of each perfect subtree that the first `size` leaves consist of, from left to right.
pub(super) fn frontier_nodes(size: u64) -> impl Iterator<Item = (u8, u64)> {
    (0..64_u8).rev().filter(move |level| (size >> *level) & 1 == 1).map(move |level| (level, (size >> level) - 1))
}

fn offset_of_leaf(index: u64) -> u64 {
    (2 * index - u64::from(index.count_ones())) * NodeHash::LEN as u64
}

#[cfg(test)]
mod tests {
    use cresset_protocol::log::merkle::{leaf_hash, root_over};

    use super::*;

    #[test]
    fn every_root_is_right_after_an_abandoned_write() {
        let directory = tempfile::tempdir().unwrap();
        let tree = StoredTree::open_or_create(directory.path(), &LogId([1; 32])).unwrap();
        let leaves: Vec<NodeHash> = (0..70_u8).map(|number| leaf_hash(&[number])).collect();
        tree.write_leaves(0, leaves[..13].iter().copied()).unwrap();
        tree.write_leaves(13, leaves.iter().copied()).unwrap();
        tree.write_leaves(13, leaves[13..].iter().copied()).unwrap();
        for size in 0..=leaves.len() {
            assert_eq!(tree.root_at(size as u64).unwrap(), root_over(&leaves[..size]), "{size}");
        }
    }
}
