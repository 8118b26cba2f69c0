//! Large events that are streamed in portions.

use cresset_hub::access::READERS_MAX;
use http_body_util::BodyExt;
use tokio::time::{Duration, timeout};

use super::*;

/// Half are visible to constituents, which is still too much for a response to be buffered whole.
const ATTRIBUTES: usize = 24_000;
const SHOWN: usize = ATTRIBUTES / 2;

fn large() -> Value {
    let attribute = |number: usize| {
        json!({
            "type": "domain", "category": "Network activity", "value": format!("h{number}.example.org"), "comment": "x".repeat(200),
            "Tag": [{ "name": LAYERS[number % 2] }],
        })
    };
    let mut event = event(LAYERED, "Large", "tlp:green");
    event["Attribute"] = (0..ATTRIBUTES).map(attribute).collect();
    event
}

fn values(event: &Value) -> Vec<&str> {
    event["Attribute"].as_array().unwrap().iter().map(|attribute| attribute["value"].as_str().unwrap()).collect()
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_large_event_is_written_while_its_client_reads() {
        let bench = Bench::open().await;
        bench.publish(large()).await;
        let key = bench.account(AccountKind::Constituent, &[]);
        let shown: Vec<String> = (0..ATTRIBUTES).step_by(2).map(|number| format!("h{number}.example.org")).collect();

        let view = format!("/events/view/{LAYERED}");
        let search = "/events/restSearch";
        for (method, target) in [("GET", view.as_str()), ("GET", &format!("/feed/{LAYERED}.json")), ("POST", search)] {
            let (parts, text) = bench.ask(&key, method, target, &Value::Null).await;
            assert!(parts.status.is_success() && !parts.headers.contains_key("content-length"), "{target}: {parts:?}");
            let answer: Value = serde_json::from_str(&text).unwrap();
            let event = &answer.pointer("/response/0").unwrap_or(&answer)["Event"];
            assert_eq!(values(event), shown, "{target}");
            assert_eq!((&event["info"], &event["attribute_count"]), (&json!("Large"), &json!(SHOWN.to_string())));
        }
        let (parts, text) = bench.ask(&key, "HEAD", &view, &Value::Null).await;
        assert!(parts.status.is_success() && text.is_empty());
        let (_, list) = bench.ask(&key, "GET", "/events/index", &Value::Null).await;
        let list: Value = serde_json::from_str(&list).unwrap();
        assert_eq!(list[0]["attribute_count"], SHOWN.to_string());

        let find = async |asked: Value| bench.ask(&key, "POST", "/attributes/restSearch", &asked).await;
        for (number, count) in [(0, "1"), (ATTRIBUTES - 2, "1"), (ATTRIBUTES - 1, "0")] {
            let (parts, text) = find(json!({ "value": format!("h{number}.example.org") })).await;
            assert_eq!(header(&parts, "x-result-count"), count, "{text}");
        }
        let (parts, page) = find(json!({ "limit": 5_000, "page": 3 })).await;
        assert_eq!(header(&parts, "x-result-count"), "2000");
        let page: Value = serde_json::from_str(&page).unwrap();
        assert_eq!(values(&page["response"]), shown[10_000..]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn who_hangs_up_in_the_middle_holds_up_nobody() {
        let bench = Bench::open().await;
        bench.publish(large()).await;
        let key = bench.account(AccountKind::Constituent, &[]);
        let view = format!("/events/view/{LAYERED}");
        for _ in 0..2 * READERS_MAX {
            let request = Request::get(&view).header("authorization", &key).body(Body::empty()).unwrap();
            let answer =
                timeout(Duration::from_secs(60), bench.router.clone().oneshot(request)).await.unwrap().unwrap();
            assert!(answer.status().is_success());
            let mut body = answer.into_body();
            assert!(body.frame().await.unwrap().is_ok());
        }
        let (parts, text) =
            timeout(Duration::from_secs(60), bench.ask(&key, "GET", &view, &Value::Null)).await.unwrap();
        assert!(parts.status.is_success() && text.ends_with("}}"));
    }
}
