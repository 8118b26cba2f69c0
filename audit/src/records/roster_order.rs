//! Checks that a hub does not base a release decision on an old roster after it has logged a newer one.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;

/// How many periodic HEADS leaves may be logged while a RELEASE is still queued. This bounds how far a release can be backdated.
const OVERTAKING_HEADS_MAX: u64 = 3;

/// Tracks where a log first referred to each roster version.
pub(super) struct RosterOrder {
    /// Digests of the rosters in force. Excludes conflicting rosters, because a hub rightly reverts to the version before them.
    in_force: BTreeSet<RosterDigest>,
    first_named: BTreeMap<RosterVersion, RosterMention>,
    heads: u64,
}

struct RosterMention {
    index: u64,
    time: UnixSeconds,
    heads_before: u64,
}

impl RosterOrder {
    pub(super) fn new(chain: Option<&RosterChain>) -> Self {
        let in_force = chain.iter().flat_map(|chain| chain.in_force()).map(|roster| roster.digest()).collect();
        Self { in_force, first_named: BTreeMap::new(), heads: 0 }
    }

    /// Records that the leaf at `index` refers to a roster.
    pub(super) fn record_reference(
        &mut self,
        version: RosterVersion,
        digest: RosterDigest,
        index: u64,
        time: UnixSeconds,
    ) {
        let is_newer = self.first_named.last_key_value().is_none_or(|(newest, _)| version > *newest);
        if is_newer && self.in_force.contains(&digest) {
            self.first_named.insert(version, RosterMention { index, time, heads_before: self.heads });
        }
    }

    /// Returns the newest roster version that the log referred to before `time`.
    pub(super) fn newest_version_before(&self, time: UnixSeconds) -> RosterVersion {
        let named = self.first_named.iter().rfind(|(_, named)| named.time < time);
        named.map_or_default(|(version, _)| *version)
    }

    pub(super) fn record_heads_leaf(&mut self) {
        self.heads += 1;
    }

    /// Returns an error message if a RELEASE used an outdated roster. A RELEASE queued before the roster changed is accepted.
    pub(super) fn describe_outdated_roster_use(&self, version: RosterVersion, time: UnixSeconds) -> Option<String> {
        let (newer, named) = self.first_named.range(version..).find(|(newer, _)| **newer > version)?;
        let was_queued = time <= named.time && self.heads - named.heads_before <= OVERTAKING_HEADS_MAX;
        if was_queued {
            return None;
        }

        let index = named.index;
        Some(format!("decided under roster version {version}, although leaf {index} already names version {newer}"))
    }
}
