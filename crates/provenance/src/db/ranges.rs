//! Reading key ranges: forwards, backwards or by seeking.
//!
//! RocksDB reads a range from one snapshot, PostgreSQL each page of it.

use rocksdb::{DBIterator, DBRawIterator};

use super::{Backend, Db, Row};
use crate::error::Result;
use crate::postgres::{KeyPages, Pages};
use crate::schema::Cf;

/// The rows of a range.
pub(crate) enum Rows<'a> {
    Embedded(&'a Db, DBIterator<'a>),
    Postgres(Pages<'a>),
}

impl Iterator for Rows<'_> {
    type Item = Result<Row>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(match self {
            Self::Embedded(db, rows) => rows.next()?.map_err(|e| db.read_fault(&e)),
            Self::Postgres(pages) => pages.next()?.map(|(key, value)| (key.into(), value.into())).map_err(Into::into),
        })
    }
}

/// The keys of a family.
pub(crate) struct Keys<'a> {
    cursor: Cursor<'a>,
    /// No key lies between this and the current one. Empty before the first seek.
    passed: Vec<u8>,
}

enum Cursor<'a> {
    Embedded(&'a Db, DBRawIterator<'a>),
    Postgres(KeyPages<'a>),
}

impl Keys<'_> {
    /// Moves to the first key at or after `target`. That is free if it is the current one: most terms of a long query have no rows.
    pub(crate) fn seek(&mut self, target: &[u8]) {
        let is_ahead = !self.passed.is_empty() && *self.passed < *target;
        if !is_ahead || self.cursor.current().is_some_and(|key| key < target) {
            match &mut self.cursor {
                Cursor::Embedded(_, rows) => rows.seek(target),
                Cursor::Postgres(pages) => pages.seek(target),
            }
        }
        target.clone_into(&mut self.passed);
    }

    pub(crate) fn advance(&mut self) {
        if let Some(key) = self.cursor.current() {
            key.clone_into(&mut self.passed);
            match &mut self.cursor {
                Cursor::Embedded(_, rows) => rows.next(),
                Cursor::Postgres(pages) => pages.advance(),
            }
        }
    }

    /// The current key; `None` at the end.
    pub(crate) fn key(&self) -> Result<Option<&[u8]>> {
        match &self.cursor {
            Cursor::Embedded(db, rows) => match rows.key() {
                None => rows.status().map(|()| None).map_err(|e| db.read_fault(&e)),
                key => Ok(key),
            },
            Cursor::Postgres(pages) => Ok(pages.key()?),
        }
    }
}

impl Cursor<'_> {
    /// `None` also after an error.
    fn current(&self) -> Option<&[u8]> {
        match self {
            Self::Embedded(_, rows) => rows.key(),
            Self::Postgres(pages) => pages.key().ok().flatten(),
        }
    }
}

impl Db {
    pub(crate) fn keys(&self, cf: Cf) -> Keys<'_> {
        let cursor = match &self.backend {
            Backend::Embedded(rocks) => Cursor::Embedded(self, rocks.keys(cf)),
            Backend::Postgres(databases) => Cursor::Postgres(KeyPages::new(&databases.main, cf.name())),
        };
        Keys { cursor, passed: Vec::new() }
    }

    /// Rows whose key starts with `prefix`, from `from` (inclusive, itself with the prefix) on, in key order.
    pub(crate) fn scan(&self, cf: Cf, prefix: &[u8], from: Option<&[u8]>) -> Rows<'_> {
        match &self.backend {
            Backend::Embedded(rocks) => Rows::Embedded(self, rocks.scan(cf, prefix, from)),
            Backend::Postgres(databases) => Rows::Postgres(Pages::forward(&databases.main, cf.name(), prefix, from)),
        }
    }

    /// Rows whose key starts with `prefix`, from `from` (inclusive) or the last one down.
    pub(crate) fn scan_back(&self, cf: Cf, prefix: &[u8], from: Option<&[u8]>) -> Rows<'_> {
        match &self.backend {
            Backend::Embedded(rocks) => Rows::Embedded(self, rocks.scan_back(cf, prefix, from)),
            Backend::Postgres(databases) => Rows::Postgres(Pages::backward(&databases.main, cf.name(), prefix, from)),
        }
    }

    /// The last key with a prefix.
    pub(crate) fn last_key(&self, cf: Cf, prefix: &[u8]) -> Result<Option<Box<[u8]>>> {
        Ok(self.scan_back(cf, prefix, None).next().transpose()?.map(|(key, _)| key))
    }
}
