//! Buffers ciphertext of any length before it is committed.

use std::io::{self, Write};
use std::sync::Arc;

use super::splitter::PieceSplitter;
use crate::db::{Db, PieceWriter, StoredBytes};
use crate::error::Result;

/// Uncommitted envelope bytes, in memory if small and on disk otherwise. Dropping them before the commit deletes them.
#[derive(Debug)]
pub struct SpooledBytes(pub(crate) StoredBytes);

impl SpooledBytes {
    /// Length in bytes.
    pub const fn len(&self) -> u64 {
        self.0.len()
    }

    /// Whether the length is zero.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl From<Vec<u8>> for SpooledBytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self(StoredBytes::Whole(bytes))
    }
}

/// Takes ciphertext of any length and keeps at most [`MEMORY_BYTES_MAX`](super::MEMORY_BYTES_MAX) of it in memory.
///
/// Convert [`io::Write`] errors with [`StoreError::of_stream`](crate::StoreError::of_stream). A failed write can be retried.
pub struct SpoolWriter {
    cutter: PieceSplitter,
    pieces: PieceWriter,
}

impl SpoolWriter {
    pub(crate) fn new(db: &Arc<Db>) -> Result<Self> {
        Ok(Self { cutter: PieceSplitter::default(), pieces: PieceWriter::new(db)? })
    }

    /// Finishes the value. If it was spilled to disk, waits until it is durable.
    ///
    /// # Errors
    /// A disk error. The pieces are then deleted.
    pub fn finish(self) -> Result<SpooledBytes> {
        let Self { cutter, mut pieces } = self;
        let mut rest = cutter.flush_and_take_last_piece(|piece| pieces.write_piece(piece.len(), piece))?;
        if pieces.count() == 0 {
            return Ok(std::mem::take(&mut *rest).into());
        }
        pieces.write_piece(rest.len(), &rest)?;
        Ok(SpooledBytes(StoredBytes::Pieces(pieces.finish()?)))
    }
}

impl Write for SpoolWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.cutter.write(bytes, |piece| self.pieces.write_piece(piece.len(), piece)).map_err(io::Error::other)
    }

    /// Does nothing: only [`SpoolWriter::finish`] makes anything durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
