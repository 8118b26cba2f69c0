//! Bounds responses: the time until one begins, from above and below, and the memory and time of those that clients
//! have not read yet.
//!
//! Without padding, the time of a lookup would tell a hidden object from an absent one.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_LENGTH;
use axum::middleware::Next;
use axum::response::Response;
use cresset_protocol::ids::ObjectUuid;
use futures::{Stream, StreamExt, stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep_until, timeout};

use super::KeyedSemaphore;
use crate::body::{
    CHUNK_BYTES, Chunk, LazyBodyMarker, MinThroughput, StreamingBodyMarker, body_from_chunks, is_large_upload_path,
};
use crate::caller::Caller;
use crate::error::{ErrorFormats, HttpError};

/// For bodies that are in memory, or being written. One that waited for room would hold its memory meanwhile, so it is refused.
const UNREAD_BYTES_MAX: usize = 512 << 20;
/// For bodies that are rendered as the client reads them. They wait for room.
const LAZY_BYTES_MAX: usize = 256 << 20;
const LAZY_BYTES_PER_ORGANISATION: usize = 64 << 20;
pub(crate) const LAZY_WAIT_MAX: Duration = Duration::from_secs(600);
/// Maximum number of unread bytes per organisation: enough for three of the largest responses.
const UNREAD_BYTES_PER_ORGANISATION: usize = 192 << 20;
/// Clients that read more slowly are disconnected.
const MIN_THROUGHPUT: MinThroughput = MinThroughput { grace: Duration::from_secs(30), bytes_per_s: 256 << 10 };
/// Maximum time that a client may stop reading. Without it, a fast start on a large download would allow hours of idling.
const PAUSE_MAX: Duration = Duration::from_secs(600);

const STEP: Duration = Duration::from_millis(250);
/// Padding step for searches: much longer than checking a hidden object, yet short enough for one-by-one lookups.
const SEARCH_STEP: Duration = Duration::from_millis(3);

/// A response's share of its organisation's memory, and of everybody's.
type Room = [OwnedSemaphorePermit; 2];

pub(crate) struct ResponseLimit {
    unread: Arc<Semaphore>,
    lazy: Arc<Semaphore>,
    per_organisation: KeyedSemaphore<ObjectUuid>,
    /// Separate, because a semaphore with waiters refuses everybody who does not wait.
    lazy_per_organisation: KeyedSemaphore<ObjectUuid>,
    throughput: MinThroughput,
    pause_max: Duration,
}

impl ResponseLimit {
    pub(crate) fn new() -> Self {
        Self {
            unread: Arc::new(Semaphore::new(UNREAD_BYTES_MAX)),
            lazy: Arc::new(Semaphore::new(LAZY_BYTES_MAX)),
            per_organisation: KeyedSemaphore::new(UNREAD_BYTES_PER_ORGANISATION),
            lazy_per_organisation: KeyedSemaphore::new(LAZY_BYTES_PER_ORGANISATION),
            throughput: MIN_THROUGHPUT,
            pause_max: PAUSE_MAX,
        }
    }

    /// Sends a response as the client reads it, and holds the caller's permit meanwhile. `None` if too much is unread already.
    pub(crate) async fn apply_memory_and_time_limits(&self, response: Response, caller: Caller) -> Option<Response> {
        let (mut parts, content) = response.into_parts();
        if !content.is_end_stream() {
            if let Some(&LazyBodyMarker(bytes)) = parts.extensions.get() {
                let room = timeout(LAZY_WAIT_MAX, self.wait_for_lazy_bytes(bytes, &caller)).await.ok()??;
                return Some(Response::from_parts(parts, self.spawn_limited_stream_sender(content, room, caller)));
            }
            if let Some(&StreamingBodyMarker(bytes)) = parts.extensions.get() {
                let room = self.try_reserve_bytes(bytes, &caller)?;
                return Some(Response::from_parts(parts, self.spawn_limited_stream_sender(content, room, caller)));
            }
        }

        // The body is complete in memory. A small one needs no limit.
        let content = to_bytes(content, usize::MAX).await.ok()?;
        if content.len() <= CHUNK_BYTES {
            return Some(Response::from_parts(parts, content.into()));
        }

        parts.headers.insert(CONTENT_LENGTH, content.len().into());
        Some(Response::from_parts(parts, self.spawn_limited_buffer_sender(content, caller)?))
    }

    fn spawn_limited_stream_sender(&self, content: Body, room: Room, caller: Caller) -> Body {
        let Self { throughput, pause_max, .. } = *self;

        // Sent from a task of its own: a body is not polled while the connection waits for its client, so it could not time out.
        let (sender, receiver) = mpsc::channel(1);
        cresset_tasks::spawn(async move {
            forward_chunks(content.into_data_stream(), sender, pause_max, |sent| throughput.allowed_time(sent)).await;
            drop((room, caller));
        });
        body_from_chunks(receiver, ())
    }

    /// Like [`Self::spawn_limited_stream_sender`], for a body that is complete in memory.
    fn spawn_limited_buffer_sender(&self, content: Bytes, caller: Caller) -> Option<Body> {
        let Self { throughput, pause_max, .. } = *self;
        let length = content.len();
        let permits = (self.try_reserve_bytes(length, &caller)?, caller);

        let (sender, receiver) = mpsc::channel(1);
        cresset_tasks::spawn(async move {
            // Copied, because a slice would keep the whole body in memory.
            let chunks = content.chunks(CHUNK_BYTES).map(|chunk| Ok(Bytes::copy_from_slice(chunk)));
            forward_chunks(stream::iter(chunks), sender, pause_max, |_| throughput.allowed_time(length)).await;
            drop(permits);
        });
        Some(body_from_chunks(receiver, ()))
    }

    fn try_reserve_bytes(&self, bytes: usize, caller: &Caller) -> Option<Room> {
        let bytes = u32::try_from(bytes).ok()?;
        let of_organisation = self.per_organisation.get_or_create(caller.organisation.uuid);
        let own = of_organisation.try_acquire_many_owned(bytes).ok()?;
        Some([own, self.unread.clone().try_acquire_many_owned(bytes).ok()?])
    }

    async fn wait_for_lazy_bytes(&self, bytes: usize, caller: &Caller) -> Option<Room> {
        let bytes = u32::try_from(bytes.min(LAZY_BYTES_PER_ORGANISATION)).ok()?;
        let of_organisation = self.lazy_per_organisation.get_or_create(caller.organisation.uuid);
        let own = of_organisation.acquire_many_owned(bytes).await.ok()?;
        Some([own, self.lazy.clone().acquire_many_owned(bytes).await.ok()?])
    }
}

/// Forwards chunks as the client reads them, then the end marker. `time_for` gives the time allowed for a number of bytes,
/// excluding time spent waiting for the producer.
async fn forward_chunks(
    chunks: impl Stream<Item = Result<Bytes, axum::Error>>,
    connection: mpsc::Sender<Chunk>,
    pause_max: Duration,
    time_for: impl Fn(usize) -> Duration,
) {
    let mut chunks = pin!(chunks);
    let mut sent = 0;
    let mut waited = Duration::ZERO;

    while let Some(chunk) = chunks.next().await {
        let Ok(chunk) = chunk else { return };
        sent += chunk.len();
        let began = Instant::now();
        match timeout(time_for(sent).saturating_sub(waited).min(pause_max), connection.send(Some(chunk))).await {
            Ok(Ok(())) => waited += began.elapsed(),
            _ => return,
        }
    }

    // A client that is too slow or gone does not get the end marker either.
    let _ = timeout(time_for(sent).saturating_sub(waited).min(pause_max), connection.send(None)).await;
}

/// Sleeps until the next multiple of 250 ms after `started`.
pub async fn pad_latency(started: Instant) {
    sleep_until(started + round_up_to_step(started.elapsed(), STEP)).await;
}

/// Sleeps until the next multiple of 3 ms after `started`.
pub async fn pad_search_latency(started: Instant) {
    sleep_until(started + round_up_to_step(started.elapsed(), SEARCH_STEP)).await;
}

/// Runs a search, then pads its duration with [`pad_search_latency`], whether it succeeded or failed.
pub async fn search_with_padded_latency<T>(search: impl Future<Output = T>) -> T {
    let started = Instant::now();
    let result = search.await;
    pad_search_latency(started).await;
    result
}

fn round_up_to_step(elapsed: Duration, step: Duration) -> Duration {
    let steps = elapsed.as_millis() / step.as_millis() + 1;
    step * u32::try_from(steps).unwrap_or(u32::MAX)
}

/// Middleware that responds with status 503 if the handler takes longer than `timeout`.
///
/// Only the time until the response begins counts, so a long download is not cut off. `errors` renders the failure
/// in the format that clients of the requested path expect.
pub(crate) async fn enforce_handler_timeout(
    State((timeout, errors)): State<(Duration, ErrorFormats)>,
    request: Request,
    next: Next,
) -> Response {
    // A large upload may take any time. Its handler aborts it if it stalls.
    if is_large_upload_path(request.uri().path()) {
        return next.run(request).await;
    }

    // The handler consumes the request, so save what we need to report a timeout. The log gets only the route's
    // pattern, because the real path can contain a value that somebody searched for.
    let uri = request.uri().clone();
    let route = request.extensions().get::<MatchedPath>().cloned();
    if let Ok(response) = tokio::time::timeout(timeout, next.run(request)).await {
        return response;
    }

    let seconds = timeout.as_secs();
    tracing::warn!(route = route.as_ref().map(MatchedPath::as_str), seconds, "an HTTPS request timed out");

    // Work on a blocking thread continues after its handler is dropped, so warn the client against a blind retry.
    let message = format!(
        "The request timed out after {seconds} seconds. Try again later, or with less data. A change may still \
         take effect, so check for it before you send it again."
    );
    errors.render(&HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message), uri.path())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use axum::Router;
    use axum::body::{Body, to_bytes};
    use axum::extract::{Request, State};
    use axum::middleware::from_fn_with_state;
    use axum::response::IntoResponse;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tower::ServiceExt;
    use tower_http::compression::CompressionLayer;

    use super::*;
    use crate::accounts::{Account, Organisation};
    use crate::error::ErrorFormat;

    fn caller(permit: OwnedSemaphorePermit) -> Caller {
        let organisation =
            Organisation { uuid: ObjectUuid([1; 16]), name: "AT".into(), sector: None, public_body: true };
        Caller::new(Arc::new(Account::for_connector("a client", organisation)), Some(permit))
    }

    /// Larger than the socket buffers at both ends of a connection.
    const LENGTH: usize = 24 << 20;

    async fn long_response(limit: &ResponseLimit, permits: &KeyedSemaphore<u8>) -> Option<Response> {
        let caller = caller(permits.get_or_create(0).acquire_owned().await.unwrap());
        limit.apply_memory_and_time_limits(Response::new(vec![b'x'; LENGTH].into()), caller).await
    }

    #[tokio::test]
    async fn a_long_response_is_compressed() {
        let shared = Arc::new((ResponseLimit::new(), KeyedSemaphore::new(1)));
        let content = async |State(shared): State<Arc<(ResponseLimit, KeyedSemaphore<u8>)>>| {
            long_response(&shared.0, &shared.1).await.unwrap()
        };
        let routes = Router::new().route("/", get(content)).layer(CompressionLayer::new()).with_state(shared);
        let request = Request::get("/").header("accept-encoding", "gzip").body(Body::empty()).unwrap();
        let packed = to_bytes(routes.oneshot(request).await.unwrap().into_body(), LENGTH).await.unwrap();
        let mut text = Vec::new();
        flate2::read::GzDecoder::new(&*packed).read_to_end(&mut text).unwrap();
        assert_eq!(text.len(), LENGTH);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_permit_is_held_until_the_client_has_read() {
        let shared = Arc::new((ResponseLimit::new(), KeyedSemaphore::new(1)));
        let content = async |State(shared): State<Arc<(ResponseLimit, KeyedSemaphore<u8>)>>| {
            long_response(&shared.0, &shared.1).await.unwrap()
        };
        let routes = Router::new().route("/", get(content)).with_state(shared.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = cresset_tasks::spawn(async move { axum::serve(listener, routes).await });

        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut read = vec![client.read_u8().await.unwrap()];
        let permit = shared.1.get_or_create(0);
        assert!(timeout(Duration::from_millis(300), permit.acquire()).await.is_err(), "the place is free too soon");
        client.read_to_end(&mut read).await.unwrap();
        assert!(read.len() > LENGTH && read.starts_with(b"HTTP/1.1 200"), "{}", read.len());
        assert!(timeout(MIN_THROUGHPUT.grace, permit.acquire()).await.is_ok(), "the place is lost");
        server.abort();
    }

    #[tokio::test]
    async fn a_slow_reader_is_cut_off() {
        let throughput = MinThroughput { grace: Duration::from_millis(100), bytes_per_s: u64::MAX };
        let limit = ResponseLimit { throughput, ..ResponseLimit::new() };
        let permits = KeyedSemaphore::new(1);
        let response = long_response(&limit, &permits).await.unwrap();
        assert!(permits.get_or_create(0).try_acquire().is_err());
        assert!(
            timeout(MIN_THROUGHPUT.grace, permits.get_or_create(0).acquire()).await.is_ok(),
            "the place is taken for ever"
        );
        assert!(to_bytes(response.into_body(), usize::MAX).await.is_err(), "a part looks like the whole");
    }

    #[tokio::test]
    async fn a_long_pause_is_cut_off_whatever_time_the_client_has_earned() {
        let limit = ResponseLimit { pause_max: Duration::from_millis(100), ..ResponseLimit::new() };
        let permits = KeyedSemaphore::new(1);
        let _unread = long_response(&limit, &permits).await.unwrap();
        assert!(
            timeout(MIN_THROUGHPUT.grace, permits.get_or_create(0).acquire()).await.is_ok(),
            "the place is still taken"
        );
    }

    /// A streaming response and its writer.
    fn streaming() -> (mpsc::Sender<Chunk>, Response) {
        let (writer, chunks) = mpsc::channel(1);
        let mut response = Response::new(body_from_chunks(chunks, ()));
        response.extensions_mut().insert(StreamingBodyMarker(LENGTH));
        (writer, response)
    }

    #[tokio::test]
    async fn a_streamed_response_arrives_whole_or_fails() {
        let limit = ResponseLimit::new();
        let permits = KeyedSemaphore::new(1);
        for is_whole in [true, false] {
            let (writer, response) = streaming();
            let caller = caller(permits.get_or_create(0).acquire_owned().await.unwrap());
            let response = limit.apply_memory_and_time_limits(response, caller).await.unwrap();
            let write = async move {
                for _ in 0..9 {
                    writer.send(Some(Bytes::from_static(b"abc"))).await.unwrap();
                }
                if is_whole {
                    writer.send(None).await.unwrap();
                }
            };
            let (read, ()) = tokio::join!(to_bytes(response.into_body(), usize::MAX), write);
            assert_eq!(read.map(|read| read.len()).ok(), is_whole.then_some(27));
        }
        drop(permits.get_or_create(0).acquire().await);
    }

    #[tokio::test]
    async fn a_client_that_stops_reading_stops_the_writer() {
        let throughput = MinThroughput { grace: Duration::from_millis(100), bytes_per_s: u64::MAX };
        let limit = ResponseLimit { throughput, ..ResponseLimit::new() };
        let permits = KeyedSemaphore::new(2);
        for hangs_up in [false, true] {
            let (writer, response) = streaming();
            let caller = caller(permits.get_or_create(0).acquire_owned().await.unwrap());
            let mut unread = limit.apply_memory_and_time_limits(response, caller).await;
            assert!(unread.is_some());
            if hangs_up {
                unread = None;
            }
            let write = async { while writer.send(Some(Bytes::from_static(b"abc"))).await.is_ok() {} };
            assert!(timeout(MIN_THROUGHPUT.grace, write).await.is_ok(), "it is written for ever: {hangs_up}");
            assert!(
                timeout(MIN_THROUGHPUT.grace, permits.get_or_create(0).acquire_many(2)).await.is_ok(),
                "the place is taken for ever"
            );
            drop(unread);
        }
    }

    #[tokio::test]
    async fn unread_bytes_are_limited_by_organisation() {
        let limit = ResponseLimit::new();
        let permits = KeyedSemaphore::new(9);
        let mut unread = Vec::new();
        while let Some(response) = long_response(&limit, &permits).await {
            unread.push(response);
        }
        assert_eq!(unread.len(), UNREAD_BYTES_PER_ORGANISATION / LENGTH);
        unread.clear();
        // Wait until the sending tasks have ended.
        drop(permits.get_or_create(0).acquire_many(9).await);
        assert!(long_response(&limit, &permits).await.is_some(), "room is lost");
    }

    #[tokio::test]
    async fn a_lazy_body_waits_for_room_and_takes_none_from_other_responses() {
        let limit = ResponseLimit { lazy: Arc::new(Semaphore::new(LENGTH)), ..ResponseLimit::new() };
        let permits = KeyedSemaphore::new(9);
        let respond = async || {
            let chunks = stream::repeat_with(|| Ok::<_, axum::Error>(Bytes::from_static(b"abc"))).take(9);
            let response = (axum::Extension(LazyBodyMarker(LENGTH)), Body::from_stream(chunks)).into_response();
            let caller = caller(permits.get_or_create(0).acquire_owned().await.unwrap());
            limit.apply_memory_and_time_limits(response, caller).await.unwrap()
        };

        let first = respond().await;
        let mut second = pin!(respond());
        assert!(futures::FutureExt::now_or_never(second.as_mut()).is_none());
        assert!(long_response(&limit, &permits).await.is_some());

        assert_eq!(to_bytes(first.into_body(), usize::MAX).await.unwrap().len(), 27);
        assert_eq!(to_bytes(second.await.into_body(), usize::MAX).await.unwrap().len(), 27);
    }

    #[test]
    fn latency_is_rounded_up_to_a_step() {
        for (elapsed, expected) in [(0, 250), (249, 250), (250, 500), (300, 500)] {
            assert_eq!(round_up_to_step(Duration::from_millis(elapsed), STEP).as_millis(), expected, "{elapsed}");
        }
    }

    #[tokio::test]
    async fn a_timeout_is_explained_in_the_format_of_its_route() {
        let text = ErrorFormat {
            prefix: "/text",
            render: |error| (error.status(), error.message().to_owned()).into_response(),
        };
        let router = Router::new()
            .fallback(std::future::pending::<()>)
            .layer(from_fn_with_state((Duration::ZERO, ErrorFormats([text].into())), enforce_handler_timeout));
        for (path, start) in [("/events", r#"{"name":"The request timed out"#), ("/text", "The request timed out")] {
            let response = router.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
            assert!(body.starts_with(start.as_bytes()), "{body:?}");
        }
    }
}
