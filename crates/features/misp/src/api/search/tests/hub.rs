//! A hub with the MISP API, and events for it.

use std::ops::Range;
use std::sync::Arc;

use cresset_gateway::fixture::TestGateway;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use crate::MispGateway;
use crate::contributions::Contributions;

pub(super) struct Hub(pub(super) TestGateway);

impl Hub {
    pub(super) async fn start() -> Self {
        Self::mount(TestGateway::start().await)
    }

    pub(super) fn mount(mut test: TestGateway) -> Self {
        let context = test.context.clone();
        let queue = context.storage.contribution_queue();
        let contributions = Arc::new(Contributions::new(context.hub.clone(), context.publisher.clone(), queue));
        test.mount(Arc::new(MispGateway::open(&context, contributions, test.directory(), None, Vec::new()).unwrap()));
        Self(test)
    }

    pub(super) fn now(&self) -> u64 {
        self.0.context.hub.now().0
    }

    pub(super) async fn publish(&self, event: &Value) {
        self.0.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    }

    pub(super) async fn publish_feed(&self, values: Range<usize>) {
        let list = String::from_iter(values.map(|number| format!("listed{number}.badhost.example\n")));
        let query = json!({ "feed": "beacons", "label": "green", "hold_s": 0 });
        let query = serde_json::from_value(query).unwrap();
        self.0.context.publisher.publish_file(Some(1_001), list.into(), query).await.unwrap();
    }

    pub(super) async fn publish_stix(&self, count: usize) {
        let time = "2020-01-01T00:00:00.000Z";
        let objects = Vec::from_iter((0..count).map(|number| {
            json!({
                "type": "indicator", "spec_version": "2.1", "id": format!("indicator--{}", uuid(900_000 + number)),
                "created": time, "modified": time, "valid_from": time, "labels": ["tlp:green"],
                "pattern_type": "stix", "pattern": format!("[domain-name:value = 'stix{number}.example']"),
            })
        }));
        let bundle = json!({ "type": "bundle", "id": format!("bundle--{}", uuid(99)), "objects": objects });
        self.0.publish(STIX_MEDIA_TYPE, bundle.to_string()).await;
    }

    pub(super) fn withdraw(&self, event: usize) {
        let uuid = ObjectUuid::parse_hyphenated(&uuid(event)).unwrap();
        let order = LocalWithdrawalRequest { uuid, class: Class::Error, reason: "a mistake".into(), by: "test".into() };
        cresset_tasks::block_in_place(|| self.0.context.withdrawals.withdraw(&order)).unwrap();
    }

    /// The results of a search: events, attributes, objects or lines.
    pub(super) async fn search(&self, key: &str, scope: &str, filters: &Value) -> Vec<Value> {
        let reply = self.0.post(key, &format!("/{scope}/restSearch"), "application/json", filters.to_string()).await;
        assert_eq!(reply.status, 200, "{filters}: {}", reply.text());
        if filters.get("returnFormat").is_some() {
            return reply.text().lines().map(Value::from).collect();
        }

        let response = &reply.json()["response"];
        let results = response.get("Attribute").unwrap_or(response).as_array().unwrap().iter();
        results.map(|result| if scope == "events" { &result["Event"] } else { result }).cloned().collect()
    }

    pub(super) async fn page(&self, key: &str, scope: &str, filters: &Value, page: usize) -> Vec<Value> {
        let mut filters = filters.clone();
        filters["limit"] = PAGE.into();
        filters["page"] = page.into();
        self.search(key, scope, &filters).await
    }

    /// Reads from the page `first` until one is not full.
    pub(super) async fn pages(&self, key: &str, scope: &str, filters: &Value, first: usize) -> Vec<Value> {
        let mut results = Vec::new();
        for page in first.. {
            let found = self.page(key, scope, filters, page).await;
            results.extend_from_slice(&found);
            if found.len() < PAGE {
                break;
            }
        }
        results
    }
}

pub(super) const PAGE: usize = 3;
pub(super) const LONG_AGO: u64 = 1_700_000_000;

pub(super) fn uuid(number: usize) -> String {
    format!("6b1c2d8e-0d3c-4a3d-9f5e-{number:012}")
}

pub(super) fn attribute(number: usize) -> Value {
    json!({
        "uuid": uuid(1_000 + number), "type": "domain", "category": "Network activity", "to_ids": true,
        "value": format!("beacon{number}.example"), "timestamp": (LONG_AGO - number as u64 % 3).to_string(),
    })
}

pub(super) fn event(number: usize, timestamp: u64, attributes: Range<usize>) -> Value {
    json!({ "Event": {
        "uuid": uuid(number), "info": "Loader", "timestamp": timestamp.to_string(), "published": true,
        "Tag": [{ "name": "tlp:green" }, { "name": "PAP:GREEN" }], "Attribute": Vec::from_iter(attributes.map(attribute)),
    }})
}
