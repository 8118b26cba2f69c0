//! Tests the lifecycle of an alert, from sending to the all-clear.

use std::time::Duration;

use cresset_gateway::HubFeature;
use cresset_hub::access::Query;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::startup::breach_fixture::{impose_quarantine, lift_quarantine};
use cresset_hub::subject::SubjectEraseRequest;
use cresset_hub::withdrawal::{LocalWithdrawalRequest, parse_class};
use cresset_interop::alert::MESSAGE_MEDIA_TYPE;
use cresset_protocol::membership::contacts::{Contact, ContactCard};
use tokio_util::sync::CancellationToken;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_is_received_acknowledged_escalated_and_cleared() {
    let net = Net::start().await;
    let phones = vec!["+35212345678".into()];
    let hours = "24/7".into();
    let desk =
        Contact { role: "duty-officer".into(), name: "Desk".into(), phones, emails: vec![], hours, languages: vec![] };
    let log = &net.gateway.hub.services.log;
    let now = net.at.hub.now();
    log.store()
        .put_contacts(&net.lu.hub.id(), now, now, &ContactCard { confirmed: now, contacts: vec![desk] }.to_bytes())
        .unwrap();
    let alert = net.at.alert(form("green", &[])).await;
    net.sync();
    assert_eq!(net.ee.listed()[0].alert.as_ref().unwrap().title, "Wiper in energy grids");
    net.lu.settle();
    for _ in 0..2 {
        assert_eq!(net.ee.acknowledge(&operator(), alert).await.unwrap().acknowledged, Some(now.0));
    }
    net.sync();
    let receipts = || -> Vec<_> {
        let receipts = net.at.shown(&alert).receipts.into_iter();
        receipts.map(|it| (it.received.is_some(), it.acknowledged.is_some(), it.overdue)).collect()
    };
    assert_eq!(receipts(), [(true, true, false), (true, false, false)]);
    // LU holds its own receipt, and has not learnt of EE's acknowledgement.
    let query = Query { format: Some(MESSAGE_MEDIA_TYPE.to_owned()), ..Query::default() };
    assert_eq!(
        [&net.at, &net.ee, &net.lu].map(|hub| hub.reader(&operator()).scan_candidates(&query).count()),
        [2, 1, 1]
    );
    assert!(net.at.escalated().is_empty());

    net.gateway.hub.pass(3_600);
    let missing = net.at.escalated().remove(0).missing;
    assert_eq!((missing.len(), missing[0].contacts[0].phones[0].as_str()), (1, "+35212345678"));
    assert_eq!((net.ee.escalated().len(), net.lu.escalated().len()), (0, 1));
    net.at.settle();

    // A new deadline requires new acknowledgements from all recipients.
    let update = UpdateForm { severity: "critical".into(), acknowledge_by: "5m".into(), ..UpdateForm::default() };
    assert_eq!(net.at.send_update(&operator(), alert, update.clone()).await.unwrap().version, 2);
    net.sync();
    assert_eq!(receipts(), [(true, false, false); 2]);
    assert_eq!((net.ee.listed()[0].acknowledged, net.ee.listed()[0].version), (None, 2));
    assert!(net.ee.send_update(&operator(), alert, update.clone()).await.is_err(), "only the sender updates");

    net.at.send_all_clear(&operator(), alert, "Contained".into()).await.unwrap();
    net.gateway.hub.pass(600);
    net.sync();
    assert!(net.lu.listed()[0].cleared && net.lu.escalated().is_empty() && net.at.escalated().is_empty());
    assert!(
        net.at
            .list(&net.at.reader(&operator()), &AlertFilter { open: true, ..AlertFilter::default() })
            .unwrap()
            .is_empty()
    );
    assert!(net.at.send_update(&operator(), alert, update).await.is_err());

    // A restart finds everything again, and logs nothing twice.
    let restarted = Hub { alerts: Arc::new(AlertService::new(&net.gateway.context)) };
    restarted.settle();
    assert_eq!(restarted.shown(&alert), net.at.shown(&alert));
    let steps = [AlertStep::Sent, AlertStep::Acknowledged, AlertStep::Updated, AlertStep::Cleared];
    assert_eq!(net.at.steps(), steps.map(|step| (step, false)));
    assert_eq!(net.ee.steps(), [(AlertStep::Acknowledged, false)]);

    let order = LocalWithdrawalRequest {
        uuid: alert,
        class: parse_class("error").unwrap(),
        reason: "a mistake".into(),
        by: "a test".into(),
    };
    block_in_place(|| net.gateway.context.withdrawals.withdraw(&order)).unwrap();
    assert!(net.at.listed().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contribution_tier_withholds_no_alert_and_no_acknowledgement() {
    let net = Net::start().await;
    net.give_role("LU", "contribution-0");
    net.adopt(
        r#"@id("tier") @words("contributors first")
        forbid (principal, action == Action::"release", resource) when { principal.contribution < 2 };"#,
    );
    for (label, is_withheld) in [("amber", true), ("green", false), ("clear", false)] {
        let event = serde_json::json!({ "Event": {
            "uuid": crate::forms::new_time_ordered_id().hyphenated(), "info": "Beacon", "timestamp": "1", "Tag": [{ "name": format!("tlp:{label}") }]
        }});
        let query = PublishQuery { to: Some("LU".into()), hold_s: Some(0), ..PublishQuery::default() };
        let answer = net.gateway.publish_with(event.to_string(), query).await.unwrap();
        let lu = answer.objects[0].hubs.iter().find(|hub| hub.country == "LU").unwrap();
        assert_eq!(lu.released.is_empty(), is_withheld, "{label}");
    }
    for label in ["clear", "green", "amber", "amber+strict", "red"] {
        let sent = net.at.send(&operator(), form(label, &["LU"])).await.unwrap();
        assert_eq!(countries(&sent.recipients), ["LU"], "{label}");
    }
    let alert = net.lu.alert(form("amber", &["AT"])).await;
    net.sync();
    net.at.acknowledge(&operator(), alert).await.unwrap();
    net.sync();
    assert!(net.lu.shown(&alert).receipts[0].acknowledged.is_some());
    assert!(net.ee.listed().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_gets_all_its_faults_and_policy_says_what_it_withholds() {
    let net = Net::start().await;
    let bad = AlertForm {
        severity: "grave".into(),
        aware_at: "2999-01-01T00:00".into(),
        acknowledge_by: "soon".into(),
        sectors: vec!["energy, fishing".into()],
        to: vec!["XX".into()],
        ..AlertForm::default()
    };
    let fields = ["severity", "label", "aware_at", "acknowledge_by", "title", "sectors", "to"];
    assert_eq!(faulty_fields(net.at.send(&operator(), bad).await), fields);
    assert_eq!(faulty_fields(net.at.send(&operator(), form("amber", &[])).await), ["to"]);
    assert!(net.at.listed().is_empty());

    let personal = AlertForm { description: "Reported by mari.tamm@energia.ee".into(), ..form("green", &[]) };
    let sent = net.at.send(&operator(), personal).await.unwrap();
    assert!(sent.warnings[0].starts_with("`description` is withheld from EE, LU"), "{sent:?}");
    net.sync();
    let received = net.ee.listed().remove(0).alert.unwrap();
    assert_eq!((received.title.as_str(), received.description.as_str()), ("Wiper in energy grids", ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_hear_of_arrivals_and_deadlines_and_the_sender_gets_a_receipt() {
    let net = Net::start().await;
    let stop = CancellationToken::new();
    let mut changed = net.ee.subscribe();
    let running = cresset_tasks::spawn(net.ee.alerts.clone().run_background_work(stop.clone()));
    let alert = net.at.alert(form("green", &[])).await;
    net.sync();
    let story = async {
        while net.at.shown(&alert).receipts[0].received.is_none() {
            changed.changed().await.unwrap();
            net.sync();
        }
        net.gateway.hub.pass(3_600);
        changed.changed().await.unwrap();
        assert_eq!(net.ee.escalated().len(), 1);
    };
    tokio::time::timeout(Duration::from_secs(60), story).await.unwrap();
    stop.cancel();
    running.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_value_does_not_return_in_an_alert_or_its_update() {
    let net = Net::start().await;
    let alert = net.at.alert(form("green", &[])).await;
    let value = "Joan Canary".to_owned();
    let reason = "request 7".to_owned();
    let request =
        SubjectEraseRequest { value, rest: Default::default(), reason, objects: Vec::new(), items: Default::default() };
    block_in_place(|| net.gateway.hub.services.subjects.erase_or_correct_value(&request, 1_001)).unwrap();

    let text = "Registered by Joan Canary".to_owned();
    let first = net.at.send(&operator(), AlertForm { title: text.clone(), ..form("green", &[]) }).await;
    let next = net.at.send_update(&operator(), alert, UpdateForm { note: text, ..UpdateForm::default() }).await;
    for refused in [first, next] {
        let message = refused.unwrap_err().to_string();
        assert!(message.contains("was erased") && !message.contains("Canary"), "{message}");
    }
    net.sync();
    assert_eq!(net.ee.listed().len(), 1);
    net.at.send_all_clear(&operator(), alert, "Over".into()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quarantine_sets_later_alerts_aside() {
    let net = Net::start().await;
    let [at, ee, _] = net.services();
    net.ee.alert(form("amber", &["AT"])).await;
    net.sync();
    net.gateway.hub.pass(10);
    let forged = net.ee.alert(form("amber", &["AT"])).await;
    net.sync();
    assert_eq!(net.at.listed().len(), 2);

    impose_quarantine(at, &ee.log.me, at.log.now());
    assert_eq!(net.at.listed().len(), 1);
    assert!(!net.at.lock_and_refresh_index().unwrap().alerts.contains_key(&forged));

    lift_quarantine(at, &ee.log.me);
    assert_eq!(net.at.listed().len(), 2);
}
