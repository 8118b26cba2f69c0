//! Every leaf and head that a log has released. All simulated hubs share it, so a mirror is only a branch and a size.
//!
//! An honest log has one branch. A second one begins where a hub released a leaf that contradicts an earlier one.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::ids::{LeafIndex, NodeHash, TreeSize};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::merkle::{Frontier, MemoryTree, NodeSource};
use cresset_protocol::log::package::Package;

/// Index of one history of a log. Only a forked log has more than one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BranchNo(u8);

/// A signed head with its note.
#[derive(Clone, Debug)]
pub(super) struct ReleasedHead {
    pub(super) signed: SignedCheckpoint,
    pub(super) note: String,
}

/// The histories of one log.
#[derive(Default)]
pub(super) struct Archive {
    branches: Vec<Branch>,
}

#[derive(Default)]
struct Branch {
    entries: Vec<Arc<Entry>>,
    tree: MemoryTree,
    heads: BTreeMap<u64, Arc<ReleasedHead>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ArchiveUpdate {
    pub(super) branch: BranchNo,
    /// Whether the head contradicts an earlier release.
    pub(super) forks: bool,
}

impl Archive {
    /// Adds entries that a simulated hub has made public, from the index `first` on, to the simulator's record of
    /// its log, with the signed `head` that covers them. An honest log has one history (branch). The entries extend
    /// the branch `continued`, unless one contradicts it and so begins a new branch. Returns the branch that they
    /// end on, and whether the log forked.
    pub(super) fn add_released_leaves(
        &mut self,
        continued: BranchNo,
        first: LeafIndex,
        entries: &[Arc<Entry>],
        head: ReleasedHead,
    ) -> ArchiveUpdate {
        if self.branches.is_empty() {
            self.branches.push(Branch::default());
        }

        let mut branch = continued;
        let mut forks = false;
        for (index, entry) in (first.0 as usize..).zip(entries) {
            let history = &mut self.branches[usize::from(branch.0)];
            match history.entries.get(index) {
                // Already known: after a restart, a hub releases its last batch again.
                Some(released) if released.leaf == entry.leaf => {}

                // The usual case: a new entry at the end.
                None => history.append(entry.clone()),
                Some(_) => {
                    // Another leaf was released at this index, so the log forks here.
                    branch = self.fork_branch(branch, index, entry.clone());
                    forks = true;
                }
            }
        }

        // File the head under the log size that it signs.
        let history = &mut self.branches[usize::from(branch.0)];
        history.heads.insert(head.signed.checkpoint.size.0, Arc::new(head));
        ArchiveUpdate { branch, forks }
    }

    /// Adds a branch that shares the first `index` leaves of `parent` and continues with `entry`.
    fn fork_branch(&mut self, parent: BranchNo, index: usize, entry: Arc<Entry>) -> BranchNo {
        let mut fork = self.branches[usize::from(parent.0)].clone_prefix(index);
        fork.append(entry);
        self.branches.push(fork);
        BranchNo(self.branches.len() as u8 - 1)
    }

    /// The branch on which these entries follow `first` leaves of `on`, if any was ever released.
    pub(super) fn find_branch_containing_entries<'e>(
        &self,
        on: BranchNo,
        first: LeafIndex,
        entries: impl Iterator<Item = &'e Entry> + Clone,
    ) -> Option<BranchNo> {
        let here = self.branches.get(usize::from(on.0))?;
        if here.holds_entries_at(first, entries.clone()) {
            return Some(on);
        }

        let before = here.compute_frontier_at(first.0);
        let elsewhere = |branch: &Branch| {
            branch.holds_entries_at(first, entries.clone()) && branch.compute_frontier_at(first.0) == before
        };
        self.branches.iter().position(elsewhere).map(|at| BranchNo(at as u8))
    }

    pub(super) fn size(&self, branch: BranchNo) -> u64 {
        self.branches.get(usize::from(branch.0)).map_or(0, |branch| branch.entries.len() as u64)
    }

    /// Compact range over the first leaves of a branch.
    pub(super) fn compute_frontier(&self, branch: BranchNo, size: u64) -> Frontier {
        self.branches.get(usize::from(branch.0)).map_or_else(Frontier::new, |branch| branch.compute_frontier_at(size))
    }

    pub(super) fn find_released_head(&self, branch: BranchNo, size: u64) -> Option<Arc<ReleasedHead>> {
        self.branches.get(usize::from(branch.0))?.heads.get(&size).cloned()
    }

    pub(super) fn entries(&self, branch: BranchNo) -> &[Arc<Entry>] {
        self.branches.get(usize::from(branch.0)).map_or(&[], |branch| &branch.entries)
    }

    /// Root over the first leaves of a branch.
    pub(super) fn root(&self, branch: BranchNo, size: u64) -> Option<NodeHash> {
        let held = self.branches.get(usize::from(branch.0)).filter(|held| held.entries.len() as u64 >= size)?;
        let released = held.heads.get(&size).map(|head| head.signed.checkpoint.root);
        released.or_else(|| Some(held.compute_frontier_at(size).root()))
    }

    pub(super) fn node(&self, branch: BranchNo, level: u8, index: u64) -> Option<NodeHash> {
        self.branches.get(usize::from(branch.0))?.tree.node(level, index)
    }

    /// Packages of a range under a head of the given size.
    pub(super) fn encode_packages(
        &self,
        branch: BranchNo,
        range: std::ops::Range<u64>,
        head: TreeSize,
    ) -> Vec<Vec<u8>> {
        let Some(branch) = self.branches.get(usize::from(branch.0)) else { return Vec::new() };
        let mut out = Vec::new();
        let mut at = range.start;
        while at < range.end.min(head.0) {
            let end = Package::end_after(LeafIndex(at), head).min(range.end);
            let entries = branch.entries[at as usize..end as usize].iter().map(|entry| entry.as_ref().clone());
            let package =
                Package::pack(LeafIndex(at), entries.collect(), head, &branch.tree).expect("the range is held");
            at += package.entries.len() as u64;
            out.push(package.to_bytes());
        }
        out
    }
}

impl Branch {
    fn append(&mut self, entry: Arc<Entry>) {
        self.tree.append(entry.leaf.hash());
        self.entries.push(entry);
    }

    /// Whether the leaves from index `first` on begin with those of `entries`.
    fn holds_entries_at<'e>(&self, first: LeafIndex, mut entries: impl Iterator<Item = &'e Entry>) -> bool {
        let mut held = self.entries.get(first.0 as usize..).unwrap_or_default().iter();
        entries.all(|entry| held.next().is_some_and(|there| there.leaf == entry.leaf))
    }

    fn clone_prefix(&self, size: usize) -> Self {
        let mut out = Self::default();
        self.entries[..size].iter().for_each(|entry| out.append(entry.clone()));
        out.heads = self.heads.range(..=size as u64).map(|(size, head)| (*size, head.clone())).collect();
        out
    }

    fn compute_frontier_at(&self, size: u64) -> Frontier {
        let levels = (0..u64::BITS as u8).rev().filter(|level| size >> level & 1 == 1);
        // The perfect subtree of a set bit begins where the higher bits end.
        let hash = |level: u8| self.tree.node(level, (size >> level) - 1).unwrap_or(NodeHash([0; 32]));
        Frontier::from_parts(TreeSize(size), levels.map(hash).collect()).expect("one hash for each bit")
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{Binding, Commitment, UnixSeconds};
    use cresset_protocol::log::checkpoint::Checkpoint;
    use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};

    use super::super::founding::HubNo;
    use super::super::signature::sign_checkpoint;
    use super::*;

    fn entry(number: u8) -> Arc<Entry> {
        let commitment = Commitment([number; 32]);
        let binding = Binding([0; 32]);
        let kind = LeafKind::Private;
        let flags = LeafFlags::default();
        Arc::new(Entry::bare(Leaf { kind, flags, time: UnixSeconds(1), commitment, binding }))
    }

    fn head(leaves: &[Arc<Entry>]) -> ReleasedHead {
        let mut frontier = Frontier::new();
        leaves.iter().for_each(|entry| frontier.append(entry.leaf.hash()));
        let hub = HubNo(0);
        let checkpoint = Checkpoint { origin: hub.origin(), size: frontier.size(), root: frontier.root() };
        let signed = sign_checkpoint(&hub.derive_log_keys(), checkpoint, UnixSeconds(1));
        ReleasedHead { note: signed.to_note(&hub.derive_log_keys()), signed }
    }

    #[test]
    fn a_contradicting_leaf_begins_a_branch_and_a_repetition_does_not() {
        let one: Vec<_> = (0..5).map(entry).collect();
        let other: Vec<_> = [0, 1, 2, 13, 14].into_iter().map(entry).collect();
        let mut archive = Archive::default();
        let main = BranchNo::default();
        assert!(!archive.add_released_leaves(main, LeafIndex(0), &one, head(&one)).forks);
        assert!(!archive.add_released_leaves(main, LeafIndex(3), &one[3..], head(&one)).forks);
        let fork = archive.add_released_leaves(main, LeafIndex(3), &other[3..], head(&other));
        assert!(fork.forks && fork.branch != main);
        assert_eq!(archive.compute_frontier(fork.branch, 5).root(), head(&other).signed.checkpoint.root);
        assert_eq!(archive.compute_frontier(fork.branch, 3), archive.compute_frontier(main, 3));
        let entries = || other[3..].iter().map(Arc::as_ref);
        assert_eq!(archive.find_branch_containing_entries(main, LeafIndex(3), entries()), Some(fork.branch));
        assert_eq!(archive.find_branch_containing_entries(main, LeafIndex(4), entries()), None);
    }
}
