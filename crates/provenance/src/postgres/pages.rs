//! Scans, in pages that grow while the caller reads on.
//!
//! Each page is one snapshot. A scan holds no transaction, which would pin a connection and keep erased rows alive. So it sees every
//! row that exists throughout, once and in order, and may or may not see rows that are written meanwhile.

use std::collections::VecDeque;

use super::Row;
use super::connection::{Connection, PgSession, PgSessionError, READ_TIMEOUT};
use super::tables::PgTables;
use crate::error::PostgresError;
use crate::schema::range_end;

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
    pub(super) fn scan_in_transaction(tables: &'a PgTables, transaction: &'a Connection, family: &str) -> Self {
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
