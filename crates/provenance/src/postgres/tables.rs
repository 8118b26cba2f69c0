//! The rows of one database, as its writer, a reader or a backup sees them.
//!
//! A scan reads pages, which grow while the caller reads on. Each page is one snapshot. A scan holds no transaction, which
//! would pin a connection and keep erased rows alive. So it sees every row that exists throughout, once and in order, and may
//! or may not see rows that are written meanwhile.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Row;
use super::connection::{CONNECT_TIMEOUT, Connection, PgSession, PgSessionError, READ_TIMEOUT};
use super::follower::ReplicaPoller;
use super::layout::{FILES, KEY_SLOTS};
use super::servers::{ConnectionPurpose, Pool};
use super::writer::{PgWriter, PrefetchedRows};
use super::writes::{self, Durability, PostgresBatch};
use crate::error::{PostgresError, Result};
use crate::schema::{Cf, range_end};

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
        writes::request_rewrite(&mut writes, family);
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

/// Rows in the first page. Small, because most scans end within a few rows.
const FIRST_PAGE_ROWS: usize = 8;
const PAGE_ROWS_MAX: usize = 4_096;
const GROWTH: usize = 4;
/// A page's byte budget is this times its row limit: 64 KiB at first, 32 MiB at most.
const BYTES_PER_ROW: usize = 8 << 10;

/// The rows of a key range.
pub(crate) struct PagedRows<'a> {
    tables: &'a PgTables,
    /// Reads every page from this connection's transaction instead.
    transaction: Option<&'a Connection>,
    sql: String,
    is_backward: bool,
    /// The remaining range: start key (inclusive) and end key (exclusive).
    range: Option<(Vec<u8>, Vec<u8>)>,
    limit: usize,
    rows: VecDeque<Row>,
}

impl<'a> PagedRows<'a> {
    /// Rows with a prefix, from `from` on.
    pub(crate) fn scan_forward(tables: &'a PgTables, family: &str, prefix: &[u8], from: Option<&[u8]>) -> Self {
        if from.is_none()
            && let Some(rows) = tables.get_prefetched_rows(family, prefix)
        {
            return Self::from_rows(tables, rows.into());
        }
        Self::new(tables, build_page_query(family, "ASC"), (from.unwrap_or(prefix).to_vec(), range_end(prefix)))
    }

    /// Rows with a prefix, from `from` down.
    pub(crate) fn scan_backward(tables: &'a PgTables, family: &str, prefix: &[u8], from: Option<&[u8]>) -> Self {
        if from.is_none()
            && let Some(rows) = tables.get_prefetched_rows(family, prefix)
        {
            return Self::from_rows(tables, rows.into_iter().rev().collect());
        }
        let end = from.map_or_else(|| range_end(prefix), |from| key_successor(from).min(range_end(prefix)));
        Self { is_backward: true, ..Self::new(tables, build_page_query(family, "DESC"), (prefix.to_vec(), end)) }
    }

    /// All rows of a family, as an open transaction sees them.
    fn scan_in_transaction(tables: &'a PgTables, transaction: &'a Connection, family: &str) -> Self {
        let all = Self::new(tables, build_page_query(family, "ASC"), (Vec::new(), range_end(&[])));
        Self { transaction: Some(transaction), ..all }
    }

    fn new(tables: &'a PgTables, sql: String, range: (Vec<u8>, Vec<u8>)) -> Self {
        let limit = FIRST_PAGE_ROWS;
        let rows = VecDeque::new();
        Self { tables, transaction: None, sql, is_backward: false, range: Some(range), limit, rows }
    }

    fn from_rows(tables: &'a PgTables, rows: VecDeque<Row>) -> Self {
        Self { range: None, rows, ..Self::new(tables, String::new(), Default::default()) }
    }

    /// Fetches the next page if the last one is used up. An error ends the scan.
    fn fetch_page_if_empty(&mut self) -> Result<(), PostgresError> {
        if !self.rows.is_empty() {
            return Ok(());
        }
        let Some((from, end)) = self.range.take() else { return Ok(()) };
        let page = self.query_range(from.clone(), end.clone())?;

        // The next page continues beyond the last row, and is larger.
        self.rows = page.rows.into();
        if page.has_more
            && let Some((last_key, _)) = self.rows.back()
        {
            self.range = Some(if self.is_backward { (from, last_key.clone()) } else { (key_successor(last_key), end) });
        }
        self.limit = (self.limit * GROWTH).min(PAGE_ROWS_MAX);
        Ok(())
    }

    /// Reads one page of `from..end`, within the scan's transaction if it has one.
    fn query_range(&self, from: Vec<u8>, end: Vec<u8>) -> Result<RowPage, PostgresError> {
        // The query runs on the connection's thread, so it needs its own copies.
        let sql = self.sql.clone();
        let limit = self.limit;
        let query = move |session: &mut PgSession| query_page(session, &sql, &from, &end, limit);

        match self.transaction {
            Some(connection) => Ok(connection.run_job_with_timeout(READ_TIMEOUT, query)?),
            None => self.tables.read_with_retry(query),
        }
    }
}

impl Iterator for PagedRows<'_> {
    type Item = Result<Row, PostgresError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.fetch_page_if_empty().map(|()| self.rows.pop_front()).transpose()
    }
}

struct RowPage {
    rows: Vec<Row>,
    /// Whether the range may go on after these rows.
    has_more: bool,
}

/// Runs the SQL of [`build_page_query`] for up to `limit` rows.
fn query_page(
    session: &mut PgSession,
    sql: &str,
    from: &[u8],
    end: &[u8],
    limit: usize,
) -> Result<RowPage, PgSessionError> {
    let row_limit = i64::try_from(limit).unwrap_or(i64::MAX);
    let byte_limit = i64::try_from(limit * BYTES_PER_ROW).unwrap_or(i64::MAX);
    let found = session.query(sql, &[&from, &end, &row_limit, &byte_limit])?;

    let mut rows = Vec::new();
    for row in &found {
        // A NULL value shows that the byte limit was reached.
        let Some(value) = row.try_get(1)? else { return Ok(RowPage { rows, has_more: true }) };
        rows.push((row.try_get(0)?, value));
    }
    Ok(RowPage { rows, has_more: found.len() == limit })
}

/// Builds the SQL for one page. Values beyond the page's byte budget are returned as `NULL` without being read.
fn build_page_query(family: &str, order: &str) -> String {
    format!(
        "SELECT key, CASE WHEN sum(octet_length(value)) OVER (ORDER BY key {order} ROWS UNBOUNDED PRECEDING)
             - octet_length(value) < $4 THEN value END
         FROM (SELECT key, value FROM rows_{family} WHERE key >= $1 AND key < $2 ORDER BY key {order} LIMIT $3) page
         ORDER BY key {order}"
    )
}

/// The smallest key above this one.
fn key_successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The first statement fixes what the transaction sees.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
    SET LOCAL idle_in_transaction_session_timeout = 0; SELECT FROM writer";

/// An open transaction on each database. While it lasts, PostgreSQL cannot drop erased rows from its files.
pub(crate) struct Snapshot<'a> {
    databases: &'a Databases,
    main: Connection,
    keys: Connection,
}

impl<'a> Snapshot<'a> {
    /// Snapshots the keys second, because a key is written before the row that refers to it.
    pub(crate) fn begin(databases: &'a Databases) -> Result<Self, PostgresError> {
        Ok(Self { databases, main: begin_transaction(&databases.main)?, keys: begin_transaction(&databases.keys)? })
    }

    pub(crate) fn rows(&self, cf: Cf) -> impl Iterator<Item = Result<Row, PostgresError>> {
        PagedRows::scan_in_transaction(&self.databases.main, &self.main, cf.name())
    }

    /// The hub's files, each with its directory and name.
    pub(crate) fn files(&self) -> impl Iterator<Item = Result<Row, PostgresError>> {
        PagedRows::scan_in_transaction(&self.databases.main, &self.main, FILES)
    }

    /// The rows of each table of data keys.
    pub(crate) fn key_slots(&self) -> impl Iterator<Item = impl Iterator<Item = Result<Row, PostgresError>>> {
        KEY_SLOTS.into_iter().map(|family| PagedRows::scan_in_transaction(&self.databases.keys, &self.keys, family))
    }

    /// Ends the transactions. Fails if this process has lost its lease, because it may then have read a commit that no standby has.
    pub(crate) fn end_and_check_lease(self) -> Result<(), PostgresError> {
        for connection in [&self.main, &self.keys] {
            connection
                .run_job_with_timeout(CONNECT_TIMEOUT, |session| Ok(session.client.batch_execute("COMMIT")?))?;
        }
        self.databases.main.ensure_reads_were_committed()
    }
}

fn begin_transaction(tables: &PgTables) -> Result<Connection, PostgresError> {
    tables.ensure_lease_held()?;
    let connection = tables.pool().connect(tables.pool().server(), ConnectionPurpose::Read)?;
    connection.run_job_with_timeout(CONNECT_TIMEOUT, |session| Ok(session.client.batch_execute(BEGIN)?))?;
    Ok(connection)
}
