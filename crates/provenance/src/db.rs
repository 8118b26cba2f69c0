//! The one place that talks to RocksDB: opening, typed rows, batches, error classes.

mod damaged;
mod options;
mod ranges;
mod trouble;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use cresset_protocol::codec;
use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, Direction, IteratorMode, Options, ReadOptions, WriteBatch, WriteOptions,
};
use rustix::fs::statvfs;

use crate::catalog::feed::Position;
use crate::error::{Result, StoreError};
use crate::large::{Loose, Pieces, PiecesId};
use crate::schema::{Cf, Key, prefix_end};
use crate::store::{StoreLock, StoreOptions};

pub(crate) use damaged::{Hole, Mended, mend};
pub(crate) use ranges::Keys;
pub use trouble::DiskTrouble;
use trouble::Troubles;

/// Largest row that decoding accepts; everything larger is stored as raw bytes.
const ROW_BYTES_MAX: usize = 32 << 20;
/// Longer than any key.
const KEY_BYTES_MAX: usize = 1 << 10;

pub(crate) struct Db {
    inner: DB,
    path: PathBuf,
    troubles: Troubles,
    /// Free room without which writes are refused.
    reserve_bytes: u64,
    /// Held by whoever writes rows into files of their own.
    apart: Mutex<()>,
    /// Called after a batch that adds to the change feed.
    pub(crate) change_listener: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// Last: nobody else opens the database before it is closed.
    _lock: Option<StoreLock>,
}

/// One atomic change.
pub(crate) struct Batch<'a> {
    db: &'a Db,
    writes: WriteBatch,
    /// Pieces that get a row with it.
    named: Vec<Arc<Loose>>,
    deletes_pieces: bool,
    /// The last row that it adds to the change feed.
    pub(crate) last_change: Option<Position>,
    /// Keys of the catalog entries that it deletes: a batch cannot read its own writes.
    pub(crate) deleted_entries: BTreeSet<Vec<u8>>,
}

impl Db {
    pub(crate) fn open(path: &Path, options: &StoreOptions) -> Result<Self> {
        let db_options = options::strict(options);
        // Families of a newer schema must not make opening fail before the schema version can be read.
        let known: Vec<_> = Cf::ALL.iter().map(|cf| cf.name()).collect();
        let newer = DB::list_cf(&db_options, path)
            .unwrap_or_default()
            .into_iter()
            .filter(|name| name != "default" && !known.contains(&name.as_str()));
        let newer = newer.map(|name| ColumnFamilyDescriptor::new(name, Options::default()));
        let families = options::families(options).into_iter().chain(newer);
        let inner = DB::open_cf_descriptors(&db_options, path, families).map_err(|e| classify(&e, path))?;
        let (path, reserve_bytes) = (path.to_owned(), options.reserve_bytes);
        Ok(Self {
            inner,
            path,
            troubles: Troubles::default(),
            reserve_bytes,
            apart: Mutex::default(),
            change_listener: OnceLock::new(),
            _lock: None,
        })
    }

    /// Gives the lock back once the database is closed.
    pub(crate) fn holding(self, lock: StoreLock) -> Self {
        Self { _lock: Some(lock), ..self }
    }

    /// What keeps the database from working as it should, if anything does.
    pub(crate) fn trouble(&self) -> Option<DiskTrouble> {
        self.troubles.current()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn get(&self, cf: Cf, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        self.inner.get_cf(self.family(cf), key).map_err(|e| self.read_fault(&e))
    }

    pub(crate) fn get_row<T>(&self, cf: Cf, key: impl AsRef<[u8]>) -> Result<Option<T>>
    where
        T: minicbor::Encode<()> + for<'b> minicbor::Decode<'b, ()>,
    {
        self.get(cf, key)?.map(|bytes| decode_row(cf, &bytes)).transpose()
    }

    pub(crate) fn contains(&self, cf: Cf, key: impl AsRef<[u8]>) -> Result<bool> {
        let found = self.inner.get_pinned_cf(self.family(cf), key).map_err(|e| self.read_fault(&e))?;
        Ok(found.is_some())
    }

    /// Rows whose key starts with `prefix`, from `from` (inclusive, itself with the prefix) on, in key order.
    pub(crate) fn scan<'a>(
        &'a self,
        cf: Cf,
        prefix: &[u8],
        from: Option<&[u8]>,
    ) -> impl Iterator<Item = Result<Row>> + 'a {
        let mut read = ReadOptions::default();
        if let Some(end) = prefix_end(prefix) {
            read.set_iterate_upper_bound(end);
        }
        let start = from.unwrap_or(prefix).to_vec();
        let mode = IteratorMode::From(&start, Direction::Forward);
        let rows = self.inner.iterator_cf_opt(self.family(cf), read, mode);
        rows.map(|row| row.map_err(|e| self.read_fault(&e)))
    }

    pub(crate) fn batch(&self) -> Batch<'_> {
        Batch {
            db: self,
            writes: WriteBatch::default(),
            named: Vec::new(),
            deletes_pieces: false,
            last_change: None,
            deleted_entries: BTreeSet::new(),
        }
    }

    /// Rewrites a key range, so that deleted rows leave the files.
    pub(crate) fn compact(&self, cf: Cf, prefix: &[u8]) {
        self.inner.compact_range_cf(self.family(cf), Some(prefix), prefix_end(prefix));
    }

    /// A consistent copy by hard links.
    pub(crate) fn snapshot_to(&self, path: &Path) -> Result<()> {
        let fault = |e| classify(&e, path);
        rocksdb::checkpoint::Checkpoint::new(&self.inner).map_err(fault)?.create_checkpoint(path).map_err(fault)
    }

    /// The last key with a prefix.
    pub(crate) fn last_key(&self, cf: Cf, prefix: &[u8]) -> Result<Option<Box<[u8]>>> {
        Ok(self.scan_back(cf, prefix, None).next().transpose()?.map(|(key, _)| key))
    }

    /// Writes everything that is in memory into table files.
    pub(crate) fn flush(&self) -> Result<()> {
        Cf::ALL.iter().try_for_each(|cf| self.flush_family(*cf))
    }

    /// Writes what is in memory of one family into table files, and waits until it is on disk.
    pub(crate) fn flush_family(&self, cf: Cf) -> Result<()> {
        let flushed = self.inner.flush_cf(self.family(cf)).map_err(|e| classify(&e, &self.path));
        self.troubles.wrote(&flushed);
        flushed
    }

    /// Writes rows into files that hold none of another call, and waits until they are on disk. A file goes with the last of its values:
    /// shared, it would keep an erased envelope on the disk.
    pub(crate) fn write_apart<'v>(&self, cf: Cf, rows: impl Iterator<Item = (Key, &'v [u8])>) -> Result<()> {
        let _alone = self.apart.lock().unwrap_or_else(PoisonError::into_inner);
        for (key, value) in rows {
            let mut batch = self.batch();
            batch.put(cf, key, value);
            batch.commit_unlogged()?;
        }
        self.flush_family(cf)
    }

    /// Bytes of the table and blob files of a family.
    pub(crate) fn bytes(&self, cf: Cf) -> u64 {
        let bytes = |name| self.inner.property_int_value_cf(self.family(cf), name).ok().flatten().unwrap_or(0);
        bytes("rocksdb.live-sst-files-size") + bytes("rocksdb.live-blob-file-size")
    }

    fn read_fault(&self, error: &rocksdb::Error) -> StoreError {
        let fault = classify(error, &self.path);
        self.troubles.read_failed(&fault);
        fault
    }

    /// RocksDB has to find room for what it holds in memory: without it a write would neither succeed nor fail, but wait.
    /// So writes are refused while there still is some.
    fn write(&self, batch: Batch<'_>, options: &WriteOptions, reserve_bytes: u64) -> Result<()> {
        let free = statvfs(&self.path).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        let written = match free {
            Ok(free) if free < reserve_bytes => Err(StoreError::DiskFull { path: self.path.clone() }),
            _ => {
                batch.named.iter().for_each(|pieces| pieces.is_being_named());
                self.inner.write_opt(batch.writes, options).map_err(|e| classify(&e, &self.path))
            }
        };
        self.troubles.wrote(&written);
        if let Some(listener) = self.change_listener.get().filter(|_| written.is_ok() && batch.last_change.is_some()) {
            listener();
        }
        if written.is_ok() && batch.deletes_pieces {
            // They are large: their room is given back at once. The tables, which are all that is read for it, are small.
            self.compact(Cf::Piece, &[]);
        }
        written
    }

    fn family(&self, cf: Cf) -> &ColumnFamily {
        self.inner.cf_handle(cf.name()).expect("every family was opened with the database")
    }
}

/// A key with its value.
pub(crate) type Row = (Box<[u8]>, Box<[u8]>);

impl<'a> Batch<'a> {
    /// Size of what it writes.
    pub(crate) fn bytes(&self) -> usize {
        self.writes.size_in_bytes()
    }

    pub(crate) fn put(&mut self, cf: Cf, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.writes.put_cf(self.db.family(cf), key, value);
    }

    pub(crate) fn put_row<T: minicbor::Encode<()>>(&mut self, cf: Cf, key: impl AsRef<[u8]>, value: &T) {
        self.put(cf, key, codec::encode(value));
    }

    pub(crate) fn delete(&mut self, cf: Cf, key: impl AsRef<[u8]>) {
        self.writes.delete_cf(self.db.family(cf), key);
    }

    /// What it is written to, without its own changes.
    pub(crate) const fn db(&self) -> &'a Db {
        self.db
    }

    /// Says that a row of it names these pieces: they are no longer deleted with their handle.
    pub(crate) fn names(&mut self, pieces: &Pieces) {
        self.named.extend(pieces.loose.clone());
    }

    pub(crate) fn delete_pieces(&mut self, id: &PiecesId) {
        self.delete_from(Cf::Piece, id.as_ref(), id.as_ref());
        self.deletes_pieces = true;
    }

    /// Deletes every row whose key starts with `prefix`, from `from` (itself with the prefix) on.
    pub(crate) fn delete_from(&mut self, cf: Cf, prefix: &[u8], from: &[u8]) {
        let end = prefix_end(prefix).unwrap_or_else(|| vec![u8::MAX; KEY_BYTES_MAX]);
        self.writes.delete_range_cf(self.db.family(cf), from, &end);
    }

    /// Writes everything and waits until it is on disk.
    pub(crate) fn commit(self) -> Result<()> {
        let mut options = WriteOptions::default();
        options.set_sync(true);
        let db = self.db;
        db.write(self, &options, db.reserve_bytes)
    }

    /// Writes everything; a crash may lose it, but never a part of it. For what can be fetched or computed again, and for
    /// making room: it needs half the free room only.
    pub(crate) fn commit_unsynced(self) -> Result<()> {
        let db = self.db;
        db.write(self, &WriteOptions::default(), db.reserve_bytes / 2)
    }

    /// Writes past the write-ahead log: a crash loses it unless its family was flushed since. For large values, which would be written
    /// twice.
    pub(crate) fn commit_unlogged(self) -> Result<()> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        let db = self.db;
        db.write(self, &options, db.reserve_bytes)
    }
}

/// Decodes a row of our own making; a failure means damage or a foreign writer.
pub(crate) fn decode_row<T>(cf: Cf, bytes: &[u8]) -> Result<T>
where
    T: minicbor::Encode<()> + for<'b> minicbor::Decode<'b, ()>,
{
    codec::decode(bytes, ROW_BYTES_MAX).map_err(|_| StoreError::Inconsistent { what: cf.name() })
}

/// The next free number of a counter in `meta`, taken within `batch`.
pub(crate) fn next_number(db: &Db, batch: &mut Batch<'_>, counter: &str) -> Result<u64> {
    let key = Key::bytes(counter.as_bytes());
    let next = match db.get(Cf::Meta, &key)? {
        Some(bytes) => {
            let bytes: [u8; 8] =
                bytes.as_slice().try_into().map_err(|_| StoreError::Inconsistent { what: "counter" })?;
            u64::from_be_bytes(bytes)
        }
        None => 0,
    };
    batch.put(Cf::Meta, key, (next + 1).to_be_bytes());
    Ok(next)
}

fn classify(error: &rocksdb::Error, path: &Path) -> StoreError {
    let detail = error.to_string();
    let path = path.to_owned();
    match error.kind() {
        rocksdb::ErrorKind::Corruption => StoreError::Damaged { detail },
        // RocksDB gives the operating system's words only.
        _ if detail.contains("No space left") => StoreError::DiskFull { path },
        rocksdb::ErrorKind::IOError if detail.contains("lock") && detail.contains("LOCK") => {
            StoreError::Locked { path }
        }
        _ => StoreError::Database { detail },
    }
}
