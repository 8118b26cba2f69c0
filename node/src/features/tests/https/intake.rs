//! The HTTPS API reads events like the command line, and obeys a later version that releases nothing.

use super::*;

async fn post(bench: &Bench, key: &str, target: &str, body: Vec<u8>) -> (StatusCode, String) {
    let request = Request::post(target).header("authorization", key).body(Body::from(body)).unwrap();
    let (parts, body) = bench.router.clone().oneshot(request).await.unwrap().into_parts();
    (parts.status, String::from_utf8(axum::body::to_bytes(body, 1 << 20).await.unwrap().to_vec()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_from_a_windows_script_is_normalised() {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &["publishes"]);
    let mut event = event(LAYERED, "Scanner", "TLP:GREEN");
    event["timestamp"] = json!("1700000000.25");
    event["Attribute"] = json!([{ "type": "port", "value": 4444, "comment": null }]);
    let file = format!("\u{feff}[{:#}]", json!({ "Event": event })).replace('\n', "\r\n");
    let (status, answer) =
        post(&bench, &key, "/events/add", file.encode_utf16().flat_map(u16::to_le_bytes).collect()).await;
    assert_eq!(status, StatusCode::OK, "{answer}");
    let event = &serde_json::from_str::<Value>(&answer).unwrap()["Event"];
    let attribute = &event["Attribute"][0];
    assert_eq!(
        [&event["timestamp"], &attribute["value"], &attribute["category"]],
        ["1700000000", "4444", "Network activity"]
    );
    assert_eq!(uuid::Uuid::parse_str(attribute["uuid"].as_str().unwrap()).unwrap().get_version_num(), 4);

    let line = json!([{ "id": "4", "uuid": SECRET, "info": "x", "attribute_count": "3" }]).to_string();
    for (body, cause) in [(line.as_str(), "event index"), ("{\n\"info\": }", "line 2, column 9")] {
        let (status, answer) = post(&bench, &key, "/events/add", body.into()).await;
        assert!(status == StatusCode::BAD_REQUEST && answer.contains(cause), "{status}: {answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_surface_serves_the_green_version_of_an_event_that_turned_red() {
    let bench = Bench::open().await;
    let keys = [AccountKind::Constituent, AccountKind::Organisation].map(|kind| bench.account(kind, &[]));
    let view = format!("/events/view/{LAYERED}");
    let questions = [
        ("GET", view.as_str(), Value::Null),
        ("POST", "/events/restSearch", json!({})),
        ("POST", "/attributes/restSearch", json!({})),
        ("POST", "/attributes/restSearch", json!({ "value": value(0), "returnFormat": "csv" })),
    ];
    for (tag, timestamp, is_served) in [("tlp:green", "1790000000", true), ("tlp:red", "1790000200", false)] {
        let mut event = layered();
        (event["Tag"], event["timestamp"]) = (json!([{ "name": tag }]), json!(timestamp));
        let file = json!({ "Event": event }).to_string().into_bytes();
        bench.alone.node.control.publishing.publish(OPERATOR, file, PublishQuery::default()).await.unwrap();
        for key in &keys {
            for (method, target, body) in &questions {
                let (_, answer) = bench.ask(key, method, target, body).await;
                assert_eq!(answer.contains(&value(0)), is_served, "{tag}, {target}: {answer}");
            }
        }
    }
}
