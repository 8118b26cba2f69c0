//! Forwards requests from read-only gateway processes to the writer process.
//!
//! A gateway process serves reads from its own view of the database, and forwards every request that writes. This includes reads
//! that must be recorded, such as TLP:RED reads and MISP pulls. The writer authenticates each request again. It stores its address,
//! its certificate and a secret in the database. The secret only lets a gateway process vouch for the client's address and
//! certificate, and hand over its activity records.

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{ConnectInfo, MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn_with_state, map_request_with_state};
use axum::response::{IntoResponse, Response};
use axum_server::tls::TlsInfo;
use cresset_hub::activity::{ActivityLog, ActivityRecord};
use cresset_hub::tables::{Table, TableRows};
use cresset_policy::ClientKind;
use cresset_provenance::StoreError;
use data_encoding::BASE64;
use parking_lot::Mutex;
use reqwest::Client;
use reqwest::redirect::Policy;
use serde::{Deserialize, Serialize};

use crate::accounts::KeyScope;
use crate::auth::{RouteScopes, add_connection_close_header};
use crate::body::{StreamingBodyMarker, is_large_upload_path, read_body};
use crate::error::{ErrorFormats, HttpError};
use crate::feature::HubFeature;
use crate::listener::{HEADERS_TIMEOUT, Listener};
use crate::outbound::pinned_tls_config;
use crate::storage::GatewayStorage;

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

/// Includes the TLS handshake, which a paused writer never finishes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than the writer's own response timeout.
const READ_TIMEOUT: Duration = Duration::from_secs(130);
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(5);
/// Idle connections count against the writer's limit for one address.
const IDLE_CONNECTIONS_MAX: usize = 8;
/// Headers that concern one connection (RFC 9110 section 7.6.1).
const HOP_BY_HOP: [&str; 6] = ["connection", "expect", "keep-alive", "te", "transfer-encoding", "upgrade"];

const SECRET: HeaderName = HeaderName::from_static("cresset-gateway-secret");
const CLIENT_ADDRESS: HeaderName = HeaderName::from_static("cresset-client-address");
const CLIENT_CERTIFICATE: HeaderName = HeaderName::from_static("cresset-client-certificate");
/// Marks a request whose body has a gateway process's own activity records. Its value is the secret. [`SECRET`] would
/// not do, because it is added to whatever a client sends.
const ACTIVITY: HeaderName = HeaderName::from_static("cresset-activity");
const ACTIVITY_BYTES_MAX: usize = 4 << 20;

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

/// An HTTPS client for one listener of the current writer process.
pub struct WriterClient {
    announcements: TableRows,
    name: &'static str,
    current: Mutex<Option<Arc<WriterHttpConnection>>>,
}

struct WriterHttpConnection {
    row: Vec<u8>,
    announcement: WriterAnnouncement,
    client: Client,
    /// A client without [`READ_TIMEOUT`], which would include the upload time. The writer aborts stalled uploads.
    uploader: Client,
}

impl WriterClient {
    /// Creates a client for the listener that the writer announces as `name`.
    pub fn new(storage: &GatewayStorage, name: &'static str) -> Self {
        Self { announcements: open_announcement_store(storage), name, current: Mutex::default() }
    }

    /// Forwards a client's request to the writer process, without retrying, and streams the response.
    async fn send(&self, request: Request) -> Result<Response, HttpError> {
        let connection = cresset_tasks::block_in_place(|| self.get_or_create_connection())?;
        let outgoing = connection.build_request(request);
        let response = outgoing.send().await.map_err(|error| connection.log_and_convert_error(error))?;

        let mut response = Response::from(response).map(Body::new);
        response.headers_mut().remove(header::TRANSFER_ENCODING);
        Ok(response)
    }

    /// Sends encoded activity records, and returns whether the writer has taken them.
    async fn send_activity(&self, records: Bytes) -> bool {
        let Ok(connection) = cresset_tasks::block_in_place(|| self.get_or_create_connection()) else { return false };
        let announcement = &connection.announcement;

        let request = connection.client.post(&announcement.url).header(ACTIVITY, &announcement.secret);
        let response = request.timeout(ACTIVITY_TIMEOUT).body(records).send().await;
        response.is_ok_and(|response| response.status() == StatusCode::NO_CONTENT)
    }

    /// Returns the HTTPS clients for the writer that is announced in the database.
    fn get_or_create_connection(&self) -> Result<Arc<WriterHttpConnection>, HttpError> {
        let row = self.announcements.get(self.name).map_err(|error| {
            tracing::warn!(%error, "cannot look up the writer");
            no_writer_error()
        })?;
        let row = row.ok_or_else(no_writer_error)?;

        // Reuse the clients until the writer announces something else.
        let mut current = self.current.lock();
        if let Some(connection) = current.as_ref().filter(|connection| connection.row == row) {
            return Ok(connection.clone());
        }

        let announcement: WriterAnnouncement =
            serde_json::from_slice(&row).map_err(|error| HttpError::internal(&error))?;
        let client = pinned_client_builder(&announcement)?.read_timeout(READ_TIMEOUT).build();
        let client = client.map_err(|error| HttpError::internal(&error))?;
        let uploader = pinned_client_builder(&announcement)?.build().map_err(|error| HttpError::internal(&error))?;
        Ok(current.insert(Arc::new(WriterHttpConnection { row, announcement, client, uploader })).clone())
    }
}

impl WriterHttpConnection {
    /// Converts a client's request into the same request to the writer process.
    fn build_request(&self, mut request: Request) -> reqwest::RequestBuilder {
        // Keep the end-to-end headers, and add those that describe the client.
        let mut headers = std::mem::take(request.headers_mut());
        for name in HOP_BY_HOP {
            headers.remove(name);
        }
        self.announcement.set_client_headers(&request, &mut headers);

        // Without either header, the body of a GET would be dropped, and with it the filters of a search.
        if !request.body().is_end_stream() && !headers.contains_key(header::CONTENT_LENGTH) {
            headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }

        // Require a leading slash, because any other request target could change the host.
        let target = request.uri().path_and_query().map(|target| target.as_str()).filter(|path| path.starts_with('/'));
        let url = format!("{}{}", self.announcement.url, target.unwrap_or("/"));

        let client = if is_large_upload_path(request.uri().path()) { &self.uploader } else { &self.client };
        let outgoing = client.request(request.method().clone(), url).headers(headers);
        if request.body().is_end_stream() {
            return outgoing;
        }
        outgoing.body(reqwest::Body::wrap_stream(request.into_body().into_data_stream()))
    }

    /// Logs a failed request. The returned error tells the client whether the request may have taken effect.
    fn log_and_convert_error(&self, error: reqwest::Error) -> HttpError {
        let is_unsent = error.is_connect();
        // Do not log the URL, because paths contain values that people searched for.
        tracing::warn!(writer = self.announcement.url, error = ?error.without_url(), "no response from the writer");
        if is_unsent { no_writer_error() } else { unknown_outcome_error() }
    }
}

/// Prepares a client that trusts only the writer's announced certificate.
fn pinned_client_builder(announcement: &WriterAnnouncement) -> Result<reqwest::ClientBuilder, HttpError> {
    let tls = pinned_tls_config(&announcement.certificate).map_err(|error| HttpError::internal(&error))?;
    Ok(Client::builder()
        .use_preconfigured_tls(tls)
        .http1_only()
        .redirect(Policy::none())
        .no_proxy()
        .no_gzip()
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(HEADERS_TIMEOUT / 2)
        .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX))
}

fn no_writer_error() -> HttpError {
    let message =
        "This request needs the hub's writer, which is unavailable. Nothing was changed; try again in a minute.";
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

fn unknown_outcome_error() -> HttpError {
    let message = "The hub's writer did not respond. The request may have been carried out; check, or send it again.";
    HttpError::new(StatusCode::BAD_GATEWAY, message)
}

/// How one listener of the writer is reached.
#[derive(Serialize, Deserialize)]
struct WriterAnnouncement {
    /// `https://HOST:PORT`
    url: String,
    /// The listener's certificate in DER, which is pinned.
    certificate: Vec<u8>,
    secret: String,
}

/// Announces to gateway processes that the listener `name` is at `host`, and makes it accept forwarded requests. A listener without
/// TLS is not announced. This call blocks.
pub fn announce_and_accept_forwarding(
    storage: &GatewayStorage,
    activity: Arc<ActivityLog>,
    name: &str,
    host: &str,
    listener: Listener,
) -> Result<Listener, StoreError> {
    if listener.certificate.is_empty() {
        return open_announcement_store(storage).commit(name, None).map(|()| listener);
    }

    let mut secret = [0; 32];
    aws_lc_rs::rand::fill(&mut secret).map_err(|_| StoreError::Inconsistent { what: "random source" })?;
    let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() };
    let announcement = WriterAnnouncement {
        url: format!("https://{host}:{}", listener.address().port()),
        certificate: listener.certificate.clone(),
        secret: BASE64.encode(&secret),
    };

    open_announcement_store(storage).set_json(name, &announcement)?;
    Ok(listener.with_router_wrapper(|routes| {
        let announcement = Arc::new(announcement);
        routes
            .layer(map_request_with_state(announcement.clone(), restore_client_identity))
            .layer(from_fn_with_state((announcement, activity), accept_activity_records))
    }))
}

fn open_announcement_store(storage: &GatewayStorage) -> TableRows {
    storage.open(Table::WriterAddresses)
}

impl WriterAnnouncement {
    fn is_secret(&self, header: Option<&HeaderValue>) -> bool {
        header.is_some_and(|header| verify_slices_are_equal(header.as_bytes(), self.secret.as_bytes()).is_ok())
    }

    /// Sets the headers with the secret and the client's address and certificate, overwriting any that the client sent.
    fn set_client_headers(&self, request: &Request, headers: &mut HeaderMap) {
        let address = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|address| address.0.to_string());
        let certificate = request.extensions().get::<Arc<TlsInfo>>().and_then(|tls| tls.peer_certificates.first());
        let certificate = certificate.map(|der| BASE64.encode(der));
        for (name, text) in
            [(SECRET, Some(self.secret.clone())), (CLIENT_ADDRESS, address), (CLIENT_CERTIFICATE, certificate)]
        {
            match text.and_then(|text| HeaderValue::try_from(text).ok()) {
                Some(value) => headers.insert(name, value),
                None => headers.remove(name),
            };
        }
    }
}

async fn restore_client_identity(State(announcement): State<Arc<WriterAnnouncement>>, mut request: Request) -> Request {
    let [secret, address, certificate] =
        [SECRET, CLIENT_ADDRESS, CLIENT_CERTIFICATE].map(|name| request.headers_mut().remove(name));
    if !announcement.is_secret(secret.as_ref()) {
        return request;
    }

    if let Some(address) = address.and_then(|text| text.to_str().ok()?.parse::<SocketAddr>().ok()) {
        request.extensions_mut().insert(ConnectInfo(address));
    }
    let mut tls = TlsInfo::default();
    tls.peer_certificates.extend(certificate.and_then(|text| BASE64.decode(text.as_bytes()).ok()));
    request.extensions_mut().insert(Arc::new(tls));
    request
}

/// Middleware that takes the activity records of gateway processes, and passes all other requests on.
async fn accept_activity_records(
    State((announcement, activity)): State<(Arc<WriterAnnouncement>, Arc<ActivityLog>)>,
    request: Request,
    next: Next,
) -> Response {
    if !announcement.is_secret(request.headers().get(ACTIVITY)) {
        return next.run(request).await;
    }

    let body = read_body(request.into_body(), ACTIVITY_BYTES_MAX).await.unwrap_or_default();
    let Ok(records) = minicbor::decode::<Vec<ActivityRecord>>(&body) else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    for record in records {
        activity.enqueue(record);
    }
    StatusCode::NO_CONTENT.into_response()
}
