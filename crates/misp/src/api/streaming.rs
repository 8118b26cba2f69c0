//! Responses that are written while the client reads: a large event as text would exhaust memory.

use std::io::{self, Write};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_gateway::body::{CHUNK_BYTES, Chunk, Streaming, chunked};
use cresset_policy::Surface;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::ApiState;
use super::error::{ApiError, Result};
use crate::reader::EventReader;

/// A response up to this size is buffered whole, so that an error still gets its own status.
const BUFFERED_BYTES_MAX: usize = 8 << 20;

/// Writes a response. Blocks while the client reads.
pub(super) struct ResponseWriter {
    /// Must be set before the first byte is sent.
    pub(super) headers: HeaderMap,
    written: Vec<u8>,
    connection: Connection,
}

enum Connection {
    /// Nothing is sent yet. The reader permit is released with the first byte, so that a slow client does not hold it.
    Buffering {
        begin: oneshot::Sender<Result<Head>>,
        _permit: OwnedSemaphorePermit,
    },
    Sending(mpsc::Sender<Chunk>),
    Gone,
}

/// The start of a response.
type Head = (HeaderMap, Content);

enum Content {
    Complete(Vec<u8>),
    Streaming(mpsc::Receiver<Chunk>),
}

/// Reads on a blocking thread, as this caller and for this surface, and streams what `work` writes. An error becomes the response while
/// nothing is sent; after that the body fails, which the client notices.
pub(super) async fn stream(
    api: Arc<ApiState>,
    caller: Caller,
    surface: Surface,
    work: impl FnOnce(&EventReader<'_>, &mut ResponseWriter) -> Result<()> + Send + 'static,
) -> Result<Response> {
    let permit = api.events.permit().await.ok_or_else(ApiError::interrupted)?;
    // Dropped with this future or with the body, when the client disconnects or times out.
    let request = Arc::new(());
    let waiting = Arc::downgrade(&request);
    let (begin, begun) = oneshot::channel();
    let mut writer = ResponseWriter::new(begin, permit);
    tokio::task::spawn_blocking(move || {
        let outcome = work(&api.events.reader(&caller, surface, waiting), &mut writer);
        writer.end(outcome);
    });
    let (headers, text) = begun.await.map_err(|_| ApiError::interrupted())??;
    let mut response = match text {
        Content::Complete(text) => Response::new(Body::from(text)),
        Content::Streaming(chunks) => {
            let mut response = Response::new(chunked(chunks, request));
            response.extensions_mut().insert(Streaming);
            response
        }
    };
    *response.headers_mut() = headers;
    Ok(response)
}

impl ResponseWriter {
    fn new(begin: oneshot::Sender<Result<Head>>, permit: OwnedSemaphorePermit) -> Self {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        Self { headers, written: Vec::new(), connection: Connection::Buffering { begin, _permit: permit } }
    }

    fn begin(&mut self, text: Content) -> io::Result<()> {
        let head = (std::mem::take(&mut self.headers), text);
        match std::mem::replace(&mut self.connection, Connection::Gone) {
            Connection::Buffering { begin, .. } => begin.send(Ok(head)).map_err(|_| disconnected()),
            _ => Err(disconnected()),
        }
    }

    /// Sends what is buffered.
    fn send_buffered(&mut self) -> io::Result<()> {
        if matches!(self.connection, Connection::Buffering { .. }) {
            let (chunks, receiver) = mpsc::channel(1);
            self.begin(Content::Streaming(receiver))?;
            self.connection = Connection::Sending(chunks);
        }
        let Connection::Sending(chunks) = &self.connection else { return Err(disconnected()) };
        for chunk in std::mem::take(&mut self.written).chunks(CHUNK_BYTES) {
            chunks.blocking_send(Some(Bytes::copy_from_slice(chunk))).map_err(|_| disconnected())?;
        }
        Ok(())
    }

    fn end(mut self, outcome: Result<()>) {
        match (outcome, self.connection) {
            (Err(error), Connection::Buffering { begin, .. }) => drop(begin.send(Err(error))),
            (Err(_), _) => {}
            (Ok(()), connection) => {
                self.connection = connection;
                // This fails only if the client has disconnected.
                let _ = self.finish();
            }
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        if matches!(self.connection, Connection::Buffering { .. }) {
            let text = Content::Complete(std::mem::take(&mut self.written));
            return self.begin(text);
        }
        self.send_buffered()?;
        match &self.connection {
            Connection::Sending(chunks) => chunks.blocking_send(None).map_err(|_| disconnected()),
            _ => Err(disconnected()),
        }
    }
}

impl Write for ResponseWriter {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        // One chunk at a time, so that a long text is not copied whole.
        let text = text.get(..CHUNK_BYTES).unwrap_or(text);
        self.written.extend_from_slice(text);
        let room =
            if matches!(self.connection, Connection::Buffering { .. }) { BUFFERED_BYTES_MAX } else { CHUNK_BYTES };
        if self.written.len() > room {
            self.send_buffered()?;
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn disconnected() -> io::Error {
    io::ErrorKind::BrokenPipe.into()
}
