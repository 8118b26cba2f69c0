//! Signing in, roles, and the guards around forms.

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use cresset_control::console::LinkRequest;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission, TestResponse};
use cresset_protocol::ids::UnixSeconds;
use cresset_ui::fixture::{Browser, account};

use super::{encode_client_credentials, sanitise_return_path};
use crate::{Console, ConsoleConfig, fixture};

fn console(hub: &TestGateway) -> (Console, Router) {
    let config = ConsoleConfig { listen: Some(([127, 0, 0, 1], 1).into()), ..ConsoleConfig::default() };
    let console = Console::new(&hub.context, &config, fixture::services(&hub.context)).unwrap();
    let router = console.build_router();
    (console, router)
}

fn session_cookie(reply: &TestResponse) -> String {
    let cookie = reply.header("set-cookie");
    assert!(cookie.starts_with("__Host-") && cookie.ends_with("; Path=/; Secure; HttpOnly; SameSite=Lax"), "{cookie}");
    cookie.split(';').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_signs_in_once_and_survives_a_preview() {
    let hub = TestGateway::start().await;
    let (console, router) = console(&hub);
    hub.account(AccountKind::Organisation, &[]);
    assert!(
        console.issue_sign_in_link(1_001, &LinkRequest::default()).unwrap_err().hint.unwrap().contains("--kind person")
    );
    account(&hub, AccountKind::Person, &[]);
    let url = console.issue_sign_in_link(1_001, &LinkRequest::default()).unwrap().url;
    let path = url.strip_prefix("http://127.0.0.1:1").unwrap();
    let code = url.split_once('=').unwrap().1;
    assert!(hub.files_containing(code).is_empty());

    let mut browser = Browser::new(router);
    assert_eq!(browser.get("/alerts?show=all").await.header("location"), "/signin?next=%2Falerts%3Fshow%3Dall");
    for _ in 0..2 {
        let preview = browser.get(path).await;
        assert!(preview.status.is_success() && !preview.headers.contains_key("set-cookie"));
    }
    browser.cookie = session_cookie(&browser.post("/signin/link", &[("code", code)]).await);
    let page = browser.get("/alerts").await;
    assert_eq!((page.status, page.header("cache-control")), (StatusCode::OK, "no-store"));
    assert!(page.header("content-security-policy").starts_with("default-src 'none'; script-src 'self';"));
    assert_eq!(browser.post("/signin/link", &[("code", code)]).await.status, StatusCode::FORBIDDEN);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_at_sign_out_and_with_its_account() {
    let hub = TestGateway::start().await;
    let (_, router) = console(&hub);
    let id = account(&hub, AccountKind::Person, &[]);
    let [leaving, staying] = [(); 2].map(|()| Browser::signed_in(router.clone(), &hub.context, &id));
    leaving.post("/signout", &[]).await;
    assert_eq!(leaving.get("/alerts").await.status, StatusCode::SEE_OTHER);
    assert_eq!(staying.get("/alerts").await.status, StatusCode::OK);
    for disabled in [Some(UnixSeconds(1)), None] {
        hub.context.accounts.update_account(&id, |account| account.disabled = disabled).unwrap();
        assert_eq!(staying.get("/alerts").await.status, StatusCode::SEE_OTHER);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_limit_pages_and_actions() {
    let hub = TestGateway::start().await;
    let (_, router) = console(&hub);
    let browser = |kind, rights: &[TestPermission]| {
        Browser::signed_in(router.clone(), &hub.context, &account(&hub, kind, rights))
    };
    let auditor = browser(AccountKind::Auditor, &[]);
    let analyst = browser(AccountKind::Person, &[]);
    assert_eq!(auditor.get("/").await.header("location"), "/log");
    for path in ["/alerts", "/inbox", "/events", "/search", "/logs"] {
        assert_eq!(auditor.get(path).await.status, StatusCode::FORBIDDEN, "{path}");
    }
    let alert = [("title", "Test"), ("severity", "low"), ("label", "green")];
    assert_eq!(analyst.post("/alerts/new", &alert).await.status, StatusCode::FORBIDDEN);
    assert_eq!(browser(AccountKind::Constituent, &[]).get("/alerts").await.status, StatusCode::SEE_OTHER);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_needs_its_token_and_our_origin() {
    let hub = TestGateway::start().await;
    let browser = Browser::signed_in(console(&hub).1, &hub.context, &account(&hub, AccountKind::Person, &[]));
    let own = browser.token.as_str();
    for (origin, token) in
        [(Some("https://other.example"), own), (Some("null"), own), (None, own), (Some("https://hub.example"), "x")]
    {
        let request = origin
            .into_iter()
            .fold(Request::post("/signout"), |request, origin| request.header(header::ORIGIN, origin));
        let reply = browser.send(request.body(Body::from(format!("token={token}"))).unwrap()).await;
        assert_eq!(reply.status, StatusCode::FORBIDDEN, "{origin:?}");
    }
    assert_eq!(browser.get("/alerts").await.status, StatusCode::OK);
}

#[test]
fn signing_in_leads_to_no_other_site() {
    assert_eq!(sanitise_return_path("/alerts?show=all"), "/alerts?show=all");
    for next in ["", "https://other.example", "//other.example", "/\\other.example", "/\t/other.example"] {
        assert_eq!(sanitise_return_path(next), "/");
    }
}

#[test]
fn the_client_is_named_in_one_place() {
    assert_eq!(encode_client_credentials("a", Some("b/"), false), (Some("Basic YTpiJTJG".to_owned()), vec![]));
    let form = vec![("client_id", "a"), ("client_secret", "b/")];
    assert_eq!(encode_client_credentials("a", Some("b/"), true), (None, form));
    assert_eq!(encode_client_credentials("a", None, false), (None, vec![("client_id", "a")]));
}
