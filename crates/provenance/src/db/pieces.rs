//! Stores a large value as numbered rows (pieces) under a random id.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cresset_crypto::random_bytes;
use cresset_protocol::ids::ObjectUuid;
use minicbor::{Decode, Encode};

use crate::db::Db;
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
        random_bytes().map(Self).map_err(|_| StoreError::Inconsistent { what: "random source" })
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
