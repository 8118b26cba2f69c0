//! Outgoing TCP connections, directly or through an HTTP proxy (`CONNECT`, RFC 9110 section 9.3.6).
//!
//! hyper-util's tunnel does not report the proxy's status code, without which a denied port looks like a stopped peer.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use data_encoding::BASE64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use url::Url;
use zeroize::Zeroizing;

use crate::transport::{CONNECT_TIMEOUT, describe_io_error};

const RESPONSE_HEAD_BYTES_MAX: usize = 16 << 10;
const CREDENTIALS_BYTES_MAX: usize = 4 << 10;

/// An HTTP proxy. It resolves the names of the hosts that it connects to.
#[derive(Clone, Debug)]
pub struct Proxy {
    address: String,
    credentials_file: Option<PathBuf>,
}

impl Proxy {
    /// The proxy at `url`. `credentials_file` holds `USER:PASSWORD` for Basic authentication. It is read for each connection, so
    /// that a new password needs no restart.
    ///
    /// # Errors
    /// [`ProxyError`] if the URL or the file is unusable.
    pub fn new(url: &str, credentials_file: Option<&Path>) -> Result<Self, ProxyError> {
        let url = Url::parse(url).map_err(|_| ProxyError::Url)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(ProxyError::CredentialsInUrl);
        }
        let ("http", Some(host), Some(port), "/") =
            (url.scheme(), url.host_str(), url.port_or_known_default(), url.path())
        else {
            return Err(ProxyError::Url);
        };

        // Report an unusable file at start-up, not at the first dial.
        if let Some(path) = credentials_file {
            read_credentials_as_base64(path)?;
        }
        Ok(Self { address: format_host_and_port(host, port), credentials_file: credentials_file.map(Path::to_owned) })
    }

    /// Asks the proxy for a tunnel to `target` (`HOST:PORT`). If it refuses, the error tells the operator what to
    /// change.
    async fn open_tunnel(&self, target: &str) -> io::Result<TcpStream> {
        let request = self.build_connect_request(target)?;

        let mut stream = TcpStream::connect(self.address.as_str()).await?;
        stream.write_all(request.as_bytes()).await?;

        let status = read_status(&mut stream).await?;
        let cause = match status {
            200..=299 => return Ok(stream),
            403 => format!("access denied (403); ask its administrator to allow CONNECT to {target}"),
            407 if self.credentials_file.is_some() => {
                "credentials rejected (407); check `proxy_credentials_file` in [network], and that the proxy accepts Basic \
                 authentication"
                    .to_owned()
            }
            407 => "credentials required (407); set `proxy_credentials_file` in [network]".to_owned(),
            502..=504 => format!("it cannot reach {target} ({status})"),
            _ => format!("it answered CONNECT with status {status}"),
        };
        Err(io::Error::other(cause))
    }

    /// Builds the HTTP `CONNECT` request for `target`. It may hold the password, so it is wiped when dropped.
    fn build_connect_request(&self, target: &str) -> io::Result<Zeroizing<String>> {
        let head = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n");
        Ok(Zeroizing::new(match &self.credentials_file {
            Some(file) => {
                let credentials = read_credentials_as_base64(file).map_err(io::Error::other)?;
                [head.as_str(), "Proxy-Authorization: Basic ", credentials.as_str(), "\r\n\r\n"].concat()
            }
            None => head + "\r\n",
        }))
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", self.address)
    }
}

/// Connects to `host`, a name or an IP address. With a proxy, a direct connection is never tried.
///
/// # Errors
/// An error whose text is the complete cause, at the latest after 10 seconds.
pub async fn connect(proxy: Option<&Proxy>, host: &str, port: u16) -> io::Result<TcpStream> {
    // The host becomes part of an HTTP request.
    if !host.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "invalid host name"));
    }

    let target = format_host_and_port(host, port);
    let connecting = async {
        match proxy {
            Some(proxy) => proxy.open_tunnel(&target).await,
            None => TcpStream::connect(target.as_str()).await,
        }
    };

    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.map_err(io::Error::from).flatten();
    let stream = connected.map_err(|error| {
        let prefix = proxy.map_or_default(|proxy| format!("proxy {}: ", proxy.address));
        io::Error::new(error.kind(), format!("{prefix}{}", describe_io_error(&error)))
    })?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// `HOST:PORT`, with an IPv6 address in brackets.
pub(crate) fn format_host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Reads the response's head byte by byte, because whatever follows it belongs to the tunnel.
async fn read_status(stream: &mut TcpStream) -> io::Result<u16> {
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if head.len() == RESPONSE_HEAD_BYTES_MAX {
            return Err(io::Error::other(format!("its response headers exceed {RESPONSE_HEAD_BYTES_MAX} bytes")));
        }
        head.push(stream.read_u8().await?);
    }

    let head = String::from_utf8_lossy(&head);
    let status = head.strip_prefix("HTTP/1.").and_then(|rest| rest.split_ascii_whitespace().nth(1)?.parse().ok());
    status.ok_or_else(|| io::Error::other("its response is not HTTP"))
}

/// Returns the file's `USER:PASSWORD` in Base64.
fn read_credentials_as_base64(path: &Path) -> Result<Zeroizing<String>, ProxyError> {
    use std::io::Read;
    // Allocated once: growing would leave copies of the password behind.
    let mut text = Zeroizing::new(String::with_capacity(CREDENTIALS_BYTES_MAX + 1));
    File::open(path)
        .and_then(|file| file.take(CREDENTIALS_BYTES_MAX as u64 + 1).read_to_string(&mut text))
        .map_err(|error| ProxyError::UnreadableCredentials(path.to_owned(), error.to_string()))?;

    let line = text.trim_start_matches('\u{feff}').trim();
    if text.len() > CREDENTIALS_BYTES_MAX || !line.contains(':') || line.contains(char::is_control) {
        return Err(ProxyError::InvalidCredentials(path.to_owned()));
    }
    Ok(Zeroizing::new(BASE64.encode(line.as_bytes())))
}

/// Why the proxy settings are unusable. The messages never include a password.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// The URL is malformed, or has a path or another scheme.
    #[error("`proxy` in [network] must have the form http://HOST:PORT")]
    Url,
    /// The URL has a user name or password.
    #[error("`proxy` in [network] must not contain credentials; put USER:PASSWORD into `proxy_credentials_file`")]
    CredentialsInUrl,
    /// Credentials are configured, but no proxy.
    #[error("[network] has `proxy_credentials_file` but no `proxy`")]
    Missing,
    /// The credentials file cannot be read, for the given reason.
    #[error("cannot read the proxy credentials `{}`: {}", .0.display(), .1)]
    UnreadableCredentials(PathBuf, String),
    /// The credentials file has the wrong form.
    #[error("`{}` must hold USER:PASSWORD on one line of at most {CREDENTIALS_BYTES_MAX} bytes", .0.display())]
    InvalidCredentials(PathBuf),
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Connects through a mock proxy that sends `response`. Returns the request that it got, and the outcome.
    async fn exchange(host: &str, credentials: Option<&Path>, response: &str) -> (String, io::Result<TcpStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Proxy::new(&format!("http://{}", listener.local_addr().unwrap()), credentials).unwrap();
        let serving = async {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                request.push(char::from(client.read_u8().await.unwrap()));
            }
            client.write_all(response.as_bytes()).await.unwrap();
            request
        };
        tokio::join!(serving, connect(Some(&proxy), host, 7443))
    }

    #[tokio::test]
    async fn the_proxy_gets_the_name_and_credentials_and_no_tunnel_byte_is_lost() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "a:b\n").unwrap();
        for (host, target) in [("hub.invalid", "hub.invalid:7443"), ("::1", "[::1]:7443")] {
            let (request, stream) = exchange(host, Some(file.path()), "HTTP/1.0 200 OK\r\nVia: p\r\n\r\nx").await;
            assert_eq!(
                request,
                format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nProxy-Authorization: Basic YTpi\r\n\r\n")
            );
            assert_eq!(stream.unwrap().read_u8().await.unwrap(), b'x');
        }
    }

    #[tokio::test]
    async fn each_failure_names_the_proxy_and_its_cause() {
        let endless = "x".repeat(RESPONSE_HEAD_BYTES_MAX + 1);
        for (response, cause) in [
            ("HTTP/1.1 403 Forbidden\r\n\r\n", "allow CONNECT to hub.invalid:7443"),
            ("HTTP/1.1 407\r\n\r\n", "credentials required"),
            ("HTTP/1.1 503 Unavailable\n\n", "cannot reach hub.invalid:7443"),
            ("HTTP/1.1 302 Found\r\n\r\n", "status 302"),
            ("hello 200\r\n\r\n", "not HTTP"),
            ("HTTP/1.1 200", "closed"),
            (endless.as_str(), "exceed"),
        ] {
            let error = exchange("hub.invalid", None, response).await.1.unwrap_err().to_string();
            assert!(error.starts_with("proxy 127.0.0.1:") && error.contains(cause), "{error}");
        }
    }

    #[test]
    fn unusable_settings_are_rejected() {
        for url in ["proxy.example:3128", "https://proxy.example", "http://proxy.example/proxy.pac", ""] {
            assert!(matches!(Proxy::new(url, None), Err(ProxyError::Url)), "{url}");
        }
        assert!(matches!(Proxy::new("http://a:b@proxy.example", None), Err(ProxyError::CredentialsInUrl)));
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in ["password", "a:b\nc:d"] {
            std::fs::write(file.path(), text).unwrap();
            let proxy = Proxy::new("http://proxy.example", Some(file.path()));
            assert!(matches!(proxy, Err(ProxyError::InvalidCredentials(_))), "{text}");
        }
    }
}
