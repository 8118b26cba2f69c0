//! How a MISP server synchronises with another one: pull, then push, as recorded.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use reqwest::{Client, Method, Response, StatusCode};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};

use super::shelf::{after_hop, saved};
use super::{Misp, NEIGHBOUR};

/// Pause between two rounds: real servers take minutes.
const ROUND: Duration = Duration::from_millis(500);

/// The other server.
pub(super) struct Remote {
    url: String,
    key: String,
    http: Client,
}

impl Remote {
    pub(super) fn new(to: &Misp) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(to.certificate.clone())?;
        let tls =
            ClientConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions()?;
        let tls = tls.with_root_certificates(roots).with_no_client_auth();
        let http = Client::builder().use_preconfigured_tls(tls).no_proxy().build()?;
        let key = to.keys.iter().find(|(_, caller)| **caller == NEIGHBOUR).map(|(key, _)| key.clone());
        Ok(Self { url: to.url.clone(), key: key.context("no key for neighbours")?, http })
    }

    async fn call(&self, method: Method, path: &str, etag: &str, body: Option<Value>) -> Result<Response> {
        let request = self.http.request(method, format!("{}/{path}", self.url));
        let request = request.header("Authorization", &self.key).header("If-None-Match", etag);
        let request = if let Some(body) = body { request.json(&body) } else { request };
        Ok(request.send().await?)
    }
}

/// Synchronises until the runtime ends.
pub(super) async fn keep_up(own: Arc<Misp>, remote: Remote) {
    let (mut rounds, mut etag) = (tokio::time::interval(ROUND), String::new());
    loop {
        rounds.tick().await;
        // A server that is not there yet is asked again in the next round.
        if pull(&own, &remote, &mut etag).await.is_ok() {
            let _ = push(&own, &remote).await;
        }
    }
}

async fn pull(own: &Misp, remote: &Remote, etag: &mut String) -> Result<()> {
    let answer = remote.call(Method::POST, "events/index", etag, Some(json!({ "minimal": 1, "published": 1 }))).await?;
    if answer.status() == StatusCode::NOT_MODIFIED {
        return Ok(());
    }
    let listed = answer.headers().get("ETag").and_then(|etag| etag.to_str().ok()).unwrap_or_default().to_owned();
    for line in answer.json::<Vec<Value>>().await? {
        let uuid = line["uuid"].as_str().unwrap_or_default();
        if own.shelf().wants(uuid, saved(&line)) {
            let path = format!("events/view/{uuid}/deleted[]:0/deleted[]:1/excludeGalaxy:1");
            let mut document: Value = remote.call(Method::GET, &path, "", None).await?.json().await?;
            let mut event = document["Event"].take();
            // What is for the server's own organisation is not for others.
            if event["distribution"] != "0" {
                after_hop(&mut event);
                own.shelf().save_foreign(event);
            }
        }
        if line["sighting_timestamp"] != "0" && own.event(uuid).is_some() {
            let asked = json!({ "returnFormat": "json", "last": 0, "includeUuid": true, "uuid": [uuid] });
            let seen = remote.call(Method::POST, "sightings/restSearch/event", "", Some(asked)).await?;
            let mut seen: Value = seen.json().await?;
            let seen = seen["response"].as_array_mut().into_iter().flatten().map(|line| line["Sighting"].take());
            seen.for_each(|sighting| _ = own.shelf().see(uuid, sighting));
        }
    }
    *etag = listed;
    Ok(())
}

async fn push(own: &Misp, remote: &Remote) -> Result<()> {
    let leaves = |event: &&Value| ["2", "3"].iter().any(|level| event["distribution"] == *level);
    let events: Vec<Value> = own.shelf().events().filter(leaves).cloned().collect();
    let offer = |event: &Value| json!({ "Event": { "uuid": event["uuid"], "timestamp": event["timestamp"] } });
    let offers = json!(events.iter().map(offer).collect::<Vec<_>>());
    let wanted = remote.call(Method::POST, "events/filterEventIdsForPush", "", Some(offers)).await?;
    let wanted: Vec<Value> = wanted.json().await?;
    for mut event in events.into_iter().filter(|event| wanted.contains(&event["uuid"])) {
        after_hop(&mut event);
        event["locked"] = json!(1);
        let uuid = event["uuid"].as_str().unwrap_or_default().to_owned();
        let has = remote.call(Method::HEAD, &format!("events/view/{uuid}"), "", None).await?.status().is_success();
        let path = if has { format!("events/edit/{uuid}/metadata:1") } else { "events/add/metadata:1".to_owned() };
        let answer = remote.call(Method::POST, &path, "", Some(json!({ "Event": event }))).await?;
        ensure!(answer.status() != StatusCode::BAD_REQUEST, "the neighbour cannot read an event");
    }
    Ok(())
}
