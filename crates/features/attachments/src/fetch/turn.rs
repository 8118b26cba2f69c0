//! One turn of a fetch: a time-limited transfer on one stream. Only data verified against the manifest's root is stored.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cresset_network::{
    AttachmentPiece, AttachmentRequest, AttachmentStream, CHUNKS_PER_REQUEST_MAX, ChunkRange, RequestError,
};
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;
use parking_lot::Mutex;

use crate::chunks::{self, ChunkLayout};
use crate::context::{AttachmentContext, StoredManifest};
use crate::directory::FileEntry;
use crate::file::ContentFile;
use crate::writer::{ChunkWriter, WriteError};

/// After this time a fetch stops requesting chunks and queues again, so that a large file cannot starve a small one.
const TURN: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub(super) enum FetchInterruption {
    #[error(transparent)]
    Peer(#[from] RequestError),
    #[error("the fetched data does not match the manifest")]
    Mismatch(AttachmentPiece),
    #[error(transparent)]
    Disk(#[from] io::Error),
}

impl From<WriteError> for FetchInterruption {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::BadChunk(number) => Self::Mismatch(AttachmentPiece::Chunk(number)),
            WriteError::Disk(error) => Self::Disk(error),
        }
    }
}

/// Fetches missing chunks, and returns whether the file is complete. Calls `on_answer` when the first chunk arrives.
///
/// An attachment is downloaded from its origin hub in turns of limited time, and this is one turn. The manifest
/// is the attachment's published description.
pub(super) async fn fetch_missing_chunks(
    context: &AttachmentContext,
    item: &FileEntry,
    StoredManifest { manifest, origin, .. }: &StoredManifest,
    on_answer: &(dyn Fn() + Sync),
) -> Result<bool, FetchInterruption> {
    let mut stream = context.network.fetch_attachments(*origin).await?;
    let file = Arc::new(block_in_place(|| open_partial_file(context, item, manifest.size))?);
    let layout = file.layout;
    let object = manifest.id;

    // Get the list of chunk hashes (digests), which a request without chunks asks for. The root hash in the
    // manifest proves that the list is authentic.
    let digests_request = AttachmentRequest { object, chunks: None };
    let digests = Arc::new(load_or_fetch_digests(&mut stream, &file, &digests_request, &manifest.root).await?);

    // Find where to resume. Chunks that a crash may have left half written are checked against that list.
    let first_missing =
        block_in_place(|| file.recover(|number, chunk| Ok(chunks::matches_digest(&digests, number, &chunk))))?;
    item.set_stored_bytes(layout.plaintext_bytes_before_chunk(first_missing));

    // Download the rest, while the writer verifies and stores chunks in the background. Finish the writer even
    // after an error, so that the next turn can resume from what has arrived.
    let mut writer = ChunkWriter::new(context.directory.clone(), item.clone(), file, first_missing);
    let missing = MissingChunks { object, layout, first: first_missing, digests };
    let received = receive_chunks(context, &mut stream, &mut writer, &missing, on_answer).await;
    let stored_chunks = prefer_earliest_error(received, writer.finish().await)?;

    stream.close().await;
    Ok(stored_chunks == layout.chunk_count())
}

/// Returns the number of stored chunks, or else the error that concerns the earliest chunk.
fn prefer_earliest_error(
    received: Result<(), FetchInterruption>,
    written: Result<u32, WriteError>,
) -> Result<u32, FetchInterruption> {
    match (received, written) {
        // The writer lags behind the network, so if both failed, its error is about the earlier chunk.
        (Ok(()) | Err(FetchInterruption::Peer(_)), Err(error)) => Err(error.into()),
        (Err(interruption), _) => Err(interruption),
        (Ok(()), Ok(written)) => Ok(written),
    }
}

/// Opens the file of a fetch, if the disk has room and the file is laid out for `size` bytes.
fn open_partial_file(context: &AttachmentContext, item: &FileEntry, size: u64) -> io::Result<ContentFile> {
    context.directory.check_free_space()?;
    let file = context.directory.open(item)?;
    if file.layout.size() != size {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "its size differs from the size in the manifest"));
    }
    Ok(file)
}

/// The chunks that a file still lacks: those from `first` to its end.
struct MissingChunks {
    object: ObjectUuid,
    layout: ChunkLayout,
    first: u32,
    /// The verified digests of all chunks of the file.
    digests: Arc<Vec<u8>>,
}

impl MissingChunks {
    /// Requests chunks from `next` on while chunk `current` is still arriving. Returns the first that is not requested.
    async fn request_upcoming_chunks(
        &self,
        stream: &mut AttachmentStream,
        current: u32,
        mut next: u32,
        deadline: Instant,
    ) -> u32 {
        let total = self.layout.chunk_count();
        while next < total && next - current <= CHUNKS_PER_REQUEST_MAX && Instant::now() < deadline {
            let count = CHUNKS_PER_REQUEST_MAX.min(total - next);
            let range = ChunkRange { first: next, count };
            // If the origin has closed the stream, reading the response reports why.
            let _ = stream.ask(&AttachmentRequest { object: self.object, chunks: Some(range) }).await;
            next += count;
        }
        next
    }

    /// Builds the job that verifies and writes a chunk, and then returns its buffer to `spare_buffers`.
    fn build_write_job(
        &self,
        number: u32,
        chunk: Vec<u8>,
        spare_buffers: Arc<Mutex<Vec<Vec<u8>>>>,
    ) -> impl FnOnce(&ContentFile) -> Result<(), WriteError> + use<> {
        let digests = self.digests.clone();
        move |file| {
            if !chunks::matches_digest(&digests, number, &chunk) {
                return Err(WriteError::BadChunk(number));
            }
            file.write_chunk(number, &chunk)?;
            spare_buffers.lock().push(chunk);
            Ok(())
        }
    }
}

/// Requests chunks until none is missing or the turn is over, and has `writer` verify and store each one.
///
/// A turn is the time for which one download may run. Requests are sent ahead of the chunk that is being read,
/// and `on_answer` is called when the first chunk arrives.
async fn receive_chunks(
    context: &AttachmentContext,
    stream: &mut AttachmentStream,
    writer: &mut ChunkWriter,
    missing: &MissingChunks,
    on_answer: &(dyn Fn() + Sync),
) -> Result<(), FetchInterruption> {
    // Reuse the buffers of written chunks, to avoid mapping and zeroing new memory.
    let spare_buffers = Arc::new(Mutex::new(Vec::<Vec<u8>>::new()));
    let total = missing.layout.chunk_count();
    let deadline = Instant::now() + TURN;
    let mut next_to_request = missing.first;

    for number in missing.first..total {
        // Keep requests in flight, so that the sender never idles. None is added after the deadline.
        next_to_request = missing.request_upcoming_chunks(stream, number, next_to_request, deadline).await;
        if number == next_to_request {
            // The turn is over, and every requested chunk has arrived.
            break;
        }

        // Let urgent traffic, such as alerts, go first. Then read one chunk, whose encrypted length is known.
        context.log.urgency.wait_for_urgent_work().await;
        let mut chunk = spare_buffers.lock().pop().unwrap_or_default();
        chunk.resize(missing.layout.sealed_chunk_len(number), 0);
        stream.read_piece(&mut chunk).await?;
        context.fetched_bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        if number == missing.first {
            on_answer();
        }

        // Verify and store it in the background. The job then returns its buffer to `spare_buffers`.
        writer.push(missing.build_write_job(number, chunk, spare_buffers.clone())).await?;
    }

    Ok(())
}

/// Returns the chunk digests from the file if they match `root`, and otherwise fetches them from the origin.
async fn load_or_fetch_digests(
    stream: &mut AttachmentStream,
    file: &ContentFile,
    request: &AttachmentRequest,
    root: &[u8; 32],
) -> Result<Vec<u8>, FetchInterruption> {
    if let Some(stored) =
        block_in_place(|| file.read_digests().ok().filter(|stored| chunks::compute_root_digest(stored) == *root))
    {
        return Ok(stored);
    }

    // If the origin has closed the stream, reading the response reports why.
    let _ = stream.ask(request).await;
    let digests = stream.piece(file.layout.digest_table_len()).await?;
    block_in_place(|| {
        if chunks::compute_root_digest(&digests) != *root {
            return Err(FetchInterruption::Mismatch(AttachmentPiece::Digests));
        }
        // Discard any chunks that were verified against different digests.
        Ok(file.truncate(0).and_then(|()| file.write_digests(0, &digests))?)
    })?;
    Ok(digests)
}
