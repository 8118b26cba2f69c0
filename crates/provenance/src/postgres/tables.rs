//! The rows of one database, as its writer or a reader sees them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::connection::{CONNECT_TIMEOUT, PgSession, PgSessionError};
use super::follower::ReplicaPoller;
use super::pool::Pool;
use super::prefetched::PrefetchedRows;
use super::writer::PgWriter;
use super::writes::{Durability, PostgresBatch};
use super::{Row, scrub_queue};
use crate::error::PostgresError;

const RETRY_PERIOD: Duration = Duration::from_millis(200);
/// Bounds on the prefixes per prefetch. A single prefix saves nothing, and any excess is read on demand.
const PREFETCHED_MIN: usize = 2;
const PREFETCHED_MAX: usize = 4_096;

/// The main and key databases of a store, which may be the same.
#[derive(Clone)]
pub(crate) struct Databases {
    pub(crate) main: PgTables,
    pub(crate) keys: PgTables,
}

#[derive(Clone)]
pub(crate) enum PgTables {
    Writer(Arc<PgWriter>),
    Reader(Arc<ReplicaPoller>),
}

impl PgTables {
    pub(crate) fn get(&self, family: &str, key: &[u8]) -> Result<Option<Vec<u8>>, PostgresError> {
        if let Some(rows) = self.get_prefetched_rows(family, key) {
            return Ok(rows.into_iter().find(|(found, _)| found == key).map(|(_, value)| value));
        }
        let sql = format!("SELECT value FROM rows_{family} WHERE key = $1");
        let key = key.to_vec();
        self.read_with_retry(move |session| {
            Ok(session.query(&sql, &[&key])?.first().map(|row| row.try_get(0)).transpose()?)
        })
    }

    /// The values of several keys, from one snapshot and in one round trip.
    pub(crate) fn get_many(&self, family: &str, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, PostgresError> {
        self.select_column_for_keys("value", family, keys)
    }

    /// Which of several keys there are, in one round trip.
    pub(crate) fn contains_many(&self, family: &str, keys: &[&[u8]]) -> Result<Vec<bool>, PostgresError> {
        Ok(self.select_column_for_keys("key", family, keys)?.iter().map(Option::is_some).collect())
    }

    fn select_column_for_keys(
        &self,
        column: &str,
        family: &str,
        keys: &[&[u8]],
    ) -> Result<Vec<Option<Vec<u8>>>, PostgresError> {
        let sql = format!("SELECT key, {column} FROM rows_{family} WHERE key = ANY ($1)");
        let wanted: Vec<Vec<u8>> = keys.iter().map(|key| key.to_vec()).collect();
        let found: BTreeMap<Vec<u8>, Vec<u8>> = self.read_with_retry(move |session| {
            session.query(&sql, &[&wanted])?.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
        })?;
        Ok(keys.iter().map(|key| found.get(*key).cloned()).collect())
    }

    /// The first `limit` rows of each range, from one snapshot and in one round trip.
    pub(crate) fn read_ranges<B: From<Vec<u8>>>(
        &self,
        family: &str,
        ranges: &[(Vec<u8>, Vec<u8>)],
        limit: usize,
    ) -> Result<Vec<Vec<(B, B)>>, PostgresError> {
        // As a parameter, the limit would make the planner expect a tenth of the table.
        let sql = format!(
            "SELECT place, key, value FROM unnest($1::bytea[], $2::bytea[]) WITH ORDINALITY AS wanted (low, high, place),
             LATERAL (SELECT key, value FROM rows_{family} WHERE key >= low AND key < high ORDER BY key LIMIT {limit}) found
             ORDER BY place, key"
        );
        let (starts, ends): (Vec<Vec<u8>>, Vec<Vec<u8>>) = ranges.iter().cloned().unzip();
        let rows: Vec<(i64, Vec<u8>, Vec<u8>)> = self.read_with_retry(move |session| {
            let rows = session.query(&sql, &[&starts, &ends])?;
            rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?))).collect()
        })?;

        Ok(group_by_range(rows, ranges.len()))
    }

    /// Reads all rows with these prefixes, and serves them from memory for as long as the set is held. Only a writer learns of every
    /// commit, so others prefetch nothing.
    pub(crate) fn prefetch(
        &self,
        family: &'static str,
        prefixes: impl Iterator<Item = Vec<u8>>,
    ) -> Option<Arc<PrefetchedRows>> {
        let Self::Writer(writer) = self else { return None };
        let prefixes = prefixes.take(PREFETCHED_MAX).collect::<Vec<_>>();
        if prefixes.len() < PREFETCHED_MIN || writer.detect_lease_loss().is_some() {
            return None;
        }
        let set = writer.prefetched.register(family, prefixes);
        let filled = Arc::clone(&set);
        writer.pool.run_on_pooled_connection(move |session| filled.fetch_rows(session)).ok().map(|()| set)
    }

    /// The rows with a prefix, if they are in memory and the lease is held.
    pub(super) fn get_prefetched_rows(&self, family: &str, prefix: &[u8]) -> Option<Vec<Row>> {
        let Self::Writer(writer) = self else { return None };
        let rows = writer.prefetched.find_rows(family, prefix)?;
        if writer.ensure_lease_held().is_err() {
            return None;
        }
        Some(rows)
    }

    pub(crate) fn contains(&self, family: &str, key: &[u8]) -> Result<bool, PostgresError> {
        let sql = format!("SELECT FROM rows_{family} WHERE key = $1");
        let key = key.to_vec();
        self.read_with_retry(move |session| Ok(!session.query(&sql, &[&key])?.is_empty()))
    }

    /// Bytes of a family on the server's disk.
    pub(crate) fn disk_bytes(&self, family: &str) -> Result<u64, PostgresError> {
        let sql = format!("SELECT pg_total_relation_size('rows_{family}')");
        self.read_with_retry(move |session| Ok(session.query_one(&sql, &[])?.try_get::<_, i64>(0)?.unsigned_abs()))
    }

    pub(crate) fn commit(&self, writes: PostgresBatch, durability: Durability) -> Result<(), PostgresError> {
        match self {
            Self::Writer(writer) => writer.commit(writes, durability),
            Self::Reader(follower) => {
                follower.refused_writes.fetch_add(1, Ordering::SeqCst);
                Err(PostgresError::ReadOnly)
            }
        }
    }

    /// Writes one row, durably.
    pub(crate) fn put(&self, family: &'static str, key: &[u8], value: &[u8]) -> Result<(), PostgresError> {
        let mut writes = PostgresBatch::default();
        writes.put_or_delete(family, key, Some(value));
        self.commit(writes, Durability::Replicated)
    }

    /// Schedules the removal of a column family's deleted rows from the server's files.
    pub(crate) fn schedule_scrub(&self, family: &str) -> Result<(), PostgresError> {
        let mut writes = PostgresBatch::default();
        scrub_queue::request_rewrite(&mut writes, family);
        self.commit(writes, Durability::Deferred)
    }

    /// See [`PgWriter::ensure_reads_were_committed`].
    pub(crate) fn ensure_reads_were_committed(&self) -> Result<(), PostgresError> {
        match self {
            Self::Writer(writer) => writer.ensure_reads_were_committed(),
            Self::Reader(_) => Ok(()),
        }
    }

    pub(crate) fn ensure_lease_held(&self) -> Result<(), PostgresError> {
        match self {
            Self::Writer(writer) => writer.ensure_lease_held(),
            Self::Reader(_) => Ok(()),
        }
    }

    pub(crate) const fn is_read_only(&self) -> bool {
        matches!(self, Self::Reader(_))
    }

    pub(crate) fn schema(&self) -> &str {
        &self.pool().servers.schema
    }

    pub(super) fn pool(&self) -> &Pool {
        match self {
            Self::Writer(writer) => &writer.pool,
            Self::Reader(follower) => &follower.pool,
        }
    }

    /// Runs a read, retrying connection failures for long enough that a replica can switch servers.
    pub(super) fn read_with_retry<T: Send + 'static>(
        &self,
        job: impl Fn(&mut PgSession) -> Result<T, PgSessionError> + Send + Sync + 'static,
    ) -> Result<T, PostgresError> {
        let job = Arc::new(job);
        let mut first_failure = None;
        loop {
            self.ensure_lease_held()?;
            let job = Arc::clone(&job);
            let fault = match self.pool().run_on_pooled_connection(move |session| job(session)) {
                Ok(value) => return self.ensure_lease_held().map(|()| value),
                Err(fault) => fault,
            };

            if !fault.is_transient() || first_failure.get_or_insert_with(Instant::now).elapsed() >= CONNECT_TIMEOUT {
                let detail = format!("{}: {}", self.pool().host(), fault.detail);
                return Err(PgSessionError { detail, ..fault }.into());
            }
            std::thread::sleep(RETRY_PERIOD);
        }
    }
}

/// Splits rows that are sorted by the number of their range, which counts from 1, into one list per range.
fn group_by_range<B: From<Vec<u8>>>(rows: Vec<(i64, Vec<u8>, Vec<u8>)>, range_count: usize) -> Vec<Vec<(B, B)>> {
    let mut rows = rows.into_iter().peekable();
    let mut rows_by_range = Vec::with_capacity(range_count);
    for range_number in (1..).take(range_count) {
        let mut range_rows = Vec::new();
        while let Some((_, key, value)) = rows.next_if(|(place, ..)| *place == range_number) {
            range_rows.push((key.into(), value.into()));
        }
        rows_by_range.push(range_rows);
    }
    rows_by_range
}
