//! Receives the content of one upload in pieces of any size, and stores only ciphertext.
//!
//! Each append adds one length-prefixed encrypted fragment to the incomplete last chunk, the tail. Nothing is rewritten, so a crash
//! cannot lose acknowledged bytes. Every call on the tail blocks.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context as Hash, SHA256};
use axum::body::Bytes;
use cresset_interop::attachment::ContentKey;
use cresset_tasks::block_in_place;
use data_encoding::HEXLOWER;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio_util::sync::CancellationToken;

use crate::directory::{AttachmentDirectory, FileEntry};
use crate::file::{self, ChunkCipher, ChunkPosition, ContentFile, NONCE_BYTES};
use crate::writer::{ChunkJob, ChunkWriter, WriteError};

/// An append is interrupted if the client sends nothing for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The request body of an append. A `None` item is a read error.
pub(super) type AppendBody = BoxStream<'static, Option<Bytes>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UploadBodyEnd {
    Complete,
    Interrupted,
    TooLong,
}

/// An open upload. After an error it must be opened again.
pub(super) struct UploadSession {
    directory: Arc<AttachmentDirectory>,
    pub(super) item: FileEntry,
    file: Arc<ContentFile>,
    cipher: Arc<ChunkCipher>,
    chunks: u32,
    tail: PartialChunkFile,
    /// The running SHA-256 of the complete chunks. It cannot be persisted, so after a restart the file is rehashed at the end.
    hash: Option<Hash>,
}

impl UploadSession {
    /// Opens the upload and recovers its durable content. Blocks.
    pub(super) fn open_and_recover(
        directory: Arc<AttachmentDirectory>,
        item: FileEntry,
        key: &ContentKey,
    ) -> io::Result<Self> {
        let file = Arc::new(directory.open(&item)?);
        let cipher = Arc::new(ChunkCipher::new(key, item.id, file.layout)?);

        let keep = |number, mut chunk: Vec<u8>| {
            let digest = file::hash_chunk(number, &chunk);
            match cipher.open(ChunkPosition::Chunk(number), &mut chunk) {
                Some(_) => file.write_digests(number, &digest).map(|()| true),
                None => Ok(false),
            }
        };
        let chunks = if item.stage.is_complete() { file.layout.chunk_count() } else { file.recover(keep)? };

        let tail = PartialChunkFile::load_and_repair(
            directory.tail_path(&item.id),
            file.layout.plaintext_bytes_before_chunk(chunks),
            &cipher,
        )?;
        let hash = (chunks == 0).then(|| Hash::new(&SHA256));
        let session = Self { directory, item, file, cipher, chunks, tail, hash };
        session.item.set_stored_bytes(session.offset());
        Ok(session)
    }

    pub(super) fn offset(&self) -> u64 {
        self.file.layout.plaintext_bytes_before_chunk(self.chunks) + self.tail.bytes as u64
    }

    /// Appends one request body to a resumable upload, and returns how the body ended. What has arrived is kept
    /// even if the connection breaks, unless storing it fails. A body that exceeds the announced file size is
    /// discarded entirely.
    pub(super) async fn append(
        &mut self,
        body: AppendBody,
        interrupt: &CancellationToken,
    ) -> io::Result<UploadBodyEnd> {
        block_in_place(|| self.directory.check_free_space())?;

        // The pipeline hashes, encrypts and writes the chunks, continuing after those that are stored.
        let mut pipeline = UploadPipeline {
            writer: ChunkWriter::new(self.directory.clone(), self.item.clone(), self.file.clone(), self.chunks),
            cipher: self.cipher.clone(),
            hash: self.hash.clone(),
            hashing: None,
            next: self.chunks,
        };

        // Wait for the writer before returning any error, because its jobs may still write to the file.
        let received = self.receive_chunks(body, interrupt, &mut pipeline).await;
        let flushed = if received.is_ok() { pipeline.flush().await } else { Ok(()) };
        let written = pipeline.writer.finish().await.map_err(convert_write_error);

        // Now report the first error. `partial_chunk` has the trailing bytes that do not fill a chunk.
        let (end, partial_chunk) = received?;
        flushed?;
        let chunks = written?;

        // Keep what has arrived, even after an interruption, so that the client can resume.
        block_in_place(|| match end {
            UploadBodyEnd::TooLong => self.roll_back(chunks),
            UploadBodyEnd::Complete | UploadBodyEnd::Interrupted => self.commit(chunks, pipeline.hash, partial_chunk),
        })?;
        self.item.set_stored_bytes(self.offset());
        Ok(end)
    }

    /// Removes the chunks of a rejected append, which has grown the file to `chunks` chunks.
    fn roll_back(&self, chunks: u32) -> io::Result<()> {
        if chunks > self.chunks { self.file.truncate(self.chunks) } else { Ok(()) }
    }

    /// Accepts an append that has grown the file to `chunks` chunks, and stores the bytes after them.
    fn commit(&mut self, chunks: u32, hash: Option<Hash>, partial_chunk: Vec<u8>) -> io::Result<()> {
        if chunks > self.chunks {
            self.chunks = chunks;
            self.hash = hash;
            self.tail.reset_to_offset(self.file.layout.plaintext_bytes_before_chunk(chunks))?;
        }
        self.tail.append(&self.cipher, partial_chunk)
    }

    /// Reads `body` and pushes each complete chunk into `pipeline`. Returns how the body ended, and the bytes after
    /// the last complete chunk.
    ///
    /// The network delivers pieces of any size, but the file is encrypted in chunks of a fixed size, so `buffer`
    /// collects bytes until a chunk is full.
    async fn receive_chunks(
        &mut self,
        mut body: AppendBody,
        interrupt: &CancellationToken,
        pipeline: &mut UploadPipeline,
    ) -> io::Result<(UploadBodyEnd, Vec<u8>)> {
        let layout = self.file.layout;
        let mut offset = self.offset();
        let mut buffer = file::allocate_chunk_encryption_buffer();

        let end = loop {
            let piece = match read_next_piece(&mut body, interrupt).await {
                Ok(piece) => piece,
                Err(end) => break end,
            };

            // The client is sending more than the file size that it announced.
            if piece.len() as u64 > layout.size() - offset {
                break UploadBodyEnd::TooLong;
            }

            self.buffer_and_push_chunks(&piece, offset, &mut buffer, pipeline).await?;
            offset += piece.len() as u64;
        };

        // Store the file's last chunk only now that the body has ended, so that an oversized body cannot complete
        // it.
        let has_last_chunk = offset == layout.size() && pipeline.next < layout.chunk_count();
        if has_last_chunk && end != UploadBodyEnd::TooLong {
            pipeline.push(self.take_chunk(pipeline.next, &mut buffer)?).await?;
        }
        Ok((end, buffer))
    }

    /// Adds `piece`, which begins at `offset`, to `buffer`, and pushes each chunk that it completes, except the file's last.
    async fn buffer_and_push_chunks(
        &mut self,
        mut piece: &[u8],
        mut offset: u64,
        buffer: &mut Vec<u8>,
        pipeline: &mut UploadPipeline,
    ) -> io::Result<()> {
        let layout = self.file.layout;
        while !piece.is_empty() {
            let chunk_end = layout.plaintext_bytes_before_chunk(pipeline.next + 1);
            let room_in_chunk = (chunk_end - offset) as usize;
            let (in_chunk, beyond_chunk) = piece.split_at(piece.len().min(room_in_chunk));
            buffer.extend_from_slice(in_chunk);
            offset += in_chunk.len() as u64;
            piece = beyond_chunk;

            if offset == chunk_end && offset < layout.size() {
                pipeline.push(self.take_chunk(pipeline.next, buffer)?).await?;
            }
        }
        Ok(())
    }

    /// Takes the complete chunk `number` out of `buffer`, with any beginning that an earlier request has stored.
    fn take_chunk(&self, number: u32, buffer: &mut Vec<u8>) -> io::Result<Vec<u8>> {
        self.prepend_stored_partial_chunk(number, std::mem::replace(buffer, file::allocate_chunk_encryption_buffer()))
    }

    /// Prepends the bytes that earlier appends stored for chunk `number`, if any.
    fn prepend_stored_partial_chunk(&self, number: u32, end: Vec<u8>) -> io::Result<Vec<u8>> {
        if number != self.chunks || self.tail.bytes == 0 {
            return Ok(end);
        }
        let mut chunk = block_in_place(|| self.tail.read(&self.cipher))?;
        chunk.extend_from_slice(end.get(NONCE_BYTES..).unwrap_or_default());
        Ok(chunk)
    }

    /// Returns the SHA-256 and chunk root of the complete content. Blocks, and rereads the whole file after a restart.
    pub(super) fn compute_digests(&mut self, stop: &CancellationToken) -> io::Result<(String, [u8; 32])> {
        let hash = self.hash.take().map_or_else(|| self.rehash_file(stop), Ok)?;
        let sha256 = HEXLOWER.encode(self.hash.insert(hash).clone().finish().as_ref());
        Ok((sha256, file::compute_root_digest(&self.file.read_digests()?)))
    }

    fn rehash_file(&self, stop: &CancellationToken) -> io::Result<Hash> {
        let mut hash = Hash::new(&SHA256);
        for number in 0..self.chunks {
            if stop.is_cancelled() {
                return Err(io::Error::other("the hub is stopping"));
            }
            hash.update(&self.read_plaintext_chunk(number)?);
        }
        Ok(hash)
    }

    /// Returns the complete chunks that hold the first `bytes` of the content. Blocks.
    pub(super) fn read_beginning(&self, bytes: usize) -> io::Result<Vec<u8>> {
        let mut beginning = Vec::new();
        for number in 0..self.chunks {
            if beginning.len() >= bytes {
                break;
            }
            beginning.append(&mut self.read_plaintext_chunk(number)?);
        }
        Ok(beginning)
    }

    fn read_plaintext_chunk(&self, number: u32) -> io::Result<Vec<u8>> {
        let mut chunk = self.file.read_chunk(number)?;
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, format!("chunk {number} of an upload is damaged"));
        let content = self.cipher.open(ChunkPosition::Chunk(number), &mut chunk).ok_or_else(damaged)?;
        Ok(chunk.get(content).unwrap_or_default().to_vec())
    }
}

/// Returns the next piece of `body`, or else how the body has ended.
async fn read_next_piece(body: &mut AppendBody, interrupt: &CancellationToken) -> Result<Bytes, UploadBodyEnd> {
    let Some(Ok(next)) = interrupt.run_until_cancelled(tokio::time::timeout(IDLE_MAX, body.next())).await else {
        // The append was cancelled, or the client fell silent.
        return Err(UploadBodyEnd::Interrupted);
    };

    let piece_if_readable = next.ok_or(UploadBodyEnd::Complete)?;
    piece_if_readable.ok_or(UploadBodyEnd::Interrupted)
}

/// Hashes one chunk while earlier ones are encrypted and written, and the next one arrives.
struct UploadPipeline {
    writer: ChunkWriter,
    cipher: Arc<ChunkCipher>,
    hash: Option<Hash>,
    hashing: Option<ChunkJob<(Option<Hash>, Vec<u8>)>>,
    /// Number of the chunk that is pushed next.
    next: u32,
}

impl UploadPipeline {
    async fn push(&mut self, chunk: Vec<u8>) -> io::Result<()> {
        let hashed = self.await_hashed_chunk().await?;
        let number = self.next;
        let mut hash = self.hash.take();
        self.hashing = Some(ChunkJob::start(move || {
            if let Some(hash) = &mut hash {
                hash.update(chunk.get(NONCE_BYTES..).unwrap_or_default());
            }
            (hash, chunk)
        }));
        self.next += 1;
        self.encrypt_and_write_chunk(hashed, number).await
    }

    async fn flush(&mut self) -> io::Result<()> {
        let hashed = self.await_hashed_chunk().await?;
        self.encrypt_and_write_chunk(hashed, self.next).await
    }

    async fn await_hashed_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(job) = self.hashing.take() else { return Ok(None) };
        let (hash, chunk) = job.await_result().await?;
        self.hash = hash;
        Ok(Some(chunk))
    }

    /// Encrypts and writes `chunk` as number `following - 1`.
    async fn encrypt_and_write_chunk(&mut self, chunk: Option<Vec<u8>>, following: u32) -> io::Result<()> {
        let Some(mut chunk) = chunk else { return Ok(()) };
        let cipher = self.cipher.clone();
        let number = following - 1;
        let write = move |file: &ContentFile| {
            cipher.seal(ChunkPosition::Chunk(number), &mut chunk)?;
            file.write_digests(number, &file::hash_chunk(number, &chunk))?;
            file.write_chunk(number, &chunk).map_err(WriteError::Disk)
        };
        self.writer.push(write).await.map_err(convert_write_error)
    }
}

fn convert_write_error(error: WriteError) -> io::Error {
    match error {
        WriteError::Disk(error) => error,
        WriteError::BadChunk(_) => io::ErrorKind::InvalidData.into(),
    }
}

struct PartialChunkFile {
    path: PathBuf,
    /// Offset of the chunk in the content.
    start: u64,
    /// Plaintext bytes in the fragments. `length` is their size on disk.
    bytes: usize,
    length: u64,
}

impl PartialChunkFile {
    /// Loads the fragments of the chunk at offset `start`, discarding those of an earlier chunk and any torn by a crash.
    fn load_and_repair(path: PathBuf, start: u64, cipher: &ChunkCipher) -> io::Result<Self> {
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

    fn read(&self, cipher: &ChunkCipher) -> io::Result<Vec<u8>> {
        let (buffer, _) = self.read_and_decrypt_fragments(cipher)?;
        if buffer.len() - NONCE_BYTES != self.bytes {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the upload's last chunk is damaged"));
        }
        Ok(buffer)
    }

    /// Durably adds the content of a [`file::allocate_chunk_encryption_buffer`].
    fn append(&mut self, cipher: &ChunkCipher, mut buffer: Vec<u8>) -> io::Result<()> {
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
    fn reset_to_offset(&mut self, start: u64) -> io::Result<()> {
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

        let mut buffer = file::allocate_chunk_encryption_buffer();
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
