//! The routes, and what each kind of account gets from them.

use axum::http::StatusCode;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestPermission;
use serde_json::{Value, json};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_posts_a_sensor_report_once_and_gets_the_field_of_each_fault() {
    let net = Net::start().await;
    let key = net.gateway.account(AccountKind::Organisation, &[TestPermission::Publishes]);
    let post = async |body: &Value| net.gateway.post(&key, "/alerts", "application/json", body.to_string()).await;
    let point = json!({ "type": "Point", "coordinates": [25.1, 59.9, -80] });
    let mut report = json!({
        "id": "0b1c6a52-3f0e-4b8b-9d5e-6f1f1a2b3c4d", "title": "Anchor dragged", "severity": "medium", "label": "green",
        "sensor": { "kind": "das", "geometry": { "type": "Feature", "geometry": point }, "imagery": ["http://10.1.2.3/a.png"] }
    });
    for _ in 0..2 {
        assert_eq!(post(&report).await.json()["recipients"].as_array().unwrap().len(), 2);
    }
    net.sync();
    let listed = net.ee.listed();
    let sensor = listed[0].alert.as_ref().unwrap().sensor.as_ref().unwrap();
    assert_eq!((listed.len(), sensor.geometry.as_ref().unwrap().centre()), (1, Some((25.1, 59.9))));
    assert!(sensor.imagery.is_empty(), "an internal address stays at home");
    assert!(!block_in_place(|| net.ee.run_maintenance_round()).unwrap(), "a routine report gets no receipt");

    report["sensor"]["geometry"] = json!({ "type": "Circle" });
    for (body, field) in
        [(report, "sensor.geometry"), (json!({ "exercise": "yes" }), "exercise"), (json!({ "tlp": "" }), "tlp")]
    {
        let reply = post(&body).await;
        assert_eq!((reply.status, &reply.json()["fields"][0]["field"]), (StatusCode::BAD_REQUEST, &json!(field)));
        assert_eq!((&reply.json()["url"], &reply.json()["name"]), (&json!("/alerts"), &reply.json()["message"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_get_what_their_rights_allow() {
    let net = Net::start().await;
    let gateway = &net.gateway;
    let red = net.at.alert(form("red", &["EE"])).await.hyphenated();
    let own = net.at.alert(form("green", &[])).await.hyphenated();
    let amber = net.ee.alert(form("amber", &["AT"])).await.hyphenated();
    net.at
        .send_message(
            &operator(),
            MessageForm { kind: "request".into(), about: own.clone(), text: "Seen?".into(), ..MessageForm::default() },
        )
        .await
        .unwrap();
    net.sync();
    let constituent = gateway.account(AccountKind::Constituent, &[TestPermission::Contributes]);
    let person = gateway.account(AccountKind::Person, &[TestPermission::NeedToKnow]);
    let cleared = gateway.account(AccountKind::Person, &[TestPermission::Cleared]);
    for (key, count) in [(&constituent, 1), (&person, 2), (&cleared, 3)] {
        assert_eq!(gateway.get(key, "/alerts").await.json().as_array().unwrap().len(), count);
    }
    let shown = gateway.get(&constituent, &format!("/alerts/{own}")).await.json();
    assert_eq!((&shown["receipts"], &shown["messages"]), (&json!([]), &json!([])));
    assert_eq!(gateway.get(&person, &format!("/alerts/{red}")).await.status, StatusCode::NOT_FOUND);

    // TLP:RED content is returned only on explicit request, and the read is logged.
    let reads = || gateway.context.access.read_access_log(0, 1_000).unwrap().len();
    let before = reads();
    let listed = gateway.get(&cleared, "/alerts").await.json();
    assert!(listed.as_array().unwrap().iter().all(|entry| entry["alert"].is_null() == (entry["id"] == red)));
    assert_eq!(reads(), before);
    assert_eq!(gateway.get(&cleared, &format!("/alerts/{red}")).await.json()["entry"]["alert"]["tlp"], "TLP:RED");
    assert_eq!(reads(), before + 1);

    let post = async |key: &str, path: String| gateway.post(key, &path, "application/json", "{}").await.status;
    assert_eq!(post(&constituent, format!("/alerts/{amber}/acknowledge")).await, StatusCode::FORBIDDEN);
    assert_eq!(post(&person, format!("/alerts/{amber}/acknowledge")).await, StatusCode::OK);
    for path in [
        "/alerts".to_owned(),
        "/messages".to_owned(),
        format!("/alerts/{own}/clear"),
        format!("/alerts/{own}/early-warning"),
    ] {
        assert_eq!(post(&person, path).await, StatusCode::FORBIDDEN);
    }
}
