use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::HubFeature;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::connector::{Connector, StepProgress, StepTrigger};
use cresset_gateway::fixture::TestGateway;
use cresset_gateway::outbound::fixture::TestServer;
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::vendor::{Vendor, source};
use super::{advisory, mounted, provider, revised};
use crate::fetch::{CsafFetcher, FetchSummary};
use crate::openpgp::SigningKey;
use crate::{CsafGateway, ProviderConfig, SourceConfig};

/// The problem in the status after a run.
async fn problem(hub: &TestGateway, source: SourceConfig) -> String {
    let mut fetcher = CsafFetcher::new(&hub.context, source);
    fetcher.run_sync_step(StepTrigger::Schedule).await.unwrap();
    fetcher.handle.status().error.unwrap_or_default().to_string()
}

async fn counts(hub: &TestGateway, source: SourceConfig) -> (usize, usize, usize) {
    let FetchSummary { published, skipped, failed, .. } =
        CsafFetcher::new(&hub.context, source).fetch_and_publish_advisories().await.unwrap();
    (published, skipped, failed)
}

async fn index(hub: &TestGateway, directory: &str) -> String {
    let key = hub.account(AccountKind::Organisation, &[]);
    hub.get(&key, &format!("/csaf/{directory}/index.txt")).await.text().replace("2026/", "").replace(".json\n", " ")
}

#[tokio::test(flavor = "multi_thread")]
async fn only_verified_and_valid_advisories_are_published() {
    let hub = provider(false).await;
    let vendor = Vendor::start();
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
    let error = CsafFetcher::new(&hub.context, pinned).fetch_and_publish_advisories().await.unwrap_err().to_string();
    assert!(error.contains("no usable OpenPGP key"), "{error}");
    assert_eq!(hub.files_containing("red-canary"), Vec::<std::path::PathBuf>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_resumes_after_an_outage_and_a_restart_and_takes_revisions() {
    let hub = provider(false).await;
    let vendor = Vendor::start();
    vendor.offer("a", &advisory("a", "WHITE"));
    vendor.offer("b", &advisory("b", "WHITE"));
    vendor.put("b.json", "shut down".to_owned());
    assert!(CsafFetcher::new(&hub.context, source(&vendor.server)).fetch_and_publish_advisories().await.is_err());
    assert_eq!(index(&hub, "white").await, "a ");

    let hub = mounted(hub.restart().await, false);
    vendor.list_key("key.asc");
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
    let hub = provider(false).await;
    let vendor = Vendor::start();
    let internal = Vendor::start();
    hub.publish(CSAF_MEDIA_TYPE, advisory("ours", "GREEN").to_string()).await;
    vendor.offer("ours", &revised(advisory("ours", "WHITE")));
    assert_eq!(counts(&hub, source(&vendor.server)).await, (0, 1, 0));
    assert_eq!(index(&hub, "green").await, "ours ");

    vendor.list_key(&format!("{}/.well-known/csaf/key.asc", internal.server.url()));
    let error = CsafFetcher::new(&hub.context, source(&vendor.server))
        .fetch_and_publish_advisories()
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("not on the public internet") && internal.requests.lock().is_empty(), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_hub_fetches_the_feeds_of_another_with_a_key() {
    let origin = TestGateway::start().await;
    let hub = provider(false).await;
    let gateway: Arc<dyn HubFeature> =
        Arc::new(CsafGateway::new(&origin.context, ProviderConfig::default(), Vec::new()));
    let server = TestServer::start(cresset_gateway::build_api_router(&origin.context, None, &[gateway]));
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

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_feed_and_an_invalid_entry_fail_alone_and_are_reported() {
    let hub = provider(false).await;
    let vendor = Vendor::start();
    let feeds = ["missing.json", "white.json"].map(|url| json!({ "tlp_label": "WHITE", "url": url }));
    let mut metadata: Value = serde_json::from_str(&vendor.files.lock()["provider-metadata.json"]).unwrap();
    metadata["distributions"] = json!([{ "rolie": { "feeds": feeds } }]);
    vendor.put("provider-metadata.json", metadata.to_string());
    let error = CsafFetcher::new(&hub.context, source(&vendor.server))
        .fetch_and_publish_advisories()
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("status 404"), "{error}");

    let feed = |entries: Value| json!({ "feed": { "entry": entries } }).to_string();
    let entry = |file: &str| json!({ "updated": "2026-09-14T08:00:00Z", "content": { "src": file } });
    vendor.offer("a", &advisory("a", "WHITE"));
    vendor.put("white.json", feed(json!([{ "title": "no content" }, entry("a.json")])));
    let reported = problem(&hub, source(&vendor.server)).await;
    assert!(reported.contains("missing.json returned status 404") && reported.contains("entry 1 of"), "{reported}");
    assert_eq!(index(&hub, "white").await, "a ");

    vendor.offer("b", &advisory("b", "WHITE"));
    vendor.put("missing.json", feed(json!([entry("b.json")])));
    vendor.put("white.json", feed(json!([entry("a.json")])));
    assert_eq!(problem(&hub, source(&vendor.server)).await, "");
    assert_eq!(index(&hub, "white").await, "a b ");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_unavailable_file_stops_no_other_and_a_rate_limit_is_passed_on() {
    let hub = provider(false).await;
    let vendor = Vendor::start();
    for name in ["a", "b"] {
        vendor.offer(name, &advisory(name, "WHITE"));
    }
    let mut fetcher = CsafFetcher::new(&hub.context, source(&vendor.server));
    vendor.put("a.json", "slow down".to_owned());
    assert_eq!(
        fetcher.run_sync_step(StepTrigger::Schedule).await.unwrap_err().retry_after,
        Some(Duration::from_secs(600))
    );
    assert_eq!(index(&hub, "white").await, "");
    vendor.put("a.json", "busy".to_owned());
    assert!(problem(&hub, source(&vendor.server)).await.contains("status 503"));
    assert_eq!(index(&hub, "white").await, "b ");
}

#[tokio::test(flavor = "multi_thread")]
async fn many_unavailable_files_in_a_row_stop_no_other_and_cause_no_early_run() {
    let hub = provider(false).await;
    let vendor = Vendor::start();
    let mut mirror = Vendor::start();
    let elsewhere = format!("see {}/a.json", mirror.server.url());
    mirror.server.stop().await;
    // Files of the same time are fetched in the order of their names.
    for (prefix, content) in [("busy", "busy"), ("dead", elsewhere.as_str())] {
        for name in (0..20).map(|number| format!("{prefix}{number}")) {
            vendor.offer(&name, &advisory(&name, "WHITE"));
            vendor.put(&format!("{name}.json"), content.to_owned());
        }
    }
    vendor.offer("last", &advisory("last", "WHITE"));
    let mut fetcher = CsafFetcher::new(&hub.context, source(&vendor.server));
    assert_eq!(fetcher.run_sync_step(StepTrigger::Schedule).await, Ok(StepProgress::Idle));
    assert_eq!((fetcher.handle.status().backlog, index(&hub, "white").await), (40, "last ".to_owned()));

    vendor.offer("dead19", &advisory("dead19", "WHITE"));
    assert_eq!(counts(&hub, source(&vendor.server)).await, (1, 1, 39));
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_are_followed_within_the_allow_list_and_without_the_key() {
    let hub = provider(false).await;
    let vendor = Vendor::start();
    let mirror = Vendor::start();
    let mirrored = format!("{}/.well-known/csaf/far.json", mirror.server.url());
    // On loopback, but outside `networks`.
    let internal = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
    internal.set_nonblocking(true).unwrap();
    let outside = format!("https://{}/far.json", internal.local_addr().unwrap());
    let plain = mirrored.replace("https", "http");
    for (name, target) in
        [("near", "moved.json"), ("far", &*mirrored), ("blocked", &*outside), ("plain", &*plain), ("loop", "loop.json")]
    {
        vendor.offer(name, &advisory(name, "WHITE"));
        vendor.put(&format!("{name}.json"), format!("see {target}"));
    }
    vendor.put("moved.json", advisory("near", "WHITE").to_string());
    mirror.put("far.json", advisory("far", "WHITE").to_string());
    let ca = hub.directory().join("both.pem");
    let key_file = hub.directory().join("vendor.key");
    let pinned = [&vendor, &mirror].map(|one| std::fs::read_to_string(one.server.egress().ca.unwrap()).unwrap());
    std::fs::write(&ca, pinned.concat()).unwrap();
    std::fs::write(&key_file, "secret").unwrap();
    let networks = serde_json::from_value(json!(["127.0.0.1"])).unwrap();
    let config = SourceConfig { ca: Some(ca), key_file: Some(key_file), networks, ..source(&vendor.server) };

    let reported = problem(&hub, config).await;
    for cause in ["not on the public internet", "without HTTPS", "redirects more than 5 times"] {
        assert!(reported.contains(cause), "{reported}");
    }
    assert_eq!(index(&hub, "white").await, "far near ");
    assert_eq!(internal.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    assert_eq!(*mirror.requests.lock(), ["/.well-known/csaf/far.json"]);
    assert!(vendor.requests.lock().iter().all(|request| request.ends_with(" with key")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_changes_without_a_new_revision_is_reported() {
    let hub = provider(false).await;
    let vendor = Vendor::start();
    let offer = |advisory: &Value, day: u8| {
        vendor.offer("a", advisory);
        vendor.put("changes.csv", format!("a.json,2026-10-{day:02}T08:00:00Z\n"));
    };
    let mut document = advisory("a", "WHITE");
    for day in [1, 2] {
        offer(&document, day);
        assert_eq!(problem(&hub, source(&vendor.server)).await, "");
    }
    document["document"]["title"] = json!("Another title");
    offer(&document, 3);
    assert!(problem(&hub, source(&vendor.server)).await.contains("changed without a new revision"));
    assert_eq!(problem(&hub, source(&vendor.server)).await, "");

    offer(&advisory("a", "AMBER"), 4);
    for _ in 0..2 {
        assert!(problem(&hub, source(&vendor.server)).await.contains("stricter without a new revision"));
    }
    offer(&revised(advisory("a", "AMBER")), 5);
    assert_eq!(counts(&hub, source(&vendor.server)).await, (1, 0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_provider_is_fetched_with_a_client_certificate() {
    let hub = provider(false).await;
    let vendor = Vendor::on(TestServer::start_closed);
    vendor.offer("a", &advisory("a", "WHITE"));
    let anonymous = SourceConfig { certificate: None, key: None, ..source(&vendor.server) };
    assert!(CsafFetcher::new(&hub.context, anonymous).fetch_and_publish_advisories().await.is_err());
    assert_eq!(counts(&hub, source(&vendor.server)).await, (1, 0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_provider_is_reported_and_nothing_is_lost() {
    let hub = provider(false).await;
    let mut vendor = Vendor::start();
    vendor.offer("a", &advisory("a", "WHITE"));
    vendor.server.stop().await;
    let sources = vec![SourceConfig { every: 1, ..source(&vendor.server) }];
    let gateway = Arc::new(CsafGateway::new(&hub.context, ProviderConfig::default(), sources));
    let stop = CancellationToken::new();
    let running = cresset_tasks::spawn(gateway.clone().run_background_work(stop.clone()));
    let health = || gateway.connector_statuses().remove(0);
    let outage = async {
        while health().error.is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!((health().kind, health().last_success), ("csaf".to_owned(), None));
        vendor.server.resume();
        while health().error.is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), outage).await.unwrap();
    assert_eq!(index(&hub, "white").await, "a ");
    stop.cancel();
    running.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_advisory_without_a_label_waits_for_a_stricter_feed_and_a_move_there_is_reported() {
    let hub = provider(false).await;
    let vendor = Vendor::start();
    let feeds = ["WHITE", "AMBER"].map(|label| json!({ "tlp_label": label, "url": label }));
    let mut metadata: Value = serde_json::from_str(&vendor.files.lock()["provider-metadata.json"]).unwrap();
    metadata["distributions"] = json!([{ "rolie": { "feeds": feeds } }]);
    vendor.put("provider-metadata.json", metadata.to_string());
    let mut unlabelled = advisory("bare", "WHITE");
    unlabelled["document"].as_object_mut().unwrap().remove("distribution");
    vendor.offer("bare", &unlabelled);
    vendor.offer("a", &advisory("a", "WHITE"));
    let feed = |files: &[&str]| {
        let entry = |file: &&str| json!({ "updated": "2026-09-14T08:00:00Z", "content": { "src": file } });
        json!({ "feed": { "entry": files.iter().map(entry).collect::<Vec<_>>() } }).to_string()
    };
    vendor.put("WHITE", feed(&["a.json", "bare.json"]));
    vendor.put("AMBER", "busy".to_owned());
    assert!(problem(&hub, source(&vendor.server)).await.contains("until the stricter TLP feeds"));
    assert_eq!(index(&hub, "white").await, "a ");

    vendor.put("AMBER", feed(&[]));
    assert_eq!(counts(&hub, source(&vendor.server)).await, (1, 1, 0));
    vendor.put("AMBER", feed(&["bare.json"]));
    assert!(problem(&hub, source(&vendor.server)).await.contains("stricter without a new revision"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_configured_server_can_redirect_into_the_allowed_networks() {
    let hub = provider(false).await;
    let vendor = Vendor::start();
    let mirror = Vendor::start();
    let internal = Vendor::start();
    let file_at = |server: &Vendor| format!("{}/.well-known/csaf/a.json", server.server.url());
    vendor.offer("a", &advisory("a", "WHITE"));
    vendor.put("a.json", format!("see {}", file_at(&mirror)));
    mirror.put("a.json", format!("see {}", file_at(&internal)));
    let ca = hub.directory().join("all.pem");
    let pinned =
        [&vendor, &mirror, &internal].map(|one| std::fs::read_to_string(one.server.egress().ca.unwrap()).unwrap());
    std::fs::write(&ca, pinned.concat()).unwrap();
    let reported = problem(&hub, SourceConfig { ca: Some(ca), ..source(&vendor.server) }).await;
    assert!(reported.contains("not on the public internet"), "{reported}");
    let requests = [&mirror, &internal].map(|one| one.requests.lock().len());
    assert_eq!(requests, [1, 0]);
}

/// A hub that has fetched these advisories from a provider.
async fn fetched(names: &[&str]) -> (TestGateway, Vendor) {
    let hub = provider(false).await;
    let vendor = Vendor::start();
    for name in names {
        vendor.offer(name, &advisory(name, "WHITE"));
    }
    assert_eq!(counts(&hub, source(&vendor.server)).await, (names.len(), 0, 0));
    (hub, vendor)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_advisory_is_withdrawn_and_returns_with_its_next_revision() {
    let (hub, vendor) = fetched(&["a", "b"]).await;
    let hub = mounted(hub.restart().await, false);
    vendor.remove("a");
    assert_eq!(problem(&hub, source(&vendor.server)).await, "");
    assert_eq!(index(&hub, "white").await, "b ");

    vendor.offer("a", &advisory("a", "WHITE"));
    assert!(problem(&hub, source(&vendor.server)).await.contains("returns with its next revision"));
    vendor.offer("a", &revised(advisory("a", "WHITE")));
    assert_eq!(problem(&hub, source(&vendor.server)).await, "");
    assert_eq!(index(&hub, "white").await, "a b ");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_accident_at_the_provider_withdraws_nothing() {
    let (hub, vendor) = fetched(&["a", "b", "c"]).await;
    let intact = vendor.files.lock().clone();
    let accidents: [(&str, &dyn Fn()); 6] = [
        ("an empty list", &|| vendor.put("changes.csv", String::new())),
        ("a list that is cut short", &|| vendor.unlist("a")),
        ("a missing file", &|| drop(vendor.files.lock().remove("a.json"))),
        ("a missing directory", &|| vendor.files.lock().retain(|path, _| path.starts_with(['k', 'p']))),
        ("a damaged list", &|| {
            vendor.remove("a");
            vendor.files.lock().get_mut("changes.csv").unwrap().push_str("\"a.js");
        }),
        ("a move that is not finished", &|| {
            vendor.remove("a");
            vendor.files.lock().get_mut("changes.csv").unwrap().push_str("2026/a.json,2026-09-14T08:00:00Z");
        }),
    ];
    for (name, accident) in accidents {
        accident();
        let _ = CsafFetcher::new(&hub.context, source(&vendor.server)).fetch_and_publish_advisories().await;
        assert_eq!(index(&hub, "white").await, "a b c ", "{name}");
        vendor.files.lock().clone_from(&intact);
    }

    // What is older than `since` is still listed, and is not asked for.
    vendor.requests.lock().clear();
    let since = SourceConfig { since: Some(jiff::civil::date(2026, 12, 1)), ..source(&vendor.server) };
    assert_eq!(counts(&hub, since).await, (0, 0, 0));
    assert!(!vendor.requests.lock().iter().any(|path| path.ends_with("/a.json")));

    for name in ["a", "b", "c"] {
        vendor.remove(name);
    }
    assert!(problem(&hub, source(&vendor.server)).await.contains("many advisories vanished at once"));
    assert_eq!(index(&hub, "white").await, "a b c ");
}
