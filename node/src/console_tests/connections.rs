//! What the console shows while a connector fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::http::{StatusCode, Uri};
use cresset_csaf::{CsafGateway, ProviderConfig, SourceConfig};
use cresset_gateway::HubFeature;
use cresset_gateway::outbound::fixture::TestServer;
use cresset_transfer::TransferService;
use cresset_ui::{ConsoleSite, Layout, fixture};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::browser::{Bench, Browser};

/// A CSAF provider without advisories, which answers 503 until it is up.
fn provider(is_up: Arc<AtomicBool>) -> TestServer {
    TestServer::start(Router::new().fallback(move |uri: Uri| {
        let status = if is_up.load(Ordering::SeqCst) { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let body = if uri.path().ends_with(".json") { r#"{"distributions":[{"directory_url":"."}]}"# } else { "" };
        std::future::ready((status, body))
    }))
}

/// The page of connections, once it shows this state.
async fn page_with(browser: &Browser, state: &str) -> String {
    let label = format!(">{state}</span>");
    let mut page = String::new();
    for _ in 0..1_200 {
        page = browser.get("/connections").await.text();
        if page.contains(&label) {
            return page;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("no connection is {state}: {page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_connector_shows_with_cause_and_remedy_until_it_works() {
    let bench = Bench::start().await;
    let is_up = Arc::new(AtomicBool::new(false));
    let server = provider(is_up.clone());
    let person = bench.person(&[]).await;
    let settings = json!({
        "name": "vendor", "url": server.url(), "networks": ["127.0.0.0/8"], "ca": server.egress().ca, "allow_unsigned": true,
    });
    let mut source: SourceConfig = serde_json::from_value(settings).unwrap();
    source.every = 1;
    let gateway: Arc<dyn HubFeature> =
        Arc::new(CsafGateway::new(&bench.context, ProviderConfig::default(), vec![source]));
    bench.hub.node.control.status.targets.register(&gateway);
    page_with(&person, "Not used yet").await;

    let stop = CancellationToken::new();
    let running = cresset_tasks::spawn(gateway.clone().run_background_work(stop.clone()));
    let pages = [page_with(&person, "Failing").await, person.get("/health").await.text()];
    assert!(pages[0].contains("vendor<small>CSAF, pull</small>"), "{}", pages[0]);
    for page in pages {
        assert!(page.contains("returned status 503") && page.contains("the hub retries and loses nothing"), "{page}");
    }

    assert!(!person.get("/inbox").await.text().contains("Failing connections"));
    bench.hub.pass(300);
    let inbox = person.get("/inbox").await.text();
    assert!(inbox.contains("The connection vendor (csaf) fails") && inbox.contains("returned status 503"), "{inbox}");
    assert_eq!(person.get("/inbox/connection-csaf-vendor").await.status, StatusCode::OK);

    is_up.store(true, Ordering::SeqCst);
    let working = page_with(&person, "Working").await;
    for page in [working, person.get("/health").await.text(), person.get("/inbox").await.text()] {
        assert!(!page.contains("status 503"), "{page}");
    }
    stop.cancel();
    running.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_without_its_partner_shows_with_the_cause() {
    let bench = Bench::start().await;
    let person = bench.person(&[]).await;
    let node = &bench.hub.node;
    let section = serde_json::from_value(json!({ "partner": "north", "directory": "/nowhere" })).unwrap();
    let transfers = Arc::new(TransferService::new(&bench.context, &node.services, &[], &[section]));
    let site = Arc::new(ConsoleSite::new(&bench.context, None, Layout::default()));
    let pages = cresset_ui::build_session_protected_router(&site, transfers.clone().pages(), Router::new());
    node.control.status.targets.register(&(transfers.clone() as Arc<dyn HubFeature>));

    let stop = CancellationToken::new();
    let running = cresset_tasks::spawn(transfers.run_background_work(stop.clone()));
    assert!(page_with(&person, "Failing").await.contains("north<small>Transfer, pull</small>"));
    let page = fixture::Browser::signed_in(pages, &bench.context, &person.account).get("/transfers").await.text();
    assert!(page.contains("north<small>Incoming</small>") && page.contains("no partner <code>north</code>"), "{page}");
    stop.cancel();
    running.await.unwrap();
}
