//! Repeated presses, stale forms and refusals, on the pages where they would do most harm.

use std::time::Duration;

use axum::http::StatusCode;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestPermission::{Cleared, Publishes};
use cresset_gateway::fixture::{TestGateway, TestResponse};
use cresset_ui::fixture::{Browser, account, read_redirected_id};

use crate::fixture;

fn sign_in_two_operators(hub: &TestGateway) -> [Browser; 2] {
    let router = fixture::console(&hub.context).build_router();
    let person = || account(hub, AccountKind::Person, &[Publishes, Cleared]);
    [person(), person()].map(|person| Browser::signed_in(router.clone(), &hub.context, &person))
}

async fn send_alert(browser: &Browser, label: &str) -> String {
    let form =
        [("title", "Wiper"), ("description", "Wrong text"), ("severity", "high"), ("label", label), ("to", "LU")];
    read_redirected_id(&browser.post("/alerts/new", &form).await)
}

fn read_key(response: &TestResponse) -> String {
    response.text().split_once(r#"<pre id="key">"#).unwrap().1.split('<').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_shows_the_same_key_and_only_to_its_session() {
    let hub = TestGateway::start().await;
    let [anna, ben] = sign_in_two_operators(&hub);
    let page = anna.get("/accounts/new").await.text();
    let form = [("name", "grid"), ("organisation", "Grid")];
    let add = || anna.press(&page, "/accounts/new", &form);
    let (first, second) = tokio::join!(add(), add());
    assert_eq!([read_key(&second), read_key(&add().await)], [read_key(&first), read_key(&first)]);
    assert!(ben.press(&page, "/accounts/new", &form).await.text().contains("of this name already"));

    let find = || hub.context.accounts.snapshot().all().find(|account| account.name == "grid").unwrap().clone();
    let path = format!("/accounts/{}", find().id);
    let renew = async |once: &str| read_key(&anna.post(&path, &[("action", "key"), ("once", once)]).await);
    let renewed = renew("1").await;
    assert_eq!((renew("1").await, find().keys.len()), (renewed.clone(), 2));
    assert_ne!(renew("2").await, renewed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_press_that_the_browser_abandons_still_counts_once() {
    let hub = TestGateway::start().await;
    let [anna, _] = sign_in_two_operators(&hub);
    let item = format!("/inbox/alert-{}", send_alert(&anna, "green").await);

    // Some of the presses end before the form is read, and some while its handler runs.
    for round in 0..20 {
        let text = format!("Note {round}.");
        let form = [("action", "note"), ("note", &text), ("once", &text)];
        drop(tokio::time::timeout(Duration::from_micros(round * 200), anna.post(&item, &form)).await);
        assert_eq!(anna.post(&item, &form).await.status, StatusCode::SEE_OTHER);
        assert_eq!(anna.get(&item).await.text().matches(&text).count(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_opening_of_red_is_logged_again() {
    let hub = TestGateway::start().await;
    let [anna, _] = sign_in_two_operators(&hub);
    let item = format!("/inbox/alert-{}", send_alert(&anna, "red").await);
    anna.post(&item, &[("action", "note"), ("note", "The plant")]).await;

    let count_records = || hub.context.access.read_access_log(0, 1_000).unwrap().len();
    for _reload in 0..2 {
        let before = count_records();
        assert!(anna.post(&item, &[("open", "yes"), ("once", "1")]).await.text().contains("The plant"));
        assert!(count_records() > before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_update_does_not_send_the_wrong_text_again() {
    let hub = TestGateway::start().await;
    let [anna, ben] = sign_in_two_operators(&hub);
    let alert = format!("/alerts/{}", send_alert(&anna, "green").await);
    let (update, clear) = (format!("{alert}/update"), format!("{alert}/clear"));
    let opened = ben.get(&update).await.text();
    anna.post(&update, &[("description", "Right text")]).await;

    let form = |description| [("title", "Wiper"), ("severity", "high"), ("description", description), ("note", "Mine")];
    let stale = ben.press(&opened, &update, &form("Wrong text")).await;
    assert_eq!(stale.status, StatusCode::UNPROCESSABLE_ENTITY);
    for expected in ["since you opened it: description, version.", "Right text</textarea>", "Mine</textarea>"] {
        assert!(stale.text().contains(expected), "{expected}: {}", stale.text());
    }
    let early = ben.press(&opened, &clear, &[("reason", "It is over")]).await;
    assert!(early.status == StatusCode::UNPROCESSABLE_ENTITY && early.text().contains("It is over</textarea>"));

    assert_eq!(ben.press(&stale.text(), &update, &form("Right text")).await.status, StatusCode::SEE_OTHER);
    let page = anna.get(&alert).await.text();
    assert!(page.contains("Right text") && page.contains("Mine") && !page.contains("Wrong text"));

    let opened = ben.get(&update).await.text();
    for _double_click in 0..2 {
        assert_eq!(ben.press(&opened, &clear, &[("reason", "It is over")]).await.status, StatusCode::SEE_OTHER);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn take_keeps_a_typed_note_and_does_not_overwrite_an_owner() {
    let hub = TestGateway::start().await;
    let [anna, ben] = sign_in_two_operators(&hub);
    let item = format!("/inbox/alert-{}", send_alert(&anna, "green").await);
    let opened = ben.get(&item).await.text();
    anna.post(&item, &[("action", "take"), ("note", "Anna calls them")]).await;

    let take = [("action", "take"), ("note", "Ben calls them")];
    let stale = ben.press(&opened, &item, &take).await.text();
    for expected in ["since you opened it: owner.", "Anna calls them</p>", "Ben calls them</textarea>", "Take over"] {
        assert!(stale.contains(expected), "{expected}: {stale}");
    }
    assert_eq!(ben.press(&stale, &item, &take).await.status, StatusCode::SEE_OTHER);
    assert!(anna.get(&item).await.text().contains("Take over"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_page_shows_what_was_typed() {
    let hub = TestGateway::start().await;
    let [anna, _] = sign_in_two_operators(&hub);
    let form = [("action", "note"), ("typed", "note"), ("note", "They <called> back"), ("back", "unshown")];
    let gone = anna.post("/inbox/alert-5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", &form).await;
    assert_eq!(gone.status, StatusCode::NOT_FOUND);
    assert!(gone.text().contains("They &#60;called&#62; back") && !gone.text().contains("unshown"));
}
