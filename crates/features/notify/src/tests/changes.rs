//! Subscriptions that are changed while the hub runs.

use cresset_alerts::Severity;
use cresset_hub::access::AccountId;
use cresset_hub::subject::{GatewayData, SubjectValueMatcher};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use serde_json::json;

use super::*;
use crate::Subscription;

fn of(topics: &[NotificationTopic]) -> Subscription {
    Subscription { topics: topics.iter().copied().collect(), ..Subscription::default() }
}

fn critical(title: &str) -> AlertForm {
    AlertForm { severity: "critical".into(), ..alert(title, "green") }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_applies_at_once_survives_a_restart_and_can_be_undone() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let settings = receiver.channel("chat", "subscribe = ['peers']");
    let by = AccountId::from_connector_name("anna");
    let running = Running::start(&hub.context, &settings);
    running.send(critical("before")).await;
    let wanted = Subscription { severity: Some(Severity::Critical), ..of(&[NotificationTopic::Alerts]) };
    running.notifier.override_subscription("chat", wanted.clone(), &by).unwrap();
    running.send(alert("too low", "green")).await;
    running.send(critical("after")).await;
    assert_eq!(titles(&receiver.accepted(1).await), ["after"]);
    running.until(|target| target.backlog == 0).await;
    running.stop().await;

    let running = Running::start(&hub.context, &settings);
    assert_eq!(running.notifier.subscription("chat").unwrap(), wanted);
    assert_eq!(running.notifier.status().remove(0).changed.unwrap().account, by.to_string());
    running.send(critical("restarted")).await;
    assert_eq!(titles(&receiver.accepted(2).await), ["after", "restarted"]);
    running.notifier.reset_subscription("chat", &by).unwrap();
    running.stop().await;

    let running = Running::start(&hub.context, &settings);
    assert_eq!(running.notifier.subscription("chat").unwrap(), of(&[NotificationTopic::Peers]));
    assert_eq!(running.notifier.status().remove(0).changed, None);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_checked_as_the_configuration_is_and_never_leads_outside() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let by = AccountId::from_connector_name("anna");
    let outside = |name| receiver.channel(name, "subscribe = ['early-warning']");
    let running = Running::start(&hub.context, &(receiver.channel("chat", "") + &outside("network")));
    let before = running.notifier.subscription("chat").unwrap();
    for (name, subscription, reason) in [
        ("chat", of(&[]), "at least one topic"),
        ("chat", of(&[NotificationTopic::Watch]), "list values"),
        ("chat", Subscription { sectors: vec!["magic".into()], ..of(&[NotificationTopic::Alerts]) }, "unknown sector"),
        ("chat", of(&[NotificationTopic::EarlyWarning]), "only in the configuration file"),
        ("network", of(&[NotificationTopic::Alerts]), "only in the configuration file"),
        ("other", of(&[NotificationTopic::Alerts]), "no [[notify]] entry"),
    ] {
        let error = running.notifier.override_subscription(name, subscription, &by).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert_eq!(running.notifier.subscription("chat").unwrap(), before);
    running.notifier.override_subscription("chat", of(&[NotificationTopic::Alerts]), &by).unwrap();
    running.stop().await;

    let running = Running::start(&hub.context, &outside("chat"));
    assert_eq!(running.notifier.subscription("chat").unwrap(), of(&[NotificationTopic::EarlyWarning]));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_and_topics_can_be_watched_and_are_stored_encrypted() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let running = Running::start(&hub.context, &receiver.channel("chat", ""));
    let watch =
        ["actor:sand worm", "tag:Ransomware", "technique:T1486", "malware:Unreported"].map(str::to_owned).into();
    let wanted = Subscription { watch, ..of(&[NotificationTopic::Watch]) };
    running.notifier.override_subscription("chat", wanted, &AccountId::from_connector_name("anna")).unwrap();
    let tags =
        ["tlp:green", "ransomware", r#"misp-galaxy:threat-actor="Sandworm""#].map(|name| json!({ "name": name }));
    let event = json!({ "Event": {
        "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d01", "info": "Files encrypted (T1486)", "date": "2026-01-01",
        "timestamp": "1700000000", "distribution": "3", "published": true, "Tag": tags,
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    let watched = receiver.accepted(1).await[0]["cresset"]["content"]["objects"][0]["watched"].clone();
    assert_eq!(watched, json!(["actor:sand worm", "tag:Ransomware", "technique:T1486"]));
    assert!(hub.files_containing("malware:Unreported").is_empty());
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_value_is_no_longer_watched() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let running = Running::start(&hub.context, &receiver.channel("chat", ""));
    let configured = running.notifier.subscription("chat").unwrap();
    let wanted = Subscription {
        watch: vec!["kim@post.example".into(), "kept.example".into()],
        ..of(&[NotificationTopic::Watch])
    };
    running.notifier.override_subscription("chat", wanted, &AccountId::from_connector_name("anna")).unwrap();
    let erase = |value| {
        running
            .notifier
            .search_and_erase_selected(&SubjectValueMatcher::new(value).unwrap(), &mut |_| Ok(true))
            .unwrap();
        running.notifier.subscription("chat").unwrap()
    };
    assert_eq!(erase("kim@post.example").watch, ["kept.example"]);
    assert_eq!(erase("kept.example"), configured);
    running.stop().await;
}
