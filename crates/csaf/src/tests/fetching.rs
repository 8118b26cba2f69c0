use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use axum::Router;
use axum::http::{StatusCode, Uri};
use cresset_gateway::Gateway;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestGateway;
use cresset_gateway::outbound::fixture::TestServer;
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{advisory, mounted, provider, revised};
use crate::fetch::{Fetcher, Report};
use crate::openpgp::SigningKey;
use crate::{CsafGateway, ProviderConfig, SourceConfig};

/// A provider with a directory of files. A file that says `busy` is answered with 503.
struct Vendor {
    server: TestServer,
    files: Arc<Mutex<BTreeMap<String, String>>>,
    requests: Arc<Mutex<Vec<String>>>,
    key: SigningKey,
}

impl Vendor {
    fn start() -> Self {
        let (files, requests) =
            (Arc::new(Mutex::new(BTreeMap::<String, String>::new())), Arc::new(Mutex::new(Vec::new())));
        let (served, asked) = (files.clone(), requests.clone());
        let server = TestServer::start(Router::new().fallback(move |uri: Uri| {
            asked.lock().push(uri.path().to_owned());
            std::future::ready(match served.lock().get(uri.path().trim_start_matches("/.well-known/csaf/")) {
                Some(text) if text == "busy" => Err(StatusCode::SERVICE_UNAVAILABLE),
                text => text.cloned().ok_or(StatusCode::NOT_FOUND),
            })
        }));
        let vendor = Self { server, files, requests, key: SigningKey::from_seed(&[7; 32], 1).unwrap() };
        vendor.list_key("key.asc");
        vendor.put("key.asc", vendor.key.certificate("vendor"));
        vendor
    }

    fn list_key(&self, url: &str) {
        let keys = json!([{ "fingerprint": self.key.fingerprint(), "url": url }]);
        let metadata = json!({ "distributions": [{ "directory_url": "." }], "public_openpgp_keys": keys });
        self.put("provider-metadata.json", metadata.to_string());
    }

    fn put(&self, path: &str, text: String) {
        self.files.lock().insert(path.to_owned(), text);
    }

    fn offer(&self, name: &str, advisory: &Value) {
        let (text, time) = (advisory.to_string(), &advisory["document"]["tracking"]["current_release_date"]);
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

fn source(server: &TestServer) -> SourceConfig {
    let ca = server.egress().ca;
    serde_json::from_value(json!({ "name": "vendor", "url": server.url(), "ca": ca, "networks": ["127.0.0.0/8"] }))
        .unwrap()
}

async fn counts(hub: &TestGateway, source: SourceConfig) -> (usize, usize, usize) {
    let Report { published, skipped, failed } = Fetcher::new(&hub.context, source).fetch().await.unwrap();
    (published, skipped, failed)
}

async fn index(hub: &TestGateway, directory: &str) -> String {
    let key = hub.account(AccountKind::Organisation, &[]);
    hub.get(&key, &format!("/csaf/{directory}/index.txt")).await.text().replace("2026/", "").replace(".json\n", " ")
}

#[tokio::test(flavor = "multi_thread")]
async fn only_verified_and_valid_advisories_are_published() {
    let (hub, vendor) = (provider(false).await, Vendor::start());
    for name in ["good", "hash", "forged", "unsigned"] {
        vendor.offer(name, &advisory(name, "WHITE"));
    }
    vendor.offer("amber", &advisory("amber", "AMBER"));
    vendor.offer("invalid", &advisory("invalid", "PURPLE"));
    vendor.put("hash.json.sha256", "0".repeat(64));
    let forged = advisory("forged", "WHITE").to_string();
    vendor.put("forged.json.asc", SigningKey::from_seed(&[8; 32], 1).unwrap().sign(forged.as_bytes(), 2));
    vendor.files.lock().remove("unsigned.json.asc");
    assert_eq!(counts(&hub, source(&vendor.server)).await, (2, 0, 4));
    assert_eq!((index(&hub, "white").await, index(&hub, "amber").await), ("good ".into(), "amber ".into()));

    assert_eq!(counts(&hub, SourceConfig { allow_unsigned: true, ..source(&vendor.server) }).await, (1, 3, 2));
    assert_eq!(index(&hub, "white").await, "good unsigned ");
    let pinned = SourceConfig { fingerprints: vec!["AB".repeat(20)], ..source(&vendor.server) };
    let error = Fetcher::new(&hub.context, pinned).fetch().await.unwrap_err().to_string();
    assert!(error.contains("no usable OpenPGP key"), "{error}");
    assert_eq!(hub.files_containing("red-canary"), Vec::<std::path::PathBuf>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_resumes_after_an_outage_and_a_restart_and_takes_revisions() {
    let (hub, vendor) = (provider(false).await, Vendor::start());
    vendor.offer("a", &advisory("a", "WHITE"));
    vendor.offer("b", &advisory("b", "WHITE"));
    vendor.put("b.json", "busy".to_owned());
    assert!(Fetcher::new(&hub.context, source(&vendor.server)).fetch().await.is_err());
    assert_eq!(index(&hub, "white").await, "a ");

    let hub = mounted(hub.restart().await, false);
    vendor.offer("b", &advisory("b", "WHITE"));
    vendor.requests.lock().clear();
    assert_eq!(counts(&hub, source(&vendor.server)).await, (1, 1, 0));
    assert!(!vendor.requests.lock().iter().any(|path| path.ends_with("/a.json")));
    vendor.offer("a", &revised(advisory("a", "WHITE")));
    let since = SourceConfig { since: Some(jiff::civil::date(2026, 9, 15)), ..source(&vendor.server) };
    assert_eq!(counts(&hub, since).await, (1, 0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_provider_changes_no_other_advisory_and_leads_to_no_other_internal_server() {
    let (hub, vendor, internal) = (provider(false).await, Vendor::start(), Vendor::start());
    hub.publish(CSAF_MEDIA_TYPE, advisory("ours", "GREEN").to_string()).await;
    vendor.offer("ours", &revised(advisory("ours", "WHITE")));
    assert_eq!(counts(&hub, source(&vendor.server)).await, (0, 1, 0));
    assert_eq!(index(&hub, "green").await, "ours ");

    vendor.list_key(&format!("{}/.well-known/csaf/key.asc", internal.server.url()));
    let error = Fetcher::new(&hub.context, source(&vendor.server)).fetch().await.unwrap_err().to_string();
    assert!(error.contains("not on the public internet") && internal.requests.lock().is_empty(), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_hub_fetches_the_feeds_of_another_with_a_key() {
    let (origin, hub) = (TestGateway::start().await, provider(false).await);
    let gateway: Arc<dyn Gateway> = Arc::new(CsafGateway::new(&origin.context, ProviderConfig::default(), Vec::new()));
    let server = TestServer::start(cresset_gateway::router(&origin.context, None, &[gateway]));
    for (id, label) in [("w", "WHITE"), ("g", "GREEN"), ("a", "AMBER")] {
        origin.publish(CSAF_MEDIA_TYPE, advisory(id, label).to_string()).await;
    }
    let key_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key_file, origin.account(AccountKind::Constituent, &[])).unwrap();
    assert_eq!(
        counts(&hub, SourceConfig { key_file: Some(key_file.path().to_owned()), ..source(&server) }).await,
        (2, 0, 0)
    );
    assert_eq!([index(&hub, "white").await, index(&hub, "green").await, index(&hub, "amber").await], ["w ", "g ", ""]);
}
