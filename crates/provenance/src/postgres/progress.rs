//! How readers learn of commits: each one also updates a row of counters, which they poll.

use cresset_protocol::ids::ObjectUuid;
use minicbor::{Decode, Encode};

use super::layout::FILES;
use super::writes::PostgresBatch;
use crate::schema::{Cf, parse_sighted_event};

/// The row lists this many of the latest events whose sightings changed. A reader that is further behind assumes that all did.
const SIGHTED_MAX: usize = 32;

/// What the writer's latest commits changed. After a change of writer, everything counts as changed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaChanges {
    /// The change feed has grown.
    pub objects: bool,
    /// [`PostgresFiles`](super::PostgresFiles) were written or deleted.
    pub files: bool,
    /// Drafts or submitted documents were added, changed or removed.
    pub drafts: bool,
    /// The events whose sightings changed; `None` if they are unknown.
    pub(crate) sighted: Option<Vec<ObjectUuid>>,
}

/// Counts the commits of one epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct CommitCounters {
    #[n(0)]
    pub(super) epoch: u64,
    #[n(1)]
    commits: u64,
    #[n(2)]
    objects: u64,
    #[n(3)]
    files: u64,
    #[n(4)]
    sightings: u64,
    /// The events whose sightings changed most recently.
    #[n(5)]
    sighted: Vec<ObjectUuid>,
    #[n(6)]
    drafts: u64,
}

impl CommitCounters {
    pub(super) fn new(epoch: u64) -> Self {
        Self { epoch, ..Self::default() }
    }

    /// The epoch and commit number, which order the commits of all writers.
    pub(super) const fn position(&self) -> (u64, u64) {
        (self.epoch, self.commits)
    }

    pub(super) fn record_commit_changes(&mut self, writes: &PostgresBatch) {
        self.commits += 1;
        self.objects += u64::from(writes.family(Cf::Change.name()).is_some());
        self.files += u64::from(writes.family(FILES).is_some());
        self.drafts += u64::from(writes.family(Cf::Contribution.name()).is_some());

        let Some(sightings) = writes.family(Cf::Sighting.name()) else { return };
        let mut events: Vec<_> = sightings.rows.keys().filter_map(|key| parse_sighted_event(key)).collect();
        events.dedup();
        self.sightings += events.len() as u64;
        self.sighted.append(&mut events);
        self.sighted.drain(..self.sighted.len().saturating_sub(SIGHTED_MAX));
        if !sightings.ranges.is_empty() {
            self.sightings += 1;
            self.sighted.clear();
        }
    }

    pub(super) fn changes_since(&self, earlier: &Self) -> ReplicaChanges {
        if self.epoch != earlier.epoch || self.commits < earlier.commits {
            return ReplicaChanges { objects: true, files: true, drafts: true, sighted: None };
        }

        let count = self.sightings.checked_sub(earlier.sightings).and_then(|count| usize::try_from(count).ok());
        let sighted = count.and_then(|count| self.sighted.get(self.sighted.len().checked_sub(count)?..));
        ReplicaChanges {
            objects: self.objects != earlier.objects,
            files: self.files != earlier.files,
            drafts: self.drafts != earlier.drafts,
            sighted: sighted.map(<[_]>::to_vec),
        }
    }
}
