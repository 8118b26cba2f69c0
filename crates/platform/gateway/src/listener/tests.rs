//! The listener behind a reverse proxy, with real connections.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::routing::get;
use axum_server::Handle;
use cresset_hub::state::clock::system_clock;
use reqwest::Client;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, version};
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::Listener;
use crate::base_url::BaseUrl;
use crate::config::GatewayConfig;

/// Source addresses: on Linux all of 127.0.0.0/8 is this machine.
const PROXY: &str = "127.0.0.1";
const STRANGER: &str = "127.0.0.2";

/// A listener that names the client and the base URL at `/`, and never responds at `/slow`.
struct Served {
    address: SocketAddr,
    certificate: Vec<u8>,
    slow_began: Arc<Notify>,
}

impl Served {
    fn start(settings: Value) -> Self {
        let config: GatewayConfig = serde_json::from_value(settings).unwrap();
        let config = GatewayConfig { listen: Some(([127, 0, 0, 1], 0).into()), ..config };
        let folder = tempfile::tempdir().unwrap();
        let listener = Listener::open(&config, folder.path(), "at.example", system_clock()()).unwrap().unwrap();
        let slow_began = Arc::new(Notify::new());
        let served = Self { address: listener.address(), certificate: listener.certificate.clone(), slow_began };
        let began = served.slow_began.clone();
        let slow = move || {
            began.notify_one();
            std::future::pending::<()>()
        };
        let routes = Router::new().route("/", get(addresses)).route("/slow", get(slow));
        cresset_tasks::spawn(listener.serve(routes, Handle::new()));
        served
    }

    fn client(&self, from: &str, version: &'static SupportedProtocolVersion) -> Client {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from(self.certificate.clone())).unwrap();
        let tls = ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let tls = tls.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots).with_no_client_auth();
        let from: IpAddr = from.parse().unwrap();
        Client::builder().use_preconfigured_tls(tls).local_address(from).no_proxy().build().unwrap()
    }

    fn forward(&self, from: &str, client: &str, path: &str) -> reqwest::RequestBuilder {
        let request = self.client(from, &version::TLS13).get(format!("https://{}{path}", self.address));
        request.header("x-forwarded-for", client).header("x-forwarded-host", "invented.example")
    }

    async fn seen(&self, from: &str, client: &str) -> String {
        self.forward(from, client, "/").send().await.unwrap().text().await.unwrap()
    }
}

async fn addresses(ConnectInfo(client): ConnectInfo<SocketAddr>, base_url: BaseUrl) -> String {
    format!("{} {}", client.ip(), base_url.join("/path"))
}

#[tokio::test]
async fn tls_1_2_works_only_where_it_is_allowed() {
    for (settings, is_allowed) in [(json!({}), false), (json!({ "tls_min_version": "1.2" }), true)] {
        let served = Served::start(settings);
        let url = format!("https://{}/", served.address);
        assert!(served.client(PROXY, &version::TLS13).get(&url).send().await.is_ok());
        assert_eq!(served.client(PROXY, &version::TLS12).get(&url).send().await.is_ok(), is_allowed);
    }
}

#[tokio::test]
async fn a_client_that_has_a_hybrid_group_gets_it_whatever_it_prefers() {
    let served = Served::start(json!({}));
    let groups = cresset_pinning::key_exchange::provider().kx_groups.clone();
    let x25519 = rustls::crypto::aws_lc_rs::kx_group::X25519;

    for group in groups {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from(served.certificate.clone())).unwrap();
        let provider = rustls::crypto::CryptoProvider { kx_groups: vec![x25519, group], ..default_provider() };
        let tls = ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions();
        let tls = tls.unwrap().with_root_certificates(roots).with_no_client_auth();

        let socket = tokio::net::TcpStream::connect(served.address).await.unwrap();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(tls));
        let stream = connector.connect(served.address.ip().into(), socket).await.unwrap();
        let expected = if cresset_pinning::key_exchange::is_hybrid(group.name()) { group } else { x25519 };
        assert_eq!(stream.get_ref().1.negotiated_key_exchange_group().unwrap().name(), expected.name());
    }
}

#[tokio::test]
async fn only_a_trusted_proxy_states_the_client() {
    let served = Served::start(json!({ "trusted_proxies": [PROXY], "url": "https://CTI.cert.example:443/" }));
    assert_eq!(served.seen(PROXY, "192.0.2.1").await, "192.0.2.1 https://cti.cert.example/path");
    assert_eq!(served.seen(STRANGER, "192.0.2.1").await, "127.0.0.2 https://cti.cert.example/path");

    let served = Served::start(json!({}));
    assert_eq!(served.seen(PROXY, "192.0.2.1").await, format!("127.0.0.1 https://{}/path", served.address));
}

#[tokio::test]
async fn one_client_of_a_proxy_shuts_no_other_out() {
    let served = Served::start(json!({ "trusted_proxies": [PROXY], "connections_per_address": 1 }));
    let slow = cresset_tasks::spawn(served.forward(PROXY, "192.0.2.1", "/slow").send());
    served.slow_began.notified().await;
    for (client, expected) in [("192.0.2.1", 429), ("192.0.2.2", 200)] {
        assert_eq!(served.forward(PROXY, client, "/").send().await.unwrap().status().as_u16(), expected, "{client}");
    }
    slow.abort();
}

#[test]
fn invalid_settings_are_refused() {
    for settings in [
        json!({ "tls_min_version": "1.1" }),
        json!({ "trusted_proxies": ["proxy.example"] }),
        json!({ "url": "http://cti.cert.example" }),
        json!({ "url": "https://cti.cert.example/hub" }),
    ] {
        assert!(serde_json::from_value::<GatewayConfig>(settings.clone()).is_err(), "{settings}");
    }
}
