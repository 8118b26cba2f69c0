//! Counts the Member States' confirmations of a log, each leaf under the roster of its time or a later one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{RosterVersion, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use minicbor::{Decode, Encode};

use crate::demand::QuorumFraction;

/// For each country, the largest size of a log that any of its hubs has confirmed.
pub(crate) type StateVotes = BTreeMap<String, u64>;

/// How far a log had grown under each roster. The watcher stores it.
#[derive(Clone, Default, Encode, Decode)]
pub(crate) struct RosterSpans {
    #[n(0)]
    sizes: BTreeMap<RosterVersion, u64>,
}

impl RosterSpans {
    /// Assigns the log's next leaf to the newest of the rosters `in_force` that was issued before it.
    pub(crate) fn record_leaf(&mut self, in_force: &[&Arc<VerifiedRoster>], index: u64, time: UnixSeconds) {
        let roster = in_force.iter().rfind(|roster| roster.body().issued < time);
        let version = roster.map(|roster| roster.version()).unwrap_or_default();

        // A backdated leaf must not bring back the votes of hubs that were removed.
        let reached = self.sizes.keys().next_back().copied().unwrap_or_default();
        self.sizes.insert(version.max(reached), index + 1);
    }

    /// The largest size that `fraction` of the states other than `owner` confirm.
    pub(crate) fn find_confirmed_size(
        &self,
        chain: &RosterChain,
        owner: Option<&str>,
        votes: &StateVotes,
        fraction: QuorumFraction,
    ) -> u64 {
        let newest = chain.effective().version();
        let under = |roster: &Arc<VerifiedRoster>| {
            let size = find_size_with_quorum(&list_other_active_states(roster, owner), votes, fraction);
            if roster.version() == newest { size } else { size.min(self.size_at_end_of(roster.version())) }
        };
        chain.in_force().into_iter().map(under).max().unwrap_or(0)
    }

    fn size_at_end_of(&self, version: RosterVersion) -> u64 {
        self.sizes.range(..=version).next_back().map_or(0, |(_, size)| *size)
    }
}

/// The countries with an active hub in `roster`, except `owner`.
pub(crate) fn list_other_active_states(roster: &VerifiedRoster, owner: Option<&str>) -> BTreeSet<String> {
    let active = roster.active_hubs().map(|hub| hub.country.to_string());
    active.filter(|country| Some(country.as_str()) != owner).collect()
}

/// A vote also covers all smaller sizes. So if n votes are needed, the n-th largest is the confirmed size.
fn find_size_with_quorum(states: &BTreeSet<String>, votes: &StateVotes, fraction: QuorumFraction) -> u64 {
    let mut sizes: Vec<u64> = states.iter().filter_map(|state| votes.get(state).copied()).collect();
    sizes.sort_unstable_by(|a, b| b.cmp(a));
    fraction.needed(states.len()).and_then(|needed| sizes.get(needed - 1)).copied().unwrap_or(0)
}
