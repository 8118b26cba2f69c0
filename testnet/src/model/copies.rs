//! The systems that keep a copy of what LU serves: a MISP server that pulls, and a SIEM that the hub feeds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::hub::Hub;
use crate::misp::MockMispServers;
use crate::misp::client::Client;
use crate::topology::HubSite;

const COLLECTOR_PATH: &str = "/services/collector/event";

pub(super) struct PullingServer {
    servers: MockMispServers,
    client: Client,
}

impl PullingServer {
    /// It needs an account of its own, because another reader's pull could repair what the hub remembers of it.
    pub(super) fn add_account(hub: &Hub<'_>) -> Result<Client> {
        Client::create_account_in_organisation(hub, "National CERT", "misp", "--kind organisation")
    }

    pub(super) fn start(site: &HubSite, client: Client) -> Result<Self> {
        Ok(Self { servers: MockMispServers::start(&site.directory, &["pulling".to_owned()])?, client })
    }

    pub(super) fn pull(&self) -> Result<()> {
        let client = self.client.clone_with_new_connections()?;
        self.servers.pull_from_hub(&self.servers.all[0], &client).context("the MISP server cannot pull")
    }

    /// All that it stores, deleted elements included.
    pub(super) fn read_events(&self) -> String {
        Value::from(self.servers.all[0].events()).to_string()
    }
}

/// Splunk's HTTP Event Collector, read as `docs/guides/siem.md` advises: each id counts with its highest revision.
#[derive(Clone, Default)]
pub(super) struct Siem {
    records: Arc<Mutex<BTreeMap<String, Value>>>,
}

impl Siem {
    /// Starts to listen, and gives a hub that does not run yet a stream of what `account` may see.
    pub(super) fn connect(&self, runtime: &Runtime, site: &HubSite, account: &str) -> Result<()> {
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let url = format!("http://{}{COLLECTOR_PATH}", listener.local_addr()?);
        let routes = Router::new().route(COLLECTOR_PATH, post(collect_events)).with_state(self.clone());
        runtime.spawn(axum::serve(listener, routes).into_future());

        let key_file = site.directory.join("siem.key");
        std::fs::write(&key_file, "token")?;
        site.append_config(&format!(
            "[[siem]]\nname = \"soc\"\naccount = {account:?}\nurl = {url:?}\nkey_file = {key_file:?}\nnetworks = [\"127.0.0.1\"]"
        ))
    }

    /// A withdrawal has replaced its record, and must not have the value.
    pub(super) fn read_records(&self) -> String {
        json!(*self.lock_records()).to_string()
    }

    fn lock_records(&self) -> MutexGuard<'_, BTreeMap<String, Value>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn collect_events(State(siem): State<Siem>, body: String) -> (StatusCode, Json<Value>) {
    if body.is_empty() {
        return (StatusCode::BAD_REQUEST, Json(json!({ "text": "No data", "code": 5 })));
    }

    let revision = |record: &Value| record["event"]["sequence"].as_u64();
    let mut records = siem.lock_records();
    for line in body.lines() {
        let Ok(mut event) = serde_json::from_str::<Value>(line) else {
            return (StatusCode::BAD_REQUEST, Json(json!({ "text": "Invalid data format", "code": 6 })));
        };

        let record = event["event"].take();
        let known = records.entry(record["event"]["id"].to_string()).or_default();
        if revision(&record) >= revision(known) {
            *known = record;
        }
    }
    (StatusCode::OK, Json(json!({ "text": "Success", "code": 0 })))
}
