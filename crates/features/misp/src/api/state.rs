//! The handlers' shared state, and how their work runs as the calling account: for a result, or for a streamed
//! response.

use std::io::{self, Write};
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use cresset_gateway::body::{CHUNK_BYTES, Chunk, StreamingBodyMarker, body_from_chunks};
use cresset_gateway::limits::{KeyedSemaphore, pad_latency};
use cresset_gateway::{Caller, HubInfo};
use cresset_hub::access::{OutputTarget, ReadLane};
use cresset_hub::publish::Publisher;
use cresset_interop::misp::served::Fields;
use cresset_misp_events::{Page, RestSearchScope, SearchCriteria, Taxonomy};
use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::error::{ApiError, Result};
use super::params::pick_fields;
use super::streams::StreamLimit;
use crate::contributions::Contributions;
use crate::reader::{EventReader, MispEventService};

pub(super) type Api = axum::extract::State<Arc<ApiState>>;

pub(crate) struct ApiState {
    pub(crate) hub: HubInfo,
    pub(crate) events: Arc<MispEventService>,
    pub(crate) contributions: Arc<Contributions>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) taxonomies: Vec<Taxonomy>,
    /// Limits the number of uploads held in memory.
    pub(crate) uploads: Arc<Semaphore>,
    /// Limits concurrent uploads per organisation, so that a slow sender delays only its own organisation.
    pub(crate) transfers: KeyedSemaphore<ObjectUuid>,
    /// Queues each organisation's samples. TheHive sends all files of a case at once, and ignores a refusal.
    pub(crate) samples: KeyedSemaphore<ObjectUuid>,
    pub(crate) streams: StreamLimit,
}

/// Maximum response size, excluding streamed large events. Clients must paginate beyond it.
pub(super) const RESPONSE_BYTES_MAX: usize = 64 << 20;

pub(super) fn check_response_size(bytes: usize) -> Result<()> {
    if bytes > RESPONSE_BYTES_MAX { Err(ApiError::response_too_long()) } else { Ok(()) }
}

impl ApiState {
    /// Runs `work` on a blocking thread, with a reader that has this caller's rights.
    pub(super) async fn run_as_caller<T: Send + 'static>(
        &self,
        caller: &Caller,
        work: impl FnOnce(&EventReader<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.events
            .run_as_caller(caller.clone(), OutputTarget::INTERACTIVE, work)
            .await
            .ok_or_else(ApiError::interrupted)?
    }

    /// Like [`Self::run_as_caller`], for work that grows with the number of events.
    pub(super) async fn read_bulk<T: Send + 'static>(
        &self,
        caller: &Caller,
        work: impl FnOnce(&EventReader<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let output = OutputTarget::INTERACTIVE.in_lane(ReadLane::Bulk);
        self.events.run_as_caller(caller.clone(), output, work).await.ok_or_else(ApiError::interrupted)?
    }

    /// Like [`Self::run_as_caller`], but pads the latency of a not-found result, so that hidden and absent events
    /// look alike.
    pub(super) async fn run_and_delay_not_found<T: Send + 'static>(
        &self,
        caller: &Caller,
        work: impl FnOnce(&EventReader<'_>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let started = Instant::now();
        delay_if_not_found(started, self.run_as_caller(caller, work).await).await
    }
}

/// The items of a list that must fit into one response.
#[derive(Default)]
pub(super) struct ResponseItems {
    items: Vec<Value>,
    bytes: usize,
}

impl ResponseItems {
    /// Breaks once the list is too long.
    pub(super) fn push(&mut self, item: Value) -> ControlFlow<()> {
        self.bytes += item.to_string().len();
        self.items.push(item);
        if self.bytes > RESPONSE_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    pub(super) fn finish(self) -> Result<Vec<Value>> {
        check_response_size(self.bytes).map(|()| self.items)
    }
}

/// Delays a not-found result by [`pad_latency`].
pub(super) async fn delay_if_not_found<T>(started: Instant, result: Result<T>) -> Result<T> {
    if result.as_ref().is_err_and(ApiError::is_not_found) {
        pad_latency(started).await;
    }
    result
}

pub(super) fn parse_page(params: &Fields) -> Result<Page> {
    Ok(SearchCriteria::read(&pick_fields(params, &["limit", "page"]), RestSearchScope::Events, 0)?.page)
}

/// A response up to this size is buffered whole, so that an error still gets its own status.
const BUFFERED_BYTES_MAX: usize = 8 << 20;

/// Writes a response while the client reads, because a large event as text would exhaust memory. Blocks.
pub(super) struct ResponseWriter {
    /// Must be set before the first byte is sent.
    pub(super) headers: HeaderMap,
    buffer: Vec<u8>,
    connection: ResponseWriterState,
    request: Weak<()>,
}

enum ResponseWriterState {
    /// Nothing is sent yet. The reader permit is released with the first byte, so that a slow client does not hold it.
    Buffering {
        begin: oneshot::Sender<Result<Response>>,
        _permit: OwnedSemaphorePermit,
    },
    Sending(mpsc::Sender<Chunk>),
    Gone,
}

/// Runs `work` on a blocking thread and streams what it writes to the client, so that a huge event need not fit
/// into memory. Its reader shows only what `caller` may get in this kind of `output`. An error becomes the response
/// while nothing has been sent; after that the body fails, which the client notices. `work` may run twice.
pub(super) async fn stream_response(
    api: Arc<ApiState>,
    caller: Caller,
    output: OutputTarget,
    work: impl Fn(&EventReader<'_>, &mut ResponseWriter) -> Result<()> + Send + Sync + 'static,
) -> Result<Response> {
    let work = Arc::new(work);
    let begin = || begin_stream(api.clone(), caller.clone(), output, work.clone());
    api.streams.respond_in_turn(caller.organisation.uuid, begin).await
}

async fn begin_stream(
    api: Arc<ApiState>,
    caller: Caller,
    output: OutputTarget,
    work: Arc<impl Fn(&EventReader<'_>, &mut ResponseWriter) -> Result<()> + Send + Sync + 'static>,
) -> Result<Response> {
    // Wait for a turn to read. The permit is released with the first byte, so that a slow client cannot hold it.
    let permit = api.events.acquire_permit(output).await.ok_or_else(ApiError::interrupted)?;

    // `request` is dropped, with this future or with the body, when the client disconnects or times out. The worker
    // holds a weak reference, and so learns that it can stop.
    let request = Arc::new(());
    let (response_sender, response_receiver) = oneshot::channel();
    let mut writer = ResponseWriter {
        headers: HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]),
        buffer: Vec::new(),
        connection: ResponseWriterState::Buffering { begin: response_sender, _permit: permit },
        request: Arc::downgrade(&request),
    };

    cresset_tasks::spawn_blocking(move || {
        // Bulk exports run at a lower thread priority than quick look-ups.
        let outcome = output.lane().run_at_lane_priority(|| {
            work(&api.events.create_reader(&caller, output, writer.request.clone()), &mut writer)
        });
        // This fails only if the client has disconnected, or if an error comes after the first byte.
        let _ = match outcome {
            Ok(()) => writer.finish(),
            Err(error) => writer.begin_response(Err(error)),
        };
    });

    // The response arrives when `work` ends or the buffer is full, whichever comes first.
    response_receiver.await.map_err(|_| ApiError::interrupted())?
}

impl ResponseWriter {
    fn begin_response(&mut self, mut response: Result<Response>) -> io::Result<()> {
        if let Ok(response) = &mut response {
            *response.headers_mut() = std::mem::take(&mut self.headers);
        }
        match std::mem::replace(&mut self.connection, ResponseWriterState::Gone) {
            ResponseWriterState::Buffering { begin, .. } => begin.send(response).map_err(|_| disconnected_error()),
            _ => Err(disconnected_error()),
        }
    }

    fn is_buffering(&self) -> bool {
        matches!(self.connection, ResponseWriterState::Buffering { .. })
    }

    fn send(&self, chunk: Chunk) -> io::Result<()> {
        let ResponseWriterState::Sending(chunks) = &self.connection else { return Err(disconnected_error()) };
        chunks.blocking_send(chunk).map_err(|_| disconnected_error())
    }

    fn send_buffered(&mut self) -> io::Result<()> {
        if self.is_buffering() {
            let (chunks, receiver) = mpsc::channel(1);
            let mut response = Response::new(body_from_chunks(receiver, self.request.upgrade()));
            // `StreamLimit` bounds its memory, so it takes no room from other responses.
            response.extensions_mut().insert(StreamingBodyMarker(0));
            self.begin_response(Ok(response))?;
            self.connection = ResponseWriterState::Sending(chunks);
        }
        let written = std::mem::take(&mut self.buffer);
        written.chunks(CHUNK_BYTES).try_for_each(|chunk| self.send(Some(Bytes::copy_from_slice(chunk))))
    }

    fn finish(&mut self) -> io::Result<()> {
        if self.is_buffering() {
            let body = Body::from(std::mem::take(&mut self.buffer));
            return self.begin_response(Ok(Response::new(body)));
        }
        self.send_buffered()?;
        self.send(None)
    }
}

impl Write for ResponseWriter {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        // One chunk at a time, so that a long text is not copied whole.
        let text = text.get(..CHUNK_BYTES).unwrap_or(text);
        self.buffer.extend_from_slice(text);
        let room = if self.is_buffering() { BUFFERED_BYTES_MAX } else { CHUNK_BYTES };
        if self.buffer.len() > room {
            self.send_buffered()?;
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn disconnected_error() -> io::Error {
    io::ErrorKind::BrokenPipe.into()
}
