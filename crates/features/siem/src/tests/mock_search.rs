//! A mock of the OpenSearch API that streams use, with external versioning and fault injection.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::{Json, Router};
use cresset_gateway::outbound::fixture::TestServer;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::SiemConfig;

#[derive(Default)]
pub(super) struct Engine {
    pub(super) exists: bool,
    pub(super) created: usize,
    pub(super) documents: BTreeMap<String, (u64, Value)>,
    /// All received lines.
    pub(super) received: Vec<String>,
    pub(super) merges: usize,
    pub(super) is_away: bool,
    /// Whether bulk requests are applied but their responses are lost.
    pub(super) loses_responses: bool,
    /// The number of upcoming items to reject with status 429.
    pub(super) busy_items: usize,
    /// The mapping rejects documents with this text.
    pub(super) rejects: Option<&'static str>,
    pub(super) authorization: Option<&'static str>,
    /// The mappings of a pre-existing index.
    pub(super) mappings: Option<Value>,
}

pub(super) struct MockSearch {
    server: TestServer,
    pub(super) engine: Arc<Mutex<Engine>>,
}

impl MockSearch {
    pub(super) fn start() -> Self {
        let engine = Arc::new(Mutex::new(Engine::default()));
        Self { server: TestServer::start(Router::new().fallback(respond).with_state(engine.clone())), engine }
    }

    pub(super) fn config(&self) -> SiemConfig {
        super::config(json!({ "url": self.server.url(), "ca": self.server.egress().ca, "index": "ti" }))
    }

    /// The values in the index, sorted.
    pub(super) fn values(&self) -> Vec<String> {
        let engine = self.engine.lock();
        let names =
            engine.documents.values().filter_map(|(_, document)| document["threat"]["indicator"]["name"].as_str());
        let mut values = Vec::from_iter(names.map(str::to_owned));
        values.sort();
        values
    }
}

async fn respond(
    State(engine): State<Arc<Mutex<Engine>>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, Json<Value>) {
    let mut engine = engine.lock();
    let (status, response) = match (method.as_str(), uri.path()) {
        _ if engine.is_away => (503, json!({})),
        _ if headers.get("authorization").map(|value| value.to_str().unwrap()) != engine.authorization => {
            (401, json!({}))
        }
        ("GET", "/ti/_settings/index.uuid") if engine.exists => {
            (200, json!({ "ti": { "settings": { "index": { "uuid": engine.created.to_string() } } } }))
        }
        ("GET", "/ti/_mapping") if engine.mappings.is_some() => (200, json!({ "ti": { "mappings": engine.mappings } })),
        ("PUT", "/_index_template/ti") => (200, serde_json::from_str(&body).unwrap()),
        ("PUT", "/ti") => {
            (engine.exists, engine.created, engine.documents) = (true, engine.created + 1, BTreeMap::new());
            (200, json!({}))
        }
        ("POST", "/ti/_flush") => (200, json!({})),
        ("POST", "/ti/_forcemerge") => {
            engine.merges += 1;
            (200, json!({}))
        }
        ("POST", "/ti/_bulk") => {
            let lines = Vec::from_iter(body.lines());
            let items = Vec::from_iter(lines.chunks(2).map(|pair| json!({ "index": engine.index(pair[0], pair[1]) })));
            (if engine.loses_responses { 502 } else { 200 }, json!({ "items": items }))
        }
        _ => (404, json!({})),
    };
    (StatusCode::from_u16(status).unwrap(), Json(response))
}

impl Engine {
    fn index(&mut self, action: &str, document: &str) -> Value {
        self.received.push(document.to_owned());
        let action = &serde_json::from_str::<Value>(action).unwrap()["index"];
        let id = action["_id"].as_str().unwrap();
        let version = action.get("version").map_or(0, |version| version.as_u64().unwrap());
        let error = |status: u16, kind| json!({ "status": status, "error": { "type": kind, "reason": document } });
        if self.busy_items > 0 {
            self.busy_items -= 1;
            return error(429, "cluster_block_exception");
        }
        if self.rejects.is_some_and(|text| document.contains(text)) {
            return error(400, "mapper_parsing_exception");
        }
        if self.documents.get(id).is_some_and(|(held, _)| *held > version) {
            return error(409, "version_conflict_engine_exception");
        }
        self.documents.insert(id.to_owned(), (version, serde_json::from_str(document).unwrap()));
        json!({ "status": 201 })
    }
}
