//! Computes how much of a log other hubs have confirmed (signed its root hash), and whether that meets the auditor's requirement.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::log::bundle::{LogPaths, decode_leaves, leaf_bundles};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::tile::TILE_WIDTH;
use cresset_protocol::membership::chain::RosterChain;
use serde::Serialize;

use crate::demand::{ConfirmationRequirement, QuorumFraction, WitnessPolicy};
use crate::log::{LogReplay, ReplaysByLog};
use crate::quorum::{StateVotes, list_other_active_states};
use crate::replicas::Replica;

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
    match demand {
        ConfirmationRequirement::Fraction(fraction) => tally_member_state_confirmations(log, all, chain, *fraction),
        ConfirmationRequirement::Policy(policy) => tally_policy_witness_confirmations(log, all, chain, policy),
    }
}

/// Returns the time up to which a log is confirmed: one second before the earliest unconfirmed leaf other than HEADS, or else the
/// time of the last leaf. `None` if no leaf is confirmed. Reads the leaves again, so that a replay need not store their times.
pub(crate) fn find_confirmed_time(replica: &Replica<'_>, confirmed_size: u64) -> Option<u64> {
    let paths = LogPaths(replica.listed.log);
    let size = replica.listed.size;
    let last_confirmed = confirmed_size.min(size.0).checked_sub(1)?;

    let mut earliest = None::<u64>;
    let mut last = None;
    for (number, width) in leaf_bundles(size).filter(|(number, _)| *number >= last_confirmed / TILE_WIDTH) {
        let leaves = decode_leaves(&replica.bundle.require(&paths.leaves(number, width)).ok()?).ok()?;
        for (index, leaf) in (number * TILE_WIDTH..).zip(&leaves) {
            let time = leaf.time.0;
            if index > last_confirmed && leaf.kind != LeafKind::Heads {
                earliest = Some(earliest.map_or(time, |earliest| earliest.min(time)));
            }
            last = Some(time);
        }
    }

    earliest.map(|time| time.saturating_sub(1)).or(last)
}

/// Counts the confirmations of `log`, with one vote for each other Member State.
fn tally_member_state_confirmations(
    log: &LogReplay,
    replays: &ReplaysByLog,
    chain: Option<&RosterChain>,
    fraction: QuorumFraction,
) -> ConfirmationTally {
    let votes = collect_state_votes(log, replays);
    let spans = &log.records.roster_spans;
    let confirmed_size = chain.map_or(0, |chain| spans.find_confirmed_size(chain, country_of(log), &votes, fraction));

    let of = count_other_active_states(log, chain);
    let demand = fraction.name().to_owned();
    ConfirmationTally { demand, votes: to_vote_list(votes), of, needed: fraction.needed(of), confirmed_size }
}

/// Collects the votes for `log` of all other states, including former members.
fn collect_state_votes(log: &LogReplay, replays: &ReplaysByLog) -> StateVotes {
    let mut votes = StateVotes::new();
    for other in replays.values().filter(|other| country_of(other) != country_of(log)) {
        let Some(country) = country_of(other) else { continue };
        let Some(&size) = other.records.confirmed.get(&log.listed.log) else { continue };
        let vote = votes.entry(country.to_owned()).or_default();
        *vote = size.max(*vote);
    }
    votes
}

/// Returns the log sizes that were voted for, largest first.
fn list_sizes_descending(votes: &BTreeMap<String, u64>) -> Vec<u64> {
    let mut sizes: Vec<u64> = votes.values().copied().collect();
    sizes.sort_unstable_by(|a, b| b.cmp(a));
    sizes
}

/// Computes how many entries of `log` enough witnesses have confirmed. A witness is another hub that has vouched
/// for the log's content, and the auditor's policy file says which combinations of them suffice. For example, if
/// any two suffice and three have confirmed 90, 70 and 40 entries, the result is 70.
fn tally_policy_witness_confirmations(
    log: &LogReplay,
    replays: &ReplaysByLog,
    chain: Option<&RosterChain>,
    policy: &WitnessPolicy,
) -> ConfirmationTally {
    // Each witness votes for the number of log entries that it has confirmed.
    let votes = collect_witness_votes(log, replays, policy);

    // A policy that is satisfied by nobody at all accepts the whole log.
    let needs_no_witness = policy.is_quorum(&BTreeSet::new());
    let confirmed_size = if needs_no_witness {
        log.listed.size.0
    } else {
        // A vote also covers all smaller sizes, so take the largest size that has a quorum.
        list_sizes_descending(&votes)
            .into_iter()
            .find(|size| has_witness_quorum_at_size(*size, &votes, policy))
            .unwrap_or(0)
    };

    // The report shows how many other Member States there are. It shows no number of votes needed, since a policy
    // file can ask for particular witnesses.
    let state_count = count_other_active_states(log, chain);
    ConfirmationTally {
        demand: "policy file".to_owned(),
        votes: to_vote_list(votes),
        of: state_count,
        needed: None,
        confirmed_size,
    }
}

/// Returns, for each witness of `policy`, the largest size of `log` that it confirmed.
fn collect_witness_votes(log: &LogReplay, replays: &ReplaysByLog, policy: &WitnessPolicy) -> BTreeMap<String, u64> {
    let mut votes: BTreeMap<String, u64> = BTreeMap::new();
    for other in replays.values().filter(|other| other.listed.log != log.listed.log) {
        let Some(witness) = policy.witness_of(other.listed.origin.as_str(), &other.keys) else { continue };
        let Some(&size) = other.records.confirmed.get(&log.listed.log) else { continue };
        let vote = votes.entry(witness.to_owned()).or_default();
        *vote = size.max(*vote);
    }
    votes
}

/// Whether the witnesses that confirmed at least `size` leaves form a quorum.
fn has_witness_quorum_at_size(size: u64, votes: &BTreeMap<String, u64>, policy: &WitnessPolicy) -> bool {
    let witnesses: BTreeSet<&str> =
        votes.iter().filter(|(_, voted_size)| **voted_size >= size).map(|(name, _)| name.as_str()).collect();
    policy.is_quorum(&witnesses)
}

fn count_other_active_states(log: &LogReplay, chain: Option<&RosterChain>) -> usize {
    chain.map_or(0, |chain| list_other_active_states(&chain.current(), country_of(log)).len())
}

fn country_of(log: &LogReplay) -> Option<&str> {
    log.owner.as_ref().map(|owner| owner.country.as_str())
}

fn to_vote_list(votes: BTreeMap<String, u64>) -> Vec<ConfirmationVote> {
    votes.into_iter().map(|(by, size)| ConfirmationVote { by, size }).collect()
}
