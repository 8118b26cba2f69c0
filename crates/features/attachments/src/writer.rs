//! Writes consecutive chunks of an upload or a fetch. Receiving, hashing, writing and syncing overlap.
//!
//! Chunks are hashed and encrypted on threads with a lower priority, so that a transfer does not delay an alert.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, LazyLock};

use cresset_hub::parallel::lower_priority;
use cresset_tasks::{BlockingTask, block_in_place, spawn_blocking};
use rayon::{ThreadPool, ThreadPoolBuilder};
use tokio::sync::oneshot;

use crate::directory::{AttachmentDirectory, FileEntry};
use crate::file::ContentFile;

/// Maximum number of chunk writes in flight.
const JOBS_MAX: usize = 3;
/// Unsynced chunks that trigger a sync if none is running. Small syncs avoid delaying the log's own syncs.
const CHUNKS_PER_SYNC_MIN: u32 = 4;
/// Unsynced chunks at which writing waits for the running sync.
const CHUNKS_PER_SYNC_MAX: u32 = 8;

#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("chunk {0} does not match the manifest")]
    BadChunk(u32),
    #[error(transparent)]
    Disk(#[from] io::Error),
}

/// Always call [`ChunkWriter::finish`], even after an error: until then, background jobs may still write to the file.
pub(crate) struct ChunkWriter {
    directory: Arc<AttachmentDirectory>,
    item: FileEntry,
    file: Arc<ContentFile>,
    jobs: VecDeque<ChunkJob<Result<(), WriteError>>>,
    /// Chunks that are written without a gap, and how many of them the last sync covers.
    written: u32,
    synced: u32,
    has_gap: bool,
    syncing: Option<BlockingTask<io::Result<()>>>,
}

impl ChunkWriter {
    pub(crate) fn new(
        directory: Arc<AttachmentDirectory>,
        item: FileEntry,
        file: Arc<ContentFile>,
        chunks: u32,
    ) -> Self {
        let jobs = VecDeque::new();
        Self { directory, item, file, jobs, written: chunks, synced: chunks, has_gap: false, syncing: None }
    }

    /// Starts writing the next chunk. A returned error belongs to an earlier chunk.
    pub(crate) async fn push(
        &mut self,
        write: impl FnOnce(&ContentFile) -> Result<(), WriteError> + Send + 'static,
    ) -> Result<(), WriteError> {
        let file = self.file.clone();
        self.jobs.push_back(ChunkJob::start(move || write(&file)));
        if self.jobs.len() >= JOBS_MAX {
            self.await_oldest_job().await?;
        }

        // Sync early if the disk is idle. Otherwise wait for the running sync only when too much is unsynced.
        let is_idle = self.syncing.as_ref().is_none_or(BlockingTask::is_finished);
        let threshold = if is_idle { CHUNKS_PER_SYNC_MIN } else { CHUNKS_PER_SYNC_MAX };
        if self.written >= self.synced + threshold {
            self.await_sync().await?;
            self.start_sync();
        }
        Ok(())
    }

    /// Syncs the written chunks in the background, and then checks the free disk space.
    fn start_sync(&mut self) {
        let directory = self.directory.clone();
        let file = self.file.clone();
        let chunks = self.synced..self.written;
        self.synced = chunks.end;
        self.syncing = Some(spawn_blocking(move || {
            file.sync_and_record_count(chunks.end)?;
            file.evict_from_page_cache(chunks);
            directory.check_free_space()
        }));
    }

    /// Waits for all chunks and syncs them. Returns how many the file has.
    pub(crate) async fn finish(mut self) -> Result<u32, WriteError> {
        let mut outcome = Ok(());
        while !self.jobs.is_empty() {
            outcome = outcome.and(self.await_oldest_job().await);
        }
        // After a failed sync, the next one may succeed although the data is lost.
        self.await_sync().await?;
        if self.written > self.synced {
            block_in_place(|| self.file.sync_and_record_count(self.written))?;
        }
        outcome.map(|()| self.written)
    }

    async fn await_oldest_job(&mut self) -> Result<(), WriteError> {
        let Some(job) = self.jobs.pop_front() else { return Ok(()) };
        let outcome = job.await_result().await.unwrap_or_else(|error| Err(error.into()));
        self.has_gap |= outcome.is_err();
        if !self.has_gap {
            self.written += 1;
            self.item.set_stored_bytes(self.file.layout.plaintext_bytes_before_chunk(self.written));
        }
        outcome
    }

    async fn await_sync(&mut self) -> io::Result<()> {
        let Some(syncing) = self.syncing.take() else { return Ok(()) };
        let outcome = syncing.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        if outcome.is_err() {
            // Record nothing more as synced, so that these chunks are verified on resume.
            self.has_gap = true;
            self.synced = self.written;
        }
        outcome
    }
}

const THREADS: usize = 4;

/// `None` if threads cannot be spawned, in which case jobs run on the calling thread.
static POOL: LazyLock<Option<ThreadPool>> = LazyLock::new(|| {
    let builder = ThreadPoolBuilder::new().num_threads(THREADS).thread_name(|number| format!("attachments-{number}"));
    // Without a handler, a panic would end the process.
    let builder = builder.panic_handler(|_| tracing::error!("work on an attachment failed unexpectedly"));
    builder.start_handler(|_| lower_priority()).build().ok()
});

/// A job on the worker pool. It runs to completion even if its result is never awaited.
pub(crate) struct ChunkJob<T>(oneshot::Receiver<T>);

impl<T: Send + 'static> ChunkJob<T> {
    pub(crate) fn start(work: impl FnOnce() -> T + Send + 'static) -> Self {
        let (sender, receiver) = oneshot::channel();
        let work = move || drop(sender.send(work()));
        match POOL.as_ref() {
            Some(pool) => pool.spawn(work),
            None => work(),
        }
        Self(receiver)
    }

    pub(crate) async fn await_result(self) -> io::Result<T> {
        self.0.await.map_err(io::Error::other)
    }
}
