//! Rows that the writer has read ahead, in one round trip, for a caller that is about to read them one by one.
//!
//! Prefetching never changes a result. All commits pass through this process, and each first invalidates the prefixes that it
//! touches. A prefix is registered before it is read, and never during a commit that touches it, so a late response cannot restore
//! stale rows.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::connection::{PgSession, PgSessionError};
use super::writes::{PostgresBatch, TouchedKeys};
use crate::schema::range_end;

/// Prefetch limits per key prefix. A prefix with more or longer rows is read on demand instead.
const ROWS_MAX: usize = 4;
const VALUE_BYTES_MAX: usize = 4 << 10;

pub(crate) type Row = (Vec<u8>, Vec<u8>);

/// Tracks a writer's live sets of prefetched rows.
#[derive(Default)]
pub(super) struct PrefetchRegistry(Mutex<PrefetchState>);

#[derive(Default)]
struct PrefetchState {
    sets: Vec<Weak<PrefetchedRows>>,
    committing: TouchedKeys,
}

/// The prefetched rows for some key prefixes of one column family.
pub(crate) struct PrefetchedRows {
    family: &'static str,
    /// `None` until the server has answered.
    rows: Mutex<BTreeMap<Vec<u8>, Option<Vec<Row>>>>,
}

impl PrefetchRegistry {
    /// Registers prefixes for [`PrefetchedRows::fetch_rows`].
    pub(super) fn register(&self, family: &'static str, prefixes: Vec<Vec<u8>>) -> Arc<PrefetchedRows> {
        let mut rows: BTreeMap<_, _> = prefixes.into_iter().map(|prefix| (prefix, None)).collect();
        let mut state = self.0.lock();
        rows.retain(|prefix, _| !state.committing.may_touch_prefix(family, prefix));
        let set = Arc::new(PrefetchedRows { family, rows: rows.into() });
        state.sets.retain(|set| set.strong_count() > 0);
        state.sets.push(Arc::downgrade(&set));
        set
    }

    /// The rows with a prefix, if exactly this prefix was prefetched.
    pub(super) fn find_rows(&self, family: &str, prefix: &[u8]) -> Option<Vec<Row>> {
        let state = self.0.lock();
        let mut sets = state.sets.iter().filter_map(Weak::upgrade).filter(|set| set.family == family);
        sets.find_map(|set| set.rows.lock().get(prefix)?.clone())
    }

    /// Runs a commit, invalidating the prefixes that it touches. Commits must not overlap.
    pub(super) fn invalidate_and_commit<T>(&self, writes: PostgresBatch, commit: impl FnOnce(PostgresBatch) -> T) -> T {
        let touched = writes.touched_keys();
        let mut state = self.0.lock();
        for set in state.sets.iter().filter_map(Weak::upgrade).filter(|set| touched.may_touch_prefix(set.family, &[])) {
            set.rows.lock().retain(|prefix, _| !touched.may_touch_prefix(set.family, prefix));
        }
        state.committing = touched;
        drop(state);
        let outcome = commit(writes);
        self.0.lock().committing = TouchedKeys::default();
        outcome
    }
}

impl PrefetchedRows {
    /// Reads the prefixes that are still registered.
    pub(super) fn fetch_rows(&self, session: &mut PgSession) -> Result<(), PgSessionError> {
        let starts: Vec<Vec<u8>> = self.rows.lock().keys().cloned().collect();
        let ends: Vec<Vec<u8>> = starts.iter().map(|prefix| range_end(prefix)).collect();

        // Ask for one row too many, and for NULL in place of a long value, to learn which prefixes exceed the
        // limits.
        let sql = format!(
            "SELECT prefix, key, CASE WHEN octet_length(value) <= {VALUE_BYTES_MAX} THEN value END
             FROM unnest($1::bytea[], $2::bytea[]) AS wanted (prefix, bound),
             LATERAL (SELECT key, value FROM rows_{} WHERE key >= prefix AND key < bound ORDER BY key LIMIT {}) found",
            self.family,
            ROWS_MAX + 1
        );
        let response = session.query(&sql, &[&starts, &ends])?;
        let mut complete = group_rows_by_complete_prefix(starts, response)?;

        // A commit during the query has removed the prefixes that it touched, so those get no stale rows.
        for (prefix, rows) in self.rows.lock().iter_mut() {
            *rows = complete.remove(prefix);
        }
        Ok(())
    }
}

/// Groups the rows by prefix, in key order. A prefix that exceeds a limit is left out, and is read on demand.
fn group_rows_by_complete_prefix(
    prefixes: Vec<Vec<u8>>,
    response: Vec<postgres::Row>,
) -> Result<BTreeMap<Vec<u8>, Vec<Row>>, PgSessionError> {
    let mut complete: BTreeMap<Vec<u8>, Vec<Row>> = prefixes.into_iter().map(|prefix| (prefix, Vec::new())).collect();
    for row in response {
        let prefix: &[u8] = row.try_get(0)?;
        match (complete.get_mut(prefix), row.try_get(2)?) {
            (Some(rows), Some(value)) if rows.len() < ROWS_MAX => rows.push((row.try_get(1)?, value)),
            _ => drop(complete.remove(prefix)),
        }
    }

    for rows in complete.values_mut() {
        rows.sort_unstable();
    }
    Ok(complete)
}
