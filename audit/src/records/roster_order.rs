//! A hub must not decide under a roster that its own log has already left behind.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;

/// HEADS leaves that may overtake a RELEASE in the writer's queue. Bounds what back-dating a leaf can gain.
const OVERTAKING_HEADS_MAX: u64 = 3;

/// Where a log first named each roster version.
pub(super) struct RosterOrder {
    /// Conflicting rosters are left out: a hub that learns of a conflict rightly returns to the version before.
    in_force: BTreeSet<RosterDigest>,
    first_named: BTreeMap<RosterVersion, Named>,
    heads: u64,
}

struct Named {
    index: u64,
    time: UnixSeconds,
    heads_before: u64,
}

impl RosterOrder {
    pub(super) fn new(chain: Option<&RosterChain>) -> Self {
        let in_force = chain.iter().flat_map(|chain| chain.in_force()).map(|roster| roster.digest()).collect();
        Self { in_force, first_named: BTreeMap::new(), heads: 0 }
    }

    /// A leaf names a roster.
    pub(super) fn note(&mut self, version: RosterVersion, digest: RosterDigest, index: u64, time: UnixSeconds) {
        let is_newer = self.first_named.last_key_value().is_none_or(|(newest, _)| version > *newest);
        if is_newer && self.in_force.contains(&digest) {
            self.first_named.insert(version, Named { index, time, heads_before: self.heads });
        }
    }

    /// The newest version that a leaf dated before this time names.
    pub(super) fn named_before(&self, time: UnixSeconds) -> RosterVersion {
        let named = self.first_named.iter().rfind(|(_, named)| named.time < time);
        named.map(|(version, _)| *version).unwrap_or_default()
    }

    pub(super) fn note_heads(&mut self) {
        self.heads += 1;
    }

    /// The fault of a RELEASE under this version, if any. One that was made before the change and waited in the queue has none.
    pub(super) fn check_release(&self, version: RosterVersion, time: UnixSeconds) -> Option<String> {
        let (newer, named) = self.first_named.range(version..).find(|(newer, _)| **newer > version)?;
        let was_queued = time <= named.time && self.heads - named.heads_before <= OVERTAKING_HEADS_MAX;
        (!was_queued).then(|| {
            format!(
                "decided under roster version {version}, although leaf {} already names version {newer}",
                named.index
            )
        })
    }
}
