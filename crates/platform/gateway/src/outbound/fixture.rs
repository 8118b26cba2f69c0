//! An HTTPS server with a self-signed certificate, for tests.

#![allow(clippy::unwrap_used, reason = "test support")]

use std::net::{SocketAddr, TcpListener};

use axum::Router;
use axum_server::tls_rustls::RustlsConfig;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::{AllowList, EgressSettings};

/// A running server; it ends with the test.
pub struct TestServer {
    /// Where it listens.
    pub address: SocketAddr,
    /// Whether the server requires the client certificate in `folder`.
    is_closed: bool,
    folder: tempfile::TempDir,
    routes: Router,
    tls: RustlsConfig,
    task: JoinHandle<std::io::Result<()>>,
}

impl TestServer {
    /// Serves routes on a free loopback port.
    pub fn start(routes: Router) -> Self {
        Self::serve(routes, false)
    }

    /// Like `start`, but requires the client certificate from [`TestServer::egress`].
    pub fn start_closed(routes: Router) -> Self {
        Self::serve(routes, true)
    }

    /// Responds to each request with 200 and a body without a length, and closes without TLS `close_notify`, as Python's
    /// `http.server` does.
    pub async fn start_abrupt() -> Self {
        let mut server = Self::start(Router::new());
        server.stop().await;
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        server.address = socket.local_addr().unwrap();
        server.task = cresset_tasks::spawn(respond_abruptly(socket, TlsAcceptor::from(server.tls.get_inner())));
        server
    }

    fn serve(routes: Router, is_closed: bool) -> Self {
        let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["misp.example".to_owned()]).unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), cert.pem()).unwrap();
        let key = PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap();
        let tls = ServerConfig::builder_with_provider(default_provider().into());
        let tls = tls.with_safe_default_protocol_versions().unwrap();
        let tls = if is_closed {
            let client = generate_simple_self_signed(["hub.example".to_owned()]).unwrap();
            std::fs::write(folder.path().join("client.pem"), client.cert.pem()).unwrap();
            std::fs::write(folder.path().join("client.key"), client.signing_key.serialize_pem()).unwrap();
            let mut roots = RootCertStore::empty();
            roots.add(client.cert.der().clone()).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), default_provider().into());
            tls.with_client_cert_verifier(verifier.build().unwrap())
        } else {
            tls.with_no_client_auth()
        };
        let tls = tls.with_single_cert(vec![cert.der().clone()], key).unwrap();
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let tls = RustlsConfig::from_config(tls.into());
        Self { address, is_closed, folder, task: listen(socket, &tls, &routes), routes, tls }
    }

    /// Refuses new connections.
    pub async fn stop(&mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
    }

    /// Listens at the same address again, after [`TestServer::stop`].
    pub fn resume(&mut self) {
        self.task = listen(TcpListener::bind(self.address).unwrap(), &self.tls, &self.routes);
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    /// Settings that pin its certificate and allow loopback.
    pub fn egress(&self) -> EgressSettings {
        let allow_list = AllowList(vec!["127.0.0.0/8".parse().unwrap()]);
        let [certificate, key] =
            ["client.pem", "client.key"].map(|name| self.is_closed.then(|| self.folder.path().join(name)));
        EgressSettings {
            ca: Some(self.folder.path().join("ca.pem")),
            certificate,
            key,
            allow_list,
            ..EgressSettings::default()
        }
    }
}

fn listen(socket: TcpListener, tls: &RustlsConfig, routes: &Router) -> JoinHandle<std::io::Result<()>> {
    socket.set_nonblocking(true).unwrap();
    let server = axum_server::from_tcp_rustls(socket, tls.clone()).unwrap();
    cresset_tasks::spawn(server.serve(routes.clone().into_make_service()))
}

async fn respond_abruptly(socket: tokio::net::TcpListener, tls: TlsAcceptor) -> std::io::Result<()> {
    loop {
        let mut stream = tls.accept(socket.accept().await?.0).await?;
        stream.read_exact(&mut [0]).await?;
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\naccepted").await?;
        stream.flush().await?;
        let (mut plain, _) = stream.into_inner();
        plain.shutdown().await?;
        // Closing with unread data would reset the connection.
        plain.read_to_end(&mut Vec::new()).await.ok();
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}
