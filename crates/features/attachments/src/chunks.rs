//! Chunking, encryption and hashing of content (`protocol-spec/20-attachments.md`, 20.2).

use std::io;
use std::ops::Range;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use cresset_crypto::random_bytes;
use cresset_interop::attachment::{ATTACHMENT_BYTES_MAX, ContentKey};
use cresset_protocol::domain::{ATTACHMENT, CHUNKS};
use cresset_protocol::ids::ObjectUuid;

/// Plaintext bytes in each chunk except the last.
pub(crate) const CHUNK_BYTES: u64 = 1 << 20;
pub(crate) const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
pub(crate) const DIGEST_BYTES: usize = 32;

const OF_CHUNK: u8 = 0;
const OF_ROOT: u8 = 1;
/// The AAD flag that marks a partly uploaded chunk, in place of the last-chunk flag. Such chunks never leave this hub.
const FRAGMENT: u8 = 2;

/// How content of a given size is divided into chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkLayout {
    size: u64,
}

impl ChunkLayout {
    /// Returns `None` if `size` is zero or above the limit.
    pub(crate) fn from_size(size: u64) -> Option<Self> {
        (1..=ATTACHMENT_BYTES_MAX).contains(&size).then_some(Self { size })
    }

    pub(crate) fn size(self) -> u64 {
        self.size
    }

    pub(crate) fn chunk_count(self) -> u32 {
        self.size.div_ceil(CHUNK_BYTES) as u32
    }

    /// Plaintext bytes in the first `count` chunks.
    pub(crate) fn plaintext_bytes_before_chunk(self, count: u32) -> u64 {
        self.size.min(u64::from(count) * CHUNK_BYTES)
    }

    pub(crate) fn plaintext_chunk_len(self, number: u32) -> usize {
        (self.plaintext_bytes_before_chunk(number.saturating_add(1)) - self.plaintext_bytes_before_chunk(number))
            as usize
    }

    /// Length of a chunk with its nonce and tag.
    pub(crate) fn sealed_chunk_len(self, number: u32) -> usize {
        NONCE_BYTES + self.plaintext_chunk_len(number) + TAG_BYTES
    }

    /// Length of the first `count` encrypted chunks.
    pub(crate) fn sealed_bytes_before(self, count: u32) -> u64 {
        self.plaintext_bytes_before_chunk(count) + u64::from(count) * (NONCE_BYTES + TAG_BYTES) as u64
    }

    pub(crate) fn digest_table_len(self) -> usize {
        self.chunk_count() as usize * DIGEST_BYTES
    }
}

pub(crate) fn hash_chunk(number: u32, sealed: &[u8]) -> [u8; DIGEST_BYTES] {
    CHUNKS.digest(&[&[OF_CHUNK], &number.to_be_bytes(), sealed])
}

pub(crate) fn compute_root_digest(digests: &[u8]) -> [u8; 32] {
    CHUNKS.digest(&[&[OF_ROOT], digests])
}

/// Whether an encrypted chunk matches its entry in `digests`.
pub(crate) fn matches_digest(digests: &[u8], number: u32, sealed: &[u8]) -> bool {
    let start = number as usize * DIGEST_BYTES;
    digests.get(start..start + DIGEST_BYTES) == Some(hash_chunk(number, sealed).as_slice())
}

/// Allocates a buffer for [`ChunkCipher::seal`], with leading space for the nonce and capacity for a chunk and its tag.
pub(crate) fn allocate_chunk_encryption_buffer() -> Vec<u8> {
    let mut buffer = Vec::with_capacity(NONCE_BYTES + CHUNK_BYTES as usize + TAG_BYTES);
    buffer.extend_from_slice(&[0; NONCE_BYTES]);
    buffer
}

/// The position of a ciphertext in the content, which is authenticated as AAD.
#[derive(Clone, Copy)]
pub(crate) enum ChunkPosition {
    Chunk(u32),
    /// A part of an incomplete chunk, which begins at this offset of the content.
    Fragment(u64),
}

/// Encrypts and decrypts the content of one attachment in place.
pub(crate) struct ChunkCipher {
    key: LessSafeKey,
    id: ObjectUuid,
    layout: ChunkLayout,
}

impl ChunkCipher {
    pub(crate) fn new(key: &ContentKey, id: ObjectUuid, layout: ChunkLayout) -> io::Result<Self> {
        let key = UnboundKey::new(&AES_256_GCM, &key.0).map_err(|_| io::Error::other("invalid content key"))?;
        Ok(Self { key: LessSafeKey::new(key), id, layout })
    }

    /// Turns a filled [`allocate_chunk_encryption_buffer`] into nonce, ciphertext and tag. The nonce is random, because an upload may resume with other bytes.
    pub(crate) fn seal(&self, position: ChunkPosition, buffer: &mut Vec<u8>) -> io::Result<()> {
        self.seal_with_nonce(random_bytes().map_err(io::Error::other)?, position, buffer)
    }

    pub(crate) fn seal_with_nonce(
        &self,
        nonce: [u8; NONCE_BYTES],
        position: ChunkPosition,
        buffer: &mut Vec<u8>,
    ) -> io::Result<()> {
        let failed = || io::Error::other("cannot encrypt a chunk");
        let (front, content) = buffer.split_first_chunk_mut::<NONCE_BYTES>().ok_or_else(failed)?;
        *front = nonce;
        let sealed =
            self.key.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), self.build_aad(position), content);
        buffer.extend_from_slice(sealed.map_err(|_| failed())?.as_ref());
        Ok(())
    }

    /// Decrypts in place and returns the plaintext's range in `sealed`, or `None` if authentication fails.
    pub(crate) fn open(&self, position: ChunkPosition, sealed: &mut [u8]) -> Option<Range<usize>> {
        let (nonce, rest) = sealed.split_first_chunk_mut::<NONCE_BYTES>()?;
        let content =
            self.key.open_in_place(Nonce::assume_unique_for_key(*nonce), self.build_aad(position), rest).ok()?;
        Some(NONCE_BYTES..NONCE_BYTES + content.len())
    }

    fn build_aad(&self, position: ChunkPosition) -> Aad<Vec<u8>> {
        Aad::from(match position {
            ChunkPosition::Chunk(number) => {
                let is_last = number == self.layout.chunk_count() - 1;
                ATTACHMENT.message(&[&self.id.0, &number.to_be_bytes(), &[u8::from(is_last)]])
            }
            ChunkPosition::Fragment(offset) => ATTACHMENT.message(&[&self.id.0, &offset.to_be_bytes(), &[FRAGMENT]]),
        })
    }
}
