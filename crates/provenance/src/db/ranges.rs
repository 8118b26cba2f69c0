//! Reading key ranges: forwards, backwards or many at once.
//!
//! RocksDB reads a range from one snapshot, PostgreSQL each page of it.

use rocksdb::{DBIterator, DBRawIterator};

use super::{Backend, Db, Row};
use crate::error::Result;
use crate::postgres::PagedRows;
use crate::schema::{Cf, range_end};

/// Start key (inclusive) and end key (exclusive).
pub(crate) type KeyRange = (Vec<u8>, Vec<u8>);

pub(crate) enum Rows<'a> {
    Embedded(&'a Db, DBIterator<'a>),
    Postgres(PagedRows<'a>),
}

impl Iterator for Rows<'_> {
    type Item = Result<Row>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(match self {
            Self::Embedded(db, rows) => rows.next()?.map_err(|e| db.classify_and_record_read_error(&e)),
            Self::Postgres(pages) => pages.next()?.map(|(key, value)| (key.into(), value.into())).map_err(Into::into),
        })
    }
}

impl Db {
    /// The first `limit` rows of each range, with shared iterators or in one round trip. For short rows.
    pub(crate) fn read_ranges(&self, cf: Cf, ranges: &[KeyRange], limit: usize) -> Result<Vec<Vec<Row>>> {
        self.counters.record_reads(ranges.len());
        let rocks = match &self.backend {
            _ if ranges.is_empty() => return Ok(Vec::new()),
            Backend::Embedded(rocks) => rocks,
            Backend::Postgres(databases) => return Ok(databases.main.read_ranges(cf.name(), ranges, limit)?),
        };

        // Iterators are costly to create, so all ranges share two: one that uses the prefix filter, and one that
        // does not.
        let mut filtered = None;
        let mut unfiltered = None;
        let mut found = Vec::with_capacity(ranges.len());
        for (from, end) in ranges {
            let is_prefix = cf.filtered_prefix_bytes() == Some(from.len()) && *end == range_end(from);
            let cursor = if is_prefix { &mut filtered } else { &mut unfiltered };
            let cursor = cursor.get_or_insert_with(|| rocks.raw_iterator(cf, is_prefix));

            found.push(
                read_range(cursor, from, end, limit).map_err(|error| self.classify_and_record_read_error(&error))?,
            );
        }
        Ok(found)
    }

    /// [`Self::read_ranges`] for the keys with each prefix.
    pub(crate) fn scan_prefixes(&self, cf: Cf, prefixes: &[impl AsRef<[u8]>], limit: usize) -> Result<Vec<Vec<Row>>> {
        let ranges = prefixes.iter().map(|prefix| (prefix.as_ref().to_vec(), range_end(prefix.as_ref())));
        self.read_ranges(cf, &Vec::from_iter(ranges), limit)
    }

    /// Rows whose key starts with `prefix`, from `from` (inclusive, itself with the prefix) on, in key order.
    pub(crate) fn scan(&self, cf: Cf, prefix: &[u8], from: Option<&[u8]>) -> Rows<'_> {
        self.counters.record_reads(1);
        match &self.backend {
            Backend::Embedded(rocks) => Rows::Embedded(self, rocks.scan(cf, prefix, from)),
            Backend::Postgres(databases) => {
                Rows::Postgres(PagedRows::scan_forward(&databases.main, cf.name(), prefix, from))
            }
        }
    }

    /// Rows whose key starts with `prefix`, from `from` (inclusive) or the last one down.
    pub(crate) fn scan_back(&self, cf: Cf, prefix: &[u8], from: Option<&[u8]>) -> Rows<'_> {
        self.counters.record_reads(1);
        match &self.backend {
            Backend::Embedded(rocks) => Rows::Embedded(self, rocks.scan_back(cf, prefix, from)),
            Backend::Postgres(databases) => {
                Rows::Postgres(PagedRows::scan_backward(&databases.main, cf.name(), prefix, from))
            }
        }
    }

    pub(crate) fn last_key(&self, cf: Cf, prefix: &[u8]) -> Result<Option<Box<[u8]>>> {
        Ok(self.scan_back(cf, prefix, None).next().transpose()?.map(|(key, _)| key))
    }
}

/// Reads up to `limit` rows with keys in `from..end`.
fn read_range(
    cursor: &mut DBRawIterator<'_>,
    from: &[u8],
    end: &[u8],
    limit: usize,
) -> Result<Vec<Row>, rocksdb::Error> {
    cursor.seek(from);
    let mut rows: Vec<Row> = Vec::new();
    while rows.len() < limit
        && let Some((key, value)) = cursor.item()
        && key < end
    {
        rows.push((key.into(), value.into()));
        // Moving on reads the next value, which may be a large blob.
        if rows.len() < limit {
            cursor.next();
        }
    }

    cursor.status()?;
    Ok(rows)
}
