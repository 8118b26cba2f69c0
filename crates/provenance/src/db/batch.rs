//! Atomic changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::codec;
use parking_lot::MutexGuard;
use rocksdb::WriteBatch;

use super::embedded::RocksBackend;
use super::{Backend, CommitMode, Db};
use crate::db::{ChunkedId, PiecesGuard, PiecesId, PiecesRef};
use crate::error::{Result, StoreError};
use crate::postgres::{Durability, PgTables, PostgresBatch};
use crate::schema::{Cf, range_end};

const BATCH_BYTES: usize = 1 << 20;

pub(crate) struct Batch<'a> {
    db: &'a Db,
    writes: BackendBatch<'a>,
    rows: usize,
    /// Guards for the chunks (pieces) of large values that this batch's rows refer to.
    piece_guards: Vec<Arc<PiecesGuard>>,
    deletes_pieces: bool,
    /// Chunked payloads to delete once the batch has removed the references to them.
    released: Vec<ChunkedId>,
    /// The next free number of each counter that this batch has advanced.
    pub(super) counters: BTreeMap<&'static str, u64>,
    /// The last change feed entry that this batch adds.
    pub(crate) last_change: Option<ChangePosition>,
    /// Keys of deleted catalog entries, tracked because a batch cannot read its own writes.
    pub(crate) deleted_entries: BTreeSet<Vec<u8>>,
    /// The new contents of the posting runs that this batch shortens.
    pub(crate) rewritten_runs: BTreeMap<Vec<u8>, Vec<u8>>,
    /// All rows of the term tables that this batch changes, by their common prefix.
    pub(crate) term_tables: BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>,
    /// Keys of the family `large` that are known to have no row.
    pub(crate) without_pieces: BTreeSet<Vec<u8>>,
}

/// Number and time of a row of the change feed. The time is the latest `stored` up to that row, so that it never decreases.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ChangePosition {
    pub(crate) number: u64,
    pub(crate) time: u64,
}

enum BackendBatch<'a> {
    Embedded(&'a RocksBackend, WriteBatch),
    Postgres(&'a PgTables, PostgresBatch),
}

impl BackendBatch<'_> {
    /// Writes the batch. A write that fails may still reach the disk, so the pieces that it refers to are kept from the
    /// moment it is tried.
    fn commit(self, mode: CommitMode, piece_guards: &[Arc<PiecesGuard>]) -> Result<()> {
        let keep_pieces = || piece_guards.iter().for_each(|pieces| pieces.keep_on_drop());
        match self {
            Self::Embedded(rocks, writes) => {
                rocks.ensure_disk_space(mode)?;
                keep_pieces();
                rocks.write(writes, mode)
            }
            Self::Postgres(tables, writes) => {
                keep_pieces();
                let durability = if mode == CommitMode::Synced { Durability::Replicated } else { Durability::Deferred };
                Ok(tables.commit(writes, durability)?)
            }
        }
    }
}

impl Db {
    /// Takes the commit lock, and begins a batch under it.
    pub(crate) fn begin_commit(&self) -> (MutexGuard<'_, ()>, Batch<'_>) {
        (self.lock_commit(), self.new_batch())
    }

    pub(crate) fn new_batch(&self) -> Batch<'_> {
        Batch {
            db: self,
            writes: match &self.backend {
                Backend::Embedded(rocks) => BackendBatch::Embedded(rocks, WriteBatch::default()),
                Backend::Postgres(databases) => BackendBatch::Postgres(&databases.main, PostgresBatch::default()),
            },
            rows: 0,
            piece_guards: Vec::new(),
            deletes_pieces: false,
            released: Vec::new(),
            counters: BTreeMap::new(),
            last_change: None,
            deleted_entries: BTreeSet::new(),
            rewritten_runs: BTreeMap::new(),
            term_tables: BTreeMap::new(),
            without_pieces: BTreeSet::new(),
        }
    }

    /// Fills a batch and commits it, synced.
    pub(crate) fn write(&self, fill: impl FnOnce(&mut Batch<'_>)) -> Result<()> {
        let mut batch = self.new_batch();
        fill(&mut batch);
        batch.commit()
    }

    /// Like [`Self::write`], but not synced.
    pub(crate) fn write_unsynced(&self, fill: impl FnOnce(&mut Batch<'_>)) -> Result<()> {
        let mut batch = self.new_batch();
        fill(&mut batch);
        batch.commit_unsynced()
    }
}

impl<'a> Batch<'a> {
    pub(crate) fn size_in_bytes(&self) -> usize {
        match &self.writes {
            BackendBatch::Embedded(_, writes) => writes.size_in_bytes(),
            BackendBatch::Postgres(_, writes) => writes.bytes(),
        }
    }

    pub(crate) fn put(&mut self, cf: Cf, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.rows += 1;
        match &mut self.writes {
            BackendBatch::Embedded(rocks, writes) => writes.put_cf(rocks.family(cf), key, value),
            BackendBatch::Postgres(_, writes) => writes.put_or_delete(cf.name(), key.as_ref(), Some(value.as_ref())),
        }
    }

    pub(crate) fn put_row<T: minicbor::Encode<()>>(&mut self, cf: Cf, key: impl AsRef<[u8]>, value: &T) {
        self.put(cf, key, codec::encode(value));
    }

    pub(crate) fn delete(&mut self, cf: Cf, key: impl AsRef<[u8]>) {
        self.rows += 1;
        match &mut self.writes {
            BackendBatch::Embedded(rocks, writes) => writes.delete_cf(rocks.family(cf), key),
            BackendBatch::Postgres(_, writes) => writes.put_or_delete(cf.name(), key.as_ref(), None),
        }
    }

    /// The target database. Reads do not see this batch's changes.
    pub(crate) const fn db(&self) -> &'a Db {
        self.db
    }

    /// Records that a row of this batch refers to `pieces`, so that dropping their handle no longer deletes them.
    pub(crate) fn retain_pieces(&mut self, pieces: &PiecesRef) {
        self.piece_guards.extend(pieces.loose.clone());
    }

    /// Deletes a large value whose reference this batch removes.
    pub(crate) fn delete_large_value(&mut self, value: &PiecesRef) {
        match value.chunked_id() {
            Some(payload) => self.released.push(payload),
            None => self.delete_pieces(&value.id),
        }
    }

    pub(crate) fn delete_pieces(&mut self, id: &PiecesId) {
        self.delete_prefixed_rows_from(Cf::Piece, id.as_ref(), id.as_ref());
        self.deletes_pieces = true;
    }

    pub(crate) fn delete_prefix(&mut self, cf: Cf, prefix: impl AsRef<[u8]>) {
        self.delete_prefixed_rows_from(cf, prefix.as_ref(), prefix.as_ref());
    }

    /// Deletes every row whose key starts with `prefix`, from `from` (itself with the prefix) on.
    pub(crate) fn delete_prefixed_rows_from(&mut self, cf: Cf, prefix: &[u8], from: &[u8]) {
        let end = range_end(prefix);
        self.rows += 1;
        match &mut self.writes {
            BackendBatch::Embedded(rocks, writes) => writes.delete_range_cf(rocks.family(cf), from, &end),
            BackendBatch::Postgres(_, writes) => writes.delete_range(cf.name(), from, &end),
        }
    }

    /// Writes everything and waits until it is on disk.
    pub(crate) fn commit(self) -> Result<()> {
        self.commit_and_free_unreferenced(CommitMode::Synced)
    }

    /// Commits atomically without syncing, for data that can be recreated. Needs only half the disk reserve, so it can free space.
    pub(crate) fn commit_unsynced(self) -> Result<()> {
        self.commit_and_free_unreferenced(CommitMode::Unsynced)
    }

    /// Commits without a sync and starts again if the batch has grown large, so that long work does not have to fit in memory.
    pub(crate) fn commit_if_full(&mut self) -> Result<()> {
        if self.is_full() { self.commit_and_restart() } else { Ok(()) }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.size_in_bytes() >= BATCH_BYTES
    }

    /// Commits without a sync, and leaves an empty batch.
    pub(crate) fn commit_and_restart(&mut self) -> Result<()> {
        let empty = self.db.new_batch();
        std::mem::replace(self, empty).commit_unsynced()
    }

    /// Bypasses RocksDB's write-ahead log, to avoid writing large values twice. A crash before the next flush loses the batch.
    pub(crate) fn commit_without_wal(self) -> Result<()> {
        self.commit_and_free_unreferenced(CommitMode::Unlogged)
    }

    /// Commits the batch to the back end, and then frees the large values that it no longer refers to.
    fn commit_and_free_unreferenced(self, mode: CommitMode) -> Result<()> {
        let bytes = self.size_in_bytes();
        let Self { db, writes, rows, piece_guards, deletes_pieces, released, last_change, .. } = self;

        let outcome = writes.commit(mode, &piece_guards);
        db.problems.record_write_result(&outcome);
        outcome?;

        db.counters.record_write(rows, bytes);
        if last_change.is_some() {
            db.notify_change();
        }

        if let Err(error) = db.delete_chunked_payloads(&released) {
            tracing::warn!(%error, "cannot delete unused chunks; they are removed at the next start");
        }
        if deletes_pieces {
            // Pieces are large, so reclaim their space at once. Compaction only reads the small table files.
            db.compact(Cf::Piece, &[]);
        }
        Ok(())
    }
}

/// The next free number of a counter in `meta`, taken within `batch`.
pub(crate) fn reserve_number(batch: &mut Batch<'_>, counter: &'static str) -> Result<u64> {
    reserve_numbers(batch, counter, 1)
}

/// Reserves `count` consecutive numbers of a counter, and returns the first.
pub(crate) fn reserve_numbers(batch: &mut Batch<'_>, counter: &'static str, count: u64) -> Result<u64> {
    let parse = |bytes: Vec<u8>| bytes.try_into().map_err(|_| StoreError::Inconsistent { what: "counter" });
    let next = match batch.counters.get(counter) {
        Some(next) => *next,
        None => match batch.db().get(Cf::Meta, counter)? {
            Some(bytes) => u64::from_be_bytes(parse(bytes)?),
            None => 0,
        },
    };
    batch.counters.insert(counter, next + count);
    batch.put(Cf::Meta, counter, (next + count).to_be_bytes());
    Ok(next)
}
