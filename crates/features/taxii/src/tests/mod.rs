//! The gateway on a real hub, through the real router.

mod endings;
mod filters;
mod hidden;
mod owners;
mod polling;
mod protocol;
mod reading;
mod related;
mod resuming;
mod returning;
mod writing;

use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission, TestResponse};
use cresset_interop::stix::STIX_MEDIA_TYPE;
use serde_json::{Value, json};

use crate::{ADDED_LAST, TAXII_MEDIA_TYPE, TaxiiGateway};

const ALL: &str = "/taxii2/cti/collections/all";
const GREEN: &str = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da";
const AMBER: &str = "marking-definition--f88d31f6-486f-44da-b317-01333bde0b82";
const RED: &str = "marking-definition--5e57c739-391a-4eb3-b6be-7d15ca92d5ed";

fn id(number: usize) -> String {
    format!("indicator--8e2e2d2b-17d4-4cbf-938f-{number:012}")
}

fn day(day: u8) -> String {
    format!("2026-03-{day:02}T12:00:00.000Z")
}

fn indicator(number: usize, marking: &str) -> Value {
    json!({
        "type": "indicator", "spec_version": "2.1", "id": id(number), "created": day(1), "modified": day(1),
        "name": format!("Beacon {number}"), "pattern": format!("[domain-name:value = 'beacon{number}.example.org']"),
        "pattern_type": "stix", "valid_from": day(1), "object_marking_refs": [marking],
    })
}

fn unmarked(number: usize) -> Value {
    let mut object = indicator(number, GREEN);
    object.as_object_mut().unwrap().remove("object_marking_refs");
    object
}

fn red_report(contained: usize) -> Value {
    json!({
        "type": "report", "spec_version": "2.1", "id": "report--8e2e2d2b-17d4-4cbf-938f-000000000008", "created": day(1),
        "modified": day(1), "published": day(1), "name": "Ferry", "object_refs": [id(contained)], "object_marking_refs": [RED],
    })
}

fn version(number: usize, modified: u8, marking: &str) -> Value {
    let mut object = indicator(number, marking);
    object["modified"] = day(modified).into();
    object
}

fn green(numbers: impl IntoIterator<Item = usize>) -> Vec<Value> {
    numbers.into_iter().map(|number| indicator(number, GREEN)).collect()
}

fn ids(numbers: impl IntoIterator<Item = usize>) -> Vec<String> {
    numbers.into_iter().map(id).collect()
}

/// One field of each member of a list, which may be absent.
fn column(list: &Value, field: &str) -> Vec<String> {
    list.as_array().into_iter().flatten().map(|member| member[field].as_str().unwrap().to_owned()).collect()
}

/// A hub with a system that publishes and a constituent that reads TLP:GREEN.
struct Bench {
    hub: TestGateway,
    writer: String,
    reader: String,
}

impl Bench {
    async fn start() -> Self {
        let hub = TestGateway::start().await;
        let writer = hub.account(AccountKind::Organisation, &[TestPermission::NeedToKnow, TestPermission::Publishes]);
        let reader = hub.account_of("Shop", AccountKind::Constituent, &[]);
        Self { hub, writer, reader }.mounted()
    }

    fn mounted(mut self) -> Self {
        self.hub.mount(Arc::new(TaxiiGateway::new(&self.hub.context, &[])));
        self
    }

    async fn restart(self) -> Self {
        Self { hub: self.hub.restart().await, ..self }.mounted()
    }

    /// Posts objects; returns the status.
    async fn add_as(&self, key: &str, objects: &[Value]) -> Value {
        let body = json!({ "objects": objects }).to_string();
        let reply = self.hub.post(key, &format!("{ALL}/objects/"), TAXII_MEDIA_TYPE, body).await;
        assert_eq!(reply.status, 202, "{}", reply.text());
        reply.json()
    }

    /// Like `add_as`, as the writer, and asserts that all objects succeed.
    async fn add(&self, objects: &[Value]) -> Value {
        let status = self.add_as(&self.writer, objects).await;
        assert_eq!(status["success_count"], objects.len(), "{status}");
        status
    }

    /// Publishes a bundle as the operator.
    async fn publish(&self, number: usize, objects: &[Value]) {
        let id = format!("bundle--0b5c1d2e-17d4-4cbf-938f-{number:012}");
        self.hub.publish(STIX_MEDIA_TYPE, json!({ "type": "bundle", "id": id, "objects": objects }).to_string()).await;
    }

    /// Fetches a resource of the `all` collection.
    async fn get(&self, key: &str, target: &str) -> Value {
        let reply = self.hub.get(key, &format!("{ALL}/{target}")).await;
        assert_eq!(reply.status, 200, "{target}: {}", reply.text());
        reply.json()
    }

    async fn indicators(&self, key: &str, query: &str) -> Vec<String> {
        column(&self.get(key, &format!("objects/?match[type]=indicator&{query}")).await["objects"], "id")
    }

    async fn delete(&self, key: &str, target: &str) -> TestResponse {
        let request = Request::delete(format!("{ALL}/objects/{target}")).header("authorization", key);
        self.hub.send(request.body(Body::empty()).unwrap()).await
    }

    /// The time at which the last visible object was added.
    async fn latest(&self, key: &str) -> String {
        self.hub.get(key, &format!("{ALL}/manifest/")).await.header(ADDED_LAST).to_owned()
    }
}
