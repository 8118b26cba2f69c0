//! The RocksDB back end.

use std::path::{Path, PathBuf};

use rocksdb::{
    BottommostLevelCompaction, ColumnFamily, ColumnFamilyDescriptor, CompactOptions, DB, DBIterator, DBPinnableSlice,
    DBRawIterator, Direction, IteratorMode, Options, ReadOptions, WriteBatch, WriteOptions,
};
use rustix::fs::statvfs;

use super::{CommitMode, options};
use crate::db::StoreOptions;
use crate::error::{Result, StoreError};
use crate::schema::{Cf, prefix_end};

/// Maximum key length in column families that have a prefix filter.
const FILTERED_KEY_BYTES_MAX: usize = 64;

pub(super) struct RocksBackend {
    inner: DB,
    path: PathBuf,
    /// Writes are rejected if less disk space is free.
    reserve_bytes: u64,
}

impl RocksBackend {
    pub(super) fn open(path: &Path, options: &StoreOptions) -> Result<Self> {
        let db_options = options::strict_options(options);
        // Families of a newer schema must not make opening fail before the schema version can be read.
        let mut newer = DB::list_cf(&db_options, path).unwrap_or_default();
        newer.retain(|name| name != "default" && Cf::ALL.iter().all(|cf| cf.name() != name.as_str()));
        let newer = newer.into_iter().map(|name| ColumnFamilyDescriptor::new(name, Options::default()));
        let families = options::family_descriptors(options)
            .into_iter()
            .chain(newer)
            .chain([options::default_family_descriptor(options)]);
        let inner = DB::open_cf_descriptors(&db_options, path, families).map_err(|e| classify_error(&e, path))?;
        Ok(Self { inner, path: path.to_owned(), reserve_bytes: options.reserve_bytes })
    }

    pub(super) fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, rocksdb::Error> {
        self.inner.get_cf(self.family(cf), key)
    }

    pub(super) fn get_many(&self, cf: Cf, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, rocksdb::Error> {
        let values = self.inner.batched_multi_get_cf(self.family(cf), keys, false);
        values.into_iter().map(|value| Ok(value?.map(|value| value.to_vec()))).collect()
    }

    pub(super) fn get_pinned(&self, cf: Cf, key: &[u8]) -> Result<Option<DBPinnableSlice<'_>>, rocksdb::Error> {
        self.inner.get_pinned_cf(self.family(cf), key)
    }

    pub(super) fn scan(&self, cf: Cf, prefix: &[u8], from: Option<&[u8]>) -> DBIterator<'_> {
        let mode = IteratorMode::From(from.unwrap_or(prefix), Direction::Forward);
        let mut read = read_options_for_prefix(prefix);
        read.set_prefix_same_as_start(cf.filtered_prefix_bytes().is_some_and(|bytes| prefix.len() >= bytes));
        self.inner.iterator_cf_opt(self.family(cf), read, mode)
    }

    pub(super) fn scan_back(&self, cf: Cf, prefix: &[u8], from: Option<&[u8]>) -> DBIterator<'_> {
        let mut read = read_options_for_prefix(prefix);
        read.set_iterate_lower_bound(prefix);
        // A seek within the prefix can use its filter, and a seek to the end cannot.
        let is_filtered = cf.filtered_prefix_bytes().is_some_and(|bytes| prefix.len() >= bytes);
        let last = is_filtered.then(|| [prefix, &[u8::MAX; FILTERED_KEY_BYTES_MAX]].concat());
        read.set_prefix_same_as_start(is_filtered);
        let mode =
            from.or(last.as_deref()).map_or(IteratorMode::End, |from| IteratorMode::From(from, Direction::Reverse));
        self.inner.iterator_cf_opt(self.family(cf), read, mode)
    }

    /// With `within_prefix`, each seek uses the family's prefix filter and ends with that prefix.
    pub(super) fn raw_iterator(&self, cf: Cf, within_prefix: bool) -> DBRawIterator<'_> {
        let mut read = ReadOptions::default();
        read.set_prefix_same_as_start(within_prefix);
        self.inner.raw_iterator_cf_opt(self.family(cf), read)
    }

    /// Rejects writes before the disk is full, because they would hang once RocksDB cannot flush its memtables.
    pub(super) fn ensure_disk_space(&self, commit: CommitMode) -> Result<()> {
        let needed = if commit == CommitMode::Unsynced { self.reserve_bytes / 2 } else { self.reserve_bytes };
        match statvfs(&self.path).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)) {
            Ok(free) if free < needed => Err(StoreError::DiskFull { path: self.path.clone() }),
            _ => Ok(()),
        }
    }

    pub(super) fn write(&self, writes: WriteBatch, commit: CommitMode) -> Result<()> {
        let mut options = WriteOptions::default();
        options.set_sync(commit == CommitMode::Synced);
        options.disable_wal(commit == CommitMode::Unlogged);
        self.inner.write_opt(writes, &options).map_err(|e| classify_error(&e, &self.path))
    }

    pub(super) fn flush(&self, cf: Cf) -> Result<()> {
        self.inner.flush_cf(self.family(cf)).map_err(|e| classify_error(&e, &self.path))
    }

    pub(super) fn compact(&self, cf: Cf, prefix: &[u8]) {
        self.inner.compact_range_cf(self.family(cf), Some(prefix), prefix_end(prefix));
    }

    pub(super) fn rewrite_files(&self, cf: Cf) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.inner.compact_range_cf_opt(self.family(cf), None::<&[u8]>, None::<&[u8]>, &options);
    }

    pub(super) fn snapshot_to(&self, path: &Path) -> Result<()> {
        let fault = |e| classify_error(&e, path);
        rocksdb::checkpoint::Checkpoint::new(&self.inner).map_err(fault)?.create_checkpoint(path).map_err(fault)
    }

    /// Bytes of the table and blob files of a family.
    pub(super) fn disk_bytes(&self, cf: Cf) -> u64 {
        let bytes = |name| self.inner.property_int_value_cf(self.family(cf), name).ok().flatten().unwrap_or(0);
        bytes("rocksdb.live-sst-files-size") + bytes("rocksdb.live-blob-file-size")
    }

    pub(super) fn drop_family(&mut self, name: &str) -> Result<bool> {
        if self.inner.cf_handle(name).is_none() {
            return Ok(false);
        }
        self.inner.drop_cf(name).map_err(|e| classify_error(&e, &self.path))?;
        Ok(true)
    }

    pub(super) fn remove_old_info_logs(&self) -> Result<()> {
        for entry in std::fs::read_dir(&self.path).map_err(StoreError::from_io(&self.path))?.flatten() {
            if entry.file_name().to_string_lossy().starts_with("LOG.old") {
                std::fs::remove_file(entry.path()).map_err(StoreError::from_io(entry.path()))?;
            }
        }
        Ok(())
    }

    pub(super) fn family(&self, cf: Cf) -> &ColumnFamily {
        self.inner.cf_handle(cf.name()).expect("every family was opened with the database")
    }
}

fn read_options_for_prefix(prefix: &[u8]) -> ReadOptions {
    let mut read = ReadOptions::default();
    if let Some(end) = prefix_end(prefix) {
        read.set_iterate_upper_bound(end);
    }
    read
}

pub(super) fn classify_error(error: &rocksdb::Error, path: &Path) -> StoreError {
    let detail = error.to_string();
    let path = path.to_owned();
    match error.kind() {
        rocksdb::ErrorKind::Corruption => StoreError::Damaged { detail },
        // RocksDB reports a full disk only in the message text.
        _ if detail.contains("No space left") => StoreError::DiskFull { path },
        rocksdb::ErrorKind::IOError if detail.contains("lock") && detail.contains("LOCK") => {
            StoreError::Locked { path }
        }
        _ => StoreError::Database { detail },
    }
}
