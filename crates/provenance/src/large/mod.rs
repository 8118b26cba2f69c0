//! Large values: envelopes, payloads and documents of up to hundreds of megabytes, written and read in pieces so that none is
//! ever whole in memory.
//!
//! A short value is one row of its own column family. A longer one is stored in `piece` under a random id, which a row of `large`
//! refers to. Unreferenced pieces are deleted when their last handle is dropped, or at the next start.
//!
//! This module does not interpret the bytes. The reader of an envelope must verify it against its header.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::io::{self, BufRead, Read, Seek, SeekFrom, Write};
use std::sync::Arc;

use zeroize::Zeroizing;

use crate::db::{Db, PIECE_BYTES, PieceWriter, PiecesRef, StoredBytes};
use crate::error::{Result, StoreError};

pub use crate::objects::{NewPayload, PayloadReader, PayloadWriter};

/// Values up to this size are kept in memory and written as one row.
pub const MEMORY_BYTES_MAX: usize = 1 << 20;

/// A seekable reader for an envelope. It holds one piece in memory, or the whole envelope if that is a single row.
///
/// An [`io::Read`] error means that the bytes are damaged or were deleted. Convert it with [`StoreError::of_stream`].
pub struct CiphertextReader<'a> {
    source: CiphertextSource<'a>,
    len: u64,
    position: u64,
}

enum CiphertextSource<'a> {
    Whole(Cow<'a, [u8]>),
    Pieces {
        db: Arc<Db>,
        pieces: PiecesRef,
        /// The most recently read piece, with its number.
        piece: Option<(u32, Vec<u8>)>,
    },
}

impl<'a> CiphertextReader<'a> {
    pub(crate) fn from_bytes(bytes: Cow<'a, [u8]>) -> Self {
        Self { len: bytes.len() as u64, source: CiphertextSource::Whole(bytes), position: 0 }
    }

    pub(crate) const fn from_pieces(db: Arc<Db>, pieces: PiecesRef) -> Self {
        Self { len: pieces.len, source: CiphertextSource::Pieces { db, pieces, piece: None }, position: 0 }
    }

    /// Total length in bytes.
    pub const fn len(&self) -> u64 {
        self.len
    }

    /// Whether the length is zero.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn read_range(&mut self, offset: u64, length: u64) -> Result<Vec<u8>> {
        self.position = offset;
        let length = length.min(self.len.saturating_sub(offset));
        let mut missing = usize::try_from(length).map_err(|_| StoreError::Inconsistent { what: "length" })?;
        let mut out = Vec::with_capacity(missing);
        while missing > 0 {
            let bytes = self.fill_buffer()?;
            let bytes = bytes.get(..missing).unwrap_or(bytes);
            out.extend_from_slice(bytes);
            let read = bytes.len();
            missing -= read;
            self.position += read as u64;
        }
        Ok(out)
    }

    pub(crate) fn for_each_piece(&mut self, mut take: impl FnMut(&[u8])) -> Result<()> {
        while let bytes @ [_, ..] = self.fill_buffer()? {
            let read = bytes.len();
            take(bytes);
            self.position += read as u64;
        }
        Ok(())
    }

    /// The rest of the current piece. Empty only at the end of the envelope.
    fn fill_buffer(&mut self) -> Result<&[u8]> {
        if self.position >= self.len {
            return Ok(&[]);
        }
        let (bytes, at) = match &mut self.source {
            CiphertextSource::Whole(bytes) => (&**bytes, self.position),
            CiphertextSource::Pieces { db, pieces, piece } => {
                let gone = || StoreError::Inconsistent { what: "piece of an envelope" };
                let number = u32::try_from(self.position / PIECE_BYTES as u64).map_err(|_| gone())?;
                if piece.as_ref().is_none_or(|(read, _)| *read != number) {
                    let bytes = pieces.read_piece(db, number)?.filter(|bytes| bytes.len() == pieces.piece_len(number));
                    *piece = Some((number, bytes.ok_or_else(gone)?));
                }
                let bytes = piece.as_ref().map_or(&[][..], |(_, bytes)| bytes);
                (bytes, self.position % PIECE_BYTES as u64)
            }
        };
        Ok(usize::try_from(at).ok().and_then(|at| bytes.get(at..)).unwrap_or_default())
    }
}

impl BufRead for CiphertextReader<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.fill_buffer().map_err(io::Error::other)
    }

    fn consume(&mut self, amount: usize) {
        self.position += amount as u64;
    }
}

impl Read for CiphertextReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(out)?;
        self.consume(read);
        Ok(read)
    }
}

impl Seek for CiphertextReader<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(by) => self.len.checked_add_signed(by),
            SeekFrom::Current(by) => self.position.checked_add_signed(by),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

/// Buffers bytes, which may be secret, until they form a piece.
///
/// The last piece is held back, so that it can be marked as final.
#[derive(Default)]
pub(crate) struct PieceSplitter {
    buffer: Zeroizing<Vec<u8>>,
    is_split: bool,
}

impl PieceSplitter {
    /// Consumes a prefix of `bytes`, calling `piece` for each non-final piece. On error nothing is consumed, so the call can be
    /// retried.
    pub(crate) fn write(&mut self, bytes: &[u8], mut piece: impl FnMut(&[u8]) -> Result<()>) -> Result<usize> {
        if bytes.is_empty() {
            return Ok(0);
        }
        while self.buffer.len() >= self.buffer_limit() {
            self.emit_piece(&mut piece)?;
        }
        let taken = bytes.get(..self.buffer_limit() - self.buffer.len()).unwrap_or(bytes);
        append_without_leaking_secrets(&mut self.buffer, taken);
        Ok(taken.len())
    }

    /// The bytes that are in no piece yet.
    pub(crate) fn buffered(&self) -> &[u8] {
        &self.buffer
    }

    /// Returns the last piece, or the whole value if it was never split.
    pub(crate) fn flush_and_take_last_piece(
        mut self,
        mut piece: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<Zeroizing<Vec<u8>>> {
        // More than one piece remains only if a write failed and was not retried.
        while self.is_split && self.buffer.len() > PIECE_BYTES {
            self.emit_piece(&mut piece)?;
        }
        Ok(self.buffer)
    }

    fn emit_piece(&mut self, piece: &mut impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        piece(self.buffer.get(..PIECE_BYTES).unwrap_or(&self.buffer))?;
        self.buffer.drain(..PIECE_BYTES);
        self.is_split = true;
        Ok(())
    }

    const fn buffer_limit(&self) -> usize {
        if self.is_split { PIECE_BYTES } else { MEMORY_BYTES_MAX }
    }
}

/// Grows the buffer manually, because reallocation would leave secrets in freed memory.
fn append_without_leaking_secrets(buffer: &mut Zeroizing<Vec<u8>>, bytes: &[u8]) {
    let needed = buffer.len() + bytes.len();
    if needed > buffer.capacity() {
        let mut larger = Zeroizing::new(Vec::with_capacity(needed.next_power_of_two()));
        larger.extend_from_slice(buffer);
        *buffer = larger;
    }
    buffer.extend_from_slice(bytes);
}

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

/// Takes ciphertext of any length and keeps at most [`MEMORY_BYTES_MAX`] of it in memory.
///
/// Convert [`io::Write`] errors with [`StoreError::of_stream`]. A failed write can be retried.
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
