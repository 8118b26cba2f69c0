use cresset_alerts::{EarlyWarningForm, UpdateForm};
use cresset_hub::access::DefaultPap;
use cresset_hub::startup::breach_fixture::{impose_quarantine, lift_quarantine};
use cresset_hub::startup::fixture::replicate;
use cresset_hub::withdrawal::{LocalWithdrawalRequest, parse_class};
use cresset_interop::Formats;
use cresset_protocol::ids::UnixSeconds;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn content_above_the_ceiling_is_left_out() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let running = Running::start(&hub.context, &receiver.channel("chat", ""));
    running.send(AlertForm { exercise: true, ..alert("Scans from evil.example", "green") }).await;
    running.send(alert("canary", "amber")).await;
    running.send(alert("canary", "red")).await;
    let bodies = receiver.accepted(3).await;
    assert_eq!(titles(&bodies), ["Scans from evil.example", "withheld", "withheld"]);
    assert!(text(&bodies[0]).starts_with("**[EXERCISE] [TLP:GREEN] Alert from AT, severity high**"), "{}", bodies[0]);
    assert!(text(&bodies[0]).contains("Scans from evil[.]example"));
    assert!(text(&bodies[2]).starts_with("**[TLP:RED] Alert**"), "{}", bodies[2]);
    assert!(bodies[1..].iter().all(|body| !body.to_string().contains("canary") && !body.to_string().contains("high")));
    let channel = cresset_hub::access::AccountId::from_connector_name("notify/chat").to_string();
    let accesses = hub.context.access.read_access_log(0, 100).unwrap();
    assert!(
        accesses.iter().flat_map(|(_, record)| record).all(|record| record.account != channel),
        "it opened TLP:RED"
    );
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_choose_alerts_and_a_reported_one_is_followed_to_its_end() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let running = Running::start(&hub.context, &receiver.channel("chat", "severity = 'high'\nsectors = ['energy']"));
    running.send(AlertForm { severity: "medium".into(), ..alert("mild", "green") }).await;
    running.send(AlertForm { sectors: vec!["health".into()], ..alert("hospitals", "green") }).await;
    let id = running.send(AlertForm { sectors: vec!["energy".into()], ..alert("grid", "green") }).await;
    receiver.accepted(1).await;
    let milder = UpdateForm { severity: "low".into(), note: "contained".into(), ..UpdateForm::default() };
    running.alerts.send_update(&AlertAuthor::operator(), id, milder).await.unwrap();
    receiver.accepted(2).await;
    running.alerts.send_all_clear(&AlertAuthor::operator(), id, "over".into()).await.unwrap();
    let bodies = receiver.accepted(3).await;
    assert_eq!(titles(&bodies), ["grid"; 3]);
    assert!(text(&bodies[1]).contains("Update from AT") && text(&bodies[1]).contains("> contained"));
    assert!(text(&bodies[2]).contains("All-clear from AT"));
    running.stop().await;
}

/// Also checks that a new channel reports no history, and that a withdrawal applies to queued items.
#[tokio::test(flavor = "multi_thread")]
async fn an_outage_and_a_restart_lose_nothing() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let earlier = Running::start(&hub.context, "notify = []");
    earlier.send(alert("history", "green")).await;
    earlier.stop().await;

    receiver.respond(503);
    let settings = receiver.channel("chat", "");
    let running = Running::start(&hub.context, &settings);
    running.send(alert("canary one", "green")).await;
    let withdrawn = running.send(alert("canary withdrawn", "green")).await;
    let target = running.until(|target| target.backlog == 2 && target.error.is_some()).await;
    assert!(target.failing_since.is_some());
    assert_eq!(target.error.unwrap().to_string(), "the webhook responds with 503 Service Unavailable");
    assert!(!running.notifier.status()[0].destination.contains("secret"));
    running.stop().await;
    assert_eq!(hub.files_containing("canary"), Vec::<std::path::PathBuf>::new());

    let order = LocalWithdrawalRequest {
        uuid: withdrawn,
        class: parse_class("error").unwrap(),
        reason: "a test".into(),
        by: "a test".into(),
    };
    cresset_tasks::block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
    let alerts = Arc::new(AlertService::new(&hub.context));
    alerts.send(&AlertAuthor::operator(), alert("while stopped", "green")).await.unwrap();
    drop(alerts);
    let hub = hub.restart().await;
    receiver.respond(200);
    let running = Running::start(&hub.context, &settings);
    assert_eq!(titles(&receiver.accepted(2).await), ["canary one", "while stopped"]);
    let target = running.until(|target| target.backlog == 0).await;
    assert!(target.error.is_none() && target.last_success.is_some());
    let ids: Vec<_> = receiver.calls.lock().iter().map(|call| call.1["webhook-id"].clone()).collect();
    let (last, repeats) = ids.split_last().unwrap();
    assert!(repeats.len() > 1 && repeats.iter().all(|id| *id == repeats[0] && id != last), "{ids:?}");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_channel_and_a_rejected_message_delay_no_other() {
    let hub = TestGateway::start().await;
    let slow = Receiver::start();
    let picky = Receiver::start();
    slow.respond(HANG);
    picky.respond(400);
    let running = Running::start(&hub.context, &(picky.channel("picky", "") + &slow.channel("slow", "")));
    running.send(alert("first", "green")).await;
    running.until(|target| target.error.is_some() && target.failing_since.is_some()).await;
    picky.respond(200);
    running.send(alert("second", "green")).await;
    assert_eq!(titles(&picky.accepted(1).await), ["second"]);
    let target = running.until(|target| target.backlog == 1).await;
    assert!(target.error.unwrap().to_string().contains("400") && target.failing_since.is_none());
    eventually(|| (running.notifier.connector_statuses()[1].backlog == 2).then_some(())).await;
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outside_address_gets_early_warnings_only_and_delivery_is_recorded() {
    let hub = TestGateway::start().await;
    let csirts = Receiver::start();
    let cyclone = Receiver::start();
    let settings = csirts.channel("csirts", "subscribe = ['early-warning']\nceiling = 'amber'")
        + &cyclone.channel("cyclone", "subscribe = ['early-warning']");
    let running = Running::start(&hub.context, &settings);
    let id = running.send(alert("Outage in three countries", "amber")).await;
    let warning =
        running.alerts.send_early_warning(&AlertAuthor::operator(), id, EarlyWarningForm::default()).await.unwrap();
    let full = csirts.accepted(1).await.remove(0);
    let empty = cyclone.accepted(1).await.remove(0);
    assert_eq!(
        (&full["cresset"]["id"], &empty["cresset"]["id"]),
        (&warning.id.as_str().into(), &warning.id.as_str().into())
    );
    assert!(text(&full).contains("Outage in three countries") && !empty.to_string().contains("Outage"));
    eventually(|| running.notifier.connector_statuses().iter().all(|target| target.backlog == 0).then_some(())).await;

    let factory = crate::sources::ChannelSourcesFactory {
        context: hub.context.clone(),
        alerts: running.alerts.clone(),
        conditions: running.conditions.clone(),
        state_period: super::STATE_PERIOD,
    };
    let sources = factory.create_sources(&parse(&csirts.channel("inside", "")).unwrap()[0]);
    let uuid = ObjectUuid::parse_hyphenated(&warning.id).unwrap();
    let channels = eventually(|| {
        let shown = cresset_tasks::block_in_place(|| running.alerts.read_detail(&sources.reader_without_red(), &uuid))
            .unwrap()?;
        (!shown.deliveries.is_empty()).then(|| Vec::from_iter(shown.deliveries.into_iter().map(|one| one.channel)))
    });
    assert_eq!(channels.await, ["csirts"]);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_is_reported_when_its_quarantine_is_lifted() {
    let hub = TestGateway::start().await;
    let holder = &hub.hub.services;
    let origin = hub.hub.start_peer("EE", Formats::default()).await;
    let context = GatewayContext::new(&origin, hub.context.accounts.clone(), DefaultPap::default());
    let alerts = Arc::new(AlertService::new(&context));
    let form = AlertForm { to: vec!["AT".to_owned()], ..alert("set aside", "amber") };
    let sent = alerts.send(&AlertAuthor::operator(), form).await.unwrap();
    cresset_tasks::block_in_place(|| replicate(&origin, holder));
    impose_quarantine(holder, &origin.log.me, UnixSeconds(0));

    // The channel's position is past the arrival.
    let receiver = Receiver::start();
    let running = Running::start(&hub.context, &receiver.channel("chat", ""));
    lift_quarantine(holder, &origin.log.me);
    assert_eq!(receiver.accepted(1).await[0]["cresset"]["id"], sent.id.as_str());
    running.stop().await;
}
