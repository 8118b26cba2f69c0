//! The payload of an opened envelope, decrypted while it is read. One segment of it is in memory.

use std::fmt;
use std::io::{self, BufRead, Read};
use std::ops::Range;

use cresset_protocol::envelope::{BodyLayout, ContentError, SEGMENT_TAG_BYTES, SegmentDigests};
use zeroize::Zeroizing;

use super::cipher::SegmentCipher;
use super::error::OpenError;

/// Reads a payload.
///
/// Each segment is authenticated before any of it is returned, and the last one is returned only after the padding is checked. A
/// caller that has read [`PayloadReader::len`] bytes therefore has the complete, authentic payload. Errors are permanent and wrap
/// an [`OpenError`]; after one, discard everything read so far.
pub struct PayloadReader<R> {
    later: LaterSegments<R>,
    segment: Zeroizing<Vec<u8>>,
    /// The unread payload bytes within `segment`.
    unread: Range<usize>,
    /// Payload bytes in later segments. Stays above zero after an error.
    missing: u64,
    state: Result<(), OpenError>,
}

pub(super) struct LaterSegments<R> {
    /// Positioned at the start of the next piece.
    pub(super) body: R,
    pub(super) layout: BodyLayout,
    pub(super) digests: SegmentDigests,
    pub(super) piece: u32,
    pub(super) cipher: SegmentCipher,
}

impl<R: Read> PayloadReader<R> {
    /// `segment` is the decrypted first segment, and `payload` the range of the payload within the plaintext.
    pub(super) fn new(
        later: LaterSegments<R>,
        segment: Zeroizing<Vec<u8>>,
        payload: Range<u64>,
    ) -> Result<Self, OpenError> {
        let missing = payload.end - payload.start;
        let mut reader = Self { later, segment, unread: 0..0, missing, state: Ok(()) };
        reader.locate_payload_and_check_padding(payload.start as usize)?;
        Ok(reader)
    }

    /// The number of bytes left to read.
    pub fn len(&self) -> u64 {
        self.unread.len() as u64 + self.missing
    }

    /// Whether everything was read.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reads the rest into memory.
    pub fn into_vec(mut self) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        if self.missing == 0 {
            let len = self.unread.len();
            self.segment.copy_within(self.unread, 0);
            // Wipe the tail, or parts of the record would remain if the caller moves the vector out of `Zeroizing`.
            self.segment.get_mut(len..).unwrap_or_default().fill(0);
            self.segment.truncate(len);
            return Ok(self.segment);
        }
        // Allocated once: growing would leave copies of a secret behind.
        let mut out = Zeroizing::new(vec![0; self.len() as usize]);
        self.read_exact(&mut out)?;
        Ok(out)
    }

    /// Verifies the remaining segments and discards their content.
    pub(super) fn verify_remaining(mut self) -> Result<(), OpenError> {
        while !self.is_empty() {
            let read = self.fill_buffer()?.len();
            self.consume(read);
        }
        Ok(())
    }

    fn fill_buffer(&mut self) -> Result<&[u8], OpenError> {
        if self.unread.is_empty() && self.missing > 0 && self.state.is_ok() {
            self.state = self.decrypt_next_segment();
        }
        self.state.clone()?;
        Ok(self.segment.get(self.unread.clone()).unwrap_or_default())
    }

    fn decrypt_next_segment(&mut self) -> Result<(), OpenError> {
        if !self.later.read_and_decrypt_next(&mut self.segment)? {
            return Err(ContentError::Length.into());
        }
        self.locate_payload_and_check_padding(0)
    }

    /// Locates the payload in a newly decrypted segment. At the end of the payload, checks all remaining padding.
    fn locate_payload_and_check_padding(&mut self, start: usize) -> Result<(), OpenError> {
        let text = self.segment.get(start..self.segment.len() - SEGMENT_TAG_BYTES).unwrap_or_default();
        let payload_len = text.len().min(usize::try_from(self.missing).unwrap_or(usize::MAX));
        check_padding(text.get(payload_len..))?;

        let missing = self.missing - payload_len as u64;
        if missing == 0 {
            let mut segment = Zeroizing::new(Vec::new());
            while self.later.read_and_decrypt_next(&mut segment)? {
                check_padding(segment.get(..segment.len() - SEGMENT_TAG_BYTES))?;
            }
        }

        self.unread = start..start + payload_len;
        self.missing = missing;
        Ok(())
    }
}

impl<R: Read> LaterSegments<R> {
    /// Reads the next segment into `segment` and decrypts it in place. Returns `false` if none remains.
    fn read_and_decrypt_next(&mut self, segment: &mut Vec<u8>) -> Result<bool, OpenError> {
        let Some(piece) = self.layout.piece(self.piece) else { return Ok(false) };
        segment.resize((piece.end - piece.start) as usize, 0);
        self.body.read_exact(segment)?;
        // Check the digest again, so that a body modified after opening is not blamed on the origin.
        self.digests.check_piece(self.piece, segment)?;
        self.piece += 1;
        self.cipher.decrypt(segment).ok_or(OpenError::Decrypt)?;
        Ok(true)
    }
}

fn check_padding(padding: Option<&[u8]>) -> Result<(), ContentError> {
    let is_right = padding.is_some_and(|padding| padding.iter().all(|byte| *byte == 0));
    if is_right { Ok(()) } else { Err(ContentError::Padding) }
}

impl<R: Read> Read for PayloadReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(out)?;
        self.consume(read);
        Ok(read)
    }
}

/// Exposes the decrypted segment directly, because a `BufReader` would hold another copy of the plaintext.
impl<R: Read> BufRead for PayloadReader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.fill_buffer().map_err(io::Error::other)
    }

    fn consume(&mut self, read: usize) {
        self.unread.start = self.unread.start.saturating_add(read).min(self.unread.end);
    }
}

impl<R> fmt::Debug for PayloadReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PayloadReader(..)")
    }
}
