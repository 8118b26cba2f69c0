//! A streaming reader of CBOR items.

use std::io::Read;

use minicbor::{Decode, Decoder, Encode};

use super::{ReadError, ViewError};
use crate::codec::{self, CanonicalViolation, CodecError};
use crate::limits::OBJECT_BYTES_MAX;

/// Minimum number of bytes per read.
const READ_BYTES: usize = 64 << 10;
/// Initial size of the buffer, so that a small payload takes one read.
const FIRST_READ_BYTES: usize = 4 << 10;

/// Reads CBOR items from a stream, buffering little more than the current item.
pub(super) struct CborItemReader<R> {
    source: R,
    buffer: Vec<u8>,
    /// Where the next item begins in the buffer.
    at: usize,
    /// Bytes consumed before the start of the buffer.
    passed: u64,
    is_over: bool,
    /// Skips the canonical encoding check, because the caller guarantees it.
    is_canonical: bool,
}

impl<R: Read> CborItemReader<R> {
    pub(super) fn new(source: R) -> Self {
        let buffer = Vec::with_capacity(FIRST_READ_BYTES);
        Self { source, buffer, at: 0, passed: 0, is_over: false, is_canonical: false }
    }

    /// Creates a reader for previously verified bytes, which does not re-encode items to check that they are canonical.
    pub(super) fn of_canonical(source: R) -> Self {
        Self { is_canonical: true, ..Self::new(source) }
    }

    /// Reads a map header and returns the number of entries.
    pub(super) fn map(&mut self) -> Result<u64, ReadError> {
        self.head(|decoder| decoder.map())
    }

    /// Reads an array header and returns its length.
    pub(super) fn array(&mut self) -> Result<u64, ReadError> {
        self.head(|decoder| decoder.array())
    }

    /// Decodes the next item, which must be canonical.
    pub(super) fn item<T: Encode<()> + for<'b> Decode<'b, ()>>(&mut self) -> Result<T, ReadError> {
        // Fast path: the whole item is in the buffer, and has no extensions.
        let mut decoder = Decoder::new(self.buffer.get(self.at..).unwrap_or_default());
        let front = match self.is_canonical {
            true => decoder.decode().ok().map(|item| (item, decoder.position())),
            false => codec::decode_front(decoder.input()),
        };
        if let Some((item, length)) = front {
            self.at += length;
            return Ok(item);
        }

        let item = self.next(codec::item_end)?;
        codec::decode(item, usize::MAX).map_err(|error| ViewError::from(error).into())
    }

    /// Skips the next item.
    pub(super) fn pass(&mut self) -> Result<(), ReadError> {
        self.raw().map(drop)
    }

    /// Returns the bytes of the next item.
    pub(super) fn raw(&mut self) -> Result<&[u8], ReadError> {
        self.next(codec::item_end)
    }

    /// Makes sure that nothing follows.
    pub(super) fn end(mut self) -> Result<(), ReadError> {
        if self.at < self.buffer.len() || self.fill()? {
            return Err(self.fault(CanonicalViolation::TrailingBytes));
        }
        Ok(())
    }

    /// Reads the head of an array or map with `read`. Its length must be definite and in the shortest form.
    fn head(
        &mut self,
        read: impl Fn(&mut Decoder<'_>) -> Result<Option<u64>, minicbor::decode::Error>,
    ) -> Result<u64, ReadError> {
        let mut length = None;
        let end = |bytes: &[u8]| {
            let mut decoder = Decoder::new(bytes);
            match read(&mut decoder) {
                Ok(stated) => {
                    length = stated;
                    Ok(Some(decoder.position()))
                }
                Err(error) if error.is_end_of_input() => Ok(None),
                Err(error) => Err(CodecError::Shape(error.to_string())),
            }
        };

        let head_bytes = self.next(end)?.len();
        let Some(length) = length else { return Err(self.fault(CanonicalViolation::Indefinite)) };
        let is_shortest = head_bytes == codec::head_bytes(length);
        if is_shortest { Ok(length) } else { Err(self.fault(CanonicalViolation::NotShortest)) }
    }

    /// Reads until `end` finds the end of the item, and returns the item's bytes.
    fn next(&mut self, mut end: impl FnMut(&[u8]) -> Result<Option<usize>, CodecError>) -> Result<&[u8], ReadError> {
        let length = loop {
            match end(self.buffer.get(self.at..).unwrap_or_default()) {
                Ok(Some(length)) => break length,
                Ok(None) if self.fill()? => {}
                Ok(None) => return Err(self.fault(CanonicalViolation::Truncated)),
                Err(error) => return Err(ViewError::from(error).into()),
            }
        };
        let start = self.at;
        self.at += length;
        Ok(self.buffer.get(start..self.at).unwrap_or_default())
    }

    /// Reads more input, at least doubling the buffer so that a long item is rescanned only a few times. Returns false at EOF.
    fn fill(&mut self) -> Result<bool, ReadError> {
        if self.is_over {
            return Ok(false);
        }

        self.buffer.drain(..self.at);
        self.passed += self.at as u64;
        self.at = 0;

        let wanted = self.buffer.len().max(READ_BYTES);
        let read = self.source.by_ref().take(wanted as u64).read_to_end(&mut self.buffer).map_err(ReadError::Source)?;
        self.is_over = read < wanted;

        let len = self.passed + self.buffer.len() as u64;
        if len > OBJECT_BYTES_MAX {
            let error = CodecError::TooLarge { len: len as usize, max: OBJECT_BYTES_MAX as usize };
            return Err(ViewError::from(error).into());
        }
        Ok(read > 0)
    }

    fn fault(&self, fault: CanonicalViolation) -> ReadError {
        let offset = usize::try_from(self.passed).unwrap_or(usize::MAX).saturating_add(self.at);
        ViewError::from(CodecError::NotCanonical { offset, fault }).into()
    }
}
