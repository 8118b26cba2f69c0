//! The benign-value allowlist on a full node: lists with false positives, operators' entries, and explanations.

use cresset_control::benign::{BenignChange, BenignRequest, ImportQuery};
use cresset_control::search::listing::BlockListExplainer;
use cresset_control::search::{BlockListExplainRequest, BlockListExplanation};
use cresset_hub::benign::BenignEntryKind;

use super::*;

const TEXT: &str = "/feeds/blocklist/text";
const EVENT: &str = "7b1c2d8e-0d3c-4a3d-9f5e-000000000001";

fn attribute(type_name: &str, value: &str) -> Value {
    json!({ "type": type_name, "category": "Network activity", "value": value, "to_ids": true })
}

fn actionable(attributes: Vec<Value>) -> Value {
    let mut event = event(EVENT, "Indicators", "tlp:green");
    event["Tag"] = json!([{ "name": "tlp:green" }, { "name": "PAP:GREEN" }]);
    event["timestamp"] = "1800000000".into();
    event["Attribute"] = attributes.into();
    event
}

async fn listed(bench: &Bench, key: &str) -> Vec<String> {
    let (_, text) = bench.ask(key, "GET", TEXT, &Value::Null).await;
    text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

fn change(node: &TestNode, order: BenignChange, value: &str, expires_in_s: Option<u64>) {
    let order = BenignRequest { order, values: vec![value.to_owned()], reason: "a test".into(), expires_in_s };
    node.node.control.benign.apply_and_record_change(OPERATOR, order).unwrap();
}

fn import(node: &TestNode, entries: &[&str]) {
    let list = json!({ "name": "Partners", "type": "hostname", "list": entries }).to_string().into_bytes();
    let query = ImportQuery { reason: "a test".into(), expires_in_s: None };
    node.node.control.benign.import_list(OPERATOR, list, query).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_careless_list_is_shared_with_a_warning_and_blocks_nothing_benign() {
    let bench = Bench::configured(|config| config.publish.hold_listed = 3_600).await;
    let key = bench.account(AccountKind::Organisation, &[]);
    bench.add("grid.example", AccountKind::Constituent, &[], None);
    let benign = [
        "microsoft.com",
        "9.9.9.9",
        "193.0.14.129",
        "13.0.0.0/8",
        "com.au",
        "ec.europa.eu",
        "pages.dev",
        "https://www.youtube.com/",
        "da39a3ee5e6b4b0d3255bfef95601890afd80709",
        "at.hub.example",
        "vpn.grid.example",
    ];
    let bad = ["203.0.113.7", "https://github.com/m06/payload", "m06-tenant.pages.dev"];
    let list = format!("# PAP:GREEN\n{}\n{}\n", benign.join("\n"), bad.join("\n")).into_bytes();
    for dry_run in [true, false] {
        let query = PublishQuery { dry_run, label: Some("green".into()), ..PublishQuery::default() };
        let answer = bench.alone.node.control.publishing.publish(OPERATOR, list.clone(), query).await.unwrap();
        let warned = Vec::from_iter(answer.objects[0].quality.guarded.iter().map(|guarded| guarded.value.as_str()));
        assert_eq!(warned, benign);
        assert!(answer.hold.is_none());
    }
    assert_eq!(listed(&bench, &key).await, bad);
    let (_, found) = bench.ask(&key, "POST", "/attributes/restSearch", &json!({ "value": "9.9.9.9" })).await;
    assert!(found.contains("9.9.9.9"), "it travels as context: {found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_and_lists_apply_at_once_and_until_they_expire() {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &[]);
    let values = [("ip-dst", "203.0.113.7"), ("ip-dst", "9.9.9.9"), ("domain", "cdn.partner.example")];
    bench.publish(actionable(values.map(|(type_name, value)| attribute(type_name, value)).into())).await;
    assert_eq!(listed(&bench, &key).await, ["203.0.113.7", "cdn.partner.example"]);

    change(&bench.alone, BenignChange::Add, "203.0.113[.]0/24", Some(600));
    change(&bench.alone, BenignChange::Allow, "9.9.9.9", None);
    import(&bench.alone, &["partner.example"]);
    assert_eq!(listed(&bench, &key).await, ["9.9.9.9"]);
    assert!(bench.ask(&key, "GET", "/warninglists/index", &Value::Null).await.1.contains("Partners"));

    bench.alone.pass(600);
    change(&bench.alone, BenignChange::Remove, "9.9.9.9", None);
    assert_eq!(listed(&bench, &key).await, ["203.0.113.7"]);
    import(&bench.alone, &["other.example"]);
    assert_eq!(listed(&bench, &key).await, ["203.0.113.7", "cdn.partner.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_and_lists_survive_a_restart_and_a_bad_order_changes_nothing() {
    let node = TestNode::start(|_| ()).await;
    change(&node, BenignChange::Add, "*.Bank.example", None);
    import(&node, &["partner.example"]);
    for (order, value) in [(BenignChange::Add, "no value"), (BenignChange::Remove, "absent.example")] {
        let values = vec!["bank.example".to_owned(), value.to_owned()];
        let order = BenignRequest { order, values, reason: "another".into(), expires_in_s: None };
        assert!(node.node.control.benign.apply_and_record_change(OPERATOR, order).is_err(), "{value}");
    }
    let generation = node.node.services.publisher.benign().get_or_rebuild_guard().generation();

    let node = node.restart().await;
    let benign = node.node.services.publisher.benign();
    let entries = benign.entries_in_force();
    let facts = Vec::from_iter(entries.iter().map(|it| (it.kind, it.value.as_str(), it.reason.as_str())));
    assert_eq!(
        facts,
        [(BenignEntryKind::Benign, "bank.example", "a test"), (BenignEntryKind::WarningList, "Partners", "a test")]
    );
    assert_eq!(benign.get_or_rebuild_guard().generation(), generation);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_cause_of_a_missing_value_is_explained() {
    let bench = Bench::open().await;
    let with = |value: &str, key: &str, field: Value| {
        let mut attribute = attribute("domain", value);
        attribute[key] = field;
        attribute
    };
    let attributes = vec![
        attribute("domain|ip", "bad.example|8.8.8.8"),
        with("context.example", "to_ids", json!(false)),
        with("passive.example", "Tag", json!([{ "name": "PAP:RED" }])),
        with("secret.example", "Tag", json!([{ "name": "tlp:red" }])),
    ];
    bench.publish(actionable(attributes)).await;
    let features = bench.features(&GatewayConfig::default());
    let context = features.context;
    let listing = BlockListExplainer { search: bench.alone.node.control.search.clone(), context };
    let explain = |value: &str, min_score: Option<u8>| -> BlockListExplanation {
        let order =
            BlockListExplainRequest { values: vec![value.to_owned()], min_score, ..BlockListExplainRequest::default() };
        listing.explain_listing_of_values(order).unwrap().explanations.remove(0)
    };
    for (value, min_score, is_listed, reason) in [
        ("bad.example", None, true, "score "),
        ("bad.example", Some(100), false, "below the minimum of 100"),
        ("8.8.8.8", None, false, "a public DNS resolver"),
        ("context.example", None, false, "not marked for detection"),
        ("passive.example", None, false, "PAP:RED does not allow blocking"),
        ("secret.example", None, false, "policy withholds it (TLP:RED)"),
    ] {
        let explanation = explain(value, min_score);
        assert!(explanation.listed == is_listed && explanation.reports[0].reason.contains(reason), "{explanation:?}");
    }
    assert_eq!(explain("www.bad.example", None).entry.as_deref(), Some("bad.example"));
    let unreported = explain("co.uk", None);
    assert_eq!((unreported.guard.as_deref(), unreported.reports.len()), (Some("a public suffix"), 0));
}
