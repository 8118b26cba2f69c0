//! How the console mounts the pages of a feature.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::routing::any;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_gateway::{HubFeature, NavEntry, NavGroup};
use cresset_ui::fixture::{Browser, account};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::{Console, ConsoleConfig, fixture};

const ENTRY: NavEntry = NavEntry::new(NavGroup::Hub, 25, "Example", "/example", "info");

/// A feature whose handler does no access checks of its own.
struct Example;

impl HubFeature for Example {
    fn pages(self: Arc<Self>) -> Router {
        Router::new().route(ENTRY.path, any(async || "example content"))
    }

    fn navigation(&self) -> &[NavEntry] {
        &[ENTRY]
    }

    fn styles(&self) -> &'static str {
        ".example {}"
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(stop.cancelled_owned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_a_feature_is_closed_by_default_and_joins_the_layout() {
    let hub = TestGateway::start().await;
    let mut services = fixture::services(&hub.context);
    services.features.push(Arc::new(Example));
    let router = Console::new(&hub.context, &ConsoleConfig::default(), services).unwrap().build_router();
    let browser = |kind| Browser::signed_in(router.clone(), &hub.context, &account(&hub, kind, &[]));

    for outsider in [Browser::new(router.clone()), browser(AccountKind::Constituent)] {
        assert_eq!(outsider.get(ENTRY.path).await.header("location"), "/signin?next=%2Fexample");
    }
    let refused = browser(AccountKind::Auditor).get(ENTRY.path).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);
    assert!(!refused.text().contains("href=\"/example\""));
    let analyst = browser(AccountKind::Person);
    let without_origin = Request::post(ENTRY.path).body(Body::empty()).unwrap();
    assert_eq!(analyst.send(without_origin).await.status, StatusCode::FORBIDDEN);

    let page = analyst.get(ENTRY.path).await;
    assert_eq!(page.text(), "example content");
    assert_eq!(page.header("cache-control"), "no-store");
    assert!(page.header("content-security-policy").starts_with("default-src 'none';"));
    let inbox = analyst.get("/inbox").await.text();
    let paths = ["/", "/inbox", "/search", "/alerts", "/cases", "/release", "/report", "/health"];
    assert!(paths.map(|path| inbox.find(&format!("<li><a href=\"{path}\"")).unwrap()).is_sorted());
    assert_eq!(inbox.split_once("</nav>").unwrap().0.matches("<li>").count(), paths.len());

    // A feature's page is a tab of its menu entry.
    let accounts = Browser::signed_in(
        router.clone(),
        &hub.context,
        &account(&hub, AccountKind::Person, &[TestPermission::Publishes]),
    );
    let accounts = accounts.get("/accounts").await.text();
    assert!(
        accounts.contains(r#"<a href="/example">Example</a><a href="/accounts" aria-current="page">"#),
        "{accounts}"
    );
    assert!(accounts.contains(r#"<li><a href="/health" aria-current="page">"#) && !inbox.contains("/example"));
    assert!(analyst.get("/assets/console.css").await.text().ends_with(".example {}"));
}
