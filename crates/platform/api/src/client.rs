//! The client of the control API: HTTP over the daemon's Unix socket.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::body::Body;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::handshake;
use hyper::header::{HOST, RANGE};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::net::UnixStream;
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::error::{ApiErrorBody, ErrorCode};
use crate::operation::{Operation, Route, Shape};

/// Maximum response size. A response can contain a whole object.
const ANSWER_BYTES_MAX: usize = 1 << 30;
/// Time after which the daemon is assumed to hang. It is long, because the largest documents take minutes to encrypt.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(600);

/// Talks to one daemon, one connection per call. Every call blocks.
#[derive(Clone, Debug)]
pub struct ControlClient {
    socket: PathBuf,
}

impl ControlClient {
    pub fn new(socket: &Path) -> Self {
        Self { socket: socket.to_owned() }
    }

    pub fn call<Request: Serialize, Response: DeserializeOwned>(
        &self,
        operation: Operation<Request, Response>,
        request: &Request,
    ) -> Result<Response, ClientError> {
        let Shape::PostJson { .. } = operation.route.shape else { return self.upload(operation, request, Vec::new()) };
        let json = serde_json::to_vec(request).map_err(ClientError::Json)?;
        parse_json_response(&self.exchange(&operation.route, "", json.into())?)
    }

    /// Calls an operation that takes a file.
    pub fn upload<Request: Serialize, Response: DeserializeOwned>(
        &self,
        operation: Operation<Request, Response>,
        request: &Request,
        file: impl Into<Body>,
    ) -> Result<Response, ClientError> {
        let query = serde_urlencoded::to_string(request).map_err(ClientError::Query)?;
        parse_json_response(&self.exchange(&operation.route, &query, file.into())?)
    }

    /// Returns the body of a successful response.
    fn exchange(&self, route: &Route, query: &str, body: Body) -> Result<Bytes, ClientError> {
        let method = if route.shape == Shape::Get { Method::GET } else { Method::POST };
        let target = if query.is_empty() { route.path.to_string() } else { format!("{}?{query}", route.path) };
        let request = Request::builder().method(method).uri(target).header(HOST, "cresset").body(body);
        let request = request.map_err(ClientError::Request)?;

        let patience = if route.has_deadline { ANSWER_TIMEOUT } else { Duration::MAX };
        let response = async { read_whole_body(self.send_request(request).await?).await };
        block_on(async { timeout(patience, response).await })?.map_err(|_| ClientError::Silent)?
    }

    /// Downloads a file from byte offset `from`, passing each chunk to `take`. The inner error comes from `take`.
    pub fn download(
        &self,
        operation: Operation<(), Body>,
        from: u64,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<io::Result<()>, ClientError> {
        let request =
            Request::get(&*operation.route.path).header(HOST, "cresset").header(RANGE, format!("bytes={from}-"));
        let request = request.body(Body::empty()).map_err(ClientError::Request)?;

        block_on(async {
            let response =
                timeout(ANSWER_TIMEOUT, self.send_request(request)).await.map_err(|_| ClientError::Silent)??;
            let mut body = response.into_body();
            while let Some(frame) = timeout(ANSWER_TIMEOUT, body.frame()).await.map_err(|_| ClientError::Silent)? {
                let frame = frame.map_err(|_| ClientError::Cut)?;
                if let Some(Err(error)) = frame.data_ref().map(|piece| take(piece)) {
                    return Ok(Err(error));
                }
            }
            Ok::<_, ClientError>(Ok(()))
        })?
    }

    /// Sends a request, and returns a successful response with its body unread.
    async fn send_request(&self, request: Request<Body>) -> Result<Response<Incoming>, ClientError> {
        let unreachable = |source| ClientError::Unreachable { socket: self.socket.clone(), source };
        let stream = UnixStream::connect(&self.socket).await.map_err(unreachable)?;
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
        // The task ends when the runtime is dropped.
        cresset_tasks::spawn(connection);

        let response = sender.send_request(request).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(ClientError::Refused(parse_json_response(&read_whole_body(response).await?)?))
    }
}

const PIECE_BYTES: usize = 1 << 20;

/// A request body that streams from a reader. Blocking is fine, because the runtime serves only this request.
pub fn stream_body(mut reader: impl Read + Send + 'static) -> Body {
    let pieces = std::iter::from_fn(move || {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        match reader.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece) {
            Ok(0) => None,
            read => Some(read.map(|_| piece)),
        }
    });
    Body::from_stream(futures::stream::iter(pieces))
}

async fn read_whole_body(response: Response<Incoming>) -> Result<Bytes, ClientError> {
    Ok(Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await.map_err(|_| ClientError::Cut)?.to_bytes())
}

fn block_on<F: Future>(work: F) -> Result<F::Output, ClientError> {
    Ok(Builder::new_current_thread().enable_all().build().map_err(ClientError::Runtime)?.block_on(work))
}

fn parse_json_response<T: DeserializeOwned>(body: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(ClientError::Answer)
}

/// Why a control API request failed.
#[derive(Debug, Error)]
pub enum ClientError {
    /// Connecting to the socket failed.
    #[error("the daemon does not answer at `{}`", socket.display())]
    Unreachable {
        socket: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The response timed out.
    #[error("the hub accepted the request but did not answer within {} s", ANSWER_TIMEOUT.as_secs())]
    Silent,
    /// The connection broke.
    #[error("the connection to the hub was lost")]
    Http(#[from] hyper::Error),
    /// The response is truncated or too long.
    #[error("the hub's response is incomplete or too long")]
    Cut,
    /// The HTTP request could not be built.
    #[error("invalid request")]
    Request(#[source] hyper::http::Error),
    /// The response could not be parsed.
    #[error("unexpected response from the hub; is it the same version as this command?")]
    Answer(#[source] serde_json::Error),
    /// The request could not be encoded as JSON.
    #[error("cannot encode the request as JSON")]
    Json(#[source] serde_json::Error),
    #[error("cannot encode the request as a query string")]
    Query(#[source] serde_urlencoded::ser::Error),
    /// The async runtime could not be created.
    #[error("cannot start the command's async runtime")]
    Runtime(#[source] io::Error),
    /// The daemon returned an error.
    #[error("{}", .0.error)]
    Refused(ApiErrorBody),
}

impl ClientError {
    /// Adds a hint for commands that make the running hub write a file, because systemd restricts where it can write.
    pub fn with_write_hint(mut self) -> Self {
        if let Self::Refused(answer) = &mut self
            && answer.code == ErrorCode::Failure
            && answer.hint.is_none()
        {
            answer.hint = Some(
                "the hub writes this itself; as a service it can write to /var/backups/cresset, /var/spool/cresset and the \
                 ReadWritePaths of its drop-ins (docs/install.md)"
                    .to_owned(),
            );
        }
        self
    }

    /// What to do next.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Unreachable { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Some("this user may not use the control socket; ask to be added to the group `cresset`".into())
            }
            Self::Unreachable { .. } => Some(
                "start it with `systemctl start cresset` or `cresset run`, or select another hub with --config".into(),
            ),
            Self::Silent | Self::Http(_) | Self::Cut => Some("see the hub's log: `journalctl -u cresset`".into()),
            Self::Refused(answer) => answer.hint.clone(),
            Self::Request(_) | Self::Answer(_) | Self::Json(_) | Self::Query(_) | Self::Runtime(_) => None,
        }
    }
}
