use cresset_alerts::MessageForm;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use serde_json::json;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_overdue_acknowledgement_is_reported_once() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let running = Running::start(&hub.context, &receiver.channel("chat", "subscribe = ['overdue']"));
    let first = running.send(AlertForm { acknowledge_by: "10m".into(), ..alert("first", "green") }).await;
    running.send(AlertForm { acknowledge_by: "30m".into(), ..alert("second", "green") }).await;
    hub.hub.pass(11 * 60);
    let body = receiver.accepted(1).await.remove(0);
    assert!(text(&body).contains("- EE ") && text(&body).contains(&first.hyphenated()), "{body}");
    hub.hub.pass(20 * 60);
    assert_eq!(titles(&receiver.accepted(2).await), ["first", "second"]);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_hubs_request_is_reported() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let formats = hub.hub.services.catalog.formats.clone();
    let peer = hub.hub.start_peer("EE", formats).await;
    let context = GatewayContext::new(&peer, hub.context.accounts.clone(), Default::default());
    let running = Running::start(&context, &receiver.channel("chat", "subscribe = ['requests']"));
    let kind = "request".into();
    let label = "green".into();
    let text_ = "Seen at 198.51.100.7?".into();
    let form = MessageForm { kind, label, text: text_, ..MessageForm::default() };
    Arc::new(AlertService::new(&hub.context)).send_message(&AlertAuthor::operator(), form).await.unwrap();
    cresset_tasks::block_in_place(|| cresset_hub::startup::fixture::replicate(&hub.hub.services, &peer));
    let body = receiver.accepted(1).await.remove(0);
    assert!(text(&body).contains("Request for information from AT"), "{body}");
    assert!(text(&body).contains("> Seen at 198[.]51[.]100[.]7?"), "{body}");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watched_value_is_reported_once_and_within_the_ceiling() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let settings = receiver.channel("chat", "subscribe = ['watch']\nwatch = ['*.cert.example']");
    let running = Running::start(&hub.context, &settings);
    let uuid = |number: u8| format!("5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d{number:02}");
    let publish = async |number: u8, time: u64, label: &str, value: &str| {
        let event = json!({ "Event": {
            "uuid": uuid(number), "info": format!("campaign {number}"), "date": "2026-01-01", "timestamp": time.to_string(),
            "distribution": "3", "published": true, "Tag": [{ "name": label }],
            "Attribute": [{ "uuid": uuid(50 + number), "type": "domain", "category": "Network activity", "to_ids": true, "value": value }],
        }});
        hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    };
    publish(1, 1_700_000_000, "tlp:green", "other.example").await;
    publish(2, 1_700_000_000, "tlp:red", "www.cert.example").await;
    publish(3, 1_700_000_000, "tlp:green", "WWW.cert[.]example").await;
    let first = receiver.accepted(1).await.remove(0);
    assert!(text(&first).contains("campaign 3") && text(&first).contains("matches *[.]cert[.]example"), "{first}");
    assert!(!first.to_string().contains(&uuid(1)) && !first.to_string().contains(&uuid(2)));

    publish(3, 1_700_000_001, "tlp:green", "mail.cert.example").await;
    publish(4, 1_700_000_000, "tlp:amber", "www.cert.example").await;
    let second = receiver.accepted(2).await.remove(1).to_string();
    assert!(second.contains(&uuid(4)) && !second.contains(&uuid(3)), "{second}");
    assert!(!second.contains("campaign") && !second.contains("cert"), "{second}");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_condition_is_reported_once_after_it_has_lasted() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let condition = |key: &str, after_s| HubCondition { key: key.into(), text: format!("{key} is away"), after_s };
    let conditions = Arc::new(Scripted(Mutex::new(vec![condition("EE", 0), condition("LU", 0), condition("FI", 600)])));
    let settings = receiver.channel("chat", "subscribe = ['peers']");
    let running = Running::with_conditions(&hub.context, &settings, conditions.clone());
    let reported = |bodies: Vec<Value>| bodies.last().unwrap()["cresset"]["content"]["conditions"].clone();
    assert_eq!(reported(receiver.accepted(1).await), json!(["EE is away", "LU is away"]));
    running.until(|target| target.backlog == 0).await;
    running.stop().await;

    let running = Running::with_conditions(&hub.context, &settings, conditions);
    hub.hub.pass(600);
    assert_eq!(reported(receiver.accepted(2).await), json!(["FI is away"]));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notice_waits_for_the_end_of_an_embargo_across_a_restart() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let settings = receiver.channel("chat", "subscribe = ['watch']\nwatch = ['early.example', 'late.example']");
    let running = Running::start(&hub.context, &settings);
    let embargo =
        format!("cresset:not-before=\"{}\"", cresset_hub::text::format_utc_time(hub.context.hub.now().0 + 3_600));
    let publish = async |number: u8, open: &str, embargoed: &str| {
        let uuid = |part: u8| format!("5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d{number}{part}");
        let event = json!({ "Event": {
            "uuid": uuid(0), "info": format!("campaign {number}"), "timestamp": "1700000000", "distribution": "3",
            "Tag": [{ "name": "tlp:green" }],
            "Attribute": [
                { "uuid": uuid(1), "type": "domain", "category": "Network activity", "value": open },
                { "uuid": uuid(2), "type": "domain", "category": "Network activity", "value": embargoed, "Tag": [{ "name": embargo }] },
            ],
        }});
        hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    };
    publish(1, "other.example", "late.example").await;
    publish(2, "early.example", "unwatched.example").await;
    let first = receiver.accepted(1).await.remove(0).to_string();
    assert!(first.contains("campaign 2") && !first.contains("campaign 1"), "{first}");
    running.until(|target| target.backlog == 0).await;
    running.stop().await;

    hub.hub.pass(3_600);
    let running = Running::start(&hub.context, &settings);
    let second = receiver.accepted(2).await.remove(1).to_string();
    assert!(second.contains("campaign 1") && !second.contains("campaign 2"), "{second}");
    running.stop().await;
}
