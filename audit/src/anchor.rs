//! Compares the copies of each log across all bundles: which is the primary and the longest one, how much of the log
//! other hubs have confirmed (signed its root hash), and whether that meets the auditor's demand.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::LogId;
use cresset_protocol::log::bundle::{BundledLog, LogPaths, decode_leaves, leaf_bundles};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::tile::TILE_WIDTH;
use cresset_protocol::membership::chain::RosterChain;
use serde::Serialize;

use crate::bundle::Bundle;
use crate::context::{ReplayAccumulator, ReplayContext};
use crate::demand::{ConfirmationRequirement, WitnessPolicy, list_other_active_states};
use crate::log::{LogReplay, ReplaysByLog};
use crate::tiles::ReplayedTree;
use crate::verdict::Verdict;

/// Who has confirmed a log, up to which size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfirmationTally {
    /// The name of the confirmation requirement, such as `majority`.
    pub demand: String,
    /// The votes of the Member States, or of the policy file's witnesses, sorted by name.
    pub votes: Vec<ConfirmationVote>,
    /// The number of other Member States with an active hub in the newest roster.
    pub of: usize,
    /// Votes needed under that roster; none if there are too few Member States for a quorum, or a policy file decides.
    pub needed: Option<usize>,
    /// The largest log size that has the required confirmations.
    pub confirmed_size: u64,
}

/// The confirmation of a log by one Member State or witness.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfirmationVote {
    /// Country code, or name of a witness.
    pub by: String,
    /// The largest log size whose root hash the voter signed.
    pub size: u64,
}

/// Computes the confirmations of `log` from other hubs' HEADS leaves, which record the log sizes and roots that they saw.
pub(crate) fn tally_log_confirmations(
    log: &LogReplay,
    all: &ReplaysByLog,
    chain: Option<&RosterChain>,
    demand: &ConfirmationRequirement,
) -> ConfirmationTally {
    let country = country_of(log);
    let of = chain.map_or(0, |chain| list_other_active_states(&chain.current(), country).len());

    let (demand, needed, confirmed_size, votes) = match demand {
        ConfirmationRequirement::Fraction(fraction) => {
            // Each other state has one vote, also if it has left since.
            let votes = collect_votes(log, all, |other| country_of(other).filter(|state| Some(*state) != country));
            let spans = &log.records.roster_spans;
            let size = chain.map_or(0, |chain| spans.find_confirmed_size(chain, country, &votes, *fraction));
            (fraction.name(), fraction.needed(of), size, votes)
        }
        // A policy file can ask for particular witnesses, so no number of votes is needed.
        ConfirmationRequirement::Policy(policy) => {
            let votes = collect_votes(log, all, |other| {
                policy
                    .witness_of(other.listed.origin.as_str(), &other.keys)
                    .filter(|_| other.listed.log != log.listed.log)
            });
            ("policy file", None, find_size_with_witness_quorum(log, &votes, policy), votes)
        }
    };

    let votes = votes.into_iter().map(|(by, size)| ConfirmationVote { by, size }).collect();
    ConfirmationTally { demand: demand.to_owned(), votes, of, needed, confirmed_size }
}

/// Returns the time up to which a log is confirmed: one second before the earliest unconfirmed leaf other than HEADS, or else the
/// time of the last leaf. `None` if no leaf is confirmed. Reads the leaves again, so that a replay need not store their times.
pub(crate) fn find_confirmed_time(replica: &Replica<'_>, confirmed_size: u64) -> Option<u64> {
    let last_confirmed = confirmed_size.min(replica.listed.size.0).checked_sub(1)?;

    let mut earliest = None::<u64>;
    let mut last = None;
    replica.visit_leaves_from(last_confirmed, |index, leaf| {
        let time = leaf.time.0;
        if index > last_confirmed && leaf.kind != LeafKind::Heads {
            earliest = Some(earliest.map_or(time, |earliest| earliest.min(time)));
        }
        last = Some(time);
    })?;

    earliest.map(|time| time.saturating_sub(1)).or(last)
}

/// Returns the largest size of `log` that each voter confirmed. `voter` says whose vote another log casts, if anybody's.
fn collect_votes<'r>(
    log: &LogReplay,
    replays: &'r ReplaysByLog,
    voter: impl Fn(&'r LogReplay) -> Option<&'r str>,
) -> BTreeMap<String, u64> {
    let mut votes = BTreeMap::<String, u64>::new();
    for other in replays.values() {
        let Some(name) = voter(other) else { continue };
        let Some(&size) = other.records.confirmed.get(&log.listed.log) else { continue };
        let vote = votes.entry(name.to_owned()).or_default();
        *vote = size.max(*vote);
    }

    votes
}

/// A vote also covers all smaller sizes. If any two witnesses suffice, and three confirm 90, 70 and 40 leaves, the result is 70.
fn find_size_with_witness_quorum(log: &LogReplay, votes: &BTreeMap<String, u64>, policy: &WitnessPolicy) -> u64 {
    // A policy that needs no witness accepts the whole log.
    if policy.is_quorum(&BTreeSet::new()) {
        return log.listed.size.0;
    }

    let has_quorum = |size: &u64| {
        let witnesses = votes.iter().filter(|(_, voted)| *voted >= size).map(|(name, _)| name.as_str());
        policy.is_quorum(&witnesses.collect())
    };
    votes.values().copied().filter(has_quorum).max().unwrap_or(0)
}

fn country_of(log: &LogReplay) -> Option<&str> {
    log.owner.as_ref().map(|owner| owner.country.as_str())
}

/// The copy of one log in one audit bundle.
#[derive(Clone, Copy)]
pub(crate) struct Replica<'b> {
    pub(crate) bundle: &'b Bundle<'b>,
    pub(crate) listed: &'b BundledLog,
}

impl<'b> Replica<'b> {
    pub(crate) fn open_tree(&self) -> ReplayedTree<'b> {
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
