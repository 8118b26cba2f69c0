//! How a MISP server synchronises with another one: pull, then push, as recorded.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_test_support::misp::{self, parse_saved_timestamp};
use reqwest::{Client, Method, Response, StatusCode};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};

use super::client::{Client as HubClient, PULLED};
use super::{MockMispServer, NEIGHBOUR};

/// Pause between synchronisation rounds. Real servers wait for minutes.
const ROUND: Duration = Duration::from_millis(500);

pub(super) struct MispSyncPeer {
    url: String,
    key: String,
    http: Client,
    /// A hub filters by account, whereas the mock serves everything to everyone.
    is_hub: bool,
}

impl MispSyncPeer {
    pub(super) fn new(to: &MockMispServer) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(to.certificate.clone())?;
        let tls =
            ClientConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions()?;
        let tls = tls.with_root_certificates(roots).with_no_client_auth();
        let http = Client::builder().use_preconfigured_tls(tls).no_proxy().build()?;
        let key = to.keys.iter().find(|(_, caller)| **caller == NEIGHBOUR).map(|(key, _)| key.clone());
        Ok(Self { url: to.url.clone(), key: key.context("no key for neighbours")?, http, is_hub: false })
    }

    pub(super) fn from_hub_client(client: &HubClient) -> Self {
        Self { url: client.url.clone(), key: client.key.clone(), http: client.http.clone(), is_hub: true }
    }

    async fn send_request(&self, method: Method, path: &str, etag: &str, body: Option<Value>) -> Result<Response> {
        let request = self.http.request(method, format!("{}/{path}", self.url));
        let request =
            request.header("Authorization", &self.key).header("If-None-Match", etag).header("User-Agent", "MISP 2.5.1");
        let request = if let Some(body) = body { request.json(&body) } else { request };
        Ok(request.send().await?)
    }
}

/// Synchronises until the runtime ends.
pub(super) async fn run_sync_loop(own: Arc<MockMispServer>, remote: MispSyncPeer) {
    let mut rounds = tokio::time::interval(ROUND);
    let mut etag = String::new();
    loop {
        rounds.tick().await;
        // A server that is not there yet is asked again in the next round.
        if pull_events_and_sightings(&own, &remote, &mut etag).await.is_ok() {
            let _ = push_wanted_events(&own, &remote).await;
        }
    }
}

/// Pulls newer events and all sightings, unless the remote index still has the tag `etag`.
pub(super) async fn pull_events_and_sightings(
    own: &MockMispServer,
    remote: &MispSyncPeer,
    etag: &mut String,
) -> Result<()> {
    let answer =
        remote.send_request(Method::POST, "events/index", etag, Some(json!({ "minimal": 1, "published": 1 }))).await?;
    if answer.status() == StatusCode::NOT_MODIFIED {
        return Ok(());
    }

    let new_etag = answer.headers().get("ETag").and_then(|etag| etag.to_str().ok()).unwrap_or_default().to_owned();
    for line in answer.json::<Vec<Value>>().await? {
        let uuid = line["uuid"].as_str().unwrap_or_default();
        if own.lock_store().accepts_version(uuid, parse_saved_timestamp(&line)) {
            pull_event(own, remote, uuid).await?;
        }
        if line["sighting_timestamp"] != "0" && own.event(uuid).is_some() {
            pull_event_sightings(own, remote, uuid).await?;
        }
    }

    *etag = new_etag;
    Ok(())
}

async fn pull_event(own: &MockMispServer, remote: &MispSyncPeer, uuid: &str) -> Result<()> {
    let path = format!("events/view/{uuid}/{PULLED}");
    let mut document: Value =
        remote.send_request(Method::GET, &path, "", None).await?.error_for_status()?.json().await?;

    let event = document["Event"].take();
    let visible = if remote.is_hub { Some(event) } else { remove_private_elements(event) };
    if let Some(event) = visible.and_then(misp::prepare_pulled_event) {
        // MISP logs the reason, and goes on.
        let _ = own.lock_store().save_foreign_event(event);
    }
    Ok(())
}

async fn pull_event_sightings(own: &MockMispServer, remote: &MispSyncPeer, uuid: &str) -> Result<()> {
    let query = json!({ "returnFormat": "json", "last": 0, "includeUuid": true, "uuid": [uuid] });
    let response = remote.send_request(Method::POST, "sightings/restSearch/event", "", Some(query)).await?;
    let mut document: Value = response.json().await?;

    if let Some(lines) = document["response"].as_array_mut() {
        for line in lines {
            own.lock_store().add_sighting(uuid, line["Sighting"].take());
        }
    }
    Ok(())
}

pub(super) async fn push_wanted_events(own: &MockMispServer, remote: &MispSyncPeer) -> Result<()> {
    let events: Vec<Value> = own.lock_store().events().cloned().filter_map(misp::prepare_event_for_push).collect();
    let offer = |event: &Value| json!({ "Event": { "uuid": event["uuid"], "timestamp": event["timestamp"] } });
    let offers = json!(events.iter().map(offer).collect::<Vec<_>>());
    let wanted = remote.send_request(Method::POST, "events/filterEventIdsForPush", "", Some(offers)).await?;
    let wanted: Vec<Value> = wanted.json().await?;

    for mut event in events.into_iter().filter(|event| wanted.contains(&event["uuid"])) {
        if event.get("EventReport").is_some() && !supports_reports(remote).await? {
            event["EventReport"] = json!([]);
        }
        let uuid = event["uuid"].as_str().unwrap_or_default().to_owned();
        let has =
            remote.send_request(Method::HEAD, &format!("events/view/{uuid}"), "", None).await?.status().is_success();
        let path = if has { format!("events/edit/{uuid}/metadata:1") } else { "events/add/metadata:1".to_owned() };
        let answer = remote.send_request(Method::POST, &path, "", Some(json!({ "Event": event }))).await?;
        ensure!(answer.status() != StatusCode::BAD_REQUEST, "the neighbour cannot read an event");
    }
    Ok(())
}

async fn supports_reports(remote: &MispSyncPeer) -> Result<bool> {
    let answer = remote.send_request(Method::GET, "eventReports/add", "", None).await?;
    Ok(answer.status().is_success() && answer.json::<Value>().await?["description"].is_string())
}

/// Removes elements restricted to the server's own organisation.
fn remove_private_elements(mut element: Value) -> Option<Value> {
    for members in element.as_object_mut()?.values_mut().filter_map(Value::as_array_mut) {
        *members = std::mem::take(members).into_iter().filter_map(remove_private_elements).collect();
    }
    (element["distribution"] != "0").then_some(element)
}
