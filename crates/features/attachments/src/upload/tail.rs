//! The incomplete last chunk of an upload. Every call blocks.
//!
//! Each append adds one length-prefixed encrypted fragment. Nothing is rewritten, so a crash cannot lose acknowledged bytes.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

use crate::chunks::{self, ChunkCipher, ChunkPosition, NONCE_BYTES};
use crate::file;

pub(super) struct PartialChunkFile {
    path: PathBuf,
    /// Offset of the chunk in the content.
    start: u64,
    /// Plaintext bytes in the fragments. `length` is their size on disk.
    pub(super) bytes: usize,
    length: u64,
}

impl PartialChunkFile {
    /// Loads the fragments of the chunk at offset `start`, discarding those of an earlier chunk and any torn by a crash.
    pub(super) fn load_and_repair(path: PathBuf, start: u64, cipher: &ChunkCipher) -> io::Result<Self> {
        let mut tail = Self { path, start, bytes: 0, length: 0 };
        let (buffer, length) = tail.read_and_decrypt_fragments(cipher)?;
        tail.bytes = buffer.len() - NONCE_BYTES;
        tail.length = length;

        if length == 0 {
            file::remove_if_exists(&tail.path)?;
        } else {
            let file = File::options().write(true).open(&tail.path)?;
            file.set_len(length)?;
            file.sync_all()?;
            file::sync_parent(&tail.path)?;
        }
        Ok(tail)
    }

    pub(super) fn read(&self, cipher: &ChunkCipher) -> io::Result<Vec<u8>> {
        let (buffer, _) = self.read_and_decrypt_fragments(cipher)?;
        if buffer.len() - NONCE_BYTES != self.bytes {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the upload's last chunk is damaged"));
        }
        Ok(buffer)
    }

    /// Durably adds the content of a [`chunks::allocate_chunk_encryption_buffer`].
    pub(super) fn append(&mut self, cipher: &ChunkCipher, mut buffer: Vec<u8>) -> io::Result<()> {
        let bytes = buffer.len() - NONCE_BYTES;
        if bytes == 0 {
            return Ok(());
        }

        cipher.seal(ChunkPosition::Fragment(self.start + self.bytes as u64), &mut buffer)?;
        let record = [(buffer.len() as u32).to_be_bytes().as_slice(), buffer.as_slice()].concat();
        let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(&self.path)?;
        file.write_all_at(&record, self.length)?;
        file.sync_data()?;
        if self.length == 0 {
            file::sync_parent(&self.path)?;
        }

        self.bytes += bytes;
        self.length += record.len() as u64;
        Ok(())
    }

    /// Empties the file, to collect the chunk at offset `start`. All earlier chunks must be synced.
    pub(super) fn reset_to_offset(&mut self, start: u64) -> io::Result<()> {
        self.start = start;
        self.bytes = 0;
        self.length = 0;
        file::remove_if_exists(&self.path).map(drop)
    }

    /// The content of the authentic fragments, and where they end in the file.
    fn read_and_decrypt_fragments(&self, cipher: &ChunkCipher) -> io::Result<(Vec<u8>, u64)> {
        let mut stored = match std::fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            stored => stored?,
        };

        let mut buffer = chunks::allocate_chunk_encryption_buffer();
        let mut length = 0;
        let mut rest = stored.as_mut_slice();
        while let Some((head, after)) = rest.split_first_chunk_mut::<4>() {
            let Some((sealed, after)) = after.split_at_mut_checked(u32::from_be_bytes(*head) as usize) else { break };
            let place = ChunkPosition::Fragment(self.start + (buffer.len() - NONCE_BYTES) as u64);
            let Some(content) = cipher.open(place, sealed) else { break };
            buffer.extend_from_slice(sealed.get(content).unwrap_or_default());
            length += (head.len() + sealed.len()) as u64;
            rest = after;
        }
        Ok((buffer, length))
    }
}
