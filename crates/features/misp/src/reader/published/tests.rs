use std::sync::Arc;

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestResponse};
use cresset_gateway::{GatewayContext, HubFeature};
use cresset_hub::startup::fixture::settled_counters;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use crate::MispGateway;
use crate::contributions::Contributions;

const BUNDLE: &str = include_str!("../../../../../../testnet/samples/stix-bundle.json");
const EVENTS: &str = include_str!("../../../../../../testnet/samples/intelmq.ndjson");
const UUID: &str = "5f1c7a20-3b6e-4c1d-9a52-7d0e8b4c0000";

fn mount(hub: &mut TestGateway, context: &GatewayContext) -> Arc<MispGateway> {
    let queue = context.storage.contribution_queue();
    let contributions = Arc::new(Contributions::new(context.hub.clone(), context.publisher.clone(), queue));
    let gateway = Arc::new(MispGateway::open(context, contributions, hub.directory(), None, Vec::new()).unwrap());
    hub.mount(gateway.clone());
    gateway
}

async fn post(hub: &TestGateway, key: &str, path: &str, body: Value) -> TestResponse {
    let reply = hub.post(key, path, "application/json", body.to_string()).await;
    assert!(!reply.text().contains("red-canary"), "{path}: {}", reply.text());
    reply
}

async fn found(hub: &TestGateway, key: &str, filters: Value) -> Vec<Value> {
    let reply = post(hub, key, "/attributes/restSearch", filters).await;
    reply.json()["response"]["Attribute"].as_array().unwrap_or_else(|| panic!("{}", reply.text())).clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn indicators_of_other_formats_are_found_and_read_until_they_are_withdrawn() {
    let mut hub = TestGateway::start().await;
    let context = hub.context.clone();
    mount(&mut hub, &context);
    let key = hub.account(AccountKind::Constituent, &[]);
    hub.publish(STIX_MEDIA_TYPE, BUNDLE).await;
    hub.publish(INTELMQ_MEDIA_TYPE, EVENTS).await;
    // All its indicators are hidden, so the bundle is not served as an event.
    let mut hidden: Value = serde_json::from_str(&BUNDLE.replace("8b4c0000", "8b4c1000")).unwrap();
    hidden["objects"].as_array_mut().unwrap().drain(2..4);
    hub.publish(STIX_MEDIA_TYPE, hidden.to_string()).await;

    for value in ["tickets.ferry-refund.example", "https://files.badhost.example/update.bin"] {
        assert_eq!(found(&hub, &key, json!({ "value": value, "to_ids": true })).await.len(), 1, "{value}");
    }
    assert_eq!(found(&hub, &key, json!({ "value": "red-canary.example" })).await.len(), 0);
    let address = found(&hub, &key, json!({ "type": "ip-dst", "tags": ["phishing"] })).await.remove(0);
    let by_number = hub.get(&key, &format!("/attributes/view/{}", address["id"].as_str().unwrap())).await;
    assert_eq!(by_number.json()["Attribute"]["value"], "198.51.100.73");
    for format in ["json", "csv", "stix2", "text"] {
        let all =
            post(&hub, &key, "/events/restSearch", json!({ "returnFormat": format, "min_score": 0 })).await.text();
        assert!(all.contains("198.51.100.73") && all.contains("panel.badhost.example"), "{format}: {all}");
        // Text is a block list, and that event states no PAP that allows blocking.
        assert_eq!(all.contains("update.bin"), format != "text", "{format}: {all}");
    }

    let index = post(&hub, &key, "/events/index", json!({})).await;
    let lines = index.json().as_array().unwrap().clone();
    assert_eq!(index.header("x-result-count"), lines.len().to_string());
    assert!(lines.iter().any(|line| line["uuid"] == UUID) && !index.text().contains("8b4c1000"));
    let pulled = post(&hub, &key, "/events/index", json!({ "minimal": 1, "published": 1 })).await;
    assert_eq!(pulled.json(), json!([]));
    let view = format!("/events/view/{UUID}");
    let event = post(&hub, &key, &view, json!({})).await.json()["Event"].take();
    assert_eq!(
        (&event["Orgc"]["name"], &event["EventReport"][0]["name"]),
        (&json!("Example CSIRT"), &json!("Loss report"))
    );

    let uuid = ObjectUuid::parse_hyphenated(UUID).unwrap();
    let order =
        LocalWithdrawalRequest { uuid, class: Class::Error, reason: "a test".to_owned(), by: "operator".to_owned() };
    cresset_tasks::block_in_place(|| context.withdrawals.withdraw(&order)).unwrap();
    assert_eq!(hub.get(&key, &view).await.status, 404);
    assert_eq!(found(&hub, &key, json!({ "value": "198.51.100.73" })).await.len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_index_lists_other_formats_from_their_extracts() {
    let mut hub = TestGateway::start().await;
    let context = hub.context.clone();
    let gateway = mount(&mut hub, &context);
    let key = hub.account(AccountKind::Person, &[]);
    let mut bundle: Value = serde_json::from_str(BUNDLE).unwrap();
    bundle["objects"].as_array_mut().unwrap().retain(|object| !object.to_string().contains("red-canary"));
    hub.publish(STIX_MEDIA_TYPE, bundle.to_string()).await;
    cresset_tasks::block_in_place(|| context.access.store_missing_extracts(&gateway.extractors())).unwrap();

    let catalog = &hub.hub.services.catalog;
    let before = settled_counters(catalog).await;
    let line = post(&hub, &key, "/events/index", json!({})).await.json()[0].take();
    assert_eq!(catalog.counters().objects_opened, before.objects_opened);
    let event = post(&hub, &key, &format!("/events/view/{UUID}"), json!({})).await.json()["Event"].take();
    for field in ["id", "uuid", "info", "date", "timestamp", "attribute_count", "Orgc"] {
        assert!(!line[field].is_null() && line[field] == event[field], "{field}: {line}");
    }
}

fn uuid(number: u8) -> String {
    format!("0b1c2d3e-0000-4000-8000-{number:012}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_has_related_events_and_a_search_only_on_request() {
    let mut hub = TestGateway::start().await;
    let context = hub.context.clone();
    let queue = context.storage.contribution_queue();
    let contributions = Arc::new(Contributions::new(context.hub.clone(), context.publisher.clone(), queue));
    let gateway = MispGateway::open(&context, contributions, hub.directory(), None, Vec::new()).unwrap();
    hub.mount(Arc::new(gateway));
    let key = hub.account(AccountKind::Constituent, &[]);
    for (number, label) in [(1, "tlp:green"), (2, "tlp:green"), (3, "tlp:amber+strict")] {
        let event = json!({ "Event": {
            "uuid": uuid(number), "timestamp": "1790000000", "info": format!("Wave {number}"), "Tag": [{ "name": label }],
            "Attribute": [{ "type": "domain", "category": "Network activity", "value": "lure.example" }],
        }});
        hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    }
    let view = format!("/events/view/{}", uuid(1));
    let search = format!("/events/restSearch/uuid:{}", uuid(1));
    for (target, expected) in [
        (view.clone(), &["Wave 2"][..]),
        (format!("{view}/includeEventCorrelations:0"), &[]),
        (format!("{view}/excludeLocalTags:1"), &[]),
        (search.clone(), &[]),
        (format!("{search}/includeEventCorrelations:1"), &["Wave 2"]),
    ] {
        let answer = hub.get(&key, &target).await.json();
        let related = &answer.pointer("/response/0").unwrap_or(&answer)["Event"]["RelatedEvent"];
        let related = related.as_array().unwrap_or_else(|| panic!("{target}: {answer}"));
        let titles = Vec::from_iter(related.iter().map(|it| it["Event"]["info"].as_str().unwrap()));
        assert_eq!(titles, expected, "{target}");
        assert!(related.iter().all(|it| it["Event"]["id"].is_string() && it["Event"]["Orgc"].is_object()));
    }
}
