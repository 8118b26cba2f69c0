//! The HTTPS listener: TLS, with limits on connections and time.

mod certificate;
mod error;
mod handshake;
mod renewal;
mod reverse_proxy;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum_server::Handle;
use cresset_hub::state::folder::StateDirectory;
use cresset_pinning::key_exchange;
use cresset_protocol::ids::UnixSeconds;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig, version};

use self::certificate::ServerTlsIdentity;
use self::handshake::{ServerConfigs, TlsAcceptor};
use self::reverse_proxy::ReverseProxy;
use crate::config::{GatewayConfig, TlsVersion};
use crate::limits::{ConnectionLimit, TrustedProxies};

pub use certificate::{read_pem_certificates, self_signed_certificate_path};
pub use error::ListenerError;
pub(crate) use renewal::ANNOUNCED_CERTIFICATE;
pub use renewal::ServerCertificate;

/// Timeout for a client that connects and sends nothing.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for each request's headers, including the idle time before them.
pub const HEADERS_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A bound socket with its TLS configuration.
pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    /// The certificate that it starts with, in DER; empty without TLS.
    pub(crate) certificate: Vec<u8>,
    wrap: Option<Box<dyn FnOnce(Router) -> Router + Send + Sync>>,
    /// The TLS configuration; `None` means plain HTTP, which is allowed only on a loopback address.
    tls: Option<(ServerConfigs, Arc<ServerCertificate>)>,
    connections: ConnectionLimit,
    reverse_proxy: Option<ReverseProxy>,
}

impl Listener {
    /// Binds the configured address; `None` if there is none.
    pub fn open(
        config: &GatewayConfig,
        folder: impl Into<StateDirectory>,
        domain: &str,
        now: UnixSeconds,
    ) -> Result<Option<Self>, ListenerError> {
        let Some(address) = config.listen else { return Ok(None) };
        let identity = match load_configured_identity(config)? {
            Some(identity) => identity,
            None => ServerTlsIdentity::load_or_generate(&folder.into(), domain, now)?,
        };

        let presented = ServerCertificate::new(identity, config)?;
        let certificate = presented.leaf();
        let tls = Some((build_tls_configs(&presented, config)?, presented));

        let proxies = TrustedProxies::new(&config.trusted_proxies);
        let connections = ConnectionLimit::new(config.connections_per_address).with_trusted_proxies(proxies);
        let reverse_proxy = ReverseProxy::from_config(config, &connections);
        Ok(Some(Self { certificate, tls, reverse_proxy, ..Self::bind(address, connections)? }))
    }

    /// Validates the configured files as [`Listener::open`] does, but binds no address and writes no file.
    pub fn check_config(config: &GatewayConfig) -> Result<(), ListenerError> {
        if config.listen.is_none() {
            return Ok(());
        }
        match load_configured_identity(config)? {
            Some(identity) => build_tls_configs(&ServerCertificate::new(identity, config)?, config).map(drop),
            None => build_client_verifier(config.client_ca.as_deref()).map(drop),
        }
    }

    /// Binds a loopback address for plain HTTP; `None` for any other address.
    pub fn bind_loopback(address: SocketAddr, connections_max: usize) -> Result<Option<Self>, ListenerError> {
        if !address.ip().is_loopback() {
            return Ok(None);
        }
        Self::bind(address, ConnectionLimit::new(connections_max)).map(Some)
    }

    fn bind(address: SocketAddr, connections: ConnectionLimit) -> Result<Self, ListenerError> {
        let socket = TcpListener::bind(address).map_err(|source| ListenerError::Address { address, source })?;
        let address = socket.local_addr().unwrap_or(address);
        Ok(Self { socket, address, certificate: Vec::new(), wrap: None, tls: None, connections, reverse_proxy: None })
    }

    /// The address that it is bound to.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The certificate that it presents, which follows renewals; `None` without TLS.
    pub fn server_certificate(&self) -> Option<Arc<ServerCertificate>> {
        self.tls.as_ref().map(|(_, presented)| presented.clone())
    }

    /// Sets a function that wraps the router passed to `serve`.
    pub(crate) fn with_router_wrapper(self, wrap: impl FnOnce(Router) -> Router + Send + Sync + 'static) -> Self {
        Self { wrap: Some(Box::new(wrap)), ..self }
    }

    /// Serves `routes` over HTTP/1.1, with TLS if it is configured, until `handle` shuts the server down.
    pub async fn serve(self, mut routes: Router, handle: Handle<SocketAddr>) -> io::Result<()> {
        // The timeouts keep idle or slow clients from using up the connections.
        let mut server = axum_server::from_tcp(self.socket)?
            .handle(handle)
            .first_request_timeout(FIRST_REQUEST_TIMEOUT)
            // An HTTP/2 connection could be kept open for ever without a request.
            .http1_only();
        server.http_builder().http1().header_read_timeout(HEADERS_TIMEOUT);

        // Add the optional middleware that was set with `with_router_wrapper`.
        if let Some(wrap) = self.wrap {
            routes = wrap(routes);
        }

        // Behind a reverse proxy, take the client's address from the proxy's header. This layer is outermost and runs
        // first, so that an address forwarded by another process of this hub takes precedence.
        if let Some(proxy) = self.reverse_proxy {
            routes = proxy.add_middleware(routes);
        }
        let service = routes.into_make_service_with_connect_info::<SocketAddr>();

        // Without TLS, serve plain HTTP. Either way `self.connections` limits the open connections, before any
        // handshake.
        let Some((tls, presented)) = self.tls else { return server.acceptor(self.connections).serve(service).await };
        let acceptor = TlsAcceptor { connections: self.connections, configs: tls, timeout: HANDSHAKE_TIMEOUT };
        let serving = server.acceptor(acceptor).serve(service);

        // Watch for a renewed certificate for as long as the server runs. The watcher itself never returns.
        tokio::select! {
            served = serving => served,
            never = presented.watch_for_renewal() => match never {},
        }
    }
}

/// `None` stands for the self-signed certificate.
fn load_configured_identity(config: &GatewayConfig) -> Result<Option<ServerTlsIdentity>, ListenerError> {
    match (&config.certificate, &config.key) {
        (Some(certificate), Some(key)) => ServerTlsIdentity::read(certificate, key).map(Some),
        (None, None) => Ok(None),
        _ => Err(ListenerError::IncompleteIdentity),
    }
}

fn build_tls_configs(
    certificate: &Arc<ServerCertificate>,
    config: &GatewayConfig,
) -> Result<ServerConfigs, ListenerError> {
    Ok(ServerConfigs {
        hybrid: Arc::new(build_tls_config(key_exchange::hybrid_only_provider(), certificate.clone(), config)?),
        general: Arc::new(build_tls_config(key_exchange::provider(), certificate.clone(), config)?),
    })
}

fn build_tls_config(
    provider: Arc<CryptoProvider>,
    certificate: Arc<ServerCertificate>,
    config: &GatewayConfig,
) -> Result<ServerConfig, ListenerError> {
    let builder = ServerConfig::builder_with_provider(provider);
    let builder = match config.tls_min_version {
        // rustls implements TLS 1.2 only with ECDHE and AEAD.
        TlsVersion::Tls12 => builder.with_protocol_versions(&[&version::TLS13, &version::TLS12])?,
        TlsVersion::Tls13 => builder.with_protocol_versions(&[&version::TLS13])?,
    };
    let builder = builder.with_client_cert_verifier(build_client_verifier(config.client_ca.as_deref())?);
    let mut tls = builder.with_cert_resolver(certificate);
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(tls)
}

fn build_client_verifier(authorities: Option<&Path>) -> Result<Arc<dyn ClientCertVerifier>, ListenerError> {
    let Some(path) = authorities else { return Ok(WebPkiClientVerifier::no_client_auth()) };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(read_pem_certificates(path)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), key_exchange::provider());
    // A client certificate is optional: an API key or token identifies a caller, too.
    verifier.allow_unauthenticated().build().map_err(|_| ListenerError::ClientAuthority { path: path.to_owned() })
}
