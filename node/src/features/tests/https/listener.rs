//! The HTTPS listener with real connections: client certificates and connection limits.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use axum_server::Handle;
use cresset_gateway::config::GatewayConfig;
use cresset_gateway::listener::{
    HANDSHAKE_TIMEOUT, HEADERS_TIMEOUT, Listener, read_pem_certificates, self_signed_certificate_path,
};
use cresset_protocol::ids::UnixSeconds;
use futures::future::{join_all, select_all};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use reqwest::{Client, StatusCode};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{AccountKind, Bench};

/// Source addresses of the tests: on Linux all of 127.0.0.0/8 is this machine.
const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 1));
const ELSEWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

/// An authority that makes client certificates.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

/// A certificate and its key.
struct ClientIdentity {
    certificate: CertificateDer<'static>,
    pem: String,
    key: PrivateKeyDer<'static>,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut parameters = CertificateParams::new(Vec::new()).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let pem = parameters.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(parameters, key), pem }
    }

    fn certify(&self, name: &str) -> ClientIdentity {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new([name.to_owned()]).unwrap().signed_by(&key, &self.issuer).unwrap();
        ClientIdentity {
            certificate: certificate.der().clone(),
            pem: certificate.pem(),
            key: PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        }
    }
}

/// A hub's HTTPS API with its listener.
struct ListeningHub {
    bench: Bench,
    address: SocketAddr,
    certificate: PathBuf,
    task: JoinHandle<io::Result<()>>,
    _folder: tempfile::TempDir,
}

impl ListeningHub {
    async fn start(authority: &Authority, connections_per_address: usize) -> Self {
        let bench = Bench::open().await;
        let folder = tempfile::tempdir().unwrap();
        let client_ca = folder.path().join("clients.pem");
        std::fs::write(&client_ca, &authority.pem).unwrap();
        let settings = GatewayConfig {
            listen: Some(SocketAddr::from(([0, 0, 0, 0], 0))),
            client_ca: Some(client_ca),
            connections_per_address,
            ..GatewayConfig::default()
        };
        let now = UnixSeconds(jiff::Timestamp::now().as_second().unsigned_abs());
        let listener = Listener::open(&settings, folder.path(), "at.hub.example", now).unwrap().unwrap();
        let handle = Handle::new();
        let routes = bench.router.clone();
        let task = cresset_tasks::spawn(listener.serve(routes, handle.clone()));
        let port = handle.listening().await.unwrap().port();
        let certificate = self_signed_certificate_path(folder.path());
        Self { bench, address: SocketAddr::from((HERE, port)), certificate, task, _folder: folder }
    }

    fn client(&self, from: IpAddr, identity: Option<&ClientIdentity>) -> Client {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(read_pem_certificates(&self.certificate).unwrap());
        let tls =
            ClientConfig::builder_with_provider(Arc::new(default_provider())).with_safe_default_protocol_versions();
        let tls = tls.unwrap().with_root_certificates(roots);
        let tls = match identity {
            None => tls.with_no_client_auth(),
            Some(own) => tls.with_client_auth_cert(vec![own.certificate.clone()], own.key.clone_key()).unwrap(),
        };
        Client::builder().use_preconfigured_tls(tls).local_address(from).no_proxy().build().unwrap()
    }

    async fn whoami(&self, client: &Client) -> reqwest::Result<(StatusCode, String)> {
        let answer = client.get(format!("https://{}/users/view/me", self.address)).send().await?;
        Ok((answer.status(), answer.text().await?))
    }
}

impl Drop for ListeningHub {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_certificate_stands_for_its_account_and_no_other_does() {
    let authority = Authority::new();
    let stranger = Authority::new();
    let served = ListeningHub::start(&authority, 64).await;
    let known = authority.certify("misp.example");
    let unknown = authority.certify("unknown.example");
    let account = served.bench.certified(AccountKind::Organisation, &known.pem);

    let (status, text) = served.whoami(&served.client(HERE, Some(&known))).await.unwrap();
    assert_eq!(status, StatusCode::OK, "{text}");
    for identity in [None, Some(&unknown)] {
        let (status, text) = served.whoami(&served.client(HERE, identity)).await.unwrap();
        assert_eq!(status, StatusCode::FORBIDDEN, "{text}");
    }
    // A certificate from an untrusted CA fails the handshake.
    let forged = stranger.certify("misp.example");
    assert!(served.whoami(&served.client(HERE, Some(&forged))).await.is_err());

    served.bench.disable(&account);
    let (status, text) = served.whoami(&served.client(HERE, Some(&known))).await.unwrap();
    assert_eq!(status, StatusCode::FORBIDDEN, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_of_one_address_shut_nobody_else_out() {
    let served = ListeningHub::start(&Authority::new(), 3).await;
    let mut silent = join_all((0..4).map(|_| TcpStream::connect(served.address))).await;
    // The hub closes the connection that exceeds the limit, whichever it accepted last.
    let hung_up = select_all(
        silent
            .iter_mut()
            .flatten()
            .map(|stream| Box::pin(async { matches!(stream.read(&mut [0]).await, Ok(0) | Err(_)) })),
    );
    assert!(timeout(HANDSHAKE_TIMEOUT / 2, hung_up).await.unwrap().0);
    assert!(served.whoami(&served.client(HERE, None)).await.is_err(), "a connection too many");
    let (status, _) = served.whoami(&served.client(ELSEWHERE, None)).await.unwrap();
    assert_eq!(status, StatusCode::FORBIDDEN);
}

/// Unauthenticated clients must not occupy connection slots by sending occasional requests.
#[tokio::test(flavor = "multi_thread")]
async fn who_shows_no_account_keeps_no_connection() {
    let served = ListeningHub::start(&Authority::new(), 1).await;
    // Each client keeps its connection open as long as it may.
    let clients = [0; 4].map(|_| served.client(HERE, None));
    for (client, path) in clients.iter().zip(["health/live", "users/view/me", "health/ready", "nowhere"]) {
        let let_in = async { while client.get(format!("https://{}/{path}", served.address)).send().await.is_err() {} };
        assert!(timeout(HEADERS_TIMEOUT / 2, let_in).await.is_ok(), "the one before {path} still has the place");
    }
}

/// Most clients send the whole request before they read anything.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_is_refused_while_it_sends_gets_the_refusal() {
    use std::io::{Read, Write};

    let served = ListeningHub::start(&Authority::new(), 64).await;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(read_pem_certificates(&served.certificate).unwrap());
    let tls = ClientConfig::builder_with_provider(Arc::new(default_provider())).with_safe_default_protocol_versions();
    let tls = Arc::new(tls.unwrap().with_root_certificates(roots).with_no_client_auth());
    let address = served.address;
    let reader = served.bench.account(AccountKind::Person, &[]);
    for (key, path, expected) in [
        (reader.as_str(), "events/add", "This account is read-only"),
        (reader.as_str(), "nowhere", "no such route"),
        (reader.as_str(), "attributes/restSearch", "has more than"),
        ("unknown", "events/add", "Authentication failed"),
    ] {
        // More than the buffers of a loopback connection take.
        let body = vec![b' '; 12 << 20];
        let head = format!(
            "POST /{path} HTTP/1.1\r\nhost: hub\r\nconnection: close\r\nauthorization: {key}\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        let connection = rustls::ClientConnection::new(tls.clone(), HERE.into()).unwrap();
        let exchange = move || {
            let mut stream = rustls::StreamOwned::new(connection, std::net::TcpStream::connect(address)?);
            stream.write_all(head.as_bytes())?;
            stream.write_all(&body)?;
            let mut response = String::new();
            stream.read_to_string(&mut response).map(|_| response)
        };
        let response = cresset_tasks::spawn_blocking(exchange).await.unwrap().unwrap();
        assert!(response.contains(expected), "{path}: {response}");
    }
}
