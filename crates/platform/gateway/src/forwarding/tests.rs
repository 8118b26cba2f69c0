use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::{Extension, Router};
use axum_server::Handle;
use axum_server::tls::TlsInfo;
use cresset_hub::activity::{Activity, RecordIndex, Subject};
use cresset_hub::startup::fixture::TestHub;
use cresset_hub::state::clock::system_clock;
use tower::ServiceExt;
use utoipa::openapi::path::Operation;
use utoipa::openapi::{HttpMethod, OpenApi};

use super::*;
use crate::RouteScopes;
use crate::config::GatewayConfig;
use crate::fixture::TestGateway;
use crate::listener::Listener;
use crate::outbound::pinned_tls_config;

const READS: [&str; 4] = ["/either", "/plain", "/recorded", "/red"];

#[derive(Default)]
struct TestView {
    is_behind: AtomicBool,
    lacks_restrictions: AtomicBool,
    refused: AtomicU64,
    caught_up: AtomicU64,
}

impl ReadOnlyDatabaseView for TestView {
    fn is_current(&self) -> bool {
        !self.is_behind.load(Ordering::SeqCst)
    }

    fn has_latest_restrictions(&self) -> bool {
        !self.lacks_restrictions.load(Ordering::SeqCst)
    }

    fn refused_write_count(&self) -> u64 {
        self.refused.load(Ordering::SeqCst)
    }

    fn catch_up(&self) {
        self.caught_up.fetch_add(1, Ordering::SeqCst);
    }
}

/// A writer that names the client's certificate in each response, and a gateway process in front of it.
struct Pair {
    view: Arc<TestView>,
    gateway: Router,
    direct: reqwest::RequestBuilder,
    handle: Handle<SocketAddr>,
    serving: tokio::task::JoinHandle<std::io::Result<()>>,
    _hub: TestGateway,
}

impl Pair {
    async fn start() -> Self {
        let hub = TestGateway::start().await;
        let storage = hub.context.storage.clone();

        let config = GatewayConfig { listen: Some(([127, 0, 0, 1], 0).into()), ..GatewayConfig::default() };
        let listener = Listener::open(&config, hub.directory(), "at.example", system_clock()()).unwrap().unwrap();
        let writer = Router::new().fallback(|tls: Option<Extension<Arc<TlsInfo>>>, body: String| async move {
            format!("writer {:?} {body}", tls.map(|tls| tls.peer_certificates.clone()).unwrap_or_default())
        });
        let listener = announce_and_accept_forwarding(
            &storage,
            hub.context.hub.activity().clone(),
            "national",
            "127.0.0.1",
            listener,
        )
        .unwrap();
        let direct = reqwest::Client::builder()
            .use_preconfigured_tls(pinned_tls_config(&listener.certificate).unwrap())
            .no_proxy();
        let direct = direct.build().unwrap().post(format!("https://{}/plain", listener.address()));
        let handle = Handle::new();
        let serving = cresset_tasks::spawn(listener.serve(writer, handle.clone()));

        let view = Arc::new(TestView::default());
        let writing = |status: StatusCode| {
            let view = view.clone();
            get(move || {
                view.refused.fetch_add(1, Ordering::SeqCst);
                std::future::ready((status, "gateway"))
            })
        };
        let routes = Router::new()
            .route("/plain", get(async || "gateway").post(async || "gateway"))
            .route("/either", get(async |_: Extension<super::ReadOnlyProcess>| StatusCode::MISDIRECTED_REQUEST))
            .route("/recorded", writing(StatusCode::OK))
            .route("/red", writing(StatusCode::INTERNAL_SERVER_ERROR));
        let mut description = OpenApi::default();
        for path in READS {
            description.paths.add_path_operation(path, vec![HttpMethod::Get], Operation::new());
        }
        let client = WriterClient::new(&storage, "national");
        let gateway =
            add_write_forwarding_layer(routes, RouteScopes::from_openapi(&description), &[], view.clone(), client);
        Self { view, gateway, direct, handle, serving, _hub: hub }
    }
}

async fn call(routes: &Router, request: Request) -> (u16, String) {
    let response = routes.clone().oneshot(request).await.unwrap();
    let status = response.status().as_u16();
    (status, String::from_utf8(to_bytes(response.into_body(), 4_096).await.unwrap().into()).unwrap())
}

fn request(method: &str, path: &str) -> Request {
    Request::builder().method(method).uri(path).body(Body::from("body")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_writes_goes_to_the_writer_and_other_reads_outlive_it() {
    let Pair { view, gateway, handle, serving, _hub, .. } = Pair::start().await;
    let here = (200, "gateway".to_owned());
    let there = (200, "writer [] body".to_owned());
    assert_eq!(call(&gateway, request("GET", "/plain")).await, here);
    assert_eq!(call(&gateway, request("GET", "/recorded")).await, there);
    assert_eq!(call(&gateway, request("GET", "/red")).await, there);
    assert_eq!(call(&gateway, request("POST", "/plain")).await, there);
    assert_eq!(view.caught_up.load(Ordering::SeqCst), 1);
    assert_eq!(call(&gateway, request("GET", "/either")).await, there);
    assert_eq!(call(&gateway, request("GET", "/attachments")).await, there);
    assert_eq!(call(&gateway, request("PATCH", "/attachments/uploads/1")).await, there);

    view.lacks_restrictions.store(true, Ordering::SeqCst);
    assert_eq!(call(&gateway, request("GET", "/plain")).await, there);
    view.lacks_restrictions.store(false, Ordering::SeqCst);

    handle.shutdown();
    serving.await.unwrap().unwrap();
    while handle.connection_count() > 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(call(&gateway, request("GET", "/plain")).await, here);
    assert_eq!(call(&gateway, request("GET", "/recorded")).await, here);
    assert!(matches!(call(&gateway, request("GET", "/red")).await.0, 502 | 503));
    assert!(matches!(call(&gateway, request("POST", "/plain")).await.0, 502 | 503));

    view.is_behind.store(true, Ordering::SeqCst);
    assert_eq!(call(&gateway, request("GET", "/plain")).await.0, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_gateway_process_can_state_a_client_certificate() {
    let pair = Pair::start().await;
    let mut shown = request("POST", "/plain");
    let mut tls = TlsInfo::default();
    tls.peer_certificates.push(vec![7]);
    shown.extensions_mut().insert(Arc::new(tls));
    assert_eq!(call(&pair.gateway, shown).await.1, "writer [[7]] body");
    let mut claimed = request("POST", "/plain");
    let mut headers = HeaderMap::new();
    headers.insert("cresset-client-certificate", "Bw==".parse().unwrap());
    headers.insert("cresset-gateway-secret", "guess".parse().unwrap());
    claimed.headers_mut().extend(headers.clone());
    assert_eq!(call(&pair.gateway, claimed).await.1, "writer [] body");
    assert_eq!(pair.direct.headers(headers).send().await.unwrap().text().await.unwrap(), "writer [] ");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_gateway_process_can_hand_over_activity_records() {
    let Pair { gateway, _hub: hub, .. } = Pair::start().await;
    let mut claimed = request("POST", "/plain");
    claimed.headers_mut().insert("cresset-activity", "guess".parse().unwrap());
    assert_eq!(call(&gateway, claimed).await.1, "writer [] body");

    // Only the record outlives this hub, so that it cannot write, like that of a gateway process.
    let other = TestHub::start(|_| ()).await;
    let remote = other.services.log.activity.clone();
    let _restarted = other.restart().await;
    let user = Subject::User(7);
    for _ in 0..3 {
        remote.record(user.into(), Activity::Use { is_refused: false });
    }

    let forwarder = super::ActivityForwarder::default();
    forwarder.attach(remote.clone(), WriterClient::new(&hub.context.storage, "not announced"));
    assert!(!forwarder.send_pending().await);
    forwarder.attach(remote, WriterClient::new(&hub.context.storage, "national"));
    assert!(forwarder.send_pending().await);

    let records = hub.context.hub.activity().list_newest(RecordIndex::Subject(user), 10).unwrap();
    assert_eq!(records.iter().map(|record| record.times).sum::<u64>(), 3);
}
