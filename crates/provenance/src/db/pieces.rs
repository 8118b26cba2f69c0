//! The rows of large values: numbered pieces under a random id, or chunks that the versions of an object share.
//!
//! Deleting chunks needs no key. A chunked payload's *usage* row lists its chunks. It is written before the payload's other
//! rows and deleted together with them, so it also protects the chunks of a payload that is not committed yet, and leads to
//! everything that a crash leaves behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cresset_crypto::random_bytes;
use cresset_protocol::ids::ObjectUuid;
use minicbor::{Decode, Encode};

use crate::db::{Db, decode_row};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key};

/// Size of a piece before encryption at rest. Only the last piece is shorter.
pub(crate) const PIECE_BYTES: usize = 256 << 10;

/// A writer flushes after this many bytes. Otherwise RocksDB would stall the writers of all column families.
const FLUSH_BYTES: usize = 4 << 20;

/// Identifies the pieces of one value. Random, so that it stays unique after data loss or a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct PiecesId(#[cbor(with = "minicbor::bytes")] [u8; Self::LEN]);

impl PiecesId {
    const LEN: usize = 16;

    pub(crate) fn from_key(key: &[u8]) -> Option<Self> {
        key.first_chunk().copied().map(Self)
    }

    fn random() -> Result<Self> {
        Ok(Self(random_bytes()?))
    }

    fn piece_key(&self, number: u32) -> Key {
        Key::from_bytes(&self.0).append(&number.to_be_bytes())
    }
}

impl AsRef<[u8]> for PiecesId {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Identifies a payload that is stored in chunks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChunkedId {
    pub(crate) uuid: ObjectUuid,
    pub(crate) id: PiecesId,
}

/// A reference to a value that is stored in pieces, or to a payload in chunks.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct PiecesRef {
    #[n(0)]
    pub(crate) id: PiecesId,
    /// Length of the value in bytes, excluding encryption overhead.
    #[n(1)]
    pub(crate) len: u64,
    /// The object whose chunks hold the value. It then has no pieces.
    #[n(2)]
    pub(crate) chunks_of: Option<ObjectUuid>,
    /// Deletes the pieces on drop, unless a row refers to them by then.
    #[cbor(skip)]
    pub(crate) loose: Option<Arc<PiecesGuard>>,
}

impl PiecesRef {
    /// A new id for a payload in chunks.
    pub(crate) fn for_chunks(db: &Arc<Db>, uuid: ObjectUuid, len: u64) -> Result<Self> {
        let id = PiecesId::random()?;
        let chunks_of = Some(uuid);
        let guard = PiecesGuard { db: Arc::clone(db), id, chunks_of, is_deleted_on_drop: AtomicBool::new(true) };
        Ok(Self { id, len, chunks_of, loose: Some(Arc::new(guard)) })
    }

    pub(crate) fn chunked_id(&self) -> Option<ChunkedId> {
        self.chunks_of.map(|uuid| ChunkedId { uuid, id: self.id })
    }

    pub(crate) const fn piece_count(&self) -> u64 {
        self.len.div_ceil(PIECE_BYTES as u64)
    }

    /// Length of a piece before encryption at rest.
    pub(crate) fn piece_len(&self, number: u32) -> usize {
        let before = u64::from(number) * PIECE_BYTES as u64;
        usize::try_from(self.len.saturating_sub(before)).unwrap_or(usize::MAX).min(PIECE_BYTES)
    }

    /// One piece as it is stored; `None` if it is gone.
    pub(crate) fn read_piece(&self, db: &Db, number: u32) -> Result<Option<Vec<u8>>> {
        db.get(Cf::Piece, self.id.piece_key(number))
    }
}

/// A guard that deletes pieces on drop if no row refers to them.
pub(crate) struct PiecesGuard {
    db: Arc<Db>,
    id: PiecesId,
    chunks_of: Option<ObjectUuid>,
    is_deleted_on_drop: AtomicBool,
}

impl PiecesGuard {
    /// Disarms the guard before a referring row is written. A failed write may still reach disk, so the next start must clean up.
    pub(crate) fn keep_on_drop(&self) {
        self.is_deleted_on_drop.store(false, Ordering::Relaxed);
    }
}

impl Drop for PiecesGuard {
    fn drop(&mut self) {
        if !self.is_deleted_on_drop.load(Ordering::Relaxed) {
            return;
        }
        let deleted = match self.chunks_of {
            Some(uuid) => self.db.delete_chunked_payloads(&[ChunkedId { uuid, id: self.id }]),
            None => self.db.write_unsynced(|batch| batch.delete_pieces(&self.id)),
        };
        if let Err(error) = deleted {
            tracing::debug!(%error, "cannot delete unused chunks of a large value; they are removed at the next start");
        }
    }
}

impl std::fmt::Debug for PiecesGuard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("PiecesGuard").field(&self.id).finish()
    }
}

/// Writes a value piece by piece. Dropping an unfinished writer deletes the pieces.
pub(crate) struct PieceWriter {
    guard: Arc<PiecesGuard>,
    count: u32,
    len: u64,
    /// Pieces since the last flush, with their numbers.
    unflushed: Vec<(u32, Vec<u8>)>,
    /// Nothing reaches the disk before this many bytes wait.
    pub(crate) buffer_bytes: usize,
}

impl PieceWriter {
    pub(crate) fn new(db: &Arc<Db>) -> Result<Self> {
        let loose = PiecesGuard {
            db: Arc::clone(db),
            id: PiecesId::random()?,
            chunks_of: None,
            is_deleted_on_drop: AtomicBool::new(false),
        };
        Ok(Self { guard: Arc::new(loose), count: 0, len: 0, unflushed: Vec::new(), buffer_bytes: FLUSH_BYTES })
    }

    /// Number of the next piece.
    pub(crate) const fn count(&self) -> u32 {
        self.count
    }

    /// Writes a piece. `stored` is its form on disk, and `len` its length before encryption at rest.
    pub(crate) fn write_piece(&mut self, len: usize, stored: &[u8]) -> Result<()> {
        let next = self.count.checked_add(1).ok_or(StoreError::Inconsistent { what: "number of pieces" })?;
        // Flush first, so that on failure the piece is not written and the caller can retry.
        if self.unflushed.iter().map(|(_, piece)| piece.len()).sum::<usize>() >= self.buffer_bytes {
            self.flush()?;
        }
        self.unflushed.push((self.count, stored.to_vec()));
        self.count = next;
        self.len += len as u64;
        Ok(())
    }

    /// A piece that was written before, as it is stored.
    pub(crate) fn read_stored_piece(&self, number: u32) -> Result<Option<Vec<u8>>> {
        match self.unflushed.iter().find(|(waiting, _)| *waiting == number) {
            Some((_, stored)) => Ok(Some(stored.clone())),
            None => self.guard.db.get(Cf::Piece, self.guard.id.piece_key(number)),
        }
    }

    /// Waits until every piece is on disk.
    pub(crate) fn finish(mut self) -> Result<PiecesRef> {
        self.flush()?;
        Ok(PiecesRef { id: self.guard.id, len: self.len, chunks_of: None, loose: Some(self.guard) })
    }

    fn flush(&mut self) -> Result<()> {
        let PiecesGuard { db, id, is_deleted_on_drop, .. } = &*self.guard;
        if matches!(self.unflushed.first(), Some((0, _))) {
            let mut batch = db.new_batch();
            is_deleted_on_drop.store(true, Ordering::Relaxed);
            // This empty row lets start-up list the ids without reading any piece.
            batch.put(Cf::Piece, id, []);
            batch.commit_without_wal()?;
        }
        db.write_to_separate_files(
            Cf::Piece,
            self.unflushed.iter().map(|(number, stored)| (id.piece_key(*number), stored.as_slice())),
        )?;
        self.unflushed.clear();
        self.buffer_bytes = FLUSH_BYTES;
        Ok(())
    }
}

/// First byte of a key.
const USAGE: u8 = 0;
const CONTENT: u8 = 1;
/// The byte after the UUID in a content key.
const OWN: u8 = 0;
const SHARED: u8 = 1;
/// Fewer deleted rows are left to the background compaction.
const COMPACTED_ROWS_MIN: usize = 64;
/// So are the rows of more objects than this.
const COMPACTED_OBJECTS_MAX: usize = 16;

impl ChunkedId {
    /// The key of a row that only this payload has: 0 for the manifest, then the pieces of the proof.
    pub(crate) fn unshared_row_key(&self, number: u32) -> Key {
        key_prefix(CONTENT, &self.uuid).append_byte(OWN).append(self.id.as_ref()).append(&number.to_be_bytes())
    }

    pub(crate) fn chunk_key(&self, chunk: u64) -> Key {
        chunk_key(&self.uuid, chunk)
    }

    fn usage_key(&self) -> Key {
        key_prefix(USAGE, &self.uuid).append(self.id.as_ref())
    }

    fn from_usage_key(key: &[u8]) -> Result<Self> {
        let parts = key.get(1..).and_then(|key| key.split_first_chunk());
        let parsed = parts.and_then(|(uuid, id)| Some(Self { uuid: ObjectUuid(*uuid), id: PiecesId::from_key(id)? }));
        parsed.ok_or(StoreError::Inconsistent { what: Cf::Chunk.name() })
    }
}

fn key_prefix(kind: u8, uuid: &ObjectUuid) -> Key {
    Key::from_bytes(&[kind]).append(uuid.as_bytes())
}

fn chunk_key(uuid: &ObjectUuid, chunk: u64) -> Key {
    key_prefix(CONTENT, uuid).append_byte(SHARED).append_number(chunk)
}

/// The rows that a payload needs.
#[derive(Encode, Decode)]
#[cbor(array)]
pub(crate) struct ChunkUsage {
    #[n(0)]
    own_rows: u32,
    /// The first id and the length of each run of consecutive chunk ids.
    #[n(1)]
    runs: Vec<(u64, u32)>,
}

impl ChunkUsage {
    pub(crate) fn new(own_rows: u32, chunks: BTreeSet<u64>) -> Self {
        let chunks = Vec::from_iter(chunks);
        let runs = chunks.chunk_by(|a, b| a + 1 == *b).filter_map(|run| Some((*run.first()?, run.len() as u32)));
        Self { own_rows, runs: runs.collect() }
    }

    fn chunk_ids(&self) -> impl Iterator<Item = u64> {
        self.runs.iter().flat_map(|(first, count)| *first..first.saturating_add(u64::from(*count)))
    }
}

impl Db {
    /// Protects the chunks of a new payload from deletion. Returns `false` if `base`, whose chunks it shares, was deleted meanwhile.
    pub(crate) fn try_register_chunk_usage(
        &self,
        payload: ChunkedId,
        usage: &ChunkUsage,
        base: Option<ChunkedId>,
    ) -> Result<bool> {
        let _usage = self.chunk_usage.lock();
        if let Some(base) = base
            && !self.contains(Cf::Chunk, base.usage_key())?
        {
            return Ok(false);
        }
        self.write_unsynced(|batch| batch.put_row(Cf::Chunk, payload.usage_key(), usage))?;
        Ok(true)
    }

    /// Deletes payloads that no row refers to any more, and the chunks that only they used.
    pub(crate) fn delete_chunked_payloads(&self, payloads: &[ChunkedId]) -> Result<()> {
        let mut by_object: BTreeMap<ObjectUuid, BTreeSet<PiecesId>> = BTreeMap::new();
        for payload in payloads {
            by_object.entry(payload.uuid).or_default().insert(payload.id);
        }
        for (uuid, ids) in &by_object {
            let rows = self.delete_payloads_and_unused_chunks(uuid, ids)?;
            if rows >= COMPACTED_ROWS_MIN && by_object.len() <= COMPACTED_OBJECTS_MAX {
                self.compact(Cf::Chunk, key_prefix(CONTENT, uuid).as_ref());
            }
        }
        Ok(())
    }

    /// Returns the number of deleted rows.
    fn delete_payloads_and_unused_chunks(&self, uuid: &ObjectUuid, ids: &BTreeSet<PiecesId>) -> Result<usize> {
        let _usage = self.chunk_usage.lock();
        let mut keys = Vec::new();
        let mut released = BTreeSet::new();
        let mut used = BTreeSet::new();

        for row in self.scan(Cf::Chunk, key_prefix(USAGE, uuid).as_ref(), None) {
            let (key, value) = row?;
            let payload = ChunkedId::from_usage_key(&key)?;
            let usage: ChunkUsage = decode_row(Cf::Chunk, &value)?;
            if ids.contains(&payload.id) {
                keys.push(payload.usage_key());
                keys.extend((0..usage.own_rows).map(|number| payload.unshared_row_key(number)));
                released.extend(usage.chunk_ids());
            } else {
                used.extend(usage.chunk_ids());
            }
        }

        keys.extend(released.difference(&used).map(|chunk| chunk_key(uuid, *chunk)));
        self.write_unsynced(|batch| keys.iter().for_each(|key| batch.delete(Cf::Chunk, key)))?;
        Ok(keys.len())
    }

    /// All chunked payloads, committed or not.
    pub(crate) fn list_chunked_payloads(&self) -> Result<Vec<ChunkedId>> {
        self.scan(Cf::Chunk, &[USAGE], None).map(|row| ChunkedId::from_usage_key(&row?.0)).collect()
    }

    /// Whether every row that a payload needs is there.
    pub(crate) fn has_all_chunks(&self, payload: ChunkedId) -> Result<bool> {
        let Some(usage) = self.get_row::<ChunkUsage>(Cf::Chunk, payload.usage_key())? else { return Ok(false) };
        let own = (0..usage.own_rows).map(|number| payload.unshared_row_key(number));
        let keys = Vec::from_iter(own.chain(usage.chunk_ids().map(|chunk| payload.chunk_key(chunk))));
        Ok(!self.contains_many(Cf::Chunk, &keys)?.contains(&false))
    }
}
