use std::sync::Arc;

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestGateway;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::SECONDS_PER_DAY;
use serde_json::{Value, json};

use crate::MispGateway;
use crate::contributions::Contributions;

const PAST: &str = "2020-02-01T00:00:00Z";
const FUTURE: &str = "2099-01-01T00:00:00Z";
const HASH: &str = "0123456789abcdef0123456789abcdef";
const NONE: [&str; 0] = [];

struct Hub {
    test: TestGateway,
    /// An API key of the hub's own organisation.
    key: String,
}

impl Hub {
    async fn start() -> Self {
        let mut test = TestGateway::start().await;
        let context = test.context.clone();
        let queue = context.storage.contribution_queue();
        let contributions = Arc::new(Contributions::new(context.hub.clone(), context.publisher.clone(), queue));
        let gateway = MispGateway::open(&context, contributions, test.directory(), None, Vec::new()).unwrap();
        test.mount(Arc::new(gateway));
        Self { key: test.account(AccountKind::Organisation, &[]), test }
    }

    fn now(&self) -> u64 {
        self.test.context.hub.now().0
    }

    async fn publish(&self, number: u8, tlp: &str, attributes: Value) {
        let event = json!({ "Event": {
            "uuid": format!("6b1c2d8e-0d3c-4a3d-9f5e-{number:012}"), "info": "Indicators", "timestamp": self.now().to_string(),
            "Tag": [{ "name": tlp }, { "name": "PAP:GREEN" }], "Attribute": attributes,
        }});
        self.test.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    }

    async fn post(&self, key: &str, path: &str, body: Value) -> String {
        let reply = self.test.post(key, path, "application/json", body.to_string()).await;
        assert_eq!(reply.status, 200, "{path} {body}: {}", reply.text());
        reply.text()
    }

    async fn attributes(&self, key: &str, filters: Value) -> Vec<Value> {
        let found: Value = serde_json::from_str(&self.post(key, "/attributes/restSearch", filters).await).unwrap();
        found["response"]["Attribute"].as_array().unwrap().clone()
    }

    async fn values(&self, filters: Value) -> Vec<String> {
        let found = self.attributes(&self.key, filters).await;
        sorted(found.iter().map(|attribute| attribute["value"].as_str().unwrap()))
    }

    async fn block_list(&self, key: &str) -> Vec<String> {
        sorted(self.post(key, "/attributes/restSearch", json!({ "returnFormat": "text" })).await.lines())
    }

    /// The highest rounded score of a value.
    async fn score(&self, key: &str, value: &str) -> u64 {
        let found = self.attributes(key, json!({ "value": value, "includeDecayScore": 1 })).await;
        found.iter().map(|it| it["decay_score"][0]["score"].as_f64().unwrap().round() as u64).max().unwrap()
    }

    async fn sight(&self, key: &str, sighting: Value) {
        self.post(key, "/sightings/add", sighting).await;
    }
}

fn sorted<'t>(values: impl Iterator<Item = &'t str>) -> Vec<String> {
    let mut values: Vec<String> = values.map(str::to_owned).collect();
    values.sort();
    values
}

fn domain(value: &str) -> Value {
    json!({ "type": "domain", "category": "Network activity", "value": value, "to_ids": true })
}

fn with(mut attribute: Value, key: &str, value: impl Into<Value>) -> Value {
    attribute[key] = value.into();
    attribute
}

fn bundle(indicators: &[(&str, &str, Option<&str>)]) -> String {
    let indicator = |(number, (name, from, until)): (usize, &(&str, &str, Option<&str>))| {
        let indicator = json!({
            "type": "indicator", "spec_version": "2.1", "id": format!("indicator--5f1c7a20-3b6e-4c1d-9a52-{number:012}"),
            "created": "2020-01-01T00:00:00.000Z", "modified": "2020-01-01T00:00:00.000Z", "valid_from": from,
            "pattern_type": "stix", "pattern": format!("[domain-name:value = '{name}']"), "labels": ["tlp:green", "PAP:GREEN"],
        });
        until.iter().fold(indicator, |indicator, until| with(indicator, "valid_until", *until))
    };
    let objects: Vec<Value> = indicators.iter().enumerate().map(indicator).collect();
    json!({ "type": "bundle", "id": "bundle--5f1c7a20-3b6e-4c1d-9a52-7d0e8b4c0000", "objects": objects }).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_for_detection_have_only_what_is_valid_and_others_have_all() {
    let hub = Hub::start().await;
    let attributes = json!([
        domain("live.example"),
        with(domain("ended.example"), "valid_until", PAST),
        with(domain("early.example"), "first_seen", FUTURE),
        domain("google.com"),
    ]);
    hub.publish(1, "tlp:green", attributes).await;
    let start = "2020-01-01T00:00:00Z";
    let indicators = [
        ("stix.example", start, Some(FUTURE)),
        ("stix-ended.example", start, Some(PAST)),
        ("stix-early.example", FUTURE, None),
    ];
    hub.test.publish(STIX_MEDIA_TYPE, bundle(&indicators)).await;
    let event = json!({
        "tlp": "GREEN", "classification.type": "c2-server", "source.fqdn": "intelmq-ended.example", "extra.valid_until": PAST,
    });
    hub.test.publish(INTELMQ_MEDIA_TYPE, event.to_string()).await;

    let valid = ["live.example", "stix.example"];
    assert_eq!(hub.block_list(&hub.key).await, valid);
    assert_eq!(hub.values(json!({ "to_ids": 1 })).await, valid);
    for format in ["json", "csv", "suricata", "stix2"] {
        let text = hub.post(&hub.key, "/events/restSearch", json!({ "returnFormat": format, "to_ids": 1 })).await;
        let is_absent = ["ended.example", "early.example", "google.com"].map(|value| !text.contains(value));
        assert!(text.contains("live.example") && is_absent == [true; 3], "{format}: {text}");
    }
    assert_eq!(hub.values(json!({})).await.len(), 8);
    assert_eq!(hub.values(json!({ "enforceWarninglist": 1 })).await.len(), 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_false_positive_binds_its_organisation_or_the_whole_hub_in_every_object() {
    let hub = Hub::start().await;
    let [grid, bank] = ["Grid", "Bank"].map(|name| hub.test.account_of(name, AccountKind::Constituent, &[]));
    hub.publish(1, "tlp:green", json!([domain("a.example")])).await;
    hub.test.publish(STIX_MEDIA_TYPE, bundle(&[("b.example", PAST, Some(FUTURE))])).await;
    hub.sight(&grid, json!({ "value": "a.example", "type": 1 })).await;
    hub.publish(2, "tlp:green", json!([domain("A.example")])).await;
    assert_eq!(hub.block_list(&grid).await, ["b.example"]);
    assert_eq!(hub.block_list(&bank).await, ["a.example", "b.example"]);
    assert_eq!((hub.score(&grid, "a.example").await, hub.score(&bank, "a.example").await), (0, 80));

    let added = hub.post(&hub.key, "/sightings/add", json!({ "value": "b.example", "type": 1 })).await;
    assert_eq!(hub.block_list(&bank).await, ["a.example"]);
    hub.test.hub.pass(10);
    hub.sight(&hub.key, json!({ "value": "b.example" })).await;
    assert_eq!(hub.block_list(&bank).await, ["a.example"]);

    let added: Value = serde_json::from_str(&added).unwrap();
    let delete = format!("/sightings/delete/{}", added["Sighting"]["uuid"].as_str().unwrap());
    assert_eq!(hub.test.post(&grid, &delete, "application/json", "{}").await.status, 404);
    hub.post(&hub.test.account_of("Second team", AccountKind::Organisation, &[]), &delete, json!({})).await;
    assert_eq!(hub.block_list(&bank).await, ["a.example", "b.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiry_sighting_takes_effect_at_its_time_until_the_next_report() {
    let hub = Hub::start().await;
    hub.publish(1, "tlp:green", json!([domain("a.example")])).await;
    hub.sight(&hub.key, json!({ "value": "a.example", "type": 2, "timestamp": hub.now() + 100 })).await;
    assert_eq!(hub.block_list(&hub.key).await, ["a.example"]);
    hub.test.hub.pass(200);
    assert_eq!(hub.block_list(&hub.key).await, NONE);
    hub.publish(2, "tlp:green", json!([domain("a.example")])).await;
    assert_eq!(hub.block_list(&hub.key).await, ["a.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn decay_parameters_work_as_in_misp() {
    let hub = Hub::start().await;
    let aged =
        |attribute: Value, days: u64| with(attribute, "timestamp", (hub.now() - days * SECONDS_PER_DAY).to_string());
    let hash = json!({ "type": "md5", "category": "Payload delivery", "value": HASH, "to_ids": true });
    let attributes = json!([aged(domain("month.example"), 30), aged(domain("old.example"), 60), aged(hash, 900)]);
    hub.publish(1, "tlp:green", attributes).await;

    let found = hub.attributes(&hub.key, json!({ "value": "old.example", "includeDecayScore": 1 })).await;
    let shown = &found[0]["decay_score"][0];
    assert_eq!((shown["score"].as_f64().map(f64::round), shown["base_score"].as_f64()), (Some(23.0), Some(80.0)));
    assert_eq!((&shown["decayed"], &shown["DecayingModel"]["id"]), (&json!(true), &json!("1")));
    assert!(hub.attributes(&hub.key, json!({})).await.iter().all(|it| it.get("decay_score").is_none()));
    for (filters, expected) in [
        (json!({}), vec![HASH, "month.example"]),
        (json!({ "score": "50", "decayingModel": [1] }), vec![HASH]),
        (json!({ "modelOverrides": { "lifetime": 3 } }), vec![HASH]),
        (json!({ "modelOverrides": { "threshold": 20 } }), vec![HASH, "month.example", "old.example"]),
    ] {
        assert_eq!(hub.values(with(filters.clone(), "excludeDecayed", 1)).await, expected, "{filters}");
    }
    let csv = hub.post(&hub.key, "/events/restSearch", json!({ "returnFormat": "csv", "excludeDecayed": 1 })).await;
    assert!(csv.contains(",decay_score_score,decay_score_decayed\n") && csv.lines().count() == 3, "{csv}");
    for invalid in
        [json!({ "score": 101 }), json!({ "decayingModel": 7 }), json!({ "modelOverrides": { "lifetime": 0 } })]
    {
        let reply = hub.test.post(&hub.key, "/attributes/restSearch", "application/json", invalid.to_string()).await;
        assert_eq!(reply.status, 400, "{invalid}");
    }

    hub.sight(&hub.key, json!({ "value": "old.example" })).await;
    assert_eq!(hub.score(&hub.key, "old.example").await, 80);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_report_changes_no_score() {
    let hub = Hub::start().await;
    let constituent = hub.test.account_of("Grid", AccountKind::Constituent, &[]);
    let old = with(domain("a.example"), "timestamp", (hub.now() - 30 * SECONDS_PER_DAY).to_string());
    hub.publish(1, "tlp:green", json!([old])).await;
    hub.publish(2, "tlp:amber+strict", json!([domain("a.example")])).await;
    assert_eq!((hub.score(&constituent, "a.example").await, hub.score(&hub.key, "a.example").await), (40, 80));
}
