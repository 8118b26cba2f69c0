//! An HTTPS server with a self-signed certificate, for tests.

#![allow(clippy::unwrap_used, reason = "test support")]

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;

use axum::Router;
use axum_server::tls_rustls::RustlsConfig;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;

use super::{AllowList, Egress};

/// A running server; it ends with the test.
pub struct TestServer {
    /// Where it listens.
    pub address: SocketAddr,
    certificate: PathBuf,
    _folder: tempfile::TempDir,
    task: tokio::task::JoinHandle<std::io::Result<()>>,
}

impl TestServer {
    /// Serves routes on a free loopback port.
    pub fn start(routes: Router) -> Self {
        let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["misp.example".to_owned()]).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let certificate = folder.path().join("ca.pem");
        std::fs::write(&certificate, cert.pem()).unwrap();
        let key = PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap();
        let tls = ServerConfig::builder_with_provider(default_provider().into());
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let tls = tls.with_single_cert(vec![cert.der().clone()], key).unwrap();
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        socket.set_nonblocking(true).unwrap();
        let server = axum_server::from_tcp_rustls(socket, RustlsConfig::from_config(tls.into())).unwrap();
        let task = tokio::spawn(server.serve(routes.into_make_service()));
        Self { address, certificate, _folder: folder, task }
    }

    /// Its URL.
    pub fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    /// Settings that pin its certificate and allow loopback.
    pub fn egress(&self) -> Egress {
        let allow_list = AllowList(vec!["127.0.0.0/8".parse().unwrap()]);
        Egress { ca: Some(self.certificate.clone()), allow_list, ..Egress::default() }
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}
