//! The HTTPS listener: the TLS handshake, limits on connections and time, and the addresses that a reverse proxy hides.
//!
//! rustls takes the first group in the client's order, so a client that lists any hybrid group gets a configuration that has no other.

mod certificate;
mod error;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum_server::Handle;
use axum_server::accept::Accept;
use axum_server::tls::TlsInfo;
use cresset_hub::state::folder::StateDirectory;
use cresset_pinning::key_exchange::{self, is_hybrid};
use cresset_protocol::ids::UnixSeconds;
use futures::future::BoxFuture;
use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{Acceptor, ClientHello, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig, version};
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tower_http::add_extension::AddExtension;

use self::certificate::ServerTlsIdentity;
use crate::base_url::BaseUrl;
use crate::config::{GatewayConfig, TlsVersion};
use crate::error::HttpError;
use crate::limits::{ConnectionLimit, TrustedProxies};

pub(crate) use self::certificate::ANNOUNCED_CERTIFICATE;
pub use self::certificate::{ServerCertificate, read_pem_certificates, self_signed_certificate_path};
pub use error::ListenerError;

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
            routes = routes.layer(from_fn_with_state(Arc::new(proxy), restore_addresses_and_limit_requests));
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

/// A listener's TLS configurations, which differ only in their groups.
#[derive(Clone)]
struct ServerConfigs {
    hybrid: Arc<ServerConfig>,
    general: Arc<ServerConfig>,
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
struct TlsAcceptor {
    connections: ConnectionLimit,
    configs: ServerConfigs,
    timeout: Duration,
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

            let connection = stream.get_ref().1;
            let certificates = connection.peer_certificates().unwrap_or_default();
            let mut info = TlsInfo::default();
            info.server_name = connection.server_name().map(str::to_owned);
            info.alpn_protocol = connection.alpn_protocol().map(<[u8]>::to_vec);
            info.peer_certificates = certificates.iter().map(|certificate| certificate.to_vec()).collect();
            Ok((stream, AddExtension::new(service, Arc::new(info))))
        })
    }
}

struct ReverseProxy {
    base_url: BaseUrl,
    proxies: TrustedProxies,
    connections: ConnectionLimit,
}

impl ReverseProxy {
    /// `None` if the configuration says nothing of a proxy.
    fn from_config(config: &GatewayConfig, connections: &ConnectionLimit) -> Option<Self> {
        if config.url.is_none() && config.trusted_proxies.is_empty() {
            return None;
        }

        Some(Self {
            base_url: BaseUrl(config.url.as_deref().map(Arc::from)),
            proxies: TrustedProxies::new(&config.trusted_proxies),
            connections: connections.clone(),
        })
    }
}

async fn restore_addresses_and_limit_requests(
    State(proxy): State<Arc<ReverseProxy>>,
    mut request: Request,
    next: Next,
) -> Response {
    request.extensions_mut().insert(proxy.base_url.clone());
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|ConnectInfo(address)| address.ip());
    let Some(peer) = peer.filter(|peer| proxy.proxies.contains(*peer)) else { return next.run(request).await };

    let client = proxy.proxies.find_client_address(peer, request.headers());
    // Each open request takes one of the proxy's connections, so it counts as a connection of the client.
    let Ok(_permit) = proxy.connections.try_acquire_address(client) else {
        let message = "Too many requests from this address are open: wait for their responses.";
        return HttpError::new(StatusCode::TOO_MANY_REQUESTS, message).render(request.uri().path());
    };
    request.extensions_mut().insert(ConnectInfo(SocketAddr::new(client, 0)));
    next.run(request).await
}
