//! The pages of cases and notes, and the look-up of what an answer says.

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_alerts::cases::{CaseForm, NoteForm, PublishDraft};
use cresset_alerts::{AlertAuthor, AlertService, MessageForm};
use cresset_analysis::lookup::{LookupRequest, look_up_values};
use cresset_analysis::profile::{ProfileRequest, build_profile};
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_ui::fixture::{Browser, account};

use crate::fixture;

fn browser(hub: &TestGateway, rights: &[TestPermission]) -> Browser {
    Browser::signed_in(
        fixture::console(&hub.context).build_router(),
        &hub.context,
        &account(hub, AccountKind::Person, rights),
    )
}

async fn publish(hub: &TestGateway, draft: PublishDraft) -> String {
    hub.publish_with(draft.document, draft.query).await.unwrap().objects.remove(0).uuid
}

#[tokio::test(flavor = "multi_thread")]
async fn a_red_addition_opens_on_request_and_is_absent_for_others() {
    let hub = TestGateway::start().await;
    let alerts = AlertService::new(&hub.context);
    let form =
        CaseForm { title: "A <heron>".into(), label: "green".into(), to: vec!["LU".into()], ..CaseForm::default() };
    let case = publish(&hub, alerts.draft_case(&form).unwrap()).await;
    let path = format!("/cases/{case}");
    let analyst = browser(&hub, &[]);
    let before = analyst.get(&path).await.text();
    assert!(before.contains("A &#60;heron&#62;"));
    assert_eq!(analyst.get(&format!("/objects/{case}")).await.header("location"), path);

    let note = NoteForm { about: case, text: "The source".into(), label: "red".into(), ..NoteForm::default() };
    publish(&hub, alerts.draft_note(&alerts.reader(&AlertAuthor::operator()), &note).unwrap()).await;
    for page in [analyst.get(&path).await, analyst.post(&path, &[]).await] {
        assert!(page.text().contains("Nothing has been added") && !page.text().contains("TLP:RED"));
    }
    let cleared = browser(&hub, &[TestPermission::Cleared]);
    let reads = || hub.context.access.read_access_log(0, 1_000).unwrap().len();
    let logged = reads();
    let closed = cleared.get(&path).await.text();
    assert!(closed.contains("Open TLP:RED") && !closed.contains("The source"));
    assert_eq!((cleared.get("/cases").await.status, reads()), (StatusCode::OK, logged));
    assert!(cleared.post(&path, &[]).await.text().contains("The source"));
    assert_eq!(reads(), logged + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_known_from_an_answer_but_not_from_a_request() {
    let hub = TestGateway::start().await;
    let by = AlertAuthor::operator();
    let alerts = Arc::new(AlertService::new(&hub.context));
    let send = async |kind: &str, about: String, text: &str| {
        let form = MessageForm {
            kind: kind.into(),
            about,
            text: text.into(),
            label: "clear".into(),
            ..MessageForm::default()
        };
        alerts.send_message(&by, form).await.unwrap().id
    };
    let request = send("request", String::new(), "Who knows lure.bad.example?").await;
    send("answer", request, "It talks to relay.bad.example as well.").await;
    let reader = alerts.reader(&by);
    for (value, objects) in [("relay.bad.example", 1), ("lure.bad.example", 0)] {
        let list = LookupRequest { values: vec![value.into()], ..LookupRequest::default() };
        let one = ProfileRequest { value: Some(value.into()), ..ProfileRequest::default() };
        assert_eq!(look_up_values(&hub.context, &reader, &list).unwrap().values[0].objects, objects, "{value}");
        assert_eq!(build_profile(&hub.context, &reader, &one).unwrap().objects.len(), objects, "{value}");
    }
}
