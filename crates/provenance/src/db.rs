//! Sorted rows in column families, in RocksDB or PostgreSQL. Nothing above this module depends on which.
//!
//! RocksDB reads a range from one snapshot, PostgreSQL each page of it.

mod batch;
mod embedded;
mod file_repair;
mod migration_marker;
mod pieces;
mod status;
mod stored_bytes;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use cresset_protocol::codec;
use parking_lot::{Mutex, MutexGuard};
use rocksdb::{DBIterator, DBRawIterator};

use crate::error::{PostgresError, Result, StoreError};
use crate::postgres::{Databases, PagedRows, PrefetchedRows};
use crate::schema::{Cf, parse_trailing_number, range_end};
use embedded::{CommitMode, RocksBackend, classify_error};
use status::{Counters, StorageProblemTracker};

pub(crate) use self::embedded::StoreLock;
pub use self::embedded::StoreOptions;
pub(crate) use self::pieces::{ChunkUsage, ChunkedId, PIECE_BYTES, PieceWriter, PiecesGuard, PiecesId, PiecesRef};
pub use self::status::{StorageProblem, StoreCounts};
pub(crate) use batch::{Batch, ChangePosition, reserve_number, reserve_numbers};
pub(crate) use file_repair::{FileRepairOutcome, UnreadableRange, repair_db_files};
pub(crate) use migration_marker::{MOVE_KEY, MigrationMarker};
pub(crate) use stored_bytes::{StoredBytes, split_large_value_key};

/// Largest row that decoding accepts; everything larger is stored as raw bytes.
const ROW_BYTES_MAX: usize = 32 << 20;

const TERM_TABLE_SIZE_MAX: usize = 1 << 22;

pub(crate) struct Db {
    backend: Backend,
    path: PathBuf,
    problems: StorageProblemTracker,
    pub(crate) counters: Counters,
    /// Maximum pairs and stretches in one term table, because every change loads the whole table under the commit lock.
    pub(crate) term_table_size_max: usize,
    /// Serialises read-modify-write commits; the back end orders the batches themselves.
    commit: Mutex<()>,
    /// Serialises [`Self::write_to_separate_files`].
    separate_writes: Mutex<()>,
    /// Keeps chunks from being deleted while a new payload starts to use them.
    chunk_usage: Mutex<()>,
    /// Called after a batch that adds to the change feed.
    pub(crate) change_listener: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// Declared last, so that the lock is released after the database is closed.
    _lock: Option<StoreLock>,
}

enum Backend {
    Embedded(RocksBackend),
    Postgres(Databases),
}

/// A value that is stored as CBOR.
pub(crate) trait CborRow: minicbor::Encode<()> + for<'b> minicbor::Decode<'b, ()> {}

impl<T: minicbor::Encode<()> + for<'b> minicbor::Decode<'b, ()>> CborRow for T {}

pub(crate) type Row = (Box<[u8]>, Box<[u8]>);

impl Db {
    pub(crate) fn open(path: &Path, options: &StoreOptions) -> Result<Self> {
        Ok(Self::new(Backend::Embedded(RocksBackend::open(path, options)?), path))
    }

    pub(crate) fn from_postgres(databases: Databases, path: &Path) -> Self {
        Self::new(Backend::Postgres(databases), path)
    }

    fn new(backend: Backend, path: &Path) -> Self {
        Self {
            backend,
            path: path.to_owned(),
            problems: StorageProblemTracker::default(),
            counters: Counters::default(),
            term_table_size_max: TERM_TABLE_SIZE_MAX,
            commit: Mutex::default(),
            separate_writes: Mutex::default(),
            chunk_usage: Mutex::default(),
            change_listener: OnceLock::new(),
            _lock: None,
        }
    }

    /// Holds `lock` until the database is closed.
    pub(crate) fn with_lock(self, lock: StoreLock) -> Self {
        Self { _lock: Some(lock), ..self }
    }

    pub(crate) const fn postgres_databases(&self) -> Option<&Databases> {
        match &self.backend {
            Backend::Embedded(_) => None,
            Backend::Postgres(databases) => Some(databases),
        }
    }

    /// The current storage problem, if any.
    pub(crate) fn current_problem(&self) -> Option<StorageProblem> {
        match self.postgres_databases().map(|databases| databases.main.ensure_lease_held()) {
            None => self.problems.most_urgent_problem(),
            // Only a lost lease is persistent: a rejected statement does not affect the next one.
            Some(held) => held.err().map(|lost| StorageProblem::Refused { detail: lost.to_string() }),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn get(&self, cf: Cf, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        self.counters.record_reads(1);
        match &self.backend {
            Backend::Embedded(rocks) => {
                rocks.get(cf, key.as_ref()).map_err(|e| self.classify_and_record_read_error(&e))
            }
            Backend::Postgres(databases) => Ok(databases.main.get(cf.name(), key.as_ref())?),
        }
    }

    /// Passes a value to `read` without copying it. Useful for reading a small part of a long row.
    pub(crate) fn with_borrowed_value<T>(
        &self,
        cf: Cf,
        key: impl AsRef<[u8]>,
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>> {
        let Backend::Embedded(rocks) = &self.backend else { return Ok(self.get(cf, key)?.map(|value| read(&value))) };
        self.counters.record_reads(1);
        Ok(rocks
            .get_pinned(cf, key.as_ref())
            .map_err(|e| self.classify_and_record_read_error(&e))?
            .map(|value| read(&value)))
    }

    /// The values of several keys, from one snapshot and in one call or round trip.
    pub(crate) fn get_many(&self, cf: Cf, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Vec<u8>>>> {
        self.counters.record_reads(keys.len());
        let keys: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
        match &self.backend {
            _ if keys.is_empty() => Ok(Vec::new()),
            Backend::Embedded(rocks) => rocks.get_many(cf, &keys).map_err(|e| self.classify_and_record_read_error(&e)),
            Backend::Postgres(databases) => Ok(databases.main.get_many(cf.name(), &keys)?),
        }
    }

    pub(crate) fn get_row<T: CborRow>(&self, cf: Cf, key: impl AsRef<[u8]>) -> Result<Option<T>> {
        self.get(cf, key)?.map(|bytes| decode_row(cf, &bytes)).transpose()
    }

    pub(crate) fn contains(&self, cf: Cf, key: impl AsRef<[u8]>) -> Result<bool> {
        let Some(databases) = self.postgres_databases() else {
            return Ok(self.with_borrowed_value(cf, key, |_| ())?.is_some());
        };
        self.counters.record_reads(1);
        Ok(databases.main.contains(cf.name(), key.as_ref())?)
    }

    /// [`Self::contains`] for several keys, in one round trip.
    pub(crate) fn contains_many(&self, cf: Cf, keys: &[impl AsRef<[u8]>]) -> Result<Vec<bool>> {
        let Some(databases) = self.postgres_databases() else {
            return keys.iter().map(|key| self.contains(cf, key)).collect();
        };
        self.counters.record_reads(keys.len());
        Ok(databases.main.contains_many(cf.name(), &Vec::from_iter(keys.iter().map(AsRef::as_ref)))?)
    }

    /// Fails if an earlier read may have seen a commit whose outcome is unknown. Call it before acknowledging what was only read.
    pub(crate) fn ensure_reads_were_committed(&self) -> Result<()> {
        self.postgres_databases().map_or(Ok(()), |databases| Ok(databases.main.ensure_reads_were_committed()?))
    }

    pub(crate) fn notify_change(&self) {
        if let Some(listener) = self.change_listener.get() {
            listener();
        }
    }

    /// Rewrites a key range, so that deleted rows leave the files. PostgreSQL does so later.
    pub(crate) fn compact(&self, cf: Cf, prefix: &[u8]) {
        match &self.backend {
            Backend::Embedded(rocks) => rocks.compact(cf, prefix),
            // These rows reveal no title or value once the data key is gone, and a rewrite would block every query.
            Backend::Postgres(_) if cf.is_randomly_accessed() => {}
            Backend::Postgres(databases) => {
                if let Err(error) = databases.main.schedule_scrub(cf.name()) {
                    tracing::warn!(%error, family = cf.name(), "cannot schedule the removal of deleted rows from PostgreSQL's files");
                }
            }
        }
    }

    /// Rewrites every file of a family, so that none holds a deleted or replaced row.
    pub(crate) fn rewrite_files(&self, cf: Cf) {
        match &self.backend {
            Backend::Embedded(rocks) => rocks.rewrite_files(cf),
            Backend::Postgres(databases) => drop(databases.main.schedule_scrub(cf.name())),
        }
    }

    /// A consistent copy by hard links.
    pub(crate) fn snapshot_to(&self, path: &Path) -> Result<()> {
        match &self.backend {
            Backend::Embedded(rocks) => rocks.snapshot_to(path),
            Backend::Postgres(_) => Err(PostgresError::EmbeddedOnly { what: "a snapshot" }.into()),
        }
    }

    /// Writes everything that is in memory to disk: into table files, or into PostgreSQL's write-ahead log.
    pub(crate) fn flush(&self) -> Result<()> {
        match &self.backend {
            Backend::Embedded(rocks) => Cf::ALL.iter().try_for_each(|cf| self.flush_family(rocks, *cf)),
            Backend::Postgres(_) => self.new_batch().commit(),
        }
    }

    /// Frees the memory of a family's recent writes, which RocksDB keeps until its memtable is full.
    pub(crate) fn flush_memtable(&self, cf: Cf) -> Result<()> {
        match &self.backend {
            Backend::Embedded(rocks) => self.flush_family(rocks, cf),
            Backend::Postgres(_) => Ok(()),
        }
    }

    fn flush_family(&self, rocks: &RocksBackend, cf: Cf) -> Result<()> {
        let flushed = rocks.flush(cf);
        self.problems.record_write_result(&flushed);
        flushed
    }

    /// Writes rows so that they reach disk before any later synced commit. In RocksDB each call gets its own files: a file is only
    /// deleted with its last value, so a shared file would keep an erased envelope on disk.
    fn write_to_separate_files<'v>(
        &self,
        cf: Cf,
        mut rows: impl Iterator<Item = (impl AsRef<[u8]>, &'v [u8])>,
    ) -> Result<()> {
        let Backend::Embedded(rocks) = &self.backend else {
            // PostgreSQL's client holds several copies of a batch, so each of these large rows is a batch of its own.
            return rows.try_for_each(|(key, value)| self.write_unsynced(|batch| batch.put(cf, key, value)));
        };
        let _alone = self.separate_writes.lock();
        for (key, value) in rows {
            let mut batch = self.new_batch();
            batch.put(cf, key, value);
            batch.commit_without_wal()?;
        }
        self.flush_family(rocks, cf)
    }

    /// Writes the sorted rows of another database, unsynced.
    pub(crate) fn import_rows(&self, cf: Cf, rows: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)]) -> Result<()> {
        if cf == Cf::Piece {
            // Give each large value its own files, so that erasing the value deletes them.
            return rows.chunk_by(|a, b| a.0.as_ref().get(..16) == b.0.as_ref().get(..16)).try_for_each(|pieces| {
                self.write_to_separate_files(cf, pieces.iter().map(|(key, piece)| (key, piece.as_ref())))
            });
        }
        self.write_unsynced(|batch| rows.iter().for_each(|(key, value)| batch.put(cf, key, value)))
    }

    /// Bytes of a family on disk.
    pub(crate) fn disk_bytes(&self, cf: Cf) -> u64 {
        match &self.backend {
            Backend::Embedded(rocks) => rocks.disk_bytes(cf),
            Backend::Postgres(databases) => databases.main.disk_bytes(cf.name()).unwrap_or(0),
        }
    }

    /// Deletes a family of an older schema. Returns whether it was there.
    pub(crate) fn drop_family(&mut self, name: &str) -> Result<bool> {
        match &mut self.backend {
            Backend::Embedded(rocks) => rocks.drop_family(name),
            Backend::Postgres(_) => Ok(false),
        }
    }

    /// Deletes RocksDB's logs of earlier runs, which quote keys.
    pub(crate) fn remove_old_info_logs(&self) -> Result<()> {
        match &self.backend {
            Backend::Embedded(rocks) => rocks.remove_old_info_logs(),
            Backend::Postgres(_) => Ok(()),
        }
    }

    fn classify_and_record_read_error(&self, error: &rocksdb::Error) -> StoreError {
        let fault = classify_error(error, &self.path);
        self.problems.record_if_damaged(&fault);
        fault
    }

    pub(crate) fn lock_commit(&self) -> MutexGuard<'_, ()> {
        self.commit.lock()
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.postgres_databases().is_some_and(|databases| databases.main.is_read_only())
    }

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

    /// The decoded values of [`Db::scan`].
    pub(crate) fn scan_rows<T: CborRow>(
        &self,
        cf: Cf,
        prefix: &[u8],
        from: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<T>> + use<'_, T> {
        self.scan(cf, prefix, from).map(move |row| decode_row(cf, &row?.1))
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

    /// Counts the rows whose key starts with `prefix`, up to `limit`.
    pub(crate) fn count(&self, cf: Cf, prefix: &[u8], limit: usize) -> Result<u64> {
        self.scan(cf, prefix, None).take(limit).map(|row| row.map(|_| 1u64)).sum()
    }

    pub(crate) fn last_key(&self, cf: Cf, prefix: &[u8]) -> Result<Option<Box<[u8]>>> {
        Ok(self.scan_back(cf, prefix, None).next().transpose()?.map(|(key, _)| key))
    }

    pub(crate) fn prefetch(&self, cf: Cf, prefixes: impl Iterator<Item = impl AsRef<[u8]>>) -> Prefetch {
        let prefixes = prefixes.map(|prefix| prefix.as_ref().to_vec());
        Prefetch(Vec::from_iter(
            self.postgres_databases().and_then(|databases| databases.main.prefetch(cf.name(), prefixes)),
        ))
    }
}

/// Decodes a stored row. A failure means that it is damaged or was written by another program.
pub(crate) fn decode_row<T: CborRow>(cf: Cf, bytes: &[u8]) -> Result<T> {
    codec::decode(bytes, ROW_BYTES_MAX).map_err(|_| StoreError::Inconsistent { what: cf.name() })
}

/// Decodes a row whose key ends with a number. `id` wraps that number, for example in a `LeafIndex`.
pub(crate) fn decode_row_with_key_number<N, T: CborRow>(cf: Cf, (key, value): Row, id: fn(u64) -> N) -> Result<(N, T)> {
    Ok((id(parse_trailing_number(&key).unwrap_or_default()), decode_row(cf, &value)?))
}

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

/// Keeps prefetched rows in memory until it is dropped.
#[must_use]
#[derive(Clone, Default)]
pub struct Prefetch(pub(crate) Vec<Arc<PrefetchedRows>>);

impl Prefetch {
    /// Combines two sets of prefetched rows.
    pub fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }
}
