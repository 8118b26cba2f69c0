//! Compares the copies of each log across all bundles, and selects the primary and the longest one.

use std::collections::BTreeMap;

use cresset_protocol::ids::LogId;
use cresset_protocol::log::bundle::{BundledLog, LogPaths, decode_leaves, leaf_bundles};
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::tile::TILE_WIDTH;

use crate::bundle::Bundle;
use crate::context::{ReplayAccumulator, ReplayContext};
use crate::log::{LogReplay, ReplaysByLog};
use crate::tiles::ReplayedTree;
use crate::verdict::Verdict;

/// The copy of one log in one audit bundle.
#[derive(Clone, Copy)]
pub(crate) struct Replica<'b> {
    pub(crate) bundle: &'b Bundle<'b>,
    pub(crate) listed: &'b BundledLog,
}

impl<'b> Replica<'b> {
    fn open_tree(&self) -> ReplayedTree<'b> {
        ReplayedTree::new(self.bundle, self.listed.log, self.listed.size)
    }

    /// Calls `visit` with each leaf from index `first` on. `None` on a read error, which the replica's replay reports.
    pub(crate) fn visit_leaves_from(&self, first: u64, mut visit: impl FnMut(u64, Leaf)) -> Option<()> {
        let paths = LogPaths(self.listed.log);
        for (number, width) in
            leaf_bundles(self.listed.size).filter(|(number, width)| number * TILE_WIDTH + width > first)
        {
            let leaves = decode_leaves(&self.bundle.require(&paths.leaves(number, width)).ok()?).ok()?;
            for (index, leaf) in (number * TILE_WIDTH..).zip(leaves).filter(|(index, _)| *index >= first) {
                visit(index, leaf);
            }
        }

        Some(())
    }

    /// Ranks the copy in the log owner's bundle highest, because it has the private records. Other copies rank by size.
    fn preference_sort_key(&self) -> (bool, u64) {
        (self.listed.own && self.bundle.has_audit_parts(&self.listed.log), self.listed.size.0)
    }
}

/// The replicas of each log, with the primary one first.
pub(crate) struct Replicas<'b>(BTreeMap<LogId, Vec<Replica<'b>>>);

impl<'b> Replicas<'b> {
    pub(crate) fn from_bundles(bundles: &'b [Bundle<'b>]) -> Self {
        let mut logs: BTreeMap<LogId, Vec<Replica<'b>>> = BTreeMap::new();
        for bundle in bundles {
            for listed in &bundle.manifest().logs {
                logs.entry(listed.log).or_default().push(Replica { bundle, listed });
            }
        }
        logs.values_mut()
            .for_each(|replicas| replicas.sort_by_key(|replica| std::cmp::Reverse(replica.preference_sort_key())));
        Self(logs)
    }

    /// The primary replica of every log, sorted by log id.
    pub(crate) fn primaries(&self) -> impl Iterator<Item = &Replica<'b>> {
        self.0.values().filter_map(|replicas| replicas.first())
    }

    pub(crate) fn find_longest_replica(&self, log: &LogId) -> Option<&Replica<'b>> {
        self.0.get(log)?.iter().max_by_key(|replica| replica.listed.size)
    }

    pub(crate) fn open_longest_trees(&self) -> BTreeMap<LogId, ReplayedTree<'b>> {
        self.0.keys().filter_map(|log| Some((*log, self.find_longest_replica(log)?.open_tree()))).collect()
    }

    /// Replays every replica. Returns the result for each primary, merged with newer confirmations from the other replicas.
    pub(crate) fn replay_all(&self, cx: &ReplayContext<'b>, accumulator: &mut ReplayAccumulator) -> ReplaysByLog {
        let mut replays = BTreeMap::new();
        for (log, replicas) in &self.0 {
            let Some((primary, others)) = replicas.split_first() else { continue };
            let mut merged = replay_replica(cx, primary, accumulator);

            for other in others {
                let replay = replay_replica_keeping_only_findings(cx, other, accumulator);
                if let (Some(merged), Some(replay)) = (&mut merged, replay) {
                    // Add the confirmations in another hub's copy, which may be longer than the owner's export.
                    merge_largest_sizes(&mut merged.records.confirmed, replay.records.confirmed);
                    merge_largest_sizes(&mut merged.named_anywhere, replay.named_anywhere);
                    merged.newest_anywhere = merged.newest_anywhere.max(replay.newest);
                }
            }

            if let Some(replay) = merged {
                replays.insert(*log, replay);
            }
        }
        replays
    }
}

/// Replays a further copy of a log. Keeps its findings, but not its journeys and statements, which would be duplicates.
fn replay_replica_keeping_only_findings<'b>(
    cx: &ReplayContext<'b>,
    replica: &Replica<'b>,
    accumulator: &mut ReplayAccumulator,
) -> Option<LogReplay> {
    let findings = std::mem::take(&mut accumulator.findings);
    let mut scratch = ReplayAccumulator { findings, ..ReplayAccumulator::default() };
    let replay = replay_replica(cx, replica, &mut scratch);
    accumulator.findings = scratch.findings;
    replay
}

fn replay_replica<'b>(
    cx: &ReplayContext<'b>,
    replica: &Replica<'b>,
    accumulator: &mut ReplayAccumulator,
) -> Option<LogReplay> {
    let BundledLog { log, size, .. } = replica.listed;
    let replay = crate::log::replay_log(cx, replica.bundle, replica.listed, accumulator)?;
    // Tiles that are missing from the longest replica are reported separately.
    if cx.trees.get(log).and_then(|tree| tree.root_at(*size)).is_some_and(|root| root != replay.root) {
        let message = format!("two bundles have different roots of this log at size {size}, both signed");
        accumulator.findings.of_log(Verdict::Diverged, log, message);
    }
    Some(replay)
}

fn merge_largest_sizes(sizes: &mut BTreeMap<LogId, u64>, others: BTreeMap<LogId, u64>) {
    for (log, size) in others {
        let known = sizes.entry(log).or_default();
        *known = size.max(*known);
    }
}
