//! Forwards requests from read-only gateway processes to the writer process.
//!
//! A gateway process serves reads from its own view of the database, and forwards every request that writes. This includes reads
//! that must be recorded, such as TLP:RED reads and MISP pulls. The writer authenticates each request again. It stores its address,
//! its certificate and a secret in the database. The secret only lets a gateway process vouch for the client's address and
//! certificate, and hand over its activity records.

#[cfg(test)]
mod tests;
mod writer;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use cresset_hub::activity::ActivityLog;
use cresset_policy::ClientKind;
use parking_lot::Mutex;

use crate::accounts::KeyScope;
use crate::auth::{RouteScopes, add_connection_close_header};
use crate::body::{StreamingBodyMarker, read_body};
use crate::error::{ErrorFormats, HttpError};
use crate::feature::HubFeature;

pub use writer::{WriterClient, announce_and_accept_forwarding};

/// Maximum body size of a read that is served locally. The body is buffered before authentication, in case it must be forwarded.
const READ_BODY_BYTES_MAX: usize = 256 << 10;
/// While a locally served read waits for the writer process to record it, the writer is probed at this interval.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("10");
const LIVE: &str = "/health/live";
/// Always forwarded: only the writer fetches attachment content and tracks the progress of uploads and fetches.
const ATTACHMENTS: &str = "/attachments";

const SEND_PERIOD: Duration = Duration::from_secs(1);

/// A request extension in a gateway process. A read route whose body turns out to be a change answers such a request
/// with status 421, which sends it to the writer.
#[derive(Clone, Copy)]
pub struct ReadOnlyProcess;

/// A gateway process's read-only view of the database.
pub trait ReadOnlyDatabaseView: Send + Sync {
    /// Whether the view is recent enough to serve requests.
    fn is_current(&self) -> bool;

    /// Whether the view has the quarantines and other restrictions that are in the database now. Blocks the thread.
    fn has_latest_restrictions(&self) -> bool;

    /// How many writes this read-only view has rejected.
    fn refused_write_count(&self) -> u64;

    /// Blocks until the view includes the writer's latest commits, or a short timeout expires.
    fn catch_up(&self);
}

struct ForwardingState {
    view: Arc<dyn ReadOnlyDatabaseView>,
    writer: WriterClient,
    scopes: RouteScopes,
    errors: ErrorFormats,
}

/// Wraps the [`router`](crate::build_api_router) of a gateway process, so that every request that writes goes to the writer.
pub fn add_write_forwarding_layer(
    routes: Router,
    scopes: RouteScopes,
    gateways: &[Arc<dyn HubFeature>],
    view: Arc<dyn ReadOnlyDatabaseView>,
    writer: WriterClient,
) -> Router {
    let errors = ErrorFormats(gateways.iter().filter_map(|gateway| gateway.error_format()).collect());
    routes
        .layer(from_fn_with_state(Arc::new(ForwardingState { view, writer, scopes, errors }), serve_locally_or_forward))
}

/// Passes every request to the writer.
pub fn build_forwarding_router(writer: WriterClient) -> Router {
    async fn forward(State(writer): State<Arc<WriterClient>>, request: Request) -> Response {
        let path = request.uri().path().to_owned();
        unwrap_response_or_render_error(writer.send(request).await, &ErrorFormats(Arc::new([])), &path).await
    }
    Router::new().fallback(forward).with_state(Arc::new(writer))
}

async fn serve_locally_or_forward(
    State(routing): State<Arc<ForwardingState>>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    let response = match request.extensions().get::<MatchedPath>().map(MatchedPath::as_str) {
        _ if path.starts_with(ATTACHMENTS) => routing.forward_write_and_catch_up(request).await,
        None | Some(LIVE) => Ok(next.run(request).await),
        Some(route) if routing.scopes.allows(request.method(), route, ClientKind::Person, KeyScope::Read) => {
            routing.serve_read_or_forward(request, next).await
        }
        Some(_) => routing.forward_write_and_catch_up(request).await,
    };
    unwrap_response_or_render_error(response, &routing.errors, &path).await
}

impl ForwardingState {
    async fn forward_write_and_catch_up(&self, request: Request) -> Result<Response, HttpError> {
        let response = self.writer.send(request).await?;
        if response.status().is_success() {
            // The client's next read must see its write.
            cresset_tasks::block_in_place(|| self.view.catch_up());
        }
        Ok(response)
    }

    /// Answers a read request in this process if it can, and otherwise forwards it to the writer.
    ///
    /// In a high-availability setup only one process, the writer, may change the database; this one has a read-only
    /// view. Some reads do write, for example to the access log, and we only find out by running the handler. If it
    /// tried to write, the request is repeated at the writer.
    async fn serve_read_or_forward(&self, request: Request, next: Next) -> Result<Response, HttpError> {
        // The body is buffered so that the request can be repeated. A large one goes straight to the writer.
        let may_be_large = request.body().size_hint().upper().is_none_or(|bytes| bytes > READ_BODY_BYTES_MAX as u64);
        if may_be_large {
            return self.writer.send(request).await;
        }
        let (mut parts, body) = request.into_parts();
        parts.extensions.insert(ReadOnlyProcess);
        let body = Bytes::from(read_body(body, READ_BODY_BYTES_MAX).await?);
        let copy_request = || Request::from_parts(parts.clone(), Body::from(body.clone()));

        // Try locally first. The view counts the writes that it refuses, which shows whether the handler tried one.
        self.ensure_view_is_current()?;
        let refused_before = self.view.refused_write_count();
        let local = next.run(copy_request()).await;
        if local.status() == StatusCode::MISDIRECTED_REQUEST {
            drop(local);
            return self.forward_write_and_catch_up(copy_request()).await;
        }

        // A view that has missed the start or end of a quarantine would move a polling client past what came back. The
        // order is stored before its notices, so a check after the read is enough.
        if local.status().is_success() && !cresset_tasks::block_in_place(|| self.view.has_latest_restrictions()) {
            drop(local);
            return self.writer.send(copy_request()).await;
        }

        // The local response is final if no write was refused, and it is not a stream, which may still write later.
        // The count includes concurrent requests, so we may forward unnecessarily, which only costs time.
        let is_streaming = local.extensions().get::<StreamingBodyMarker>().is_some();
        if !is_streaming && self.view.refused_write_count() == refused_before {
            return Ok(local);
        }

        // The local response is unusable, so only the writer can answer.
        if local.status().is_server_error() || is_streaming {
            drop(local);
            return self.writer.send(copy_request()).await;
        }

        // The handler succeeded without its write. Prefer the writer, so that the write happens, but fall back on the
        // local response. Reads of the most sensitive data (TLP:RED) never succeed without their write.
        Ok(self.try_forward_to_writer(copy_request()).await.unwrap_or(local))
    }

    /// Refuses to serve from a view that lags behind the database.
    fn ensure_view_is_current(&self) -> Result<(), HttpError> {
        if self.view.is_current() {
            return Ok(());
        }

        let message = "This server's view of the database is out of date, and could include withdrawn content. Try again shortly.";
        Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message))
    }

    /// Returns the writer's response, unless the writer fails or is unreachable. Recording a large poll can take long.
    async fn try_forward_to_writer(&self, request: Request) -> Option<Response> {
        tokio::select! {
            response = self.writer.send(request) => response.ok().filter(|response| !response.status().is_server_error()),
            () = self.wait_until_writer_is_unreachable() => None,
        }
    }

    async fn wait_until_writer_is_unreachable(&self) {
        loop {
            tokio::time::sleep(PROBE_PAUSE).await;
            let mut probe = Request::new(Body::empty());
            *probe.uri_mut() = Uri::from_static(LIVE);
            if !matches!(tokio::time::timeout(PROBE_TIMEOUT, self.writer.send(probe)).await, Ok(Ok(_))) {
                return;
            }
        }
    }
}

async fn unwrap_response_or_render_error(
    response: Result<Response, HttpError>,
    errors: &ErrorFormats,
    path: &str,
) -> Response {
    match response {
        Ok(response) => response,
        Err(error) => {
            let mut response = add_connection_close_header(errors.render(&error, path)).await;
            if response.status().is_server_error() {
                response.headers_mut().insert(header::RETRY_AFTER, RETRY_AFTER);
            }
            response
        }
    }
}

/// Empties the buffers of a gateway process. While the writer is away, they fill up and then count a gap.
#[derive(Default)]
pub struct ActivityForwarder {
    /// One for each view of the database. That of a replaced view stays until its requests have ended.
    logs: Mutex<Vec<Arc<ActivityLog>>>,
    writer: Mutex<Option<Arc<WriterClient>>>,
    /// The batch that the writer has not confirmed yet. If only the confirmation is lost, it is recorded twice.
    unconfirmed: Mutex<Option<Bytes>>,
}

impl ActivityForwarder {
    /// Adds the records of a newly opened view, and reaches the writer through that view from now on.
    pub fn attach(&self, log: Arc<ActivityLog>, writer: WriterClient) {
        self.logs.lock().push(log);
        *self.writer.lock() = Some(Arc::new(writer));
    }

    /// Sends the records once a second.
    pub async fn send_periodically(&self) -> Infallible {
        let mut was_sent = true;
        loop {
            tokio::time::sleep(SEND_PERIOD).await;
            let is_sent = self.send_pending().await;
            if was_sent && !is_sent {
                tracing::warn!("the writer does not take the activity records; they wait in memory");
            }
            was_sent = is_sent;
        }
    }

    /// Sends all records, and returns whether the writer has taken them. Cancel-safe.
    pub async fn send_pending(&self) -> bool {
        let writer = self.writer.lock().clone();
        let Some(writer) = writer else { return true };

        while let Some(batch) = self.next_batch() {
            if !writer.send_activity(batch).await {
                return false;
            }
            *self.unconfirmed.lock() = None;
        }
        true
    }

    fn next_batch(&self) -> Option<Bytes> {
        let mut unconfirmed = self.unconfirmed.lock();
        self.logs.lock().retain(|log| {
            if unconfirmed.is_some() {
                return true;
            }

            let is_in_use = Arc::strong_count(log) > 1;
            let records = log.take_batch_for_writer();
            if !records.is_empty() {
                *unconfirmed = minicbor::to_vec(&records).ok().map(Bytes::from);
            }
            is_in_use || !records.is_empty()
        });
        unconfirmed.clone()
    }
}
