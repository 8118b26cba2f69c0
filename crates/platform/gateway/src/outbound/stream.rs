//! Connections for protocols other than HTTP, under the same allow-list and server authentication.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::fallback::{WithFallback, may_be_rejected_hello};
use super::{AllowList, CONNECT_TIMEOUT, EgressSettings, OutboundError};

/// An established TLS connection.
pub type TlsStream = tokio_rustls::client::TlsStream<TcpStream>;

/// A TLS server at a host and port.
#[derive(Clone, Debug)]
pub struct TlsEndpoint {
    name: ServerName<'static>,
    port: u16,
    allow_list: AllowList,
    tls: WithFallback<Arc<ClientConfig>>,
}

impl TlsEndpoint {
    /// Validates the host (a name or an IP address) and the settings. Nothing is sent yet.
    pub fn new(host: &str, port: u16, egress: &EgressSettings) -> Result<Self, OutboundError> {
        let tls = egress.load_tls_configs()?.try_map(|config| Ok::<_, OutboundError>(Arc::new(config)))?;
        if egress.proxy.is_some() {
            return Err(OutboundError::ProxyUnsupported);
        }
        let bare = strip_ipv6_brackets(host);
        let name = ServerName::try_from(bare.to_owned()).map_err(|_| OutboundError::Host(host.to_owned()))?;
        if bare.parse::<IpAddr>().is_ok_and(|address| !egress.allow_list.allows(address)) {
            return Err(OutboundError::Blocked(bare.to_owned()));
        }
        Ok(Self { name, port, allow_list: egress.allow_list.clone(), tls })
    }

    /// Connects and authenticates the server.
    pub async fn connect(&self) -> Result<TlsStream, OutboundError> {
        let (config, fallback) = self.tls.choose();
        let error = match self.start_tls(config, self.connect_plain().await?).await {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };

        match fallback {
            Some(config) if may_be_rejected_hello(&error) => {
                let stream = self.start_tls(config, self.connect_plain().await?).await.map_err(handshake_error)?;
                self.tls.record_fallback(&self.name.to_str());
                Ok(stream)
            }
            _ => Err(handshake_error(error)),
        }
    }

    /// Connects without TLS, for protocols that negotiate it (STARTTLS). Follow with [`TlsEndpoint::handshake`].
    async fn connect_plain(&self) -> Result<TcpStream, OutboundError> {
        let mut failure = OutboundError::Timeout;
        for address in self.allow_list.resolve_allowed_addresses(&self.name.to_str(), self.port).await? {
            match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => failure = OutboundError::Connection(error.to_string()),
                Err(_) => failure = OutboundError::Timeout,
            }
        }
        Err(failure)
    }

    /// Starts TLS on a connection and authenticates the server.
    pub async fn handshake(&self, stream: TcpStream) -> Result<TlsStream, OutboundError> {
        self.start_tls(self.tls.choose().0, stream).await.map_err(handshake_error)
    }

    async fn start_tls(&self, config: &Arc<ClientConfig>, stream: TcpStream) -> io::Result<TlsStream> {
        timeout(CONNECT_TIMEOUT, TlsConnector::from(config.clone()).connect(self.name.clone(), stream)).await?
    }
}

fn handshake_error(error: io::Error) -> OutboundError {
    match error.kind() {
        io::ErrorKind::TimedOut => OutboundError::Timeout,
        _ => OutboundError::Connection(error.to_string()),
    }
}

impl AllowList {
    /// The allowed addresses of a name or IP address; at least one. Connect to these and never to the name, which may resolve differently
    /// the next time.
    pub async fn resolve_allowed_addresses(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, OutboundError> {
        let found = timeout(CONNECT_TIMEOUT, lookup_host((strip_ipv6_brackets(host), port))).await;
        let found = found.map_err(|_| OutboundError::Timeout)?;
        let found = found.map_err(|error| OutboundError::Connection(format!("cannot resolve `{host}`: {error}")))?;
        let allowed: Vec<SocketAddr> = found.filter(|address| self.allows(address.ip())).collect();
        if allowed.is_empty() { Err(OutboundError::Blocked(host.to_owned())) } else { Ok(allowed) }
    }
}

/// Strips the brackets that URLs put around IPv6 addresses.
fn strip_ipv6_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::outbound::fixture::TestServer;

    #[tokio::test]
    async fn a_stream_reaches_only_an_allowed_and_authenticated_server() {
        let server = TestServer::start(Router::new());
        let other = TestServer::start(Router::new());
        let endpoint = |host, egress: &EgressSettings| TlsEndpoint::new(host, server.address.port(), egress);

        let mut stream = endpoint("localhost", &server.egress()).unwrap().connect().await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.unwrap();
        assert_eq!(&start, b"HTTP/1.1 404");

        let impostor = endpoint("127.0.0.1", &other.egress()).unwrap().connect().await;
        assert!(matches!(impostor, Err(OutboundError::Connection(_))));
        let closed = EgressSettings { allow_list: AllowList::default(), ..server.egress() };
        assert!(matches!(endpoint("localhost", &closed).unwrap().connect().await, Err(OutboundError::Blocked(_))));
        assert!(matches!(endpoint("[::1]", &closed), Err(OutboundError::Blocked(_))));
        assert!(matches!(endpoint("two words", &closed), Err(OutboundError::Host(_))));
        let proxied = EgressSettings { proxy: Some("http://proxy.example".into()), ..server.egress() };
        assert!(matches!(endpoint("localhost", &proxied), Err(OutboundError::ProxyUnsupported)));
    }
}
