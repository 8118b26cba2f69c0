//! Permissions for account management, and the scope of keys and tokens.

use cresset_gateway::ACCOUNT_CHANGES_BURST;
use cresset_gateway::accounts::AccountSummary;
use cresset_gateway::oidc::fixture::{SUBJECT, assistant_tokens, good_token};
use cresset_hub::access::AccountId;
use cresset_protocol::ids::GroupId;

use super::*;

impl Bench {
    /// Sends a request, and parses the response if it succeeds.
    async fn told(&self, key: &str, method: &str, target: &str, body: Value) -> Result<AccountList, StatusCode> {
        let (parts, text) = self.ask(key, method, target, &body).await;
        if parts.status == StatusCode::OK { Ok(serde_json::from_str(&text).unwrap()) } else { Err(parts.status) }
    }

    async fn status(&self, key: &str, target: &str) -> StatusCode {
        self.ask(key, "GET", target, &Value::Null).await.0.status
    }
}

fn only(answer: &AccountList) -> &AccountSummary {
    let [account] = answer.accounts.as_slice() else { panic!("{answer:?}") };
    account
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_looks_after_colleagues_and_nobody_else() {
    use AccountKind::{Constituent, Person};
    let bench = Bench::open().await;
    let administrator = bench.add("Grid SOC", Constituent, &["administers"], None).key.unwrap();
    let senior = bench.add("Grid SOC", Constituent, &["need to know"], None);
    let elsewhere = bench.add("Water SOC", Constituent, &[], None);
    // The hub's own organisation is never a constituent, even if it has the same name as one.
    let own = bench.add("Grid SOC", Person, &[], None);

    let added = bench.told(&administrator, "POST", "/accounts", json!({ "name": "analyst" })).await.unwrap();
    let analyst = only(&added).id.clone();
    let key = added.key.clone().unwrap();
    assert_eq!(bench.status(&key, "/users/view/me").await, StatusCode::OK);
    // A sharing group that the administrator is not in.
    let senior_id = AccountId::parse(&only(&senior).id).unwrap();
    bench.accounts.update_account(&senior_id, |account| account.groups.extend([GroupId([7; 16])])).unwrap();
    let listed = bench.told(&administrator, "GET", "/accounts", Value::Null).await.unwrap();
    assert_eq!(listed.accounts.len(), 3, "{listed:?}");
    assert!(listed.accounts.iter().all(|account| account.groups.is_empty()), "{listed:?}");

    let more = [
        json!({ "name": "x", "need_to_know": true }),
        json!({ "name": "x", "contributes": true }),
        json!({ "name": "x", "groups": ["nobody knows this one"] }),
        json!({ "name": "x", "administers": true }),
        json!({ "name": "x", "days": 100_000 }),
        json!({ "name": "" }),
    ];
    for order in more {
        let refused = bench.told(&administrator, "POST", "/accounts", order.clone()).await;
        assert_eq!(refused.unwrap_err(), StatusCode::BAD_REQUEST, "{order}");
    }

    let order = async |account: &str, what: &str| {
        bench.told(&administrator, "POST", &format!("/accounts/{account}/{what}"), json!({ "at_once": true })).await
    };
    let renewed = order(&analyst, "key").await.unwrap().key.unwrap();
    assert_eq!(bench.status(&key, "/users/view/me").await, StatusCode::FORBIDDEN, "the key before still counts");
    assert_eq!(bench.status(&renewed, "/users/view/me").await, StatusCode::OK);
    // Creating a key for a more privileged account would be a privilege escalation.
    assert_eq!(order(&only(&senior).id, "key").await.unwrap_err(), StatusCode::BAD_REQUEST);
    // A leaked key must not be able to create longer-lived keys.
    let deputy = bench.add("Grid SOC", Constituent, &["administers"], None);
    assert_eq!(order(&only(&deputy).id, "key").await.unwrap_err(), StatusCode::BAD_REQUEST);
    for foreign in [&only(&elsewhere).id, &only(&own).id, "0000000000000000"] {
        assert_eq!(order(foreign, "key").await.unwrap_err(), StatusCode::NOT_FOUND);
        assert_eq!(order(foreign, "disable").await.unwrap_err(), StatusCode::NOT_FOUND);
    }
    order(&analyst, "disable").await.unwrap();
    assert_eq!(bench.status(&renewed, "/users/view/me").await, StatusCode::FORBIDDEN);
    assert_eq!(order(&analyst, "key").await.unwrap_err(), StatusCode::BAD_REQUEST, "only operators enable accounts");

    for stranger in [senior.key.unwrap(), own.key.unwrap()] {
        let refused = bench.told(&stranger, "GET", "/accounts", Value::Null).await;
        assert_eq!(refused.unwrap_err(), StatusCode::FORBIDDEN);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn administrators_of_one_organisation_do_not_keep_the_disk_busy() {
    let bench = Bench::open().await;
    let [hasty, other] = ["Grid SOC", "Water SOC"]
        .map(|name| bench.add(name, AccountKind::Constituent, &["administers"], None).key.unwrap());
    let disable =
        async |key: &str| bench.told(key, "POST", "/accounts/0000000000000000/disable", Value::Null).await.unwrap_err();
    let mut refused = 0;
    for _ in 0..2 * ACCOUNT_CHANGES_BURST {
        refused += usize::from(disable(&hasty).await == StatusCode::TOO_MANY_REQUESTS);
    }
    assert!(refused > 0);
    assert_eq!(disable(&other).await, StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_auditor_reads_who_read_and_no_content() {
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    let reader = bench.add("CERT Example", AccountKind::Person, &["cleared", "need to know"], None);
    let auditor = bench.account(AccountKind::Auditor, &[]);
    let seen = format!("/events/view/{LAYERED}");
    assert_eq!(bench.status(reader.key.as_ref().unwrap(), &seen).await, StatusCode::OK);

    let (_, log) = bench.ask(&auditor, "GET", "/access-log", &Value::Null).await;
    let log: Value = serde_json::from_str(&log).unwrap();
    let entry = &log["entries"][0];
    assert_eq!((&entry["act"], &entry["account"]), (&json!("read"), &json!(only(&reader).id)), "{log}");
    assert!(!log.to_string().contains(LAYERED), "{log}");
    let rest = format!("/access-log?from={}", log["next"]);
    let (_, rest) = bench.ask(&auditor, "GET", &rest, &Value::Null).await;
    assert!(rest.contains("\"entries\":[]"), "{rest}");
    let accounts = bench.told(&auditor, "GET", "/accounts", Value::Null).await.unwrap();
    assert!(accounts.accounts.len() >= 2 && accounts.accounts.iter().all(|account| account.name.is_empty()));
    for content in [seen.as_str(), "/events", "/tags", "/attributes/restSearch"] {
        assert_eq!(bench.status(&auditor, content).await, StatusCode::FORBIDDEN, "{content}");
    }
    assert_eq!(bench.status(reader.key.as_ref().unwrap(), "/access-log").await, StatusCode::FORBIDDEN);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reading_key_reads_and_does_nothing_else() {
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    let key = bench.account(AccountKind::Person, &["publishes", "need to know", "read only"]);
    assert_eq!(bench.status(&key, &format!("/events/view/{LAYERED}")).await, StatusCode::OK);
    let (parts, _) = bench.ask(&key, "POST", "/attributes/restSearch", &json!({ "value": value(0) })).await;
    assert_eq!(parts.status, StatusCode::OK);
    for target in ["/events/add", &format!("/events/edit/{LAYERED}")] {
        let (parts, text) = bench.ask(&key, "POST", target, &layered()).await;
        assert_eq!(parts.status, StatusCode::FORBIDDEN, "{target}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_stands_for_the_account_with_its_subject() {
    let bench = Bench::open().await;
    let (tokens, token, _folder) = good_token();
    let ask = async |router: &Router| {
        let request = Request::get("/users/view/me").header("authorization", format!("Bearer {token}"));
        router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap().status()
    };
    let router = bench.features(&GatewayConfig::default()).build_router(Some(tokens));
    assert_eq!(ask(&router).await, StatusCode::FORBIDDEN, "nobody has this subject yet");
    let account = bench.add("CERT Example", AccountKind::Person, &[&format!("subject {SUBJECT}")], None);
    assert_eq!(ask(&router).await, StatusCode::OK);
    assert_eq!(ask(&bench.router).await, StatusCode::FORBIDDEN, "this hub knows no identity provider");
    bench.disable(&only(&account).id);
    assert_eq!(ask(&router).await, StatusCode::FORBIDDEN);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assistants_token_of_a_cleared_analyst_reads_only_what_assistants_may() {
    let mut bench = Bench::open().await;
    let (verifier, tokens, _folder) = assistant_tokens();
    bench.router =
        bench.features(&GatewayConfig { mcp: true, ..GatewayConfig::default() }).build_router(Some(verifier));
    bench.publish(layered()).await;
    let key = bench.account(AccountKind::Person, &["cleared", &format!("subject {SUBJECT}")]);
    let view = format!("/events/view/{LAYERED}");
    assert!(bench.ask(&key, "GET", &view, &Value::Null).await.1.contains(&value(3)), "the analyst reads TLP:RED");
    let params = json!({ "name": "read_object", "arguments": { "uuid": LAYERED } });
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
    for token in tokens {
        let bearer = format!("Bearer {token}");
        assert_eq!(bench.status(&bearer, &view).await, StatusCode::FORBIDDEN);
        let request = Request::post("/mcp")
            .header("authorization", bearer)
            .header("host", "hub.example")
            .header("content-type", "application/json")
            .header("accept", "application/json, text/event-stream");
        let response = bench.router.clone().oneshot(request.body(Body::from(call.to_string())).unwrap()).await.unwrap();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        let text = String::from_utf8_lossy(&body);
        assert_eq!([0, 1, 2, 3].map(|layer| text.contains(&value(layer))), [true, true, false, false], "{text}");
    }
}
