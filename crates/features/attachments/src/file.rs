//! The file of one attachment: a header, the digests of all chunks, and the encrypted chunks (`protocol-spec/20-attachments.md`, 20.2).
//! Every call blocks.
//!
//! The header has a magic number, the size of the content, and how many chunks are known to be on disk.

use std::fs::{DirBuilder, File, TryLockError};
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use axum::body::Bytes;
use cresset_crypto::random_bytes;
use cresset_interop::attachment::{ATTACHMENT_BYTES_MAX, ContentKey};
use cresset_protocol::domain::{ATTACHMENT, CHUNKS};
use cresset_protocol::ids::ObjectUuid;
use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};

const MAGIC: [u8; 8] = *b"CRSTATT1";
const SIZE_AT: u64 = 8;
const SYNCED_AT: u64 = 16;
const HEADER_BYTES: u64 = 24;
/// Direct I/O needs its buffer, offset and length aligned to this.
const BLOCK_BYTES: usize = 4_096;

pub(crate) struct ContentFile {
    file: File,
    pub(crate) layout: ChunkLayout,
}

pub(crate) fn file_length_for_chunk_count(layout: ChunkLayout, chunks: u32) -> u64 {
    HEADER_BYTES + layout.digest_table_len() as u64 + layout.sealed_bytes_before(chunks)
}

pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    sync_parent(path)
}

pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

pub(crate) fn remove_if_exists(path: &Path) -> io::Result<bool> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        removed => removed.map(|()| true),
    }
}

/// Whether an error indicates a corrupt or truncated file.
pub(crate) fn is_corruption_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}

impl ContentFile {
    /// Creates and syncs a file with no chunks.
    pub(crate) fn create(path: &Path, layout: ChunkLayout) -> io::Result<()> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all_at(&[MAGIC, layout.size().to_be_bytes(), [0; 8]].concat(), 0)?;
        file.set_len(file_length_for_chunk_count(layout, 0))?;
        file.sync_all()?;
        sync_parent(path)
    }

    pub(crate) fn open(path: &Path, is_writable: bool) -> io::Result<Self> {
        let file = File::options().read(true).write(is_writable).open(path)?;
        // The shared lock stops the deleter from truncating the file. Without lock support, the deleter truncates nothing.
        if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
            return Err(io::ErrorKind::NotFound.into());
        }

        let magic = read_eight_bytes_at(&file, 0)?;
        let size = u64::from_be_bytes(read_eight_bytes_at(&file, SIZE_AT)?);
        match ChunkLayout::from_size(size) {
            Some(layout) if magic == MAGIC => Ok(Self { file, layout }),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the header of the file is damaged")),
        }
    }

    /// Returns the number of chunks known to be synced. The file may contain more.
    pub(crate) fn read_synced_chunk_count(&self) -> io::Result<u32> {
        Ok(u64::from_be_bytes(read_eight_bytes_at(&self.file, SYNCED_AT)?).min(self.layout.chunk_count().into()) as u32)
    }

    /// Syncs the file, then records in its header that `chunks` chunks are durable.
    pub(crate) fn sync_and_record_count(&self, chunks: u32) -> io::Result<()> {
        self.file.sync_data()?;
        self.file.write_all_at(&u64::from(chunks).to_be_bytes(), SYNCED_AT)
    }

    /// Drops synced chunks from the page cache, where they would displace the database. Reused pages are also cheaper.
    pub(crate) fn evict_from_page_cache(&self, chunks: Range<u32>) {
        // Start two chunks early, because the kernel keeps any page (up to 2 MiB) that the range only partly covers.
        let start = file_length_for_chunk_count(self.layout, chunks.start.saturating_sub(2));
        let end = file_length_for_chunk_count(self.layout, chunks.end);
        if let Some(bytes) = NonZeroU64::new(end.saturating_sub(start)) {
            let _ = fadvise(&self.file, start, Some(bytes), Advice::DontNeed);
        }
    }

    /// Durably truncates the file to `chunks` chunks.
    pub(crate) fn truncate(&self, chunks: u32) -> io::Result<()> {
        if self.read_synced_chunk_count()? > chunks {
            self.file.write_all_at(&u64::from(chunks).to_be_bytes(), SYNCED_AT)?;
            self.file.sync_data()?;
        }
        self.file.set_len(file_length_for_chunk_count(self.layout, chunks))?;
        self.sync_and_record_count(chunks)
    }

    /// Recovers after an interruption. Keeps the synced chunks and any following ones that `keep` accepts, truncates the rest, and
    /// returns the number kept.
    pub(crate) fn recover(&self, mut keep: impl FnMut(u32, Vec<u8>) -> io::Result<bool>) -> io::Result<u32> {
        let mut chunks = self.read_synced_chunk_count()?;
        let bytes = self.file.metadata()?.len();
        if bytes == file_length_for_chunk_count(self.layout, chunks) {
            return Ok(chunks);
        }
        if bytes < file_length_for_chunk_count(self.layout, chunks) {
            // The file was truncated externally, so verify all chunks again.
            chunks = 0;
        }

        while chunks < self.layout.chunk_count()
            && bytes >= file_length_for_chunk_count(self.layout, chunks + 1)
            && keep(chunks, self.read_chunk(chunks)?)?
        {
            chunks += 1;
        }

        self.truncate(chunks)?;
        Ok(chunks)
    }

    pub(crate) fn read_chunk(&self, number: u32) -> io::Result<Vec<u8>> {
        self.read_bytes_at(file_length_for_chunk_count(self.layout, number), self.layout.sealed_chunk_len(number))
    }

    /// Reads an encrypted chunk with direct I/O if possible, which saves a copy and leaves the page cache to the database.
    pub(crate) fn read_chunk_uncached(self, number: u32) -> io::Result<Bytes> {
        let at = file_length_for_chunk_count(self.layout, number);
        let bytes = self.layout.sealed_chunk_len(number);
        if let Some(chunk) = self.read_with_direct_io(at, bytes) {
            return Ok(chunk);
        }
        fcntl_setfl(&self.file, OFlags::empty())?;
        self.read_chunk(number).map(Bytes::from)
    }

    pub(crate) fn write_chunk(&self, number: u32, sealed: &[u8]) -> io::Result<()> {
        self.file.write_all_at(sealed, file_length_for_chunk_count(self.layout, number))
    }

    pub(crate) fn read_digests(&self) -> io::Result<Vec<u8>> {
        self.read_bytes_at(HEADER_BYTES, self.layout.digest_table_len())
    }

    /// Writes consecutive digests, starting at chunk `first`.
    pub(crate) fn write_digests(&self, first: u32, digests: &[u8]) -> io::Result<()> {
        self.file.write_all_at(digests, HEADER_BYTES + u64::from(first) * DIGEST_BYTES as u64)
    }

    fn read_bytes_at(&self, at: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let mut read = vec![0; bytes];
        self.file.read_exact_at(&mut read, at)?;
        Ok(read)
    }

    fn read_with_direct_io(&self, at: u64, bytes: usize) -> Option<Bytes> {
        fcntl_setfl(&self.file, OFlags::DIRECT).ok()?;

        // Read the whole blocks that cover the range, into a part of the buffer that starts at a block boundary.
        let before = (at % BLOCK_BYTES as u64) as usize;
        let blocks = (before + bytes).next_multiple_of(BLOCK_BYTES);
        let mut buffer = vec![0; blocks + BLOCK_BYTES];
        let start = buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        let read = self.file.read_at(buffer.get_mut(start..start + blocks)?, at - before as u64).ok()?;
        (read >= before + bytes).then(|| Bytes::from(buffer).slice(start + before..start + before + bytes))
    }
}

fn read_eight_bytes_at(file: &File, at: u64) -> io::Result<[u8; 8]> {
    let mut word = [0; 8];
    file.read_exact_at(&mut word, at)?;
    Ok(word)
}

/// Plaintext bytes in each chunk except the last.
pub(crate) const CHUNK_BYTES: u64 = 1 << 20;
pub(crate) const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
const DIGEST_BYTES: usize = 32;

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

    fn plaintext_chunk_len(self, number: u32) -> usize {
        (self.plaintext_bytes_before_chunk(number.saturating_add(1)) - self.plaintext_bytes_before_chunk(number))
            as usize
    }

    /// Length of a chunk with its nonce and tag.
    pub(crate) fn sealed_chunk_len(self, number: u32) -> usize {
        NONCE_BYTES + self.plaintext_chunk_len(number) + TAG_BYTES
    }

    /// Length of the first `count` encrypted chunks.
    fn sealed_bytes_before(self, count: u32) -> u64 {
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
