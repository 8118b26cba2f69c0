//! `cresset-pki desk`: the routes and limits of the issuing service, from which hubs get certificates, rosters and the
//! revocation list (`protocol-spec/05-membership.md` section 10), and at which officers exchange what is open.
//!
//! It speaks plain HTTP, because hubs need it most when their certificates have expired. Requests are signed with keys that the
//! roster lists, and each side verifies the rosters and certificates that it receives.

pub(crate) mod client;
mod mailbox;
mod parts;
mod roster_store;
mod service;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use axum::serve::{Listener, ListenerExt};
use clap::Args;
use cresset_protocol::ids::RosterVersion;
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ROSTER_FRAME_BYTES_MAX};
use cresset_protocol::membership::proposals::MESSAGE_BYTES_MAX;
use cresset_token::pin::CredentialSource;
use cresset_token::{KeyStoreError, PinSource};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Sleep;

use crate::ceremony::ROSTER_FILE;
use crate::error::{PkiError, Result};
use crate::issuing::AuthorityArguments;
use crate::keyholder::Keyholder;
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;
use roster_store::RosterStore;
use service::IssuingService;

#[derive(Clone, Args)]
pub(crate) struct IssuingServiceArguments {
    #[command(flatten)]
    authority: AuthorityArguments,
    /// The chain is read again when its file changes.
    #[command(flatten)]
    chain: ChainArguments,
    /// Address and port to listen on.
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
    /// Read the token's PIN from this systemd credential, instead of the configured source [default: `pin`, if there is one].
    #[arg(long, value_name = "NAME")]
    pin_credential: Option<String>,
}

pub(crate) fn run_issuing_service(arguments: &IssuingServiceArguments) -> Result<CommandReport> {
    let read_pin = |name| PinSource::Credential(CredentialSource { name }).read("the issuing CA");
    let pin = arguments
        .pin_credential
        .clone()
        .or_else(find_usual_credential)
        .map(read_pin)
        .transpose()
        .map_err(KeyStoreError::from)?;
    let holder = Keyholder::open(&arguments.authority.issuing)?.with_pin(pin);
    let consortium = membership::parse_or_read_consortium_id(&arguments.chain.consortium)?;
    let rosters = RosterStore::open(&consortium, holder.directory.join(ROSTER_FILE), arguments.chain.roster.clone())?;
    let service = IssuingService::open(holder, arguments.authority.ceremony.clone(), rosters)?;
    let address = arguments.listen;
    let serving = tokio::runtime::Runtime::new().and_then(|runtime| runtime.block_on(serve(service, address)));
    serving.map_err(|source| PkiError::Serve { address, source })?;
    Ok(CommandReport::new(vec!["The issuing service has stopped.".to_owned()], json!({ "listen": address })))
}

fn find_usual_credential() -> Option<String> {
    let directory = PathBuf::from(std::env::var_os("CREDENTIALS_DIRECTORY")?);
    directory.join(PIN_CREDENTIAL).exists().then(|| PIN_CREDENTIAL.to_owned())
}

const PIN_CREDENTIAL: &str = "pin";
/// Requests that are processed at once. Others wait, because all hubs call when a roster is new.
const WORKERS: usize = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);
/// Large uploads that are held in memory at once. One address cannot occupy all of them.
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

/// Runs the HTTP service at which hubs get and renew their certificates, and exchange versions of the
/// signed member list (roster). Serves at `address` until SIGINT or SIGTERM, and then lets open requests finish.
async fn serve(service: IssuingService, address: SocketAddr) -> io::Result<()> {
    let listener = ConnectionLimitListener::listen(address).await?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    tracing::info!(address = %Listener::local_addr(&listener)?, "the issuing service listens");

    // Limit how many requests are processed, and how many rosters are uploaded, at the same time.
    let server = Server {
        service: Arc::new(service),
        workers: Arc::new(Semaphore::new(WORKERS)),
        uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
    };
    let router = Router::new()
        .route("/v1/status", get(handle_status))
        .route(
            "/v1/rosters",
            post_large(ROSTER_FRAME_BYTES_MAX, |service, file| service.accept_rosters(file).map(|()| Vec::new())),
        )
        // A download is a POST, because the hub sends a request that identifies it.
        .route("/v1/rosters/{version}", post_for_version(IssuingService::authenticate_and_encode_rosters))
        .route("/v1/certificate", post_small(IssuingService::issue_certificates))
        .route("/v1/welcome", post_small(|service, request| service.issue_welcome_bundle(RosterVersion(0), request)))
        .route("/v1/welcome/{version}", post_for_version(IssuingService::issue_welcome_bundle))
        .route("/v1/crl", get(serve_revocation_list))
        .route("/v1/exchange", post_large(MESSAGE_BYTES_MAX, IssuingService::exchange_with_officer))
        .route("/v1/join", post_small(|service, message| service.mailbox.join(message)))
        .route(
            "/v1/renewal",
            post_small(|service, request| service.mailbox.submit_renewal(request).map(|()| Vec::new())),
        )
        .route("/v1/check-in", post_small(|service, request| service.mailbox.check_in(request).map(|()| Vec::new())))
        .route("/v1/policy", post_small(|service, request| service.mailbox.encode_policy(request)))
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

type Task = fn(&IssuingService, &[u8]) -> Result<Vec<u8>>;

/// A route whose body is one hub's request.
fn post_small(task: Task) -> MethodRouter<Server> {
    post(move |State(server): State<Server>, client: Client, body: Body| async move {
        server.read_body_and_respond(client, body, ENROLMENT_BYTES_MAX, task).await
    })
}

/// A route whose body may hold rosters.
fn post_large(bytes_max: usize, task: Task) -> MethodRouter<Server> {
    post(move |State(server): State<Server>, client: Client, body: Body| async move {
        let Ok(Ok(_upload)) = tokio::time::timeout(QUEUE_TIMEOUT, server.uploads.clone().acquire_owned()).await else {
            return log_and_build_error_response(&PkiError::Busy, client);
        };
        server.read_body_and_respond(client, body, bytes_max, task).await
    })
}

/// A route for a small request whose path ends in a roster version.
fn post_for_version(task: fn(&IssuingService, RosterVersion, &[u8]) -> Result<Vec<u8>>) -> MethodRouter<Server> {
    post(move |State(server): State<Server>, client: Client, Path(version): Path<u64>, body: Body| async move {
        let run = move |service: &IssuingService, request: &[u8]| task(service, RosterVersion(version), request);
        server.read_body_and_respond(client, body, ENROLMENT_BYTES_MAX, run).await
    })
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
        | PkiError::Invitation(_)
        | PkiError::Refused(_)
        | PkiError::NotListed(_)
        | PkiError::Revoked(_)
        | PkiError::RosterExpired(_)
        | PkiError::NoVersion(_)
        | PkiError::Roster(_)
        | PkiError::Chain(_) => (StatusCode::FORBIDDEN, error.to_string()).into_response(),
        _ => (StatusCode::INTERNAL_SERVER_ERROR, "internal error; the service's log has the cause").into_response(),
    }
}

/// Connections at once; others wait.
const CONNECTIONS_MAX: usize = 512;
/// Maximum connections per IP address; further ones are closed.
const PER_SOURCE_MAX: usize = 16;
/// Maximum lifetime of a connection: long enough for a welcome bundle with years of rosters.
const LIFE: Duration = Duration::from_secs(120);

/// Limits connections, so that idle clients cannot lock others out.
struct ConnectionLimitListener {
    listener: TcpListener,
    connection_permits: Arc<Semaphore>,
    source_permits: BTreeMap<IpAddr, Arc<Semaphore>>,
}

/// A connection whose I/O fails once its lifetime is over.
struct DeadlineConnection {
    stream: TcpStream,
    deadline: Pin<Box<Sleep>>,
    _permits: [OwnedSemaphorePermit; 2],
}

impl ConnectionLimitListener {
    async fn listen(address: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let connection_permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        Ok(Self { listener, connection_permits, source_permits: BTreeMap::new() })
    }

    /// Returns nothing if the address has too many connections. Addresses without any are forgotten.
    fn try_acquire_source_permit(&mut self, source: IpAddr) -> Option<OwnedSemaphorePermit> {
        self.source_permits.retain(|_, permits| permits.available_permits() < PER_SOURCE_MAX);
        let permits = self.source_permits.entry(source).or_insert_with(|| Arc::new(Semaphore::new(PER_SOURCE_MAX)));
        permits.clone().try_acquire_owned().ok()
    }
}

impl Listener for ConnectionLimitListener {
    type Io = DeadlineConnection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (DeadlineConnection, SocketAddr) {
        loop {
            // The semaphore is never closed, so this cannot fail.
            let Ok(permit) = self.connection_permits.clone().acquire_owned().await else {
                return std::future::pending().await;
            };
            let (stream, from) = Listener::accept(&mut self.listener).await;
            if let Some(source_permit) = self.try_acquire_source_permit(from.ip()) {
                let deadline = Box::pin(tokio::time::sleep(LIFE));
                return (DeadlineConnection { stream, deadline, _permits: [permit, source_permit] }, from);
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl DeadlineConnection {
    /// Returns the stream, or an error once the connection's deadline has passed.
    fn stream_unless_expired(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        match self.deadline.as_mut().poll(context) {
            Poll::Ready(()) => Err(io::ErrorKind::TimedOut.into()),
            Poll::Pending => Ok(Pin::new(&mut self.stream)),
        }
    }
}

impl AsyncRead for DeadlineConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream_unless_expired(cx)?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for DeadlineConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream_unless_expired(cx)?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream_unless_expired(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream_unless_expired(cx)?.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn one_address_gets_only_its_share() {
        let mut callers = ConnectionLimitListener::listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = callers.local_addr().unwrap();
        let mut silent = Vec::new();
        for _ in 0..PER_SOURCE_MAX {
            let client = TcpStream::connect(address).await.unwrap();
            silent.push((client, callers.accept().await));
        }
        let mut surplus = TcpStream::connect(address).await.unwrap();
        let closed = tokio::select! {
            _ = callers.accept() => false,
            read = surplus.read_u8() => read.is_err(),
        };
        assert!(closed);
        silent.pop();
        let _next = TcpStream::connect(address).await.unwrap();
        callers.accept().await;
    }
}
