//! HTTPS API tests on a full node: no caller learns more than policy allows.

mod activity;
mod annotations;
mod authors;
mod benign;
mod canary;
mod clients;
mod clusters;
mod described;
mod elements;
mod feed;
mod find;
mod formats;
mod hostile;
mod index;
mod intake;
mod large;
mod listener;
mod matrix;
mod numbers;
mod outputs;
mod principals;
mod reading;
mod search;
mod servers;
mod sightings;
mod unreadable;
mod verdict;
mod writing;

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::Body;
use axum::http::response::Parts as ResponseParts;
use axum::http::{Request, StatusCode};
use cresset_api::caller::Caller as Operator;
use cresset_gateway::HubInfo;
use cresset_gateway::accounts::{
    AccountAdmin, AccountKind, AccountList, AccountOrganisation, AccountRequest, Accounts,
};
use cresset_gateway::config::GatewayConfig;
use cresset_hub::config::HubConfig;
use cresset_hub::publish::request::PublishQuery;
use serde_json::{Value, json};
use tower::ServiceExt;
use utoipa::openapi::OpenApi;

use crate::config::Config;
use crate::features::Features;
use crate::startup::fixture::TestNode;

static DESCRIPTION: LazyLock<OpenApi> = LazyLock::new(Features::describe_api);

const OPERATOR: Operator = Operator { uid: Some(1_001) };
const LAYERED: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000001";
const SECRET: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000002";
const SECRET_TITLE: &str = "Kept inside the organisation";
/// Labels of the layered event's attributes, in ascending strictness.
const LAYERS: [&str; 4] = ["tlp:green", "tlp:amber", "tlp:amber+strict", "tlp:red"];

/// Value of the attribute with a label.
fn value(layer: usize) -> String {
    format!("layer{layer}.example.org")
}

/// The UUID of a layer's attribute.
fn uuid(layer: usize) -> String {
    format!("5f1c2d8e-0d3c-4a3d-9f5e-0000000001{layer:02}")
}

fn event(uuid: &str, title: &str, tag: &str) -> Value {
    json!({ "uuid": uuid, "info": title, "timestamp": "1790000000", "published": true, "Tag": [{ "name": tag }] })
}

fn layered() -> Value {
    let attribute = |(layer, tag): (usize, &&str)| {
        json!({
            "uuid": uuid(layer), "type": "domain", "category": "Network activity",
            "value": value(layer), "Tag": [{ "name": tag }],
        })
    };
    let mut event = event(LAYERED, "Layers", "tlp:green");
    event["Attribute"] = LAYERS.iter().enumerate().map(attribute).collect();
    event
}

/// The HTTPS API of a hub that runs alone.
struct Bench {
    alone: TestNode,
    accounts: Arc<Accounts>,
    router: Router,
    folder: tempfile::TempDir,
}

impl Bench {
    async fn open() -> Self {
        Self::configured(|_| ()).await
    }

    async fn configured(configure: impl FnOnce(&mut HubConfig)) -> Self {
        let alone = TestNode::start(configure).await;
        let folder = tempfile::tempdir().unwrap();
        let accounts = Arc::new(Accounts::open(folder.path()).unwrap());
        let mut bench = Self { alone, accounts, router: Router::new(), folder };
        bench.reopen();
        bench
    }

    /// New gateways with empty caches, as after a restart.
    fn features(&self, config: &GatewayConfig) -> Features {
        let config = Config { national: config.clone(), ..self.alone.node_config.clone() };
        Features::open(&self.alone.node, self.accounts.clone(), self.folder.path(), &config, Vec::new()).unwrap()
    }

    fn reopen(&mut self) {
        self.router = self.features(&GatewayConfig::default()).build_router(None);
    }

    /// Adds an account and returns its API key.
    fn account(&self, kind: AccountKind, rights: &[&str]) -> String {
        self.add("CERT Example", kind, rights, None).key.unwrap()
    }

    /// Adds an account that authenticates with a client certificate, and returns its id.
    fn certified(&self, kind: AccountKind, certificate: &str) -> String {
        self.add("CERT Example", kind, &[], Some(certificate.to_owned())).accounts[0].id.clone()
    }

    fn add(&self, organisation: &str, kind: AccountKind, rights: &[&str], certificate: Option<String>) -> AccountList {
        let has = |right: &str| rights.contains(&right);
        let organisation =
            AccountOrganisation { name: organisation.into(), uuid: None, sector: None, public_body: false };
        self.order(AccountRequest::Add {
            name: "a client".into(),
            kind,
            organisation,
            cleared: has("cleared"),
            need_to_know: has("need to know"),
            groups: Vec::new(),
            certificate,
            publishes: has("publishes"),
            contributes: has("contributes"),
            administers: has("administers"),
            alerts: has("alerts"),
            assistant: has("assistant"),
            arrival_times: false,
            stix_version: None,
            language: None,
            time_zone: None,
            subject: rights.iter().find_map(|right| right.strip_prefix("subject ")).map(str::to_owned),
            read_only: has("read only"),
            days: 1,
        })
    }

    fn disable(&self, account: &str) {
        self.order(AccountRequest::Disable { account: account.to_owned() });
    }

    fn order(&self, order: AccountRequest) -> AccountList {
        let hub = HubInfo::new(&self.alone.node.services.log);
        AccountAdmin::new(self.accounts.clone(), hub)
            .apply_and_log_account_change(OPERATOR.uid.unwrap(), order)
            .unwrap()
    }

    async fn publish(&self, event: Value) {
        let query = PublishQuery { to: Some("LU".into()), ..PublishQuery::default() };
        let native = json!({ "Event": event }).to_string().into_bytes();
        let answer = self.alone.node.control.publishing.publish(OPERATOR, native, query).await.unwrap();
        assert!(answer.objects.iter().all(|object| !object.views.is_empty()), "{answer:?}");
    }

    async fn ask(&self, key: &str, method: &str, target: &str, body: &Value) -> (ResponseParts, String) {
        self.ask_as("application/json", key, method, target, body).await
    }

    async fn ask_as(
        &self,
        content_type: &str,
        key: &str,
        method: &str,
        target: &str,
        body: &Value,
    ) -> (ResponseParts, String) {
        let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
        let request = Request::builder().method(method).uri(target).header("authorization", key);
        let request = request.header("content-type", content_type).body(body).unwrap();
        let (parts, body) = self.router.clone().oneshot(request).await.unwrap().into_parts();
        let body = axum::body::to_bytes(body, 1 << 24).await.unwrap();
        (parts, String::from_utf8(body.to_vec()).unwrap())
    }
}

impl Bench {
    /// The key of a system that publishes for another organisation.
    fn partner(&self) -> String {
        self.add("CERT Beta", AccountKind::Organisation, &["publishes"], None).key.unwrap()
    }

    /// Sends a POST request as a MISP server.
    async fn push(&self, key: &str, target: &str, body: Value) -> (StatusCode, Value) {
        let request = Request::post(target).header("authorization", key).header("user-agent", "MISP 2.5.1");
        let response = self.router.clone().oneshot(request.body(Body::from(body.to_string())).unwrap()).await.unwrap();
        let status = response.status();
        (status, serde_json::from_slice(&axum::body::to_bytes(response.into_body(), 1 << 24).await.unwrap()).unwrap())
    }

    /// Like `push`, but asserts success.
    async fn pushed(&self, key: &str, target: &str, body: Value) -> Value {
        let (status, answer) = self.push(key, target, body).await;
        assert_eq!(status, StatusCode::OK, "{target}: {answer}");
        answer
    }

    /// Fetches a path; `None` if it is not found.
    async fn get(&self, key: &str, target: &str) -> Option<Value> {
        let (status, answer) = self.call(key, "GET", target, Value::Null).await;
        assert!([StatusCode::OK, StatusCode::NOT_FOUND].contains(&status), "{target}: {answer}");
        (status == StatusCode::OK).then_some(answer)
    }
}

fn header<'p>(parts: &'p ResponseParts, name: &str) -> &'p str {
    parts.headers[name].to_str().unwrap()
}

/// All read requests for the test events.
fn questions() -> Vec<(&'static str, String, Value)> {
    let mut questions = vec![
        ("GET", "/servers/getVersion".to_owned(), Value::Null),
        ("GET", "/servers/getPyMISPVersion.json".to_owned(), Value::Null),
        ("POST", "/servers/postTest".to_owned(), json!({ "testString": "x" })),
        ("GET", "/users/view/me".to_owned(), Value::Null),
        ("GET", "/events".to_owned(), Value::Null),
        ("GET", "/events/index/minimal:1".to_owned(), Value::Null),
        ("POST", "/events/index".to_owned(), json!({ "all": "layer" })),
        ("POST", "/events/index".to_owned(), json!({ "attribute": value(3) })),
        ("GET", "/feed/manifest.json".to_owned(), Value::Null),
        ("GET", "/tags".to_owned(), Value::Null),
        ("GET", "/tags/index".to_owned(), Value::Null),
        ("GET", "/organisations/index/scope:all".to_owned(), Value::Null),
        ("GET", "/shadow_attributes/index/all:1".to_owned(), Value::Null),
        ("POST", "/events/add".to_owned(), layered()),
        ("GET", "/nowhere".to_owned(), Value::Null),
    ];
    for uuid in [LAYERED, SECRET] {
        questions.push(("GET", format!("/events/view/{uuid}"), Value::Null));
        questions.push(("HEAD", format!("/events/view/{uuid}"), Value::Null));
        questions.push(("GET", format!("/feed/{uuid}.json"), Value::Null));
        questions.push(("POST", format!("/events/view/{uuid}/deleted[]:0/deleted[]:1"), Value::Null));
    }
    for scope in ["events", "attributes", "objects"] {
        for format in ["json", "csv", "text", "suricata", "stix2", "bro", "xml"] {
            let target = format!("/{scope}/restSearch");
            let context = json!({ "returnFormat": format, "includeContext": 1, "deleted": [0, 1] });
            questions.push(("POST", target.clone(), context));
            questions.push(("POST", target.clone(), json!({ "returnFormat": format, "value": "layer%" })));
            questions.push(("GET", format!("{target}/returnFormat:{format}/uuid:{SECRET}"), Value::Null));
        }
    }
    questions
}

/// An undocumented route would be missed by every test that iterates over the OpenAPI description.
#[tokio::test(flavor = "multi_thread")]
async fn every_route_is_described() {
    let bench = Bench::open().await;
    let described: BTreeSet<&String> = DESCRIPTION.paths.paths.keys().collect();
    // axum exposes a router's paths only in its `Debug` output.
    let router = format!("{:?}", bench.features(&GatewayConfig::default()).build_routes(None));
    let mounted: BTreeSet<String> = router
        .split('"')
        // Skip the fallback's internal paths.
        .filter(|text| text.starts_with('/') && *text != "/" && !text.contains("__private"))
        .map(|path| path.replace("{*", "{"))
        // A route without its last slash has the description and the scopes of the one with it.
        .filter(|path| described.contains(path) || !described.contains(&format!("{path}/")))
        .collect();
    assert!(mounted.len() > 20, "{router}");
    assert_eq!(mounted.iter().collect::<BTreeSet<_>>(), described);
}

#[test]
fn every_taxii_response_is_described_with_its_own_media_type() {
    let paths = DESCRIPTION.paths.paths.iter().filter(|(path, _)| path.starts_with("/taxii2"));
    let described = serde_json::to_string(&Vec::from_iter(paths)).unwrap();
    assert!(described.contains("application/taxii+json") && !described.contains("application/json"), "{described}");
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_get_one_answer_to_everything() {
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    for key in ["", "x", &"x".repeat(40)] {
        for (method, target, body) in questions() {
            let (parts, text) = bench.ask(key, method, &target, &body).await;
            assert_eq!(parts.status, StatusCode::FORBIDDEN, "{method} {target}: {text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_is_published_for_those_who_may_and_refused_with_the_reason() {
    let bench = Bench::open().await;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    let reader = bench.account(AccountKind::Constituent, &[]);
    let add = async |key: &str, event: Value| {
        let (parts, text) = bench.ask(key, "POST", "/events/add", &event).await;
        (parts, serde_json::from_str::<Value>(&text).unwrap())
    };
    let event = |number: u8, tag: &str| event(&format!("5f1c2d8e-0d3c-4a3d-9f5e-0000000002{number:02}"), "x", tag);

    let (parts, answer) = add(&writer, event(1, "tlp:green")).await;
    assert_eq!((parts.status, &answer["Release"]["to"]), (StatusCode::OK, &json!(["EE", "LU"])), "{answer}");
    assert_eq!(answer["Event"]["Orgc"]["name"], "CERT Example");
    let target = format!("/events/view/{}", answer["Event"]["uuid"].as_str().unwrap());
    assert_eq!(bench.ask(&reader, "GET", &target, &Value::Null).await.0.status, StatusCode::OK);
    let (parts, answer) = add(&writer, event(1, "tlp:green")).await;
    assert_eq!((parts.status, header(&parts, "location")), (StatusCode::NOT_FOUND, target.as_str()), "{answer}");

    for (key, refused, status, reason) in [
        (&reader, event(2, "tlp:green"), StatusCode::FORBIDDEN, "account is read-only"),
        (&writer, json!({ "value": "x" }), StatusCode::BAD_REQUEST, "cannot be read"),
    ] {
        let (parts, answer) = add(key, refused).await;
        assert_eq!(parts.status, status, "{answer}");
        assert!(answer["message"].as_str().unwrap().contains(reason), "{answer}");
    }
    let taken =
        bench.alone.node.services.store.objects.objects_since(cresset_protocol::ids::UnixSeconds(0), 10).unwrap();
    assert_eq!(taken.len(), 1, "what was refused is kept");

    // Events that no other hub may receive are still published locally, to the accounts that their label allows.
    let colleague = bench.account(AccountKind::Person, &[]);
    for (number, label, reason) in [(3, "tlp:amber+strict", "TLP:AMBER+STRICT"), (4, "x", "no TLP stated")] {
        let (parts, answer) = add(&writer, event(number, label)).await;
        assert_eq!((parts.status, &answer["Release"]["to"]), (StatusCode::OK, &json!([])), "{answer}");
        assert!(answer["Release"]["warning"].as_str().unwrap().contains(reason), "{answer}");
        let target = format!("/events/view/{}", answer["Event"]["uuid"].as_str().unwrap());
        assert_eq!(bench.get(&colleague, &target).await.unwrap()["Event"]["published"], true);
        assert!(bench.get(&reader, &target).await.is_none());
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn nobody_learns_of_more_than_policy_serves() {
        let bench = Bench::open().await;
        bench.publish(layered()).await;
        bench.publish(event(SECRET, SECRET_TITLE, "tlp:amber+strict")).await;
        let callers = [
            ("system", bench.account(AccountKind::Organisation, &["need to know"]), 3),
            ("cleared person", bench.account(AccountKind::Person, &["need to know", "cleared"]), 4),
            ("person", bench.account(AccountKind::Person, &["need to know"]), 3),
            ("constituent in need to know", bench.account(AccountKind::Constituent, &["need to know"]), 2),
            ("constituent", bench.account(AccountKind::Constituent, &[]), 1),
        ];
        let described = [LAYERED, SECRET].into_iter().flat_map(described::calls).filter(|call| call.only_reads);
        let described = described.map(|call| (call.method, call.target, call.body));
        let written = questions().into_iter().map(|(method, target, body)| (method.to_owned(), target, body));
        let questions: Vec<(String, String, Value)> = written.chain(described).collect();
        for (caller, key, sees) in &callers {
            let mut told = String::new();
            for (method, target, body) in &questions {
                let (parts, text) = bench.ask(key, method, target, body).await;
                let place = format!("{caller}: {method} {target} {body}");
                assert!(!parts.status.is_server_error(), "{place}: {} {text}", parts.status);
                for (layer, tag) in LAYERS.iter().enumerate().skip(*sees) {
                    // A tag that is unique to a hidden attribute would reveal that attribute.
                    assert!(!text.contains(&value(layer)) && !text.contains(&format!("\"{tag}\"")), "{place}: {text}");
                    assert!(!text.contains(&uuid(layer)), "{place}: {text}");
                }
                assert!(*sees >= 3 || !text.contains(SECRET_TITLE), "{place}: {text}");
                told.push_str(&text);
            }
            assert!((0..*sees).all(|layer| told.contains(&value(layer))), "{caller} sees too little");
            let (parts, list) = bench.ask(key, "POST", "/events/index", &json!({ "minimal": 1 })).await;
            let events = if *sees >= 3 { 2 } else { 1 };
            let listed: Vec<Value> = serde_json::from_str(&list).unwrap();
            assert_eq!(
                (listed.len(), header(&parts, "x-result-count")),
                (events, events.to_string().as_str()),
                "{caller}"
            );
        }
    }
}
