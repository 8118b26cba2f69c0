//! The routes of the issuing service (`protocol-spec/05-membership.md` section 10), and their limits.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use cresset_protocol::ids::RosterVersion;
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ROSTER_FRAME_BYTES_MAX};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;

use super::connection_limits::{ConnectionLimitListener, PER_SOURCE_MAX};
use super::service::IssuingService;
use crate::error::{PkiError, Result};

/// Requests that are processed at once. Others wait, because all hubs call when a roster is new.
const WORKERS: usize = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);
/// Roster uploads that are held in memory at once. One address cannot occupy all of them.
const UPLOADS_MAX: usize = PER_SOURCE_MAX + 4;
const RETRY_AFTER_SECONDS: &str = "60";
const CBOR: &str = "application/cbor";

#[derive(Clone)]
struct Server {
    service: Arc<IssuingService>,
    workers: Arc<Semaphore>,
    uploads: Arc<Semaphore>,
}

type Client = ConnectInfo<SocketAddr>;

/// Runs the HTTP service (the desk) at which hubs get and renew their certificates, and exchange versions of the
/// signed member list (roster). Serves at `address` until SIGINT or SIGTERM, and then lets open requests finish.
pub(super) async fn serve(service: IssuingService, address: SocketAddr) -> std::io::Result<()> {
    let listener = ConnectionLimitListener::listen(address).await?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    tracing::info!(address = %axum::serve::Listener::local_addr(&listener)?, "the issuing desk is open");

    // Limit how many requests are processed, and how many rosters are uploaded, at the same time.
    let server = Server {
        service: Arc::new(service),
        workers: Arc::new(Semaphore::new(WORKERS)),
        uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
    };
    let router = Router::new()
        .route("/v1/status", get(handle_status))
        .route("/v1/rosters", post(handle_roster_upload))
        // A download is a POST, because the hub sends a request that identifies it.
        .route("/v1/rosters/{version}", post(handle_roster_download))
        .route("/v1/certificate", post(handle_certificate_renewal_request))
        .route("/v1/welcome", post(handle_welcome_bundle_request))
        .route("/v1/welcome/{version}", post(handle_partial_welcome_request))
        .route("/v1/crl", get(serve_revocation_list))
        .with_state(server)
        .into_make_service_with_connect_info::<SocketAddr>();

    let shutdown = async move {
        tokio::select! {
            _ = interrupted.recv() => {}
            _ = terminated.recv() => {}
        }
    };
    // Handlers need the client's address. For a custom listener, axum provides it only through `tap_io`,
    // hence the closure that does nothing.
    axum::serve(listener.tap_io(|_| {}), router).with_graceful_shutdown(shutdown).await
}

async fn handle_status(State(server): State<Server>, client: Client) -> Response {
    server.run_task_and_respond(client, "application/json", |service| Ok(service.encode_status())).await
}

async fn serve_revocation_list(State(server): State<Server>, client: Client) -> Response {
    server.run_task_and_respond(client, "application/pkix-crl", IssuingService::load_or_reissue_crl).await
}

async fn handle_roster_upload(State(server): State<Server>, client: Client, body: Body) -> Response {
    let Ok(Ok(_upload)) = tokio::time::timeout(QUEUE_TIMEOUT, server.uploads.clone().acquire_owned()).await else {
        return log_and_build_error_response(&PkiError::Busy, client);
    };
    let accept = |service: &IssuingService, file: &[u8]| service.accept_rosters(file).map(|()| Vec::new());
    server.read_body_and_respond(client, body, ROSTER_FRAME_BYTES_MAX, accept).await
}

async fn handle_roster_download(
    State(server): State<Server>,
    client: Client,
    Path(version): Path<u64>,
    body: Body,
) -> Response {
    let read = move |service: &IssuingService, request: &[u8]| {
        service.authenticate_and_encode_rosters(RosterVersion(version), request)
    };
    server.read_body_and_respond(client, body, ENROLMENT_BYTES_MAX, read).await
}

async fn handle_certificate_renewal_request(State(server): State<Server>, client: Client, body: Body) -> Response {
    server.read_body_and_respond(client, body, ENROLMENT_BYTES_MAX, IssuingService::issue_certificates).await
}

async fn handle_welcome_bundle_request(server: State<Server>, client: Client, body: Body) -> Response {
    handle_partial_welcome_request(server, client, Path(0), body).await
}

async fn handle_partial_welcome_request(
    State(server): State<Server>,
    client: Client,
    Path(first): Path<u64>,
    body: Body,
) -> Response {
    let issue =
        move |service: &IssuingService, request: &[u8]| service.issue_welcome_bundle(RosterVersion(first), request);
    server.read_body_and_respond(client, body, ENROLMENT_BYTES_MAX, issue).await
}

impl Server {
    /// Reads the body first, so that a slow client holds no worker. The connection's lifetime limits the wait.
    async fn read_body_and_respond(
        &self,
        client: Client,
        body: Body,
        bytes_max: usize,
        task: impl FnOnce(&IssuingService, &[u8]) -> Result<Vec<u8>> + Send + 'static,
    ) -> Response {
        let Ok(body) = axum::body::to_bytes(body, bytes_max).await else {
            let message = format!("the request is truncated or larger than {bytes_max} bytes");
            return (StatusCode::BAD_REQUEST, message).into_response();
        };
        self.run_task_and_respond(client, CBOR, move |service| task(service, &body)).await
    }

    async fn run_task_and_respond(
        &self,
        client: Client,
        content_type: &'static str,
        task: impl FnOnce(&IssuingService) -> Result<Vec<u8>> + Send + 'static,
    ) -> Response {
        let Ok(Ok(worker)) = tokio::time::timeout(QUEUE_TIMEOUT, self.workers.clone().acquire_owned()).await else {
            return log_and_build_error_response(&PkiError::Busy, client);
        };
        let service = self.service.clone();
        let run = move || {
            let _worker = worker;
            task(&service)
        };
        match cresset_tasks::spawn_blocking(run).await.unwrap_or(Err(PkiError::Busy)) {
            Ok(body) => ([(header::CONTENT_TYPE, content_type)], body).into_response(),
            Err(error) => log_and_build_error_response(&error, client),
        }
    }
}

/// Maps an error to a response without revealing internal errors.
fn log_and_build_error_response(error: &PkiError, ConnectInfo(from): Client) -> Response {
    tracing::warn!(%from, %error, "request rejected");
    match error {
        PkiError::Busy => {
            let retry = [(header::RETRY_AFTER, RETRY_AFTER_SECONDS)];
            (StatusCode::SERVICE_UNAVAILABLE, retry, error.to_string()).into_response()
        }
        PkiError::Renewal(_)
        | PkiError::NotListed(_)
        | PkiError::Revoked(_)
        | PkiError::RosterExpired(_)
        | PkiError::NoVersion(_)
        | PkiError::Roster(_)
        | PkiError::Chain(_) => (StatusCode::FORBIDDEN, error.to_string()).into_response(),
        _ => (StatusCode::INTERNAL_SERVER_ERROR, "internal error; the service's log has the cause").into_response(),
    }
}
