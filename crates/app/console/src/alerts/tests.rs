//! The alert forms and the stream of notices, without a browser.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_protocol::ids::UnixSeconds;
use cresset_ui::fixture::{Browser, account, read_redirected_id};
use futures::StreamExt;

use crate::fixture;

fn browser(hub: &TestGateway, rights: &[TestPermission]) -> Browser {
    let console = fixture::console(&hub.context);
    Browser::signed_in(console.build_router(), &hub.context, &account(hub, AccountKind::Person, rights))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_faulty_form_names_its_field_and_keeps_what_was_typed() {
    let hub = TestGateway::start().await;
    let form = [("title", "A <wiper>"), ("severity", "high"), ("sectors", "energy"), ("description", "Two\r\nlines")];
    let reply = browser(&hub, &[TestPermission::Publishes]).post("/alerts/new", &form).await;
    assert_eq!(reply.status, StatusCode::UNPROCESSABLE_ENTITY);
    for kept in [r##"href="#label""##, r#"value="A &#60;wiper&#62;""#, r#"value="energy" checked"#, "Two\r\nlines"] {
        assert!(reply.text().contains(kept), "{kept}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_red_alert_is_opened_on_request_and_absent_for_others() {
    let hub = TestGateway::start().await;
    let cleared = browser(&hub, &[TestPermission::Publishes, TestPermission::Cleared]);
    let other = browser(&hub, &[]);
    let form = [("once", "1"), ("title", "Named victim"), ("severity", "high"), ("label", "red"), ("to", "LU")];
    let (sent, double_click) = tokio::join!(cleared.post("/alerts/new", &form), cleared.post("/alerts/new", &form));
    assert_eq!(sent.header("location"), double_click.header("location"));
    let page = cleared.get(sent.header("location")).await.text();
    assert!(page.contains("Queued for LU, which is not connected"), "{page}");
    let id = &read_redirected_id(&sent);
    let path = format!("/alerts/{id}");
    assert_eq!(cleared.get("/alerts").await.text().matches(&path).count(), 1);
    for closed in ["/alerts", "/inbox", &path, &format!("{path}/update")] {
        let reply = cleared.get(closed).await;
        assert!(reply.status == StatusCode::OK && !reply.text().contains("Named victim"), "{closed}");
    }
    assert!(cleared.post(&path, &[]).await.text().contains("Named victim"));
    assert_eq!(other.post(&path, &[]).await.status, StatusCode::NOT_FOUND);
    assert!(!other.get("/alerts?show=all").await.text().contains(id));
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_stream_ends_with_its_account() {
        let hub = TestGateway::start().await;
        let browser = browser(&hub, &[]);
        let response = browser.open(Request::get("/events").body(Body::empty()).unwrap()).await;
        let mut events = response.into_body().into_data_stream();
        let first = events.next().await.unwrap().unwrap();
        assert!(String::from_utf8_lossy(&first).contains(r#"{"new":0,"overdue":0,"away":0,"text":""}"#));
        for account in hub.context.accounts.snapshot().all() {
            hub.context
                .accounts
                .update_account(&account.id, |account| account.disabled = Some(UnixSeconds(1)))
                .unwrap();
        }
        while let Some(event) = events.next().await {
            assert!(event.unwrap().starts_with(b":"), "only keep-alive comments may follow");
        }
    }
}
