//! The HTTPS client with which a read-only gateway process forwards requests to the writer process.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::Response;
use cresset_hub::tables::TableRows;
use parking_lot::Mutex;
use reqwest::Client;
use reqwest::redirect::Policy;

use super::announcement::{ACTIVITY, WriterAnnouncement, open_announcement_store};
use crate::body::is_large_upload_path;
use crate::error::HttpError;
use crate::listener::HEADERS_TIMEOUT;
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
            headers.insert(header::TRANSFER_ENCODING, header::HeaderValue::from_static("chunked"));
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
