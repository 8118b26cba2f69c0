//! Notices about joint cases.

use cresset_alerts::cases::{CaseForm, NoteForm, PublishDraft};
use cresset_hub::access::DefaultPap;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::startup::fixture::replicate;
use cresset_interop::Formats;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn another_hubs_case_and_its_additions_are_reported_once_and_within_the_ceiling() {
    let hub = TestGateway::start().await;
    let estonia = hub.hub.start_peer("EE", Formats::default()).await;
    let theirs = AlertService::new(&GatewayContext::new(&estonia, hub.context.accounts.clone(), DefaultPap::default()));
    let send = async |PublishDraft { document, query }| {
        let query = PublishQuery { hold_s: Some(0), ..query };
        let published = estonia.publisher.publish(Some(1_000), document, query).await.unwrap().objects.remove(0);
        cresset_tasks::block_in_place(|| replicate(&estonia, &hub.hub.services));
        published.uuid
    };
    let open = |title: &str, label: &str| {
        let form = CaseForm { title: title.into(), label: label.into(), to: vec!["AT".into()], ..CaseForm::default() };
        theirs.draft_case(&form).unwrap()
    };

    send(open("Before the channel", "green")).await;
    hub.hub.pass(2);
    let receiver = Receiver::start();
    let running = Running::start(&hub.context, &receiver.channel("chat", "subscribe = ['cases']\nceiling = 'green'"));
    let case = send(open("Heron", "green")).await;
    let first = receiver.accepted(1).await.remove(0);
    assert!(text(&first).contains("Heron") && text(&first).contains("Estonia has opened"), "{first}");

    let note = NoteForm { about: case.clone(), text: "Seen here too".into(), ..NoteForm::default() };
    send(theirs.draft_note(&theirs.reader(&AlertAuthor::operator()), &note).unwrap()).await;
    let second = receiver.accepted(2).await.remove(1);
    assert!(text(&second).contains("Estonia has added") && text(&second).contains(&case), "{second}");

    send(open("Named victim", "amber")).await;
    let bodies = receiver.accepted(3).await;
    assert!(text(&bodies[2]).contains("does not carry") && !bodies[2].to_string().contains("Named victim"));
    assert_eq!(bodies.len(), 3);
    running.stop().await;
}
