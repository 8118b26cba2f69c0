use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use cresset_gateway::outbound::fixture::TestServer;
use cresset_hub::activity::{AccessAction, Subject};
use parking_lot::Mutex;

use super::*;

const TOKEN: &str = "12345678-1234-1234-1234-123456789012";
const REQUEST_BYTES_MAX: usize = 1_000_000;

#[derive(Default)]
struct Collector {
    events: Vec<Value>,
    /// The status and body with which requests that have events are refused.
    refusal: Option<(StatusCode, Value)>,
}

struct MockSplunk {
    server: TestServer,
    collector: Arc<Mutex<Collector>>,
    folder: tempfile::TempDir,
}

impl MockSplunk {
    fn start() -> Self {
        let collector = Arc::new(Mutex::new(Collector::default()));
        let routes = Router::new().route("/services/collector/event", post(collect)).with_state(collector.clone());
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("token"), TOKEN).unwrap();
        Self { server: TestServer::start(routes), collector, folder }
    }

    fn config(&self) -> SiemConfig {
        let url = format!("{}/services/collector/event", self.server.url());
        let token = self.folder.path().join("token");
        config(json!({ "url": url, "ca": self.server.egress().ca, "key_file": token, "index": "threats" }))
    }

    fn take_events(&self) -> Vec<Value> {
        std::mem::take(&mut self.collector.lock().events)
    }
}

async fn collect(
    State(collector): State<Arc<Mutex<Collector>>>,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, Json<Value>) {
    let mut collector = collector.lock();
    let (status, reply) = if headers["authorization"] != format!("Splunk {TOKEN}") {
        (StatusCode::FORBIDDEN, json!({ "text": "Invalid token", "code": 4 }))
    } else if body.is_empty() {
        (StatusCode::BAD_REQUEST, json!({ "text": "No data", "code": 5 }))
    } else if body.len() > REQUEST_BYTES_MAX {
        (StatusCode::PAYLOAD_TOO_LARGE, Value::Null)
    } else if let Some(refusal) = collector.refusal.clone() {
        refusal
    } else {
        collector.events.extend(body.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
        (StatusCode::OK, json!({ "text": "Success", "code": 0 }))
    };
    (status, Json(reply))
}

#[tokio::test(flavor = "multi_thread")]
async fn indicators_and_withdrawals_are_events_and_wait_through_refusals() {
    let hub = start_hub().await;
    let splunk = MockSplunk::start();
    let mut driven = SteppedStream::new(&hub, &splunk.config());
    publish(&hub, event(1, 1, &["a.example"], &OPEN)).await;
    driven.settle().await.unwrap();
    let events = splunk.take_events();
    assert_eq!(events.len(), 1);
    let indicator = &events[0];
    assert_eq!(indicator["event"]["threat"]["indicator"]["name"], "a.example");
    assert!(indicator["index"] == "threats" && indicator["sourcetype"] == "cresset:indicator", "{indicator}");

    withdraw(&hub, 1, Class::PersonalData);
    for (status, reply, hint) in [
        (StatusCode::SERVICE_UNAVAILABLE, json!({ "code": 9 }), "overloaded"),
        (StatusCode::BAD_REQUEST, json!({ "code": 7 }), "allow `index`"),
        (StatusCode::OK, json!("a sign-in page"), "HTTP Event Collector"),
    ] {
        splunk.collector.lock().refusal = Some((status, reply));
        let error = driven.settle().await.unwrap_err().to_string();
        assert!(error.contains(hint), "{error}");
    }
    splunk.collector.lock().refusal = None;
    driven.settle().await.unwrap();
    let events = splunk.take_events();
    assert!(events.len() == 1 && !events[0].to_string().contains("a.example"), "{events:?}");
    let before = &indicator["event"]["event"];
    let after = &events[0]["event"]["event"];
    assert!(after["action"] == "withdrawal" && after["id"] == before["id"], "{after}");
    assert!(after["sequence"].as_u64() > before["sequence"].as_u64());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_object_is_sent_in_requests_that_the_collector_takes() {
    let hub = start_hub().await;
    let splunk = MockSplunk::start();
    let mut large = event(1, 1, &[], &OPEN);
    let url = |number: usize| format!("https://long.example/{number}/{}", "a".repeat(4_000));
    let attribute = |number: usize| json!({ "type": "url", "value": url(number), "to_ids": true });
    large["Event"]["Attribute"] = (0..100).map(attribute).collect();
    publish(&hub, large).await;
    SteppedStream::new(&hub, &splunk.config()).settle().await.unwrap();
    let events = splunk.take_events();
    assert_eq!(events.len(), 100);
    assert!(json!(events).to_string().len() > REQUEST_BYTES_MAX);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probe_checks_the_token_and_stores_nothing() {
    let splunk = MockSplunk::start();
    crate::probe(&splunk.config()).await.unwrap();
    std::fs::write(splunk.folder.path().join("token"), "another").unwrap();
    let error = crate::probe(&splunk.config()).await.unwrap_err().to_string();
    assert!(error.contains("HTTP 403 Forbidden, code 4") && error.contains("`key_file`"), "{error}");
    assert!(splunk.take_events().is_empty());
    assert!(crate::validate_config(&SiemConfig { key_file: None, ..splunk.config() }).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_activity_record_waits_through_a_refusal_and_resumes_after_a_restart() {
    let hub = start_hub().await;
    let splunk = MockSplunk::start();
    let start = || activity_stream(&hub, splunk.config());

    let mut stream = start();
    splunk.collector.lock().refusal = Some((StatusCode::SERVICE_UNAVAILABLE, json!({ "code": 9 })));
    assert!(matches!(stream.send_next_batch().await, Err(SiemError::Splunk { code: Some(9), .. })));
    splunk.collector.lock().refusal = None;
    stream.send_next_batch().await.unwrap();
    let first = splunk.take_events().remove(0);
    assert_eq!(first["sourcetype"], "cresset:activity");
    assert!(first["event"]["cresset"]["details"]["order"].as_str().unwrap().starts_with("start"), "{first}");

    let red = ObjectUuid::parse_hyphenated(&uuid(1)).unwrap();
    hub.context.hub.activity().record_access(Subject::User(7).into(), AccessAction::Read, red).unwrap();
    start().send_next_batch().await.unwrap();
    let events = splunk.take_events();
    assert_eq!(events.len(), 1);
    let event = &events[0]["event"];
    assert!(event["event"]["action"] == "red-read" && event["user"]["id"] == "uid:7", "{event}");
    assert!(event["event"]["id"].as_str().unwrap().starts_with(&hub.context.hub.id().to_string()), "{event}");
    assert!(!event.to_string().contains(&uuid(1)), "{event}");
}
