//! How a read-only gateway process reaches the writer process: the writer's announcement of its address, the HTTPS
//! client, and the authentication of forwarded requests.

use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state, map_request_with_state};
use axum::response::{IntoResponse, Response};
use axum_server::tls::TlsInfo;
use cresset_hub::activity::{ActivityLog, ActivityRecord};
use cresset_hub::tables::{Table, TableRows};
use cresset_provenance::StoreError;
use data_encoding::BASE64;
use parking_lot::Mutex;
use reqwest::Client;
use reqwest::redirect::Policy;
use serde::{Deserialize, Serialize};

use crate::body::{is_large_upload_path, read_body};
use crate::error::HttpError;
use crate::listener::{HEADERS_TIMEOUT, Listener};
use crate::outbound::pinned_tls_config;
use crate::storage::GatewayStorage;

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
    pub(super) async fn send(&self, request: Request) -> Result<Response, HttpError> {
        let connection = cresset_tasks::block_in_place(|| self.get_or_create_connection())?;
        let outgoing = connection.build_request(request);
        let response = outgoing.send().await.map_err(|error| connection.log_and_convert_error(error))?;

        let mut response = Response::from(response).map(Body::new);
        response.headers_mut().remove(header::TRANSFER_ENCODING);
        Ok(response)
    }

    /// Sends encoded activity records, and returns whether the writer has taken them.
    pub(super) async fn send_activity(&self, records: Bytes) -> bool {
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
