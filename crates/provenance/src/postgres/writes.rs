//! A batch, reduced to its effect: per family, ranges to delete and then one final value for each key.

use std::collections::BTreeMap;

use super::connection::{PgSession, PgSessionError};
use super::layout::STATE;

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
    pub(super) ranges: Vec<(Vec<u8>, Vec<u8>)>,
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
