//! Computes how much of a log other hubs have confirmed (signed its root hash), and whether that meets the auditor's requirement.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::membership::chain::RosterChain;
use serde::Serialize;

use crate::demand::{ConfirmationRequirement, WitnessPolicy};
use crate::log::{LogReplay, ReplaysByLog};
use crate::quorum::list_other_active_states;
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
