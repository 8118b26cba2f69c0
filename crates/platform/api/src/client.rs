//! The client of the control API: HTTP over the daemon's Unix socket.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Bytes, Frame, Incoming};
use hyper::client::conn::http1::handshake;
use hyper::header::{HOST, RANGE};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::net::UnixStream;
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::error::{ApiErrorBody, ErrorCode};

/// Maximum response size. A response can contain a whole object.
const ANSWER_BYTES_MAX: usize = 1 << 30;
/// Time after which the daemon is assumed to hang. It is long, because the largest documents take minutes to encrypt.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(600);

/// Talks to one daemon, one connection per call. Every call blocks.
#[derive(Clone, Debug)]
pub struct ControlClient {
    socket: PathBuf,
}

/// A query string under construction.
#[derive(Clone, Debug, Default)]
pub struct QueryStringBuilder(String);

impl ControlClient {
    pub fn new(socket: &Path) -> Self {
        Self { socket: socket.to_owned() }
    }

    /// `GET` without parameters.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.get_with_query(path, QueryStringBuilder::default())
    }

    /// `GET`.
    pub fn get_with_query<T: DeserializeOwned>(&self, path: &str, query: QueryStringBuilder) -> Result<T, ClientError> {
        parse_json_response(&self.send_and_read_response(Method::GET, format!("{path}{}", query.0), Bytes::new())?)
    }

    /// `POST` with a JSON body.
    pub fn post<T: DeserializeOwned>(&self, path: &str, request: &impl Serialize) -> Result<T, ClientError> {
        self.upload(path, QueryStringBuilder::default(), serde_json::to_vec(request).map_err(ClientError::Json)?)
    }

    /// `POST` with any body.
    pub fn upload<T: DeserializeOwned>(
        &self,
        path: &str,
        query: QueryStringBuilder,
        body: Vec<u8>,
    ) -> Result<T, ClientError> {
        parse_json_response(&self.send_and_read_response(
            Method::POST,
            format!("{path}{}", query.0),
            Bytes::from(body),
        )?)
    }

    /// Returns the body of a successful response.
    fn send_and_read_response(&self, method: Method, target: String, body: Bytes) -> Result<Bytes, ClientError> {
        let request = Request::builder().method(method).uri(target).header(HOST, "cresset").body(Full::new(body));
        let request = request.map_err(ClientError::Request)?;
        let response = async { read_whole_body(self.send_request(request).await?).await };
        block_on(async { timeout(ANSWER_TIMEOUT, response).await })?.map_err(|_| ClientError::Silent)?
    }

    /// Streams `body` in a `POST`. There is no timeout, because the hub's work grows with the file.
    pub fn upload_stream<T: DeserializeOwned>(
        &self,
        path: &str,
        query: QueryStringBuilder,
        body: impl Read + Send + Unpin + 'static,
    ) -> Result<T, ClientError> {
        let request = Request::post(format!("{path}{}", query.0)).header(HOST, "cresset").body(ReaderBody(body));
        block_on(async {
            parse_json_response(
                &read_whole_body(self.send_request(request.map_err(ClientError::Request)?).await?).await?,
            )
        })?
    }

    /// Downloads a file from byte offset `from`, passing each chunk to `take`. The inner error comes from `take`.
    pub fn download(
        &self,
        path: &str,
        from: u64,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<io::Result<()>, ClientError> {
        let request = Request::get(path).header(HOST, "cresset").header(RANGE, format!("bytes={from}-"));
        let request = request.body(Full::<Bytes>::default()).map_err(ClientError::Request)?;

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
    async fn send_request<B>(&self, request: Request<B>) -> Result<Response<Incoming>, ClientError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let unreachable = |source| ClientError::Unreachable { socket: self.socket.clone(), source };
        let stream = UnixStream::connect(&self.socket).await.map_err(unreachable)?;
        let (mut sender, connection) = handshake::<_, B>(TokioIo::new(stream)).await?;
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
struct ReaderBody<R>(R);

impl<R: Read + Unpin> Body for ReaderBody<R> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        Poll::Ready(match self.get_mut().0.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece) {
            Ok(0) => None,
            read => Some(read.map(|_| Frame::data(Bytes::from(piece)))),
        })
    }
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

impl QueryStringBuilder {
    /// Starts a query string; see [`Self::with_parameter`].
    pub fn from_parameter(name: &str, value: Option<impl ToString>) -> Self {
        Self::default().with_parameter(name, value)
    }

    /// Adds a parameter if there is a value.
    pub fn with_parameter(mut self, name: &str, value: Option<impl ToString>) -> Self {
        if let Some(value) = value {
            let separator = if self.0.is_empty() { '?' } else { '&' };
            self.0 += &format!("{separator}{name}={}", percent_encode(&value.to_string()));
        }
        self
    }
}

/// Percent-encodes all characters except the unreserved ones (RFC 3986 section 2.3).
pub fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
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
            Self::Request(_) | Self::Answer(_) | Self::Json(_) | Self::Runtime(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_survive_the_query_string() {
        let query = QueryStringBuilder::default()
            .with_parameter("q", Some("a b&c=ü/?"))
            .with_parameter("limit", None::<u64>)
            .with_parameter("from", Some(7));
        assert_eq!(query.0, "?q=a%20b%26c%3D%C3%BC%2F%3F&from=7");
    }
}
