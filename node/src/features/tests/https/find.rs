//! Value searches and warning lists must not reveal what policy hides.

use std::time::{Duration, Instant};

use cresset_control::policy::AdoptPolicyRequest;

use super::*;

/// A binary search over the network would find the address in eight queries.
#[tokio::test(flavor = "multi_thread")]
async fn nobody_finds_out_which_address_of_a_network_is_meant() {
    let bench = Bench::open().await;
    let rule = r#"@id("victims-as-networks") @words("victims leave as their network") @obligation("generalise-to-network")
        permit (principal, action == Action::"oblige", resource) when { resource.role == "victim" };"#;
    let order =
        AdoptPolicyRequest { name: "law".into(), version: None, policies: rule.into(), reason: "the act".into() };
    bench.alone.node.control.policies.adopt_policy(OPERATOR, order).await.unwrap();
    let mut event = event(LAYERED, "Victims", "tlp:green");
    event["Attribute"] =
        json!([{ "uuid": uuid(0), "type": "ip-dst", "category": "Targeting data", "value": "192.0.2.7" }]);
    bench.publish(event).await;
    let key = bench.account(AccountKind::Organisation, &["need to know"]);
    let events = async |value: &str| {
        let (_, text) = bench.ask(&key, "POST", "/search", &json!({ "value": [value] })).await;
        serde_json::from_str::<Value>(&text).unwrap()["values"][0]["events"].clone()
    };
    let found = events("192.0.2.7").await;
    assert_eq!(found[0]["attributes"][0]["value"], "192.0.2.0/24", "{found}");
    for value in ["192.0.2.8", "192.0.2.255", "192.0.2.0/25", "192.0.2.128/25", "192.0.2.8/29", "192.0.0.0/16"] {
        assert_eq!(events(value).await, found, "{value}");
    }
    assert_eq!(events("192.0.3.7").await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn warning_lists_answer_like_misp() {
    let folder = tempfile::tempdir().unwrap();
    let list = json!({ "name": "Resolvers", "type": "cidr", "version": 7, "list": ["8.8.8.0/24"], "matching_attributes": ["ip-dst"] });
    std::fs::write(folder.path().join("resolvers.json"), list.to_string()).unwrap();
    let bench = Bench::configured(|config| config.publish.warninglists = Some(folder.path().to_owned())).await;
    let key = bench.account(AccountKind::Constituent, &[]);
    let ask = async |method: &str, target: &str, body: Value| {
        let (parts, text) = bench.ask(&key, method, target, &body).await;
        (parts.status, serde_json::from_str::<Value>(&text).unwrap())
    };
    let (_, lists) = ask("GET", "/warninglists/index", Value::Null).await;
    let line = &lists["Warninglists"][0]["Warninglist"];
    assert_eq!(
        (&line["name"], &line["version"], &line["valid_attributes"]),
        (&json!("Resolvers"), &json!("7"), &json!("ip-dst"))
    );
    let (_, hits) = ask("POST", "/warninglists/checkValue", json!(["8.8.8.8", "203.0.114.7"])).await;
    assert_eq!(hits, json!({ "8.8.8.8": [{ "id": line["id"], "name": "Resolvers", "matched": "8.8.8.0/24" }] }));
    assert_eq!(ask("POST", "/warninglists/checkValue", json!(["203.0.114.7"])).await.1, json!([]));
    assert_eq!(ask("POST", "/warninglists/checkValue", json!({ "x": 1 })).await.0, StatusCode::BAD_REQUEST);
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_hidden_value_is_like_one_that_is_nowhere() {
        let bench = Bench::open().await;
        bench.publish(layered()).await;
        bench.publish(event(SECRET, SECRET_TITLE, "tlp:amber+strict")).await;
        let callers = [
            (bench.account(AccountKind::Constituent, &[]), 1),
            (bench.account(AccountKind::Constituent, &["need to know"]), 2),
            (bench.account(AccountKind::Organisation, &["need to know"]), 3),
            (bench.account(AccountKind::Person, &["need to know", "cleared"]), 4),
        ];
        let find = async |key: &str, value: &str| {
            let asked_at = Instant::now();
            let (parts, text) = bench.ask(key, "POST", "/search", &json!({ "value": [value] })).await;
            assert_eq!(parts.status, StatusCode::OK, "{text}");
            assert!(asked_at.elapsed() >= Duration::from_millis(250), "it tells how long it looked");
            text.replace(value, "VALUE")
        };
        for (key, layers) in &callers {
            let nowhere = find(key, "layer9.example.org").await;
            for layer in 0..LAYERS.len() {
                let found = find(key, &value(layer)).await;
                assert_eq!(found != nowhere, layer < *layers, "layer {layer} of {layers}: {found}");
            }
            let (_, below) = bench.ask(key, "GET", "/search?value=*.example.org", &Value::Null).await;
            let below: Value = serde_json::from_str(&below).unwrap();
            let holder = &below["values"][0]["events"][0];
            assert_eq!(holder["attributes"].as_array().unwrap().len(), *layers, "{below}");
            assert_eq!((&holder["title"], &holder["anchoring"]), (&json!("Layers"), &json!("signed")));
        }
        for body in [json!({}), json!({ "value": "" }), json!({ "value": [7] }), json!({ "value": vec!["x"; 1_001] })] {
            assert_eq!(bench.ask(&callers[0].0, "POST", "/search", &body).await.0.status, StatusCode::BAD_REQUEST);
        }
    }
}
