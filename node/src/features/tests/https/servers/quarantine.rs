//! A quarantine in the outputs of the HTTPS API, and at MISP servers that pull.

use cresset_control::quarantine::{QuarantineOrders, QuarantineRequest};
use cresset_hub::startup::breach_fixture::{BreachedHub, FORGED_VALUES, GENUINE_VALUES, find_breach_values};

use super::*;

/// The same gateways answer each time, so that their caches are tested too.
async fn assert_outputs_have(bench: &Bench, key: &str, servers: &mut [Peer], expected: &[&str]) {
    for (method, target, body) in [
        ("GET", "/feeds/blocklist/text?min_score=0", Value::Null),
        ("GET", "/taxii2/cti/collections/all/objects/", Value::Null),
        ("POST", "/attributes/restSearch", json!({ "type": "domain" })),
        ("POST", "/events/restSearch", json!({})),
    ] {
        let (_, text) = bench.ask(key, method, target, &body).await;
        assert_eq!(find_breach_values(&text), expected, "{target}: {text}");
    }

    for server in servers {
        server.fetch_newer_events(bench).await;
        let text = json!(server.events).to_string();
        assert_eq!(find_breach_values(&text), expected, "{text}");

        // An emptied event keeps one live comment, without which a server would skip it.
        let is_live_indicator = |attribute: &&Value| attribute["deleted"] != true && attribute["to_ids"] == true;
        let attributes = server.events.values().flat_map(|event| event["Attribute"].as_array().unwrap());
        assert_eq!(attributes.filter(is_live_indicator).count(), expected.len(), "{text}");
    }
}

/// Returns the requests with which an IntelMQ, a TAXII and a MISP client that have everything would poll next.
async fn prepare_polls(bench: &Bench, key: &str) -> [String; 3] {
    const OBJECTS: &str = "/taxii2/cti/collections/all/objects/";
    let (intelmq, _) = bench.ask(key, "GET", "/intelmq/events?min_score=0", &Value::Null).await;
    let (taxii, _) = bench.ask(key, "GET", OBJECTS, &Value::Null).await;
    bench.alone.pass(1);
    [
        format!("/intelmq/events?min_score=0&cursor={}", header(&intelmq, "x-next-cursor")),
        format!("{OBJECTS}?added_after={}", header(&taxii, "x-taxii-date-added-last")),
        format!("/events/restSearch/returnFormat:json/publish_timestamp:{}", bench.alone.node.services.log.now().0),
    ]
}

async fn assert_polls_get(bench: &Bench, key: &str, polls: &[String], expected: &[&str]) {
    for target in polls {
        let (_, text) = bench.ask(key, "GET", target, &Value::Null).await;
        assert_eq!(find_breach_values(&text), expected, "{target}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outputs_and_pulling_servers_follow_a_quarantine_and_its_end() {
    let bench = Bench::open().await;
    let holder = &bench.alone.node.services;
    let breach = BreachedHub::start(&bench.alone, holder).await;
    let key = bench.account(AccountKind::Organisation, &[]);
    let mut servers = [false, true].map(|reads_feed| Peer::new(&bench, AccountKind::Constituent, reads_feed));
    assert_outputs_have(&bench, &key, &mut servers, &FORGED_VALUES).await;

    for _ in 0..2 {
        let polls = prepare_polls(&bench, &key).await;
        assert_polls_get(&bench, &key, &polls, &[]).await;
        breach.quarantine_at(holder);
        assert_polls_get(&bench, &key, &polls, &GENUINE_VALUES).await;
        assert_outputs_have(&bench, &key, &mut servers, &GENUINE_VALUES).await;

        let polls = prepare_polls(&bench, &key).await;
        breach.lift_at(holder);
        assert_polls_get(&bench, &key, &polls, &FORGED_VALUES).await;
        assert_outputs_have(&bench, &key, &mut servers, &FORGED_VALUES).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_is_checked_and_shows_in_the_status() {
    let bench = Bench::open().await;
    let node = &bench.alone.node;
    let now = node.services.log.now().0;
    let order = |hub: &str, since, lift| {
        let request = QuarantineRequest { hub: hub.into(), since, lift, reason: "a breach".into() };
        cresset_tasks::block_in_place(|| QuarantineOrders::new(&node.services).apply_request(OPERATOR, request))
    };

    for (hub, since, lift, expected) in [
        ("AT", Some(now), false, "you named the local hub"),
        ("EE", Some(now + 3_600), false, "is in the future"),
        ("EE", Some(now), true, "either `since` or `lift`"),
        ("EE", None, true, "is not in quarantine"),
    ] {
        let error = order(hub, since, lift).unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }

    order("EE", Some(now), false).unwrap();
    assert_eq!(order("EE", Some(now - 9), false).unwrap().replaced_since, Some(now));
    let status = node.control.status.collect_status().await.unwrap();
    assert_eq!(Vec::from_iter(status.quarantines.iter().map(|hub| hub.since)), [now - 9]);
    assert!(status.warnings.iter().any(|warning| warning.contains("peer quarantine EE --lift")));
}
