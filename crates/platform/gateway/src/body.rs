//! Reads and sends bodies that may be large.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::EXPECT;
use axum::middleware::Next;
use axum::response::Response;
use futures::{StreamExt, stream};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::HttpError;

/// Whether the path accepts very large uploads. These have no response deadline; the handler aborts them if they stall.
pub(crate) fn is_large_upload_path(path: &str) -> bool {
    path.starts_with("/attachments/uploads/")
}

/// Beyond this length the buffer reserves its whole limit.
const GROWTH_BYTES_MAX: usize = 4 << 20;

/// A buffer with a size limit. Reallocating briefly doubles memory use, whereas untouched capacity costs nothing, so a large buffer is
/// reallocated once, early.
pub struct BoundedBuffer {
    text: Vec<u8>,
    bytes_max: usize,
}

impl BoundedBuffer {
    /// An empty buffer.
    pub fn with_limit(bytes_max: usize) -> Self {
        Self { text: Vec::new(), bytes_max }
    }

    /// Bytes written so far.
    fn bytes_written(&self) -> usize {
        self.text.len()
    }

    /// The content.
    pub fn into_bytes(self) -> Vec<u8> {
        self.text
    }
}

impl Write for BoundedBuffer {
    /// Fails only when the limit is exceeded.
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        let room = self.bytes_max - self.bytes_written();
        if piece.len() > room {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        if self.bytes_written() > GROWTH_BYTES_MAX {
            self.text.reserve_exact(room);
        }
        self.text.write(piece)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Size of one chunk.
pub const CHUNK_BYTES: usize = 64 << 10;

/// A chunk, or `None` after the last one.
pub type Chunk = Option<Bytes>;

/// A body that fails if the channel closes before the final `None`: once compressed, a truncated body would look complete. `guard` lives as
/// long as the body.
pub fn body_from_chunks<K: Send + 'static>(chunks: mpsc::Receiver<Chunk>, guard: K) -> Body {
    let next = |unread: Option<(mpsc::Receiver<Chunk>, K)>| async move {
        let (mut chunks, guard) = unread?;
        match chunks.recv().await {
            Some(Some(chunk)) => Some((Ok(chunk), Some((chunks, guard)))),
            Some(None) => None,
            None => Some((Err(io::Error::from(io::ErrorKind::TimedOut)), None)),
        }
    };
    // The compression layer polls again after the end.
    Body::from_stream(stream::unfold(Some((chunks, guard)), next).fuse())
}

/// Response extension that marks a body which is still being written, with the number of bytes that this keeps in memory.
#[derive(Clone, Copy, Debug)]
pub struct StreamingBodyMarker(pub usize);

/// Response extension for a body that is rendered lazily from memory or a file, and never writes to the store. The value is the
/// number of bytes that the body keeps in memory.
#[derive(Clone, Copy, Debug)]
pub struct LazyBodyMarker(pub usize);

/// A grace period and a minimum rate.
///
/// A slow client occupies memory that others wait for.
#[derive(Clone, Copy, Debug)]
pub struct MinThroughput {
    /// Time allowed for any transfer, however small.
    pub grace: Duration,
    /// The minimum rate.
    pub bytes_per_s: u64,
}

impl MinThroughput {
    /// The time that a transfer of this size may take.
    pub fn allowed_time(self, bytes: usize) -> Duration {
        self.grace + Duration::from_secs(bytes as u64 / self.bytes_per_s)
    }
}

/// Clients that send more slowly are disconnected.
const MIN_THROUGHPUT: MinThroughput = MinThroughput { grace: Duration::from_secs(10), bytes_per_s: 512 << 10 };

/// Reads a body within limits of size and time.
pub async fn read_body(body: Body, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    read_body_with_throughput(MIN_THROUGHPUT, body, bytes_max).await
}

async fn read_body_with_throughput(
    throughput: MinThroughput,
    body: Body,
    bytes_max: usize,
) -> Result<Vec<u8>, HttpError> {
    let too_large = || {
        let message = format!("The body cannot be decompressed, or has more than {bytes_max} bytes.");
        HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    };
    let too_slow = |_| HttpError::new(StatusCode::REQUEST_TIMEOUT, "The request body was sent too slowly.");

    let began = Instant::now();
    let mut pieces = body.into_data_stream();
    let mut text = BoundedBuffer::with_limit(bytes_max);
    loop {
        let deadline = began + throughput.allowed_time(text.bytes_written());
        let Some(piece) = timeout_at(deadline, pieces.next()).await.map_err(too_slow)? else {
            return Ok(text.into_bytes());
        };
        text.write_all(&piece.map_err(|_| too_large())?).map_err(|_| too_large())?;
    }
}

const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum wait for the next chunk while discarding a body.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// A request body that both the route and the middleware can read.
type SharedBody = Arc<Mutex<stream::Fuse<BodyDataStream>>>;

/// Discards what the route has not read of the body, before the response is sent.
///
/// A connection that is closed with unread data is reset, and a client that is still sending then sees a connection error in
/// place of the response.
pub async fn drain_unread_request_body(request: Request, next: Next) -> Response {
    if request.body().is_end_stream() {
        return next.run(request).await;
    }

    // A client that waits for `100 Continue` sends nothing until the body is asked for.
    let is_sending = Arc::new(AtomicBool::new(!request.headers().contains_key(EXPECT)));

    // The route reads through a shared handle, so that the rest of the body is still here when it returns.
    let (parts, body) = request.into_parts();
    let shared_body = Arc::new(Mutex::new(body.into_data_stream().fuse()));
    let route_body = build_read_tracking_body(shared_body.clone(), is_sending.clone());
    let response = next.run(Request::from_parts(parts, route_body)).await;

    if is_sending.load(Ordering::Relaxed) {
        let discard_rest = async {
            let mut body = shared_body.lock().await;
            while let Ok(Some(Ok(_))) = timeout(IDLE_TIMEOUT, body.next()).await {}
        };
        // A client that sends for longer loses the connection.
        timeout(DRAIN_TIMEOUT, discard_rest).await.ok();
    }
    response
}

/// Returns a body that reads from `shared_body`, and sets `is_sending` once it is read.
fn build_read_tracking_body(shared_body: SharedBody, is_sending: Arc<AtomicBool>) -> Body {
    let chunks = stream::unfold((shared_body, is_sending), async |(shared_body, is_sending)| {
        is_sending.store(true, Ordering::Relaxed);
        let chunk = shared_body.lock().await.next().await?;
        Some((chunk, (shared_body, is_sending)))
    });
    Body::from_stream(chunks.fuse())
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn the_deadline_grows_with_the_size() {
        let throughput = MinThroughput { grace: Duration::from_secs(10), bytes_per_s: 1_000 };
        assert_eq!([0, 999, 5_000].map(|bytes| throughput.allowed_time(bytes).as_secs()), [10, 10, 15]);
    }

    #[tokio::test]
    async fn a_stalled_body_times_out() {
        let begun = stream::iter([Ok::<_, io::Error>("{")]);
        let body = Body::from_stream(begun.chain(stream::pending()));
        let throughput = MinThroughput { grace: Duration::from_millis(50), ..MIN_THROUGHPUT };
        assert!(timeout(MIN_THROUGHPUT.grace, read_body_with_throughput(throughput, body, 9)).await.unwrap().is_err());
    }
}
