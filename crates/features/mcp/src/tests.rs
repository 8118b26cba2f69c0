//! The endpoint, through the real router.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Builder;
use axum::http::{Request, StatusCode};
use cresset_alerts::AlertService;
use cresset_alerts::cases::{CaseForm, NoteForm};
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::config::GatewayConfig;
use cresset_gateway::fixture::{TestGateway, TestPermission, TestResponse};
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::gateway::RESULT_BYTES_MAX;
use crate::McpGateway;

const ORIGIN: &str = "https://chat.cert.example";
const SHARED: &str = "lure.heron-mail.org";

async fn start() -> (TestGateway, String) {
    let mut hub = TestGateway::start().await;
    let config = GatewayConfig { mcp: true, mcp_origins: vec![ORIGIN.into()], ..GatewayConfig::default() };
    hub.mount(Arc::new(McpGateway::new(&hub.context, Arc::new(AlertService::new(&hub.context)), &config)));
    let key = hub.account(AccountKind::Organisation, &[TestPermission::NeedToKnow, TestPermission::Assistant]);
    (hub, key)
}

fn uuid(number: u8) -> String {
    ObjectUuid([number; 16]).hyphenated()
}

fn domain(number: u8, value: &str, tlp: &str) -> Value {
    json!({
        "uuid": uuid(number), "type": "domain", "category": "Network activity", "value": value, "to_ids": true,
        "Tag": [{ "name": format!("tlp:{tlp}") }],
    })
}

async fn publish(hub: &TestGateway, number: u8, tlp: &str, attributes: &[Value]) {
    let event = json!({ "Event": {
        "uuid": uuid(number), "timestamp": "1790000000", "info": format!("Heron wave {number}"), "Attribute": attributes,
        "Tag": [{ "name": format!("tlp:{tlp}") }, { "name": r#"misp-galaxy:threat-actor="APT28""# }],
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
}

/// The green event 1, with attributes of every label, and the amber event 2.
async fn fill(hub: &TestGateway) {
    let layers = [
        domain(11, SHARED, "green"),
        domain(12, "amber.heron-post.org", "amber"),
        domain(13, "strict.secret-one.org", "amber+strict"),
        domain(14, "red.secret-two.org", "red"),
    ];
    publish(hub, 1, "green", &layers).await;
    hub.hub.pass(2);
    publish(hub, 2, "amber", &[domain(21, SHARED, "amber")]).await;
}

fn post(key: &str) -> Builder {
    let request = Request::post("/mcp").header("host", "hub.example").header("authorization", format!("Bearer {key}"));
    request.header("accept", "application/json, text/event-stream").header("content-type", "application/json")
}

async fn send(hub: &TestGateway, request: Builder, method: &str, params: Value) -> TestResponse {
    let message = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
    hub.send(request.body(Body::from(message.to_string())).unwrap()).await
}

async fn call(hub: &TestGateway, key: &str, tool: &str, arguments: &Value) -> TestResponse {
    let reply = send(hub, post(key), "tools/call", json!({ "name": tool, "arguments": arguments })).await;
    assert_eq!(reply.status, StatusCode::OK, "{tool} {arguments}: {}", reply.text());
    reply
}

async fn result(hub: &TestGateway, key: &str, tool: &str, arguments: Value) -> Value {
    let reply = call(hub, key, tool, &arguments).await.json();
    let answer = &reply["result"]["structuredContent"];
    assert!(answer["notice"].as_str().is_some_and(|notice| notice.contains("untrusted")), "{reply}");
    assert!(answer.to_string().len() <= RESULT_BYTES_MAX && answer.get("shortened").is_none());
    answer["result"].clone()
}

/// Returns every tool's response for the visible objects, and for objects 3 and 4.
async fn all_answers(hub: &TestGateway, key: &str) -> Vec<String> {
    let mut calls = vec![
        ("search", json!({})),
        ("search", json!({ "text": "heron", "limit": 1 })),
        ("search", json!({ "text": "heron", "limit": 2, "sort": "title" })),
        ("search", json!({ "tlp": ["red", "amber+strict"] })),
        ("look_up_values", json!({ "values": [SHARED] })),
        ("profile", json!({ "value": SHARED })),
        ("profile", json!({ "topic": "actor:APT28" })),
    ];
    for number in 1..=4 {
        calls.extend(["read_object", "related_objects"].map(|tool| (tool, json!({ "uuid": uuid(number) }))));
    }
    let mut answers = Vec::new();
    for (tool, arguments) in calls {
        answers.push(call(hub, key, tool, &arguments).await.text());
    }
    answers
}

fn sight(hub: &TestGateway, event: u8, attribute: u8) {
    let principal = hub.context.accounts.snapshot().all().next().unwrap().principal();
    let sighting = Sighting {
        uuid: ObjectUuid([attribute + 100; 16]),
        event: ObjectUuid([event; 16]),
        attribute: ObjectUuid([attribute; 16]),
        kind: SightingKind::Seen,
        seen: hub.context.hub.now(),
    };
    assert_eq!(hub.context.sightings.store_reported(&principal, vec![(sighting, String::new())]).unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_endpoint_is_off_by_default() {
    let mut hub = TestGateway::start().await;
    hub.mount(Arc::new(McpGateway::new(
        &hub.context,
        Arc::new(AlertService::new(&hub.context)),
        &GatewayConfig::default(),
    )));
    let reply = send(&hub, post(&hub.account(AccountKind::Person, &[])), "tools/list", json!({})).await;
    assert_eq!(reply.status, StatusCode::NOT_FOUND);
    assert!(reply.json()["error"]["message"].as_str().unwrap().contains("is off"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_endpoint_checks_account_origin_and_size() {
    let (hub, key) = start().await;
    for (request, status) in [
        (post(&key), 200),
        (post(&key).header("origin", ORIGIN), 200),
        (post(&hub.account(AccountKind::Constituent, &[TestPermission::ReadOnly])), 200),
        (post(&key).header("origin", "https://chat.cert.example.org"), 403),
        (post(&key).header("origin", "null"), 403),
        (post(&hub.account(AccountKind::Auditor, &[])), 403),
        (post("unknown"), 401),
    ] {
        let reply = send(&hub, request, "tools/list", json!({})).await;
        assert_eq!(reply.status, status, "{}", reply.text());
        assert_eq!(reply.header("content-type"), "application/json");
        assert_eq!(reply.json()["result"]["tools"].as_array().map(Vec::len), (status == 200).then_some(8));
    }
    assert_eq!(hub.get(&key, "/mcp").await.status, StatusCode::METHOD_NOT_ALLOWED);
    let large = send(&hub, post(&key), "ping", json!({ "padding": "x".repeat(300_000) })).await;
    assert_eq!(large.status, StatusCode::PAYLOAD_TOO_LARGE);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_tool_answers_with_labels() {
    let (hub, key) = start().await;
    fill(&hub).await;
    sight(&hub, 1, 11);
    let first =
        result(&hub, &key, "search", json!({ "text": "HERON wave", "limit": 1, "since": null, "cursor": "" })).await;
    assert_eq!(first["hits"][0]["object"]["tlp"], "TLP:AMBER");
    let second = result(&hub, &key, "search", json!({ "text": "HERON wave", "cursor": first["next"] })).await;
    assert_eq!((&second["hits"][0]["object"]["uuid"], &second["next"]), (&json!(uuid(1)), &Value::Null));

    let table =
        result(&hub, &key, "look_up_values", json!({ "values": ["lure[.]heron-mail[.]org", "other.org"] })).await;
    assert_eq!([&table["values"][0]["objects"], &table["values"][1]["objects"]], [2, 0]);
    let profile = result(&hub, &key, "profile", json!({ "value": SHARED })).await;
    assert_eq!([&profile["coverage"]["objects"], &profile["sightings"][0]["seen"]], [2, 1]);
    let related = result(&hub, &key, "related_objects", json!({ "uuid": uuid(1) })).await;
    assert_eq!(related["related"][0]["reasons"][0]["name"], SHARED);

    let page = result(&hub, &key, "read_object", json!({ "uuid": uuid(1) })).await;
    let domains = page["units"].as_array().unwrap().iter().filter(|unit| unit["type"] == "domain");
    let mut labels = Vec::from_iter(domains.map(|unit| unit["tlp"].as_str().unwrap()));
    labels.sort_unstable();
    assert_eq!(labels, ["TLP:AMBER", "TLP:GREEN"]);
    assert!(page.to_string().contains(&format!("\"value: {SHARED}\"")), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_give_every_field_once_and_a_long_text_to_its_end() {
    let (hub, key) = start().await;
    let report = "Größe und \"Zweck\" der Welle. ".repeat(1_500) + "Ende";
    let mut attributes =
        Vec::from_iter((10..210).map(|number| domain(number, &format!("host{number}.heron-mail.org"), "green")));
    attributes.push(json!({ "uuid": uuid(9), "type": "text", "category": "Other", "value": report }));
    publish(&hub, 1, "green", &attributes).await;
    let mut cursor = Value::Null;
    let mut hosts = 0;
    let mut text = String::new();
    loop {
        let page = result(&hub, &key, "read_object", json!({ "uuid": uuid(1), "cursor": cursor })).await;
        for field in page["units"].as_array().unwrap().iter().flat_map(|unit| unit["fields"].as_array().unwrap()) {
            match field.as_str().unwrap().split_once(": ").unwrap() {
                ("value", value) if value.starts_with("host") => hosts += 1,
                ("value" | "value (continued)", value) => text += value,
                _ => {}
            }
        }
        cursor = page["next"].clone();
        if cursor.is_null() {
            break;
        }
    }
    assert_eq!((hosts, text), (200, report));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_argument_is_an_error_of_the_tool_with_position_and_reason() {
    let (hub, key) = start().await;
    publish(&hub, 1, "green", &[domain(11, SHARED, "green")]).await;
    for (tool, arguments, error) in [
        ("search", json!({ "text": "heron \"wave" }), "invalid `text` at character 7"),
        ("search", json!({ "query": "heron" }), "expected argument names from: text, values,"),
        ("search", json!({ "limit": 51 }), "invalid `limit`: expected an integer from 1 to 50, not `51`"),
        ("search", json!({ "sort": "best" }), "one of newest, oldest, title"),
        ("search", json!({ "countries": "AT" }), "an array of strings"),
        ("look_up_values", json!({ "values": ["a.org", 7] }), "a string as entry 2"),
        ("look_up_values", json!({ "values": vec!["a.org"; 201] }), "at most 200"),
        ("profile", json!({}), "exactly one"),
        ("related_objects", json!({}), "invalid `uuid`: it is missing"),
        ("read_object", json!({ "uuid": "heron" }), "the UUID of an object"),
        ("read_object", json!({ "uuid": uuid(1), "cursor": "1-0-0-0" }), "start again"),
    ] {
        let reply = call(&hub, &key, tool, &arguments).await.json();
        assert_eq!(reply["result"]["isError"], true, "{reply}");
        assert!(reply["result"]["structuredContent"]["error"].as_str().unwrap().contains(error), "{reply}");
    }
    assert_eq!(call(&hub, &key, "publish", &json!({})).await.json()["error"]["code"], -32_602);
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_withdrawn_object_is_in_no_answer() {
        let (hub, key) = start().await;
        let empty = all_answers(&hub, &key).await;
        publish(&hub, 1, "green", &[domain(11, SHARED, "green")]).await;
        assert_ne!(all_answers(&hub, &key).await, empty);
        let order = LocalWithdrawalRequest {
            uuid: ObjectUuid([1; 16]),
            class: Class::Error,
            reason: "a mistake".into(),
            by: "an operator".into(),
        };
        cresset_tasks::block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
        assert_eq!(all_answers(&hub, &key).await, empty);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn policy_can_exclude_assistants() {
        let (hub, key) = start().await;
        let empty = all_answers(&hub, &key).await;
        fill(&hub).await;
        assert_ne!(all_answers(&hub, &key).await, empty);
        let rule = r#"@id("no-assistants") @words("no assistant reads here")
        forbid (principal, action == Action::"export", resource) when { context.surface == "assistant" };"#;
        let proposal = national::NationalPolicyProposal { name: "law".into(), version: None, policies: rule.into() };
        let by =
            OperatorApproval { uid: 1_001, about: String::new(), reason: "the act".into(), at: hub.context.hub.now() };
        cresset_tasks::block_in_place(|| national::adopt_bundle(&hub.hub.services.policy, &proposal, &by)).unwrap();
        assert_eq!(all_answers(&hub, &key).await, empty);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_is_above_amber_changes_no_byte_even_for_a_cleared_person() {
        let (hub, assistant) = start().await;
        let cleared = hub.account(AccountKind::Person, &[TestPermission::NeedToKnow, TestPermission::Cleared]);
        fill(&hub).await;
        let before = all_answers(&hub, &cleared).await;
        assert!(before.iter().all(|answer| !answer.contains("secret")), "{before:?}");
        let secrets = json!({ "values": ["strict.secret-one.org", "red.secret-two.org"] });
        let table = result(&hub, &cleared, "look_up_values", secrets).await;
        assert_eq!([&table["values"][0]["objects"], &table["values"][1]["objects"]], [0, 0]);

        publish(&hub, 3, "amber+strict", &[domain(31, SHARED, "amber+strict")]).await;
        publish(&hub, 4, "red", &[domain(41, SHARED, "red")]).await;
        for (event, attribute) in [(1, 13), (1, 14), (3, 31), (4, 41)] {
            sight(&hub, event, attribute);
        }
        assert_eq!(all_answers(&hub, &cleared).await, before);
        assert_eq!(all_answers(&hub, &assistant).await, before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_case_is_read_in_pages_and_without_what_assistants_may_not_see() {
    let (hub, key) = start().await;
    let alerts = AlertService::new(&hub.context);
    let form = CaseForm { title: "Heron".into(), label: "green".into(), to: vec!["LU".into()], ..CaseForm::default() };
    let draft = alerts.draft_case(&form).unwrap();
    let case = hub.publish_with(draft.document, draft.query).await.unwrap().objects.remove(0).uuid;
    publish(&hub, 1, "amber+strict", &[domain(11, SHARED, "green")]).await;
    for (text, object) in
        [("Strict".to_owned(), uuid(1)), ("long ".repeat(3_500), String::new()), ("Last".to_owned(), String::new())]
    {
        hub.hub.pass(2);
        let note = NoteForm { about: case.clone(), text, object, ..NoteForm::default() };
        let draft = alerts.draft_note(&alerts.reader(&cresset_alerts::AlertAuthor::operator()), &note).unwrap();
        hub.publish_with(draft.document, draft.query).await.unwrap();
    }
    assert_eq!(result(&hub, &key, "list_cases", json!({})).await["cases"][0]["title"], "Heron");
    let first = result(&hub, &key, "read_case", json!({ "uuid": case })).await;
    let second = result(&hub, &key, "read_case", json!({ "uuid": case, "cursor": first["next"] })).await;
    assert_eq!(first["timeline"].as_array().unwrap().len(), 1);
    assert!(!first.to_string().contains(&uuid(1)));
    assert_eq!((&second["timeline"][0]["text"], &second["next"]), (&json!("Last"), &Value::Null));
}
