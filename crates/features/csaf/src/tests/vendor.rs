//! A provider to fetch from.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use axum::Router;
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect};
use cresset_gateway::outbound::fixture::TestServer;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::SourceConfig;
use crate::openpgp::SigningKey;

/// A mock provider. Special file contents trigger responses: `busy` 503, `slow down` 429, `see URL` a redirect, and `shut down` 503
/// for that file and then also for the metadata.
pub(super) struct Vendor {
    pub(super) server: TestServer,
    pub(super) files: Arc<Mutex<BTreeMap<String, String>>>,
    /// The requested paths, followed by ` with key` if the request was authenticated.
    pub(super) requests: Arc<Mutex<Vec<String>>>,
    key: SigningKey,
}

impl Vendor {
    pub(super) fn start() -> Self {
        Self::on(TestServer::start)
    }

    pub(super) fn on(serve: fn(Router) -> TestServer) -> Self {
        let files = Arc::new(Mutex::new(BTreeMap::<String, String>::new()));
        let requests = Arc::new(Mutex::new(Vec::new()));
        let served = files.clone();
        let asked = requests.clone();
        let server = serve(Router::new().fallback(move |uri: Uri, headers: HeaderMap| {
            let key = if headers.contains_key(AUTHORIZATION) { " with key" } else { "" };
            asked.lock().push(format!("{}{key}", uri.path()));
            let file = served.lock().get(uri.path().trim_start_matches("/.well-known/csaf/")).cloned();
            std::future::ready(match file.as_deref() {
                None => StatusCode::NOT_FOUND.into_response(),
                Some("busy") => StatusCode::SERVICE_UNAVAILABLE.into_response(),
                Some("shut down") => {
                    served.lock().insert("provider-metadata.json".to_owned(), "busy".to_owned());
                    StatusCode::SERVICE_UNAVAILABLE.into_response()
                }
                Some("slow down") => (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "600")]).into_response(),
                Some(text) => match text.strip_prefix("see ") {
                    Some(target) => Redirect::temporary(target).into_response(),
                    None => text.to_owned().into_response(),
                },
            })
        }));
        let vendor = Self { server, files, requests, key: SigningKey::from_seed(&[7; 32], 1).unwrap() };
        vendor.list_key("key.asc");
        vendor.put("key.asc", vendor.key.export_certificate("vendor"));
        vendor
    }

    pub(super) fn list_key(&self, url: &str) {
        let keys = json!([{ "fingerprint": self.key.fingerprint(), "url": url }]);
        let metadata = json!({ "distributions": [{ "directory_url": "." }], "public_openpgp_keys": keys });
        self.put("provider-metadata.json", metadata.to_string());
    }

    pub(super) fn put(&self, path: &str, text: String) {
        self.files.lock().insert(path.to_owned(), text);
    }

    pub(super) fn unlist(&self, name: &str) {
        let changes = self.files.lock()["changes.csv"].clone();
        let entry = format!("\"{name}.json\"");
        self.put("changes.csv", changes.split_inclusive('\n').filter(|line| !line.starts_with(&entry)).collect());
    }

    pub(super) fn remove(&self, name: &str) {
        self.unlist(name);
        self.files.lock().remove(&format!("{name}.json"));
    }

    pub(super) fn offer(&self, name: &str, advisory: &Value) {
        let text = advisory.to_string();
        let time = &advisory["document"]["tracking"]["current_release_date"];
        self.put(
            &format!("{name}.json.sha256"),
            format!("{}  {name}.json", HEXLOWER.encode(digest(&SHA256, text.as_bytes()).as_ref())),
        );
        self.put(&format!("{name}.json.asc"), self.key.sign(text.as_bytes(), 2));
        self.put(&format!("{name}.json"), text);
        self.files
            .lock()
            .entry("changes.csv".to_owned())
            .or_default()
            .insert_str(0, &format!("\"{name}.json\",{time}\r\n"));
    }
}

pub(super) fn source(server: &TestServer) -> SourceConfig {
    let egress = server.egress();
    let settings = json!({
        "name": "vendor", "url": server.url(), "networks": ["127.0.0.0/8"],
        "ca": egress.ca, "certificate": egress.certificate, "key": egress.key,
    });
    serde_json::from_value(settings).unwrap()
}
