use cresset_gateway::HubFeature;
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::startup::breach_fixture::{BreachedHub, FORGED_VALUES, GENUINE_VALUES};
use cresset_hub::subject::GatewayData;
use cresset_hub::tables::Table;
use cresset_hub::text::format_utc_time;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::object::marking::Tlp;
use tokio_util::sync::CancellationToken;

use super::mock_search::MockSearch;
use super::*;

pub(super) async fn start() -> (TestGateway, MockSearch, SteppedStream) {
    let hub = start_hub().await;
    let server = MockSearch::start();
    let driven = SteppedStream::new(&hub, &server.config());
    (hub, server, driven)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_what_the_account_may_detect_is_sent_and_only_once() {
    let (hub, server, mut driven) = start().await;
    let mut mixed = event(1, 1, &["green.example", "red.example", "context.example", "x"], &OPEN);
    mixed["Event"]["Attribute"][1]["Tag"] = json!([{ "name": "tlp:red" }]);
    mixed["Event"]["Attribute"][2]["to_ids"] = json!(false);
    mixed["Event"]["Attribute"][3] = json!({ "type": "ip-dst", "value": "127.0.0.1", "to_ids": true });
    publish(&hub, mixed).await;
    publish(&hub, event(2, 1, &["amber.example"], &["tlp:amber", "PAP:GREEN"])).await;
    publish(&hub, event(3, 1, &["passive.example"], &["tlp:green", "PAP:AMBER"])).await;
    publish(&hub, event(4, 1, &["drill.example"], &["tlp:green", "PAP:GREEN", "exercise:cyber-europe"])).await;
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["amber.example", "green.example"]);
    let recipients =
        |number| driven.gateway.recipients(&ObjectUuid::parse_hyphenated(&uuid(number)).unwrap()).unwrap().len();
    assert_eq!((recipients(1), recipients(3)), (1, 0));

    let mut restarted = SteppedStream::new(&hub, &server.config());
    restarted.settle().await.unwrap();
    assert_eq!((server.engine.lock().received.len(), restarted.status().indicators), (2, 2));

    // The first event keeps its selection, so only the second is touched.
    SteppedStream::new(&hub, &SiemConfig { tlp: Tlp::Green, ..server.config() }).settle().await.unwrap();
    assert_eq!(server.values(), ["green.example"]);
    assert_eq!(server.engine.lock().received.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_sent_after_the_backup_is_corrected_after_a_restore() {
    let (hub, server, mut driven) = start().await;
    publish(&hub, event(1, 1, &["kept.example"], &OPEN)).await;
    driven.settle().await.unwrap();
    hub.hub.back_up();
    publish(&hub, event(1, 2, &["kept.example", "added.example"], &OPEN)).await;
    publish(&hub, event(2, 1, &["lost.example"], &OPEN)).await;
    driven.settle().await.unwrap();

    drop(driven);
    let hub = hub.restore().await;
    let mut driven = SteppedStream::new(&hub, &server.config());
    driven.settle().await.unwrap();
    assert_eq!((server.values(), driven.status().indicators), (vec!["kept.example".to_owned()], 1));

    publish(&hub, event(2, 1, &["lost.example"], &OPEN)).await;
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["kept.example", "lost.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_changes_during_an_outage_and_a_restart_arrives_afterwards() {
    let (hub, server, mut driven) = start().await;
    publish(&hub, event(1, 1, &["kept.example", "dropped.example"], &OPEN)).await;
    publish(&hub, event(2, 1, &["withdrawn.example"], &OPEN)).await;
    publish(&hub, event(3, 1, &["restricted.example"], &OPEN)).await;
    driven.settle().await.unwrap();

    server.engine.lock().is_away = true;
    publish(&hub, event(1, 2, &["kept.example"], &OPEN)).await;
    withdraw(&hub, 2, Class::Error);
    publish(&hub, event(3, 2, &["restricted.example"], &["tlp:red", "PAP:GREEN"])).await;
    publish(&hub, event(4, 1, &["new.example"], &OPEN)).await;
    publish(&hub, event(5, 1, &["never.example"], &OPEN)).await;
    withdraw(&hub, 5, Class::PersonalData);
    driven.settle().await.unwrap_err();
    let target = driven.gateway.connector_statuses().remove(0);
    assert!(target.backlog >= 6 && target.error.as_ref().unwrap().to_string().contains("503"), "{target:?}");

    server.engine.lock().is_away = false;
    let mut driven = SteppedStream::new(&hub, &server.config());
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["kept.example", "new.example"]);
    assert!(!server.engine.lock().received.concat().contains("never"));
    let status = driven.status();
    assert_eq!((status.backlog, status.indicators, status.error), (0, 2, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unconfirmed_delivery_is_withdrawn_and_purged_too() {
    let (hub, server, mut driven) = start().await;
    server.engine.lock().loses_responses = true;
    publish(&hub, event(1, 1, &["erased.example"], &OPEN)).await;
    driven.settle().await.unwrap_err();
    assert_eq!(server.values(), ["erased.example"]);
    let rows = || hub.context.storage.open(Table::SiemLedgers).read_range("", "", 10).unwrap();
    assert!(rows().len() == 2 && rows().iter().all(|(_, row)| !String::from_utf8_lossy(row).contains("erased")));

    withdraw(&hub, 1, Class::PersonalData);
    server.engine.lock().loses_responses = false;
    let mut driven = SteppedStream::new(&hub, &server.config());
    driven.settle().await.unwrap();
    assert!(!format!("{:?}", server.engine.lock().documents).contains("erased"));
    assert_eq!((rows().len(), server.engine.lock().merges), (1, 0));
    hub.hub.pass(100);
    driven.settle().await.unwrap();
    driven.settle().await.unwrap();
    assert_eq!(server.engine.lock().merges, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_policy_and_a_disabled_account_withdraw_indicators() {
    let (hub, server, mut driven) = start().await;
    publish(&hub, event(1, 1, &["green.example"], &OPEN)).await;
    publish(&hub, event(2, 1, &["amber.example"], &["tlp:amber", "PAP:GREEN"])).await;
    driven.settle().await.unwrap();
    let policies = r#"@id("no-amber-rules") @except("stricter") @words("no TLP:AMBER in detection")
        forbid (principal, action == Action::"export", resource) when { resource.tlp == "AMBER" };"#;
    let proposal = national::NationalPolicyProposal { name: "law".into(), version: None, policies: policies.into() };
    let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "a test".into(), at: hub.context.hub.now() };
    cresset_tasks::block_in_place(|| national::adopt_bundle(&hub.hub.services.policy, &proposal, &by)).unwrap();
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["green.example"]);

    // Another account with the same name changes nothing.
    let id = hub.context.accounts.snapshot().all().next().unwrap().id;
    hub.account_of("Grid", AccountKind::Constituent, &[]);
    driven.settle().await.unwrap();
    hub.context.accounts.update_account(&id, |account| account.disabled = Some(hub.context.hub.now())).unwrap();
    while matches!(driven.settle().await, Err(SiemError::Account(_))) && driven.status().comparing {}
    assert!(driven.status().error.unwrap().to_string().contains("`a client`"));
    assert!(server.values().is_empty());
    hub.context.accounts.update_account(&id, |account| account.disabled = None).unwrap();
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["green.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_and_retention_withdraw_indicators() {
    let (hub, server, mut driven) = start().await;
    let created = "2020-01-01T00:00:00.000Z";
    let now = hub.context.hub.now().0;
    let indicator = json!({
        "type": "indicator", "spec_version": "2.1", "id": format!("indicator--{}", uuid(1)), "labels": OPEN,
        "created": created, "modified": created, "valid_from": created, "valid_until": format_utc_time(now + 3_600),
        "pattern_type": "stix", "pattern": "[domain-name:value = 'expires.example']",
    });
    hub.publish(STIX_MEDIA_TYPE, indicator.to_string()).await;
    let query =
        PublishQuery { destroy_by: Some(format_utc_time(now + 7_200)), hold_s: Some(0), ..PublishQuery::default() };
    hub.publish_with(event(2, 1, &["retained.example"], &OPEN).to_string(), query).await.unwrap();
    for expected in [&["expires.example", "retained.example"][..], &["retained.example"], &[]] {
        driven.settle().await.unwrap();
        assert_eq!(server.values(), expected);
        hub.hub.pass(3_700);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn more_objects_than_one_page_are_swept() {
    let (hub, server, mut driven) = start().await;
    driven.settle().await.unwrap();
    // Entries of objects that the store lacks, as after a repair.
    let entry = crate::selector::ObjectDeliveryState { slots: 1, ..Default::default() };
    let entries = (0..1_100_u128).map(|number| (ObjectUuid((u128::MAX - number).to_be_bytes()), Some(entry.clone())));
    let ledger = crate::selector::StreamLedger::new(&hub.context.storage, "soc");
    ledger.save_progress_and_entries(&ledger.load_progress().unwrap(), entries).unwrap();
    SteppedStream::new(&hub, &server.config()).settle().await.unwrap();
    assert_eq!(server.engine.lock().documents.len(), 1_100);
    assert!(ledger.list_objects(&ObjectUuid([0; 16]), 1).unwrap().is_empty());
}

#[tokio::test]
async fn a_probe_names_wrong_credentials() {
    let server = MockSearch::start();
    let folder = tempfile::tempdir().unwrap();
    let key_file = folder.path().join("key");
    std::fs::write(&key_file, "secret\n").unwrap();
    let by_key = SiemConfig { key_file: Some(key_file), ..server.config() };
    let by_password = SiemConfig { user: Some("hub".into()), ..by_key.clone() };
    server.engine.lock().authorization = Some("Basic aHViOnNlY3JldA==");
    crate::probe(&by_password).await.unwrap();
    let wrong = crate::probe(&by_key).await.unwrap_err().to_string();
    assert!(wrong.contains("401") && wrong.contains("`key_file`") && !wrong.contains("secret"), "{wrong}");
    server.engine.lock().authorization = Some("ApiKey secret");
    crate::probe(&by_key).await.unwrap();
    assert!(!server.engine.lock().exists);
}

#[tokio::test]
async fn invalid_settings_are_named() {
    let server = MockSearch::start();
    let problem = |mut settings: Value| {
        settings["ca"] = json!(server.config().ca);
        crate::validate_config(&config(settings)).unwrap_err().to_string()
    };
    let search = "https://search.example";
    let syslog = "tls://syslog.example";
    for (settings, named) in [
        (json!({ "url": "http://search.example" }), "`url`"),
        (json!({ "url": "https://hub:secret@search.example" }), "without a password"),
        (json!({ "url": search, "index": "a,*" }), "`index`"),
        (json!({ "url": search, "user": "hub" }), "`key_file`"),
        (json!({ "url": search, "format": "cef" }), "`format`"),
        (json!({ "url": search, "networks": [], "key_file": "no-such-file" }), "no-such-file"),
        (json!({ "url": "tls://syslog.example/path" }), "`url`"),
        (json!({ "url": "tls://127.0.0.1", "networks": [] }), "`networks`"),
        (json!({ "url": syslog, "index": "ti" }), "`index`"),
        (json!({ "url": syslog, "key": "key.pem" }), "`certificate`"),
        (json!({ "url": syslog, "proxy": "http://proxy.example" }), "`proxy`"),
    ] {
        let problem = problem(settings);
        assert!(problem.contains(named) && !problem.contains("secret"), "{problem}");
    }
    let red = json!({ "name": "soc", "account": "a", "url": search, "tlp": "red" });
    assert!(serde_json::from_value::<SiemConfig>(red).unwrap_err().to_string().contains("TLP:RED"));
    let high = json!({ "name": "soc", "account": "a", "url": search, "min_score": 101 });
    assert!(serde_json::from_value::<SiemConfig>(high).unwrap_err().to_string().contains("from 0 to 100"));
    let named = |name: &str| SiemConfig { name: name.into(), ..server.config() };
    for entries in [[named("a"), named("a")], [named("a"), named("b")], [named("a/b"), named("c")]] {
        assert!(crate::validate_names_and_indexes(&entries).is_err());
    }
    crate::validate_names_and_indexes(&[named("a"), SiemConfig { index: None, ..named("b") }]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_with_another_mapping_is_reported_and_still_filled() {
    let (hub, server, mut driven) = start().await;
    let mappings = Some(json!({ "properties": { "@timestamp": { "type": "keyword" } } }));
    *server.engine.lock() = mock_search::Engine { exists: true, mappings, ..Default::default() };
    publish(&hub, event(1, 1, &["a.example"], &OPEN)).await;
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["a.example"]);
    let problem = driven.gateway.connector_statuses().remove(0).error.unwrap().to_string();
    assert!(problem.contains("`@timestamp` is keyword, not date") && problem.contains("delete the index"), "{problem}");
    assert_eq!(crate::probe(&server.config()).await.unwrap_err().to_string(), problem);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_version_sends_only_what_changed() {
    let (hub, server, mut driven) = start().await;
    let sent = || std::mem::take(&mut server.engine.lock().received).len();
    for (version, (domains, records)) in (1..).zip([
        (&["a.example", "b.example", "c.example", "d.example"][..], 4),
        (&["b.example", "c.example", "d.example"], 1),
        (&["b.example", "c.example", "d.example"], 0),
        (&["e.example", "f.example", "d.example", "b.example"], 2),
    ]) {
        publish(&hub, event(1, version, domains, &OPEN)).await;
        driven.settle().await.unwrap();
        let mut expected = domains.to_vec();
        expected.sort_unstable();
        assert_eq!(server.values(), expected);
        assert_eq!((sent(), driven.status().indicators), (records, domains.len() as u64), "version {version}");
    }

    // An interrupted delivery is repeated, also for a later version. A stricter label changes every record.
    server.engine.lock().loses_responses = true;
    publish(&hub, event(1, 5, &["e.example", "f.example", "d.example", "g.example"], &OPEN)).await;
    driven.settle().await.unwrap_err();
    server.engine.lock().loses_responses = false;
    publish(&hub, event(1, 6, &["e.example", "f.example", "d.example"], &OPEN)).await;
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["d.example", "e.example", "f.example"]);
    assert_eq!(sent(), 2);
    publish(&hub, event(1, 7, &["e.example", "f.example", "d.example"], &["tlp:amber", "PAP:GREEN"])).await;
    driven.settle().await.unwrap();
    assert_eq!(server.engine.lock().received.iter().filter(|document| document.contains("AMBER")).count(), 3);
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn item_errors_lose_nothing_and_a_new_index_is_filled() {
        let (hub, server, mut driven) = start().await;
        publish(&hub, event(1, 1, &["a.example", "old.example"], &OPEN)).await;
        server.engine.lock().busy_items = usize::MAX;
        let full = driven.settle().await.unwrap_err().to_string();
        assert!(
            full.contains("429") && full.contains("cluster_block_exception") && !full.contains("example"),
            "{full}"
        );
        server.engine.lock().busy_items = 1;
        driven.settle().await.unwrap();
        assert_eq!(server.values(), ["a.example", "old.example"]);

        server.engine.lock().rejects = Some("odd.example");
        publish(&hub, event(1, 2, &["a.example", "odd.example"], &OPEN)).await;
        driven.settle().await.unwrap();
        assert_eq!(server.values(), ["a.example"]);
        assert!(
            driven.gateway.connector_statuses()[0].error.as_ref().unwrap().to_string().contains("rejects 1 indicators")
        );

        *server.engine.lock() = mock_search::Engine { created: 1, ..Default::default() };
        hub.hub.pass(60);
        driven.settle().await.unwrap();
        assert_eq!(server.values(), ["a.example", "odd.example"]);
        assert_eq!((driven.status().indicators, driven.status().problem()), (2, None));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn under_the_runner_an_outage_is_reported_and_loses_nothing() {
        let hub = start_hub().await;
        let server = MockSearch::start();
        server.engine.lock().is_away = true;
        let gateway = std::sync::Arc::new(SiemGateway::new(&hub.context, &[server.config()]));
        let stop = CancellationToken::new();
        let running = cresset_tasks::spawn(gateway.clone().run_background_work(stop.clone()));
        let until = async |holds: fn(&cresset_gateway::TargetStatus) -> bool| {
            let wait = async {
                while !holds(&gateway.connector_statuses()[0]) {
                    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
                }
            };
            tokio::time::timeout(std::time::Duration::from_secs(300), wait).await.unwrap();
        };
        publish(&hub, event(1, 1, &["waiting.example"], &OPEN)).await;
        until(|target| target.backlog > 0 && target.failing_since.is_some()).await;
        server.engine.lock().is_away = false;
        until(|target| target.backlog == 0 && target.error.is_none()).await;
        assert_eq!(server.values(), ["waiting.example"]);
        stop.cancel();
        running.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_index_follows_a_quarantine_and_its_end() {
    let (hub, server, mut driven) = start().await;
    let holder = &hub.hub.services;
    let breach = BreachedHub::start(&hub.hub, holder).await;
    driven.settle().await.unwrap();
    assert_eq!(server.values(), FORGED_VALUES);

    breach.quarantine_at(holder);
    driven.settle().await.unwrap();
    assert_eq!(server.values(), GENUINE_VALUES);

    breach.lift_at(holder);
    driven.settle().await.unwrap();
    assert_eq!(server.values(), FORGED_VALUES);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_activity_record_waits_for_a_busy_server_and_has_no_duplicates() {
    let hub = start_hub().await;
    let server = MockSearch::start();
    let mut stream = activity_stream(&hub, server.config());
    server.engine.lock().exists = true;

    server.engine.lock().busy_items = 1;
    assert!(matches!(stream.send_next_batch().await, Err(SiemError::Refused { .. })));
    server.engine.lock().loses_responses = true;
    assert!(stream.send_next_batch().await.is_err());
    server.engine.lock().loses_responses = false;
    stream.send_next_batch().await.unwrap();

    let engine = server.engine.lock();
    let is_start = |document: &Value| {
        document["cresset"]["details"]["order"].as_str().is_some_and(|order| order.starts_with("start"))
    };
    assert_eq!(engine.documents.values().filter(|(_, document)| is_start(document)).count(), 1);
}
