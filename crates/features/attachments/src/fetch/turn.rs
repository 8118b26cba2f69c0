//! One turn of a fetch: a time-limited transfer on one stream. Only data verified against the manifest's root is stored.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cresset_network::{
    AttachmentPiece, AttachmentRequest, AttachmentStream, CHUNKS_PER_REQUEST_MAX, ChunkRange, RequestError,
};
use cresset_tasks::block_in_place;
use parking_lot::Mutex;

use crate::chunks;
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
pub(super) async fn take(
    context: &AttachmentContext,
    item: &FileEntry,
    StoredManifest { manifest, origin, .. }: &StoredManifest,
    on_answer: &(dyn Fn() + Sync),
) -> Result<bool, FetchInterruption> {
    let mut stream = context.network.fetch_attachments(*origin).await?;
    let file = block_in_place(|| context.directory.check_margin().and_then(|()| context.directory.open(item)))?;
    let layout = file.layout;
    let file = Arc::new(file);
    let object = manifest.id;
    if layout.size() != manifest.size {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "its size differs from the size in the manifest").into());
    }
    let digests =
        Arc::new(digests(&mut stream, &file, &AttachmentRequest { object, chunks: None }, &manifest.root).await?);
    let first = block_in_place(|| file.recover(|number, chunk| Ok(chunks::is_listed(&digests, number, &chunk))))?;
    item.set_stored(layout.bytes_before(first));

    let mut writer = ChunkWriter::new(context.directory.clone(), item.clone(), file, first);
    // Reuse the buffers of written chunks, to avoid mapping and zeroing new memory.
    let spare = Arc::new(Mutex::new(Vec::<Vec<u8>>::new()));
    let receiving = async {
        let mut asked = first;
        let end = Instant::now() + TURN;
        for number in first..layout.count() {
            // Pipeline the requests: send the next one while the current response is still arriving.
            while asked < layout.count() && asked - number <= CHUNKS_PER_REQUEST_MAX && Instant::now() < end {
                let count = CHUNKS_PER_REQUEST_MAX.min(layout.count() - asked);
                // If the origin has closed the stream, reading the response reports why.
                let _ =
                    stream.ask(&AttachmentRequest { object, chunks: Some(ChunkRange { first: asked, count }) }).await;
                asked += count;
            }
            if number == asked {
                break;
            }
            context.log.urgency.stand_aside().await;
            let mut chunk = spare.lock().pop().unwrap_or_default();
            chunk.resize(layout.sealed_bytes(number), 0);
            stream.read_piece(&mut chunk).await?;
            context.fetched_bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            if number == first {
                on_answer();
            }
            let digests = digests.clone();
            let spare = spare.clone();
            let write = move |file: &ContentFile| {
                if !chunks::is_listed(&digests, number, &chunk) {
                    return Err(WriteError::BadChunk(number));
                }
                file.write_chunk(number, &chunk)?;
                spare.lock().push(chunk);
                Ok(())
            };
            writer.push(write).await?;
        }
        Ok::<_, FetchInterruption>(())
    };
    let received = receiving.await;
    let written = writer.finish().await;
    let written = match (received, written) {
        // If both failed, report the error for the earlier chunk.
        (Ok(()) | Err(FetchInterruption::Peer(_)), Err(error)) => return Err(error.into()),
        (Err(interruption), _) => return Err(interruption),
        (Ok(()), Ok(written)) => written,
    };
    stream.close().await;
    Ok(written == layout.count())
}

/// Returns the chunk digests from the file if they match `root`, and otherwise fetches them from the origin.
async fn digests(
    stream: &mut AttachmentStream,
    file: &ContentFile,
    request: &AttachmentRequest,
    root: &[u8; 32],
) -> Result<Vec<u8>, FetchInterruption> {
    if let Some(stored) = block_in_place(|| file.digests().ok().filter(|stored| chunks::root(stored) == *root)) {
        return Ok(stored);
    }
    // If the origin has closed the stream, reading the response reports why.
    let _ = stream.ask(request).await;
    let digests = stream.piece(file.layout.digests_bytes()).await?;
    block_in_place(|| {
        if chunks::root(&digests) != *root {
            return Err(FetchInterruption::Mismatch(AttachmentPiece::Digests));
        }
        // Discard any chunks that were verified against different digests.
        Ok(file.truncate(0).and_then(|()| file.write_digests(0, &digests))?)
    })?;
    Ok(digests)
}
