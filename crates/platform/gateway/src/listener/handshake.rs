//! The server's TLS handshake. rustls takes the first group in the client's order, so a client that lists any hybrid group gets a
//! configuration that has no other.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum_server::accept::Accept;
use axum_server::tls::TlsInfo;
use cresset_pinning::key_exchange::is_hybrid;
use futures::future::BoxFuture;
use rustls::server::{Acceptor, ClientHello};
use rustls::{ServerConfig, ServerConnection};
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tower_http::add_extension::AddExtension;

use crate::limits::ConnectionLimit;

/// A listener's TLS configurations, which differ only in their groups.
#[derive(Clone)]
pub(super) struct ServerConfigs {
    pub(super) hybrid: Arc<ServerConfig>,
    pub(super) general: Arc<ServerConfig>,
}

impl ServerConfigs {
    fn choose(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let has_hybrid_group = hello.named_groups().unwrap_or_default().iter().any(|group| is_hybrid(*group));

        // A client that is limited to TLS 1.2 may list groups that it cannot use.
        let suites = &self.hybrid.crypto_provider().cipher_suites;
        let has_tls13 =
            suites.iter().any(|suite| suite.tls13().is_some() && hello.cipher_suites().contains(&suite.suite()));

        if has_hybrid_group && has_tls13 { self.hybrid.clone() } else { self.general.clone() }
    }

    async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let config = self.choose(&handshake.client_hello());
        handshake.into_stream(config).await
    }
}

/// Limits the connections, makes the handshake, and gives each request its [`TlsInfo`].
#[derive(Clone)]
pub(super) struct TlsAcceptor {
    pub(super) connections: ConnectionLimit,
    pub(super) configs: ServerConfigs,
    pub(super) timeout: Duration,
}

impl<S: Send + 'static> Accept<TcpStream, S> for TlsAcceptor {
    type Stream = TlsStream<TcpStream>;
    type Service = AddExtension<<ConnectionLimit as Accept<TcpStream, S>>::Service, Arc<TlsInfo>>;
    type Future = BoxFuture<'static, io::Result<(Self::Stream, Self::Service)>>;

    fn accept(&self, stream: TcpStream, service: S) -> Self::Future {
        let admission = self.connections.accept(stream, service);
        let configs = self.configs.clone();
        let timeout = self.timeout;

        Box::pin(async move {
            let (stream, service) = admission.await?;
            let stream = tokio::time::timeout(timeout, configs.accept(stream)).await??;
            let info = describe_connection(stream.get_ref().1);
            Ok((stream, AddExtension::new(service, Arc::new(info))))
        })
    }
}

fn describe_connection(connection: &ServerConnection) -> TlsInfo {
    let certificates = connection.peer_certificates().unwrap_or_default();

    let mut info = TlsInfo::default();
    info.server_name = connection.server_name().map(str::to_owned);
    info.alpn_protocol = connection.alpn_protocol().map(<[u8]>::to_vec);
    info.peer_certificates = certificates.iter().map(|certificate| certificate.to_vec()).collect();
    info
}
