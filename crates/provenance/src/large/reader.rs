//! Seekable reading of ciphertext, one piece at a time.

use std::borrow::Cow;
use std::io::{self, BufRead, Read, Seek, SeekFrom};
use std::sync::Arc;

use crate::db::{Db, PIECE_BYTES, PiecesRef};
use crate::error::{Result, StoreError};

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
