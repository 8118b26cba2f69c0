//! The control API from the other side: HTTP over the daemon's Unix socket.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cresset_hub::http::exchange;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::net::UnixStream;
use tokio::runtime::Builder;

use crate::error::{ErrorAnswer, ErrorCode};

/// Largest answer; an object comes back whole.
pub(crate) const ANSWER_BYTES_MAX: usize = 1 << 30;
/// A document at the size limit takes minutes to encrypt; beyond this the daemon hangs.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(600);

/// Talks to one daemon, one connection per call. Every call blocks.
#[derive(Clone, Debug)]
pub struct Client {
    socket: PathBuf,
}

/// A query string under construction.
#[derive(Clone, Debug, Default)]
pub struct Query(pub(crate) String);

impl Client {
    pub fn new(socket: &Path) -> Self {
        Self { socket: socket.to_owned() }
    }

    /// `GET` without parameters.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.get_with(path, Query::default())
    }

    /// `GET`.
    pub fn get_with<T: DeserializeOwned>(&self, path: &str, query: Query) -> Result<T, ClientError> {
        decode(&self.call(Method::GET, format!("{path}{}", query.0), Bytes::new())?)
    }

    /// `POST` with a JSON body.
    pub fn post<T: DeserializeOwned>(&self, path: &str, request: &impl Serialize) -> Result<T, ClientError> {
        self.upload(path, Query::default(), serde_json::to_vec(request).map_err(ClientError::Json)?)
    }

    /// `POST` with any body.
    pub fn upload<T: DeserializeOwned>(&self, path: &str, query: Query, body: Vec<u8>) -> Result<T, ClientError> {
        decode(&self.call(Method::POST, format!("{path}{}", query.0), Bytes::from(body))?)
    }

    /// Returns the body of a successful response.
    fn call(&self, method: Method, target: String, body: Bytes) -> Result<Bytes, ClientError> {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(ClientError::Runtime)?;
        let answer = async { tokio::time::timeout(ANSWER_TIMEOUT, self.exchange(method, target, body)).await };
        let (status, bytes) = runtime.block_on(answer).map_err(|_| ClientError::Silent)??;
        if status.is_success() { Ok(bytes) } else { Err(ClientError::Refused(decode(&bytes)?)) }
    }

    pub(crate) async fn connect(&self) -> Result<UnixStream, ClientError> {
        let unreachable = |source| ClientError::Unreachable { socket: self.socket.clone(), source };
        UnixStream::connect(&self.socket).await.map_err(unreachable)
    }

    async fn exchange(&self, method: Method, target: String, body: Bytes) -> Result<(StatusCode, Bytes), ClientError> {
        let stream = self.connect().await?;
        let request = Request::builder()
            .method(method)
            .uri(target)
            .header(hyper::header::HOST, "cresset")
            .body(Full::new(body))
            .map_err(ClientError::Request)?;
        exchange(stream, request, ANSWER_BYTES_MAX).await?.ok_or(ClientError::Cut)
    }
}

pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(ClientError::Answer)
}

impl Query {
    /// Adds a parameter if there is a value.
    pub fn with(mut self, name: &str, value: Option<impl ToString>) -> Self {
        if let Some(value) = value {
            self.0.push(if self.0.is_empty() { '?' } else { '&' });
            self.0.push_str(name);
            self.0.push('=');
            self.0.push_str(&percent_encode(&value.to_string()));
        }
        self
    }
}

/// RFC 3986 section 2.3: everything but the unreserved characters.
pub fn percent_encode(text: &str) -> String {
    let unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    text.bytes()
        .map(|byte| if unreserved(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

/// Why there is no answer.
#[derive(Debug, Error)]
pub enum ClientError {
    /// Nobody listens.
    #[error("the daemon does not answer at `{}`", socket.display())]
    Unreachable {
        /// Where it should.
        socket: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// Connected, then nothing.
    #[error("the hub accepted the request but did not answer within {} s", ANSWER_TIMEOUT.as_secs())]
    Silent,
    /// The connection broke.
    #[error("the connection to the hub was lost")]
    Http(#[from] hyper::Error),
    /// The answer broke off or is too long.
    #[error("the hub's response is incomplete or too long")]
    Cut,
    /// A request that HTTP cannot carry.
    #[error("invalid request")]
    Request(#[source] hyper::http::Error),
    /// The answer is not what this version expects.
    #[error("unexpected response from the hub; is it the same version as this command?")]
    Answer(#[source] serde_json::Error),
    /// A value that JSON cannot carry.
    #[error("cannot encode the request as JSON")]
    Json(#[source] serde_json::Error),
    /// No runtime.
    #[error("the hub's runtime failed")]
    Runtime(#[source] std::io::Error),
    /// The daemon said no.
    #[error("{}", .0.error)]
    Refused(ErrorAnswer),
}

impl ClientError {
    /// For commands that make the running hub write somewhere: systemd lets it write to few places.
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
            Self::Unreachable { source, .. } if source.kind() == std::io::ErrorKind::PermissionDenied => {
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
        let query = Query::default().with("q", Some("a b&c=ü/?")).with("limit", None::<u64>).with("from", Some(7));
        assert_eq!(query.0, "?q=a%20b%26c%3D%C3%BC%2F%3F&from=7");
    }
}
