//! Reading key ranges backwards or by seeking, and removing old content from the files.

use rocksdb::{BottommostLevelCompaction, CompactOptions, DBRawIterator, Direction, IteratorMode, ReadOptions};

use super::{Db, Row, classify};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, prefix_end};

/// The keys of a family in one snapshot.
pub(crate) struct Keys<'a> {
    db: &'a Db,
    rows: DBRawIterator<'a>,
    /// No key lies between this and the current one. Empty before the first seek.
    passed: Vec<u8>,
}

impl Keys<'_> {
    /// Moves to the first key at or after `target`. That is free if it is the current one: most terms of a long query have no rows.
    pub(crate) fn seek(&mut self, target: &[u8]) {
        let is_ahead = !self.passed.is_empty() && *self.passed < *target;
        if !is_ahead || self.rows.key().is_some_and(|key| key < target) {
            self.rows.seek(target);
        }
        target.clone_into(&mut self.passed);
    }

    pub(crate) fn advance(&mut self) {
        if let Some(key) = self.rows.key() {
            key.clone_into(&mut self.passed);
            self.rows.next();
        }
    }

    /// The current key; `None` at the end.
    pub(crate) fn key(&self) -> Result<Option<&[u8]>> {
        match self.rows.key() {
            None => self.rows.status().map(|()| None).map_err(|e| self.db.read_fault(&e)),
            key => Ok(key),
        }
    }
}

impl Db {
    pub(crate) fn keys(&self, cf: Cf) -> Keys<'_> {
        Keys { db: self, rows: self.inner.raw_iterator_cf(self.family(cf)), passed: Vec::new() }
    }

    /// Rows whose key starts with `prefix`, from `from` (inclusive) or the last one down.
    pub(crate) fn scan_back<'a>(
        &'a self,
        cf: Cf,
        prefix: &[u8],
        from: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<Row>> + use<'a> {
        let mut read = ReadOptions::default();
        read.set_iterate_lower_bound(prefix);
        if let Some(end) = prefix_end(prefix) {
            read.set_iterate_upper_bound(end);
        }
        let mode = from.map_or(IteratorMode::End, |from| IteratorMode::From(from, Direction::Reverse));
        self.inner.iterator_cf_opt(self.family(cf), read, mode).map(|row| row.map_err(|e| self.read_fault(&e)))
    }

    /// Rewrites every file of a family, so that none holds a deleted or replaced row.
    pub(crate) fn rewrite_files(&self, cf: Cf) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.inner.compact_range_cf_opt(self.family(cf), None::<&[u8]>, None::<&[u8]>, &options);
    }

    /// Deletes a family of an older schema. Returns whether it was there.
    pub(crate) fn drop_family(&mut self, name: &str) -> Result<bool> {
        if self.inner.cf_handle(name).is_none() {
            return Ok(false);
        }
        self.inner.drop_cf(name).map_err(|e| classify(&e, &self.path))?;
        Ok(true)
    }

    /// Deletes RocksDB's logs of earlier runs, which quote keys.
    pub(crate) fn remove_old_info_logs(&self) -> Result<()> {
        for entry in std::fs::read_dir(&self.path).map_err(StoreError::io(&self.path))?.flatten() {
            if entry.file_name().to_string_lossy().starts_with("LOG.old") {
                std::fs::remove_file(entry.path()).map_err(StoreError::io(entry.path()))?;
            }
        }
        Ok(())
    }
}
