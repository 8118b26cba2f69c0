//! The file of one attachment: a header, the digests of all chunks, and the encrypted chunks. Every call blocks.
//!
//! The header has a magic number, the size of the content, and how many chunks are known to be on disk.

use std::fs::{DirBuilder, File, TryLockError};
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::Path;

use axum::body::Bytes;
use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};

use crate::chunks::{ChunkLayout, DIGEST_BYTES};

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
