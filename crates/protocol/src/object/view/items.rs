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
    offset: usize,
    /// Bytes consumed before the start of the buffer.
    discarded_bytes: u64,
    is_at_eof: bool,
    /// Skips the canonical encoding check, because the caller guarantees it.
    is_canonical: bool,
}

impl<R: Read> CborItemReader<R> {
    pub(super) fn new(source: R) -> Self {
        let buffer = Vec::with_capacity(FIRST_READ_BYTES);
        Self { source, buffer, offset: 0, discarded_bytes: 0, is_at_eof: false, is_canonical: false }
    }

    /// Creates a reader for previously verified bytes, which does not re-encode items to check that they are canonical.
    pub(super) fn from_canonical(source: R) -> Self {
        Self { is_canonical: true, ..Self::new(source) }
    }

    /// Reads a map header and returns the number of entries.
    pub(super) fn read_map_len(&mut self) -> Result<u64, ReadError> {
        self.read_length(|decoder| decoder.map())
    }

    /// Reads an array header and returns its length.
    pub(super) fn read_array_len(&mut self) -> Result<u64, ReadError> {
        self.read_length(|decoder| decoder.array())
    }

    /// Decodes the next item, which must be canonical.
    pub(super) fn decode_item<T: Encode<()> + for<'b> Decode<'b, ()>>(&mut self) -> Result<T, ReadError> {
        // Fast path: the whole item is in the buffer, and has no extensions.
        let mut decoder = Decoder::new(self.buffer.get(self.offset..).unwrap_or_default());
        let front = match self.is_canonical {
            true => decoder.decode().ok().map(|item| (item, decoder.position())),
            false => codec::decode_prefix(decoder.input()),
        };
        if let Some((item, length)) = front {
            self.offset += length;
            return Ok(item);
        }

        let item = self.read_until_complete(codec::find_item_end)?;
        codec::decode(item, usize::MAX).map_err(|error| ViewError::from(error).into())
    }

    /// Skips the next item.
    pub(super) fn skip_item(&mut self) -> Result<(), ReadError> {
        self.read_raw_item().map(drop)
    }

    /// Returns the bytes of the next item.
    pub(super) fn read_raw_item(&mut self) -> Result<&[u8], ReadError> {
        self.read_until_complete(codec::find_item_end)
    }

    /// Makes sure that nothing follows.
    pub(super) fn expect_end(mut self) -> Result<(), ReadError> {
        if self.offset < self.buffer.len() || self.fill_buffer()? {
            return Err(self.codec_error_at_offset(CanonicalViolation::TrailingBytes));
        }
        Ok(())
    }

    /// Reads the head of an array or map with `read`. Its length must be definite and in the shortest form.
    fn read_length(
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

        let head_bytes = self.read_until_complete(end)?.len();
        let Some(length) = length else { return Err(self.codec_error_at_offset(CanonicalViolation::Indefinite)) };
        let is_shortest = head_bytes == codec::cbor_head_len(length);
        if is_shortest { Ok(length) } else { Err(self.codec_error_at_offset(CanonicalViolation::NotShortest)) }
    }

    /// Reads until `end` finds the end of the item, and returns the item's bytes.
    fn read_until_complete(
        &mut self,
        mut end: impl FnMut(&[u8]) -> Result<Option<usize>, CodecError>,
    ) -> Result<&[u8], ReadError> {
        let length = loop {
            match end(self.buffer.get(self.offset..).unwrap_or_default()) {
                Ok(Some(length)) => break length,
                Ok(None) if self.fill_buffer()? => {}
                Ok(None) => return Err(self.codec_error_at_offset(CanonicalViolation::Truncated)),
                Err(error) => return Err(ViewError::from(error).into()),
            }
        };
        let start = self.offset;
        self.offset += length;
        Ok(self.buffer.get(start..self.offset).unwrap_or_default())
    }

    /// Reads more input, at least doubling the buffer so that a long item is rescanned only a few times. Returns false at EOF.
    fn fill_buffer(&mut self) -> Result<bool, ReadError> {
        if self.is_at_eof {
            return Ok(false);
        }

        self.buffer.drain(..self.offset);
        self.discarded_bytes += self.offset as u64;
        self.offset = 0;

        let wanted = self.buffer.len().max(READ_BYTES);
        let read = self.source.by_ref().take(wanted as u64).read_to_end(&mut self.buffer).map_err(ReadError::Source)?;
        self.is_at_eof = read < wanted;

        let len = self.discarded_bytes + self.buffer.len() as u64;
        if len > OBJECT_BYTES_MAX {
            let error = CodecError::TooLarge { len: len as usize, max: OBJECT_BYTES_MAX as usize };
            return Err(ViewError::from(error).into());
        }
        Ok(read > 0)
    }

    fn codec_error_at_offset(&self, fault: CanonicalViolation) -> ReadError {
        let offset = usize::try_from(self.discarded_bytes).unwrap_or(usize::MAX).saturating_add(self.offset);
        ViewError::from(CodecError::NotCanonical { offset, fault }).into()
    }
}
