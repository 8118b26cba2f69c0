//! What a commit writes: the batch, reduced to its effect (per family, ranges to delete and then one final value for
//! each key), and the row of counters that readers poll to learn of it.

use std::collections::BTreeMap;

use cresset_protocol::ids::ObjectUuid;
use minicbor::{Decode, Encode};

use super::connection::{PgSession, PgSessionError};
use super::layout::{FILES, STATE};
use crate::schema::{Cf, parse_sighted_event};

/// How durable a commit must be before the call returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Durability {
    /// Once it is on disk, and on the disk of a synchronous standby.
    Replicated,
    /// At once. The next replicated commit covers it, because the write-ahead log is one sequence.
    Deferred,
}

#[derive(Default)]
pub(crate) struct PostgresBatch {
    families: BTreeMap<&'static str, FamilyWrites>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct FamilyWrites {
    ranges: Vec<(Vec<u8>, Vec<u8>)>,
    /// `None` deletes.
    pub(super) rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

/// The keys that a batch changes, by family, in order. `None` for a family in which it deletes a range.
#[derive(Default)]
pub(super) struct TouchedKeys(BTreeMap<&'static str, Option<Vec<Vec<u8>>>>);

/// The arguments of `apply`.
#[derive(Default)]
struct BatchSteps {
    steps: Vec<&'static str>,
    families: Vec<&'static str>,
    ends: Vec<i32>,
    keys: Vec<Vec<u8>>,
    values: Vec<Vec<u8>>,
}

impl PostgresBatch {
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Puts a row, or deletes it.
    pub(crate) fn put_or_delete(&mut self, family: &'static str, key: &[u8], value: Option<&[u8]>) {
        self.bytes += key.len() + value.map_or(0, <[u8]>::len);
        self.families.entry(family).or_default().rows.insert(key.to_vec(), value.map(<[u8]>::to_vec));
    }

    /// Deletes the keys from `from` up to, and without, `end`.
    pub(crate) fn delete_range(&mut self, family: &'static str, from: &[u8], end: &[u8]) {
        self.bytes += from.len() + end.len();
        let family = self.families.entry(family).or_default();
        family.rows.retain(|key, _| !(from..end).contains(&key.as_slice()));
        family.ranges.push((from.to_vec(), end.to_vec()));
    }

    pub(super) fn family(&self, family: &str) -> Option<&FamilyWrites> {
        self.families.get(family)
    }

    pub(super) fn touched_keys(&self) -> TouchedKeys {
        let keys = |family: &FamilyWrites| family.ranges.is_empty().then(|| family.rows.keys().cloned().collect());
        TouchedKeys(self.families.iter().map(|(name, family)| (*name, keys(family))).collect())
    }

    /// One transaction, in one round trip.
    pub(super) fn execute_in_transaction(
        self,
        session: &mut PgSession,
        epoch: i64,
        synchronous_commit: &str,
    ) -> Result<(), PgSessionError> {
        let mut all = BatchSteps::default();
        for (family, writes) in self.families {
            all.add_family(family, writes);
        }

        let BatchSteps { steps, families, ends, keys, values } = all;
        let sql = "SELECT apply($1, $2, $3, $4, $5, $6, $7)";
        session
            .execute_and_commit(sql, &[&epoch, &synchronous_commit, &steps, &families, &ends, &keys, &values])
            .map(drop)
    }
}

impl TouchedKeys {
    /// Whether a row with this prefix may change.
    pub(super) fn may_touch_prefix(&self, family: &str, prefix: &[u8]) -> bool {
        let has_prefix = |keys: &Vec<Vec<u8>>| {
            keys.get(keys.partition_point(|key| key.as_slice() < prefix)).is_some_and(|key| key.starts_with(prefix))
        };
        self.0.get(family).is_some_and(|keys| keys.as_ref().is_none_or(has_prefix))
    }
}

impl BatchSteps {
    /// Adds the steps of one family: first its deleted ranges, then its deleted rows, and then its new rows.
    fn add_family(&mut self, family: &'static str, writes: FamilyWrites) {
        for range in writes.ranges {
            self.add("range", family, vec![range]);
        }

        let mut deleted = Vec::new();
        let mut put = Vec::new();
        for (key, value) in writes.rows {
            match value {
                Some(value) => put.push((key, value)),
                None => deleted.push((key, Vec::new())),
            }
        }
        self.add("delete", family, deleted);
        self.add("put", family, put);
    }

    fn add(&mut self, step: &'static str, family: &'static str, rows: Vec<(Vec<u8>, Vec<u8>)>) {
        if rows.is_empty() {
            return;
        }
        for (key, value) in rows {
            self.keys.push(key);
            self.values.push(value);
        }
        self.steps.push(step);
        self.families.push(family);
        // The client refuses an array that is longer.
        self.ends.push(i32::try_from(self.keys.len()).unwrap_or(i32::MAX));
    }
}

/// Rows of [`STATE`]: this prefix and a random number -> family.
pub(super) const DUE: &[u8] = b"scrub/";

/// Asks for a family to be rewritten after this batch.
pub(super) fn request_rewrite(writes: &mut PostgresBatch, family: &str) {
    // With a unique key, a running rewrite cannot mark a later request as done.
    let mut number = [0; 8];
    let _ = aws_lc_rs::rand::fill(&mut number);
    writes.put_or_delete(STATE, &[DUE, &number].concat(), Some(family.as_bytes()));
}

/// The row lists this many of the latest events whose sightings changed. A reader that is further behind assumes that all did.
const SIGHTED_MAX: usize = 32;

/// What the writer's latest commits changed. After a change of writer, everything counts as changed.
#[derive(Clone, Debug, PartialEq, Eq)]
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
