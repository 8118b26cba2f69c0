//! Splits an envelope's plaintext into segments, buffering one at a time.

use std::io::{self, Read, Write};
use std::mem;

use aws_lc_rs::digest::{Context, Digest, SHA256};
use cresset_protocol::envelope::{PlaintextPrefix, SEGMENT_TAG_BYTES};
use cresset_protocol::limits::SEGMENT_BYTES;
use cresset_protocol::log::record::Opening;
use zeroize::Zeroizing;

use super::error::EncryptError;

/// The content of an envelope. The key depends on the whole content, so a payload larger than a segment is written twice: once to
/// derive the key, and once to encrypt it.
pub trait Payload {
    /// The number of bytes that [`Payload::write_to`] writes.
    fn payload_bytes(&self) -> u64;

    /// Writes the whole payload. Every call must write the same bytes.
    ///
    /// # Errors
    /// Fails if the payload cannot be read or `out` cannot be written.
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()>;
}

impl<T: AsRef<[u8]>> Payload for T {
    fn payload_bytes(&self) -> u64 {
        self.as_ref().len() as u64
    }

    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self.as_ref())
    }
}

/// A callback that receives each full segment, with space for the tag at its end.
pub(super) type SegmentCallback<'a> = dyn FnMut(&mut [u8]) -> io::Result<()> + 'a;

pub(super) struct Plaintext<'a> {
    prefix: PlaintextPrefix,
    payload: &'a dyn Payload,
    payload_bytes: u64,
    /// Allocated once: growing would leave copies of a secret behind.
    segment: Zeroizing<Vec<u8>>,
    filled: usize,
}

impl<'a> Plaintext<'a> {
    pub(super) fn new(opening: &Opening, payload: &'a dyn Payload) -> Result<Self, EncryptError> {
        let payload_bytes = payload.payload_bytes();
        let front = PlaintextPrefix::new(opening, payload_bytes)?;
        let text_bytes = front.padded_bytes.min(SEGMENT_BYTES.into()) as usize;
        let segment = Zeroizing::new(vec![0; text_bytes + SEGMENT_TAG_BYTES]);
        Ok(Self { prefix: front, payload, payload_bytes, segment, filled: 0 })
    }

    pub(super) fn padded_bytes(&self) -> u64 {
        self.prefix.padded_bytes
    }

    /// Cuts the plaintext (length prefix, record, payload and zero padding) into segments of a fixed size.
    ///
    /// Each segment goes to `on_segment`, except the last, which stays buffered for [`Self::into_last_segment`].
    /// Returns the digest of the record and payload.
    pub(super) fn write_and_hash_segments(
        &mut self,
        on_segment: &mut SegmentCallback<'_>,
    ) -> Result<Digest, EncryptError> {
        let PlaintextPrefix { length, content, padded_bytes } = &self.prefix;

        // The writer collects bytes in a buffer of one segment, so that a large payload need not fit in memory.
        let mut writer = SegmentWriter {
            segment: &mut self.segment,
            filled: 0,
            // The length prefix is not hashed.
            digested: length.len(),
            digest: Context::new(&SHA256),
            remaining_bytes: *padded_bytes,
            on_segment,
        };

        // First the length prefix and the record (`content`), then the payload.
        writer.write_all(length)?;
        writer.write_all(content)?;

        // If the payload writes as many bytes as it declared, exactly the padding remains.
        let padding = writer.remaining_bytes.checked_sub(self.payload_bytes);
        self.payload.write_to(&mut writer)?;
        if Some(writer.remaining_bytes) != padding {
            return Err(EncryptError::Payload);
        }

        // The digest does not cover the padding.
        writer.digest_pending_bytes();
        let digest = writer.digest.clone().finish();

        // Fill up with zeros to hide the exact length, and remember how much of the last segment is in use.
        io::copy(&mut io::repeat(0).take(writer.remaining_bytes), &mut writer)?;
        self.filled = writer.filled;
        Ok(digest)
    }

    /// Returns the last segment, with space for its tag.
    pub(super) fn into_last_segment(mut self) -> Zeroizing<Vec<u8>> {
        self.segment.truncate(self.filled + SEGMENT_TAG_BYTES);
        self.segment
    }
}

struct SegmentWriter<'a, 't> {
    segment: &'a mut [u8],
    filled: usize,
    /// Bytes of `segment` already hashed. Hashing is batched because payloads arrive in small writes.
    digested: usize,
    digest: Context,
    /// Bytes of plaintext still to be written.
    remaining_bytes: u64,
    on_segment: &'a mut SegmentCallback<'t>,
}

impl SegmentWriter<'_, '_> {
    fn digest_pending_bytes(&mut self) {
        self.digest.update(self.segment.get(self.digested..self.filled).unwrap_or_default());
        self.digested = self.filled;
    }
}

impl Write for SegmentWriter<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Poison `remaining_bytes` until the write succeeds, so that an error is detected even if the payload ignores it.
        let room = mem::replace(&mut self.remaining_bytes, u64::MAX).checked_sub(bytes.len() as u64);
        let room = room.ok_or_else(|| io::Error::other(EncryptError::Payload))?;

        let text_bytes = self.segment.len() - SEGMENT_TAG_BYTES;
        let mut rest = bytes;
        while !rest.is_empty() {
            if self.filled == text_bytes {
                self.digest_pending_bytes();
                (self.on_segment)(self.segment)?;
                self.filled = 0;
                self.digested = 0;
            }
            let free = self.segment.get_mut(self.filled..text_bytes).unwrap_or_default();
            self.filled += rest.read(free)?;
        }

        self.remaining_bytes = room;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
