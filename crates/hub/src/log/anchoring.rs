//! How well the leaves of a log are anchored: signed by their owner, and confirmed by the logs of other Member States.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::input::Anchoring;
use cresset_protocol::ids::{Country, LeafIndex, LogId};
use cresset_protocol::log::writer::Head;
use cresset_provenance::logs::tree::LogTree;
use cresset_provenance::{Store, StoreError};

use crate::membership::MembershipSnapshot;

/// With fewer other Member States, a majority says no more than a single confirmation. The auditor counts in the same way.
const MAJORITY_STATES_MIN: usize = 3;

crate::states! {
    /// A leaf's anchoring level, as reported to clients.
    AnchoringLevel {
        /// Not signed yet.
        Pending = "pending",
        /// Signed by its owner only.
        Signed = "signed",
        /// Another Member State confirms it.
        Confirmed = "confirmed",
        /// After a fork, and so not trusted.
        Held = "held",
    }
}

/// The confirmations of one log at one moment.
#[derive(Clone, Debug)]
pub struct LogConfirmations {
    /// Active Member States other than the owner's.
    pub others: usize,
    /// The largest log size that each other Member State has confirmed in a HEADS leaf.
    confirmed: BTreeMap<Country, u64>,
    signed: u64,
    frozen_at: Option<u64>,
}

impl LogConfirmations {
    /// Reads the confirmations of one log.
    pub fn load(store: &Store, membership: &MembershipSnapshot, log: &LogId) -> Result<Self, StoreError> {
        let owner = membership.roster.hub_by_log(log).map(|hub| hub.country);
        let other_states: BTreeSet<Country> =
            membership.active_hubs().iter().map(|hub| hub.country).filter(|country| Some(*country) != owner).collect();

        let tree = store.logs.tree(log)?;
        let mut confirmed = BTreeMap::new();
        for (hub, observation) in store.logs.observations(log)? {
            let Some(witness) = membership.roster.hub(&hub) else { continue };
            let is_confirmation = other_states.contains(&witness.country) && observation.confirmed_by.is_some();

            // It counts only if its tree head matches this hub's copy of the log.
            if is_confirmation && matches_local_copy(&tree, &observation.head) {
                let size = confirmed.entry(witness.country).or_insert(0);
                *size = observation.head.size.0.max(*size);
            }
        }

        Ok(Self {
            others: other_states.len(),
            confirmed,
            signed: store.logs.head(log)?.map_or(0, |head| head.head.size.0),
            frozen_at: store.logs.frozen_at(log)?.map(|size| size.0),
        })
    }

    /// Other Member States that confirm a leaf.
    pub fn countries_confirming_leaf(&self, index: LeafIndex) -> impl Iterator<Item = Country> {
        self.confirmed.iter().filter(move |(_, size)| **size > index.0).map(|(country, _)| *country)
    }

    /// How many of the other Member States are a majority for an audit; `None` if there are fewer than two.
    pub fn majority_threshold(&self) -> Option<usize> {
        (self.others > 1).then_some(self.others / 2 + 1)
    }

    /// The largest log size that at least `states` Member States confirm. Leaves after a fork do not count.
    pub fn size_confirmed_by(&self, states: usize) -> u64 {
        let mut sizes: Vec<u64> = self.confirmed.values().copied().collect();
        sizes.sort_unstable_by_key(|size| std::cmp::Reverse(*size));
        let size = sizes.get(states.saturating_sub(1)).copied().unwrap_or(0);
        self.frozen_at.map_or(size, |frozen| size.min(frozen))
    }

    /// The anchoring level of a leaf, as reported to clients.
    pub fn client_facing_anchoring_level(&self, index: LeafIndex) -> AnchoringLevel {
        match self.anchoring_level(index) {
            None => AnchoringLevel::Held,
            Some(Anchoring::Pending) => AnchoringLevel::Pending,
            Some(Anchoring::Signed) => AnchoringLevel::Signed,
            Some(Anchoring::Any | Anchoring::Majority | Anchoring::Full) => AnchoringLevel::Confirmed,
        }
    }

    /// How widely other hubs have witnessed a leaf; `None` if it comes after a fork in the log.
    pub fn anchoring_level(&self, index: LeafIndex) -> Option<Anchoring> {
        if self.frozen_at.is_some_and(|size| index.0 >= size) {
            return None;
        }
        Some(match self.countries_confirming_leaf(index).count() {
            0 if self.signed > index.0 => Anchoring::Signed,
            0 => Anchoring::Pending,
            _ if self.others < MAJORITY_STATES_MIN => Anchoring::Any,
            votes if 3 * votes > 2 * self.others => Anchoring::Full,
            votes if 2 * votes > self.others => Anchoring::Majority,
            _ => Anchoring::Any,
        })
    }
}

fn matches_local_copy(tree: &LogTree<'_>, head: &Head) -> bool {
    head.size <= tree.size() && tree.frontier_at(head.size).is_ok_and(|frontier| frontier.root() == head.root)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_follows_the_states_that_confirm_a_leaf() {
        let sizes = [("EE", 1), ("FI", 2), ("FR", 2), ("LU", 3), ("NL", 3)];
        let confirmed = sizes.into_iter().map(|(country, size)| (Country::parse(country).unwrap(), size)).collect();
        let log = LogConfirmations { others: 6, confirmed, signed: 4, frozen_at: Some(5) };
        let levels: Vec<_> = (0..6).map(|index| log.anchoring_level(LeafIndex(index))).collect();
        let expected = [Anchoring::Full, Anchoring::Majority, Anchoring::Any, Anchoring::Signed, Anchoring::Pending];
        assert_eq!(levels, expected.map(Some).into_iter().chain([None]).collect::<Vec<_>>());
        assert_eq!(
            (log.majority_threshold(), [1, 4, 6].map(|states| log.size_confirmed_by(states))),
            (Some(4), [3, 2, 0])
        );
        assert_eq!(LogConfirmations { others: 2, ..log }.anchoring_level(LeafIndex(2)), Some(Anchoring::Any));
    }
}
