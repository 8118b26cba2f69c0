//! Fetches content from its origin hub, resuming after interruptions. A fetch exists as long as its partial file does.
//!
//! It proceeds in turns, each a time-limited transfer on one stream. Only data verified against the manifest's root is stored.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cresset_hub::error::ServiceError;
use cresset_network::{
    AttachmentPiece, AttachmentRequest, AttachmentStream, CHUNKS_PER_REQUEST_MAX, ChunkRange, RequestError,
    RequestRejection, STREAMS_PER_HUB_MAX,
};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_tasks::{JoinSetExt, block_in_place};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::context::{AttachmentContext, StoredManifest};
use crate::directory::{FileEntry, FileStage};
use crate::file::{self, ChunkLayout, ContentFile};
use crate::status::ContentAvailability;
use crate::writer::{ChunkWriter, WriteError};

/// Maximum number of running, waiting and failed fetches.
const FETCHES_MAX: usize = 4_096;
/// Maximum number of fetches receiving data at once, across all hubs.
const RECEIVING_MAX: usize = 6;
/// Maximum number of retries for a piece whose digest does not match.
const RETRIES_MAX: u32 = 3;
/// The pause after an interruption. It doubles until the fetch makes progress.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long a failed fetch keeps its reserved disk space.
const FAILED_KEPT_S: u64 = SECONDS_PER_DAY;
/// How long a stalled fetch keeps its reserved disk space.
const STALLED_KEPT_S: u64 = 7 * SECONDS_PER_DAY;

struct AttachmentFetchState {
    item: FileEntry,
    cancel: CancellationToken,
    is_started: bool,
    problem: Option<Problem>,
    failed_at: Option<UnixSeconds>,
    /// The highest byte count observed, and when it was first observed.
    reached: (u64, UnixSeconds),
}

impl AttachmentFetchState {
    /// Records progress, and returns the time at which the fetch expires.
    fn refresh_expiry(&mut self, now: UnixSeconds) -> u64 {
        let bytes = self.item.stored_bytes();
        if bytes > self.reached.0 {
            self.reached = (bytes, now);
        }
        let (_, since) = self.reached;
        self.failed_at.map_or(since.0 + STALLED_KEPT_S, |at| at.0 + FAILED_KEPT_S)
    }
}

pub(crate) struct FetchManager {
    context: Arc<AttachmentContext>,
    fetches: Mutex<BTreeMap<ObjectUuid, AttachmentFetchState>>,
    /// Held while a fetch is begun or ended, so that its file and its entry change together.
    changing: Mutex<()>,
    queued: Notify,
    /// Limits the number of concurrent streams to each origin.
    streams: Mutex<BTreeMap<HubId, Arc<Semaphore>>>,
    receiving: Semaphore,
}

impl FetchManager {
    pub(crate) fn new(context: Arc<AttachmentContext>) -> Self {
        let (all, changing, queued, streams) = Default::default();
        Self { context, fetches: all, changing, queued, streams, receiving: Semaphore::new(RECEIVING_MAX) }
    }

    /// Begins a fetch, or continues one that has failed. It blocks.
    pub(crate) fn start_or_retry_fetch(&self, id: ObjectUuid, size: u64) -> Result<(), ServiceError> {
        let _changing = self.changing.lock();
        let item = match self.context.directory.refresh_and_get_entry(&id)? {
            Some(item) if item.stage != FileStage::Partial => return Ok(()),
            Some(_) if self.fetches.lock().get(&id).is_some_and(|fetch| fetch.failed_at.is_none()) => return Ok(()),
            Some(item) => item,
            None if self.fetches.lock().len() >= FETCHES_MAX => {
                let error =
                    ServiceError::retryable_error(format!("{FETCHES_MAX} attachments are being fetched already"));
                return Err(
                    error.with_hint("wait for some to finish, or cancel them with `cresset object attachment remove`")
                );
            }
            None => self.context.reserve_file(id, FileStage::Partial, size)?,
        };
        self.enqueue(item);
        Ok(())
    }

    /// Resumes fetches after a restart, and deletes those that failed a day ago or have stalled for a week. Blocks.
    pub(crate) fn resume_or_expire_fetches(&self) -> Result<(), ServiceError> {
        let _changing = self.changing.lock();
        let now = self.context.log.now();
        for item in self.context.directory.list_entries()?.into_iter().filter(|item| item.stage == FileStage::Partial) {
            let end = self.fetches.lock().get_mut(&item.id).map(|fetch| fetch.refresh_expiry(now));
            match end {
                None => self.enqueue(item),
                Some(end) if end <= self.context.log.confirmed_now().0 => drop(self.remove_fetch_and_files(&item.id)?),
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Cancels an attachment's fetch and deletes its files. Returns whether there were any. Blocks.
    pub(crate) fn cancel_and_delete_files(&self, id: &ObjectUuid) -> Result<bool, ServiceError> {
        let _changing = self.changing.lock();
        self.remove_fetch_and_files(id)
    }

    pub(crate) fn report_fetch_status(&self, item: &FileEntry) -> ContentAvailability {
        let all = self.fetches.lock();
        let bytes = item.stored_bytes();
        match all.get(&item.id) {
            Some(AttachmentFetchState { failed_at: Some(_), problem: Some(problem), .. }) => {
                ContentAvailability::Failed { bytes, problem: problem.clone() }
            }
            fetch => ContentAvailability::Fetching { bytes, problem: fetch.and_then(|fetch| fetch.problem.clone()) },
        }
    }

    pub(crate) fn count_active_and_failed(&self) -> (u64, u64) {
        let all = self.fetches.lock();
        let failed = all.values().filter(|fetch| fetch.failed_at.is_some()).count();
        ((all.len() - failed) as u64, failed as u64)
    }

    pub(crate) async fn run_queued_fetches(self: Arc<Self>) {
        let mut running = JoinSet::new();
        loop {
            for (item, cancel) in self.claim_queued_fetches() {
                running.spawn_boxed(cancel.run_until_cancelled_owned(self.clone().fetch_and_record_outcome(item)));
            }
            tokio::select! {
                () = self.queued.notified() => {}
                Some(_) = running.join_next() => {}
            }
        }
    }

    fn enqueue(&self, item: FileEntry) {
        let cancel = CancellationToken::new();
        let reached = (item.stored_bytes(), self.context.log.now());
        let fetch = AttachmentFetchState { item, cancel, is_started: false, problem: None, failed_at: None, reached };
        if let Some(replaced) = self.fetches.lock().insert(fetch.item.id, fetch) {
            replaced.cancel.cancel();
        }
        self.queued.notify_one();
    }

    fn claim_queued_fetches(&self) -> Vec<(FileEntry, CancellationToken)> {
        let mut queued = Vec::new();
        for fetch in self.fetches.lock().values_mut().filter(|fetch| !fetch.is_started) {
            fetch.is_started = true;
            queued.push((fetch.item.clone(), fetch.cancel.clone()));
        }
        queued
    }

    fn remove_fetch_and_files(&self, id: &ObjectUuid) -> Result<bool, ServiceError> {
        if let Some(fetch) = self.fetches.lock().remove(id) {
            fetch.cancel.cancel();
        }
        self.context.directory.remove(id)
    }

    /// Updates a fetch's entry, unless a newer fetch has replaced it.
    fn update_fetch_state(&self, item: &FileEntry, change: impl FnOnce(&mut AttachmentFetchState)) {
        if let Some(fetch) = self.fetches.lock().get_mut(&item.id).filter(|fetch| fetch.item.is_same_file(item)) {
            change(fetch);
        }
    }

    async fn fetch_and_record_outcome(self: Arc<Self>, item: FileEntry) {
        let outcome = self.fetch_with_retries(&item).await;
        let object = item.id.hyphenated();
        match outcome.and_then(|()| block_in_place(|| self.mark_fetch_complete(&item))) {
            Ok(()) => tracing::info!(object, "an attachment was fetched"),
            Err(problem) => {
                tracing::warn!(object, error = problem.message, "an attachment cannot be fetched");
                let now = self.context.log.now();
                self.update_fetch_state(&item, |fetch| {
                    fetch.problem = Some(problem);
                    fetch.failed_at = Some(now);
                });
            }
        }
    }

    fn mark_fetch_complete(&self, item: &FileEntry) -> Result<(), Problem> {
        let _changing = self.changing.lock();
        self.context.directory.mark_complete(item).map_err(|error| error.problem())?;
        self.fetches.lock().remove(&item.id);
        Ok(())
    }

    /// Keeps fetching until all chunks are stored or the fetch fails permanently.
    async fn fetch_with_retries(&self, item: &FileEntry) -> Result<(), Problem> {
        let stored = self.load_required_manifest(&item.id)?;

        let mut pause = PAUSE_MIN;
        let mut mismatches = MismatchCounter::default();
        loop {
            let before = item.stored_bytes();
            let interruption = match self.acquire_permits_and_fetch(item, &stored).await {
                Ok(true) => return Ok(()),
                Ok(false) => continue,
                Err(interruption) => interruption,
            };

            let problem = self.decide_retry_after_interruption(interruption, &stored.origin, &mut mismatches)?;
            self.update_fetch_state(item, |fetch| fetch.problem = Some(problem));
            pause = if item.stored_bytes() > before { PAUSE_MIN } else { pause };
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    /// Loads the manifest of a fetch, which cannot go on without it.
    fn load_required_manifest(&self, id: &ObjectUuid) -> Result<StoredManifest, Problem> {
        let stored = block_in_place(|| self.context.load_manifest(id));
        let stored = stored.map_err(|error| ServiceError::from(error).problem())?;
        stored.ok_or_else(|| Problem::new("its manifest was withdrawn, or cannot be read"))
    }

    async fn acquire_permits_and_fetch(
        &self,
        item: &FileEntry,
        stored: &StoredManifest,
    ) -> Result<bool, FetchInterruption> {
        let new = || Arc::new(Semaphore::new(STREAMS_PER_HUB_MAX));
        let streams = self.streams.lock().entry(stored.origin).or_insert_with(new).clone();
        // Neither semaphore is ever closed.
        let _stream = streams.acquire().await;
        let _receiving = self.receiving.acquire().await;
        fetch_missing_chunks(&self.context, item, stored, &|| {
            self.update_fetch_state(item, |fetch| fetch.problem = None)
        })
        .await
    }

    /// Decides whether to try again after the download of an attachment from the hub `origin` has broken off. `Ok`
    /// means retry later, and `Err` means give up. Both carry the reason to show to the user.
    fn decide_retry_after_interruption(
        &self,
        interruption: FetchInterruption,
        origin: &HubId,
        mismatches: &mut MismatchCounter,
    ) -> Result<Problem, Problem> {
        let origin = self.context.hub_name(origin);
        match interruption {
            // A piece did not have the published hash. Count it for the metrics, and give up only if the same piece
            // keeps failing, which `mismatches` tracks.
            FetchInterruption::Mismatch(piece) => {
                self.context.bad_chunks.fetch_add(1, Ordering::Relaxed);
                count_and_classify_mismatch(piece, &origin, mismatches)
            }

            // Asking again would not change these answers. Other errors of the origin may pass.
            FetchInterruption::Peer(RequestError::Refused(
                RequestRejection::NotFound | RequestRejection::NotAllowed | RequestRejection::Invalid,
            )) => {
                let hint = "it may have been withdrawn, or this hub may be suspended or blocked there";
                Err(Problem::hinted(format!("{origin} does not serve the attachment to this hub"), hint))
            }
            FetchInterruption::Peer(error) => Ok(Problem::new(format!("{origin} {}", describe_request_error(&error)))),

            // A damaged or deleted file cannot be resumed. Other disk errors, such as a full disk, may pass.
            FetchInterruption::Disk(error)
                if file::is_corruption_error(&error) || error.kind() == io::ErrorKind::NotFound =>
            {
                let hint = "`cresset object attachment remove` deletes it; then fetch it again";
                Err(Problem::hinted(format!("the partial file is unusable: {error}"), hint))
            }
            FetchInterruption::Disk(error) => Ok(self.context.directory.convert_io_error(error).problem()),
        }
    }
}

/// A piece that does not match may have been damaged only once, so it gets a few more tries (`Ok`) before `Err`.
fn count_and_classify_mismatch(
    piece: AttachmentPiece,
    origin: &str,
    mismatches: &mut MismatchCounter,
) -> Result<Problem, Problem> {
    let piece_name = match piece {
        AttachmentPiece::Digests => "the list of chunks".to_owned(),
        AttachmentPiece::Chunk(number) => format!("chunk {number}"),
    };
    let message = format!("{piece_name} from {origin} does not match the manifest");
    if mismatches.count_consecutive_mismatch(piece) <= RETRIES_MAX {
        return Ok(Problem::new(message));
    }

    let hint = format!("ask the operators of {origin} to run `cresset log fsck`");
    Err(Problem::hinted(format!("{message}, although it was fetched again {RETRIES_MAX} times"), hint))
}

/// Describes why an origin cannot serve. The text follows the origin's name in a message.
fn describe_request_error(error: &RequestError) -> String {
    match error {
        RequestError::NotConnected => "is not connected".to_owned(),
        // A hub accepts connections a moment before it serves attachments.
        RequestError::Unsupported => "is starting".to_owned(),
        RequestError::Refused(RequestRejection::Busy) => "is busy or starting, or has stopped sharing data".to_owned(),
        RequestError::Refused(RequestRejection::Failed) => "cannot read the file; tell its operators".to_owned(),
        error => format!("did not send the content: {error}"),
    }
}

/// The last piece whose digest did not match, and its number of consecutive mismatches.
#[derive(Default)]
struct MismatchCounter(Option<(AttachmentPiece, u32)>);

impl MismatchCounter {
    fn count_consecutive_mismatch(&mut self, piece: AttachmentPiece) -> u32 {
        let count = self.0.filter(|(last, _)| *last == piece).map_or(1, |(_, count)| count + 1);
        self.0 = Some((piece, count));
        count
    }
}

/// After this time a fetch stops requesting chunks and queues again, so that a large file cannot starve a small one.
const TURN: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
enum FetchInterruption {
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
async fn fetch_missing_chunks(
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
        block_in_place(|| file.recover(|number, chunk| Ok(file::matches_digest(&digests, number, &chunk))))?;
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
            if !file::matches_digest(&digests, number, &chunk) {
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
        block_in_place(|| file.read_digests().ok().filter(|stored| file::compute_root_digest(stored) == *root))
    {
        return Ok(stored);
    }

    // If the origin has closed the stream, reading the response reports why.
    let _ = stream.ask(request).await;
    let digests = stream.piece(file.layout.digest_table_len()).await?;
    block_in_place(|| {
        if file::compute_root_digest(&digests) != *root {
            return Err(FetchInterruption::Mismatch(AttachmentPiece::Digests));
        }
        // Discard any chunks that were verified against different digests.
        Ok(file.truncate(0).and_then(|()| file.write_digests(0, &digests))?)
    })?;
    Ok(digests)
}

#[cfg(test)]
mod tests {
    use cresset_hub::startup::fixture::TestHub;

    use super::*;
    use crate::config::AttachmentsConfig;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_fetch_loses_its_room_after_a_week_without_progress() {
        let hub = TestHub::start(|_| ()).await;
        let config = AttachmentsConfig { free_bytes_min: 0, ..AttachmentsConfig::default() };
        let context = Arc::new(AttachmentContext::new(&hub.services, &config, &hub.config.data_dir));
        let fetches = FetchManager::new(context.clone());
        let ids = [ObjectUuid([1; 16]), ObjectUuid([2; 16])];
        for id in ids {
            fetches.start_or_retry_fetch(id, 2 << 20).unwrap();
        }
        let kept_after = |seconds| {
            hub.pass(seconds);
            fetches.resume_or_expire_fetches().unwrap();
            ids.map(|id| FileStage::Partial.path(&context.directory.path, &id).exists())
        };

        assert_eq!(kept_after(STALLED_KEPT_S - 1), [true, true]);
        context.directory.refresh_and_get_entry(&ids[1]).unwrap().unwrap().set_stored_bytes(1 << 20);
        assert_eq!(kept_after(1), [false, true]);
        assert_eq!(kept_after(STALLED_KEPT_S - 1), [false, true]);
        assert_eq!(kept_after(1), [false, false]);
        assert_eq!(fetches.count_active_and_failed(), (0, 0));
    }
}
