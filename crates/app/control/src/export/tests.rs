use std::collections::BTreeSet;
use std::io::Read;
use std::os::unix::fs::MetadataExt;

use cresset_api::orders::OperatorActionLog;
use cresset_crypto::EncryptionKeyPair;
use cresset_gateway::connector::StepProgress;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::state::orders::OperatorDecision;
use cresset_network::AuditHandler;
use cresset_protocol::ids::{Country, LeafIndex, ObjectUuid};
use cresset_protocol::log::audit_fetch::{ArchiveHead, AuditRefusal, ExportPosition};
use cresset_protocol::membership::roster::{Associate, AssociateRole, RosterBody};
use cresset_provenance::logs::peers::HeadObservation;
use serde_json::{Value, json};

use super::fetched::{AuditorsConfig, FetchedExport};
use super::types::{TitleSelection, WAIT_S_MAX};
use super::*;
use crate::fixture::TestNode;

fn uuid(number: u8) -> String {
    format!("5f1c2d8e-0d3c-4a3d-9f5e-0000000000{number:02}")
}

async fn publish(node: &TestNode, number: u8, version: u64, title: &str, label: &str) {
    let event = json!({ "Event": {
        "uuid": uuid(number), "info": title, "timestamp": version.to_string(), "Tag": [{ "name": label }],
    }});
    let query = PublishQuery { to: Some("LU".into()), hold_s: Some(0), ..PublishQuery::default() };
    node.services.publisher.publish(None, event.to_string().into_bytes(), query).await.unwrap();
}

/// Returns the response, and the bundle's titles if it has a titles file.
async fn export(node: &TestNode, request: ExportRequest) -> (ExportResponse, Option<Vec<String>>) {
    let directory = tempfile::tempdir().unwrap();
    let request = ExportRequest { directory: directory.path().display().to_string(), ..request };
    let answer = node.control.export.export_bundle(request).await.unwrap();
    let title = |line: &str| serde_json::from_str::<Value>(line).unwrap()["title"].as_str().unwrap().to_owned();
    let file = std::fs::read_to_string(directory.path().join(bundle::PATH)).ok();
    (answer, file.map(|text| text.lines().map(title).collect()))
}

/// Records that both other states have confirmed the log as far as it is signed, and returns that size.
fn confirm(node: &TestNode) -> u64 {
    let log = &node.services.log;
    let head = log.store().logs.head(&log.id).unwrap().unwrap().head;
    let size = head.size.0;
    let observation = HeadObservation { head, heard: log.now(), confirmed_by: Some(4) };
    for country in ["EE", "LU"] {
        let hub = log.membership.snapshot().roster.find(country).unwrap().id;
        log.store().logs.put_observation(&hub, &log.id, &observation).unwrap();
    }
    size
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_says_how_far_the_log_is_confirmed() {
    let node = TestNode::start(|_| ()).await;
    let log = &node.services.log;
    publish(&node, 1, 1, "First", "tlp:green").await;
    // No other hub is connected, so there is nothing to wait for.
    let (answer, _) = export(&node, ExportRequest { wait_s: Some(WAIT_S_MAX), ..ExportRequest::default() }).await;
    let nothing = answer.confirmation.unwrap();
    assert_eq!((nothing.of, nothing.majority, nothing.confirmed_until), (2, Some(2), None));
    assert_eq!((nothing.first_unconfirmed, nothing.missing), (Some(0), vec!["EE".to_owned(), "LU".to_owned()]));

    let size = confirm(&node);
    let all = export(&node, ExportRequest::default()).await.0.confirmation.unwrap();
    assert_eq!((all.confirmed_size, all.first_unconfirmed), (size, None));

    let before = log.now().0;
    node.pass(30);
    publish(&node, 2, 1, "Second", "tlp:green").await;
    let some = export(&node, ExportRequest::default()).await.0.confirmation.unwrap();
    let first = log.store().logs.entry(&log.id, LeafIndex(some.first_unconfirmed.unwrap())).unwrap().leaf;
    assert_eq!((some.confirmed_size, some.confirmed_until, first.time.0), (size, Some(before + 29), before + 30));
    let (earlier, _) = export(&node, ExportRequest { until: some.confirmed_until, ..ExportRequest::default() }).await;
    assert_eq!(earlier.confirmation.unwrap().first_unconfirmed, None);

    let endless = ExportRequest { directory: "/absent".into(), wait_s: Some(WAIT_S_MAX + 1), ..Default::default() };
    assert!(node.control.export.export_bundle(endless).await.unwrap_err().message.contains("at most 300 seconds"));
}

#[tokio::test(flavor = "multi_thread")]
async fn titles_go_only_on_request_and_within_the_scope_and_red_ones_only_on_a_second() {
    let node = TestNode::start(|_| ()).await;
    publish(&node, 1, 1, "Open", "tlp:green").await;
    publish(&node, 2, 1, "Secret", "tlp:red").await;
    publish(&node, 3, 1, "Open at first", "tlp:green").await;
    publish(&node, 3, 2, "Secret later", "tlp:red").await;
    node.pass(30);
    let since = Some(node.services.log.now().0);
    publish(&node, 4, 1, "Recent", "tlp:amber").await;
    let asking = |titles| ExportRequest { titles: Some(titles), ..ExportRequest::default() };

    assert_eq!(export(&node, ExportRequest::default()).await.1, None);
    let (answer, titles) = export(&node, asking(TitleSelection::WithoutRed)).await;
    assert_eq!(titles.unwrap(), ["Open", "Recent"]);
    assert_eq!(answer.titles, Some(2));
    assert_eq!(
        export(&node, asking(TitleSelection::WithRed)).await.1.unwrap(),
        ["Open", "Secret", "Secret later", "Recent"]
    );
    assert_eq!(export(&node, ExportRequest { since, ..asking(TitleSelection::WithRed) }).await.1.unwrap(), ["Recent"]);

    let log = &node.services.log;
    let recent = node.services.catalog.current_version(&ObjectUuid::parse_hyphenated(&uuid(4)).unwrap()).unwrap();
    log.store().objects.erase_object(&recent.live().unwrap().object).unwrap();
    assert_eq!(export(&node, asking(TitleSelection::WithoutRed)).await.1.unwrap(), ["Open"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_exports_resume_pause_when_full_and_delete_only_their_own_files() {
    let node = TestNode::start(|_| ()).await;
    publish(&node, 1, 1, "First", "tlp:green").await;
    publish(&node, 2, 1, "Second", "tlp:green").await;
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("audit");
    let export = |leaves_max| {
        let config = serde_json::from_value(json!({ "directory": directory, "keep": "1m", "max_mib": 1 })).unwrap();
        scheduled::ScheduledExport::new(node.control.export.clone(), config, root.path()).export_next_bundle(leaves_max)
    };
    let files = || BTreeSet::from_iter(std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()));
    assert_eq!(export(1).unwrap(), StepProgress::More);
    assert_eq!(export(100).unwrap(), StepProgress::Idle);
    assert_eq!(export(1).unwrap(), StepProgress::Idle);
    let newest = files().pop_last().unwrap();
    assert_eq!(newest.metadata().unwrap().mode() & 0o007, 0, "other users must not read a bundle");
    assert!(!String::from_utf8_lossy(&std::fs::read(&newest).unwrap()).contains("tile/entries"), "no leaf is new");

    std::fs::write(newest, vec![0; 1 << 20]).unwrap();
    assert!(export(1).unwrap_err().message.contains("take 1 MiB"));
    let manual = directory.join(format!("{}_2026_03.tar", node.services.log.origin.domain()));
    std::fs::write(&manual, "kept").unwrap();
    node.pass(61);
    export(1).unwrap();
    assert!(manual.exists() && files().len() == 2, "{:?}", files());
}

/// Lists a new auditor in the next roster, as of now.
fn list_auditor(node: &TestNode) -> Associate {
    let log = &node.services.log;
    let auditor = Associate {
        name: "court".to_owned(),
        role: AssociateRole::Auditor,
        jurisdiction: Country::parse("EU").unwrap(),
        encryption: EncryptionKeyPair::generate().unwrap().public().clone(),
        vet_again: log.now(),
    };
    let mut body = log.membership.snapshot().roster.body().clone();
    let predecessors = vec![log.membership.snapshot().roster.digest()];
    body.admit_associate(auditor.clone());
    body.version.0 += 1;
    node.adopt_roster(&node.signed_roster(&RosterBody { issued: log.now(), predecessors, ..body })).unwrap();
    auditor
}

fn fetch_handler(node: &TestNode, earlier_records: bool) -> FetchedExport {
    FetchedExport::new(node.control.export.clone(), AuditorsConfig { earlier_records }, &node.config.data_dir)
}

/// Returns the head of an auditor's first archive, and which of the objects 1 to 3 it names.
fn fetch(handler: &FetchedExport, auditor: &Associate) -> Result<(ArchiveHead, Vec<u8>), AuditRefusal> {
    let (head, mut file) = handler.export(auditor, "the court's address", &ExportPosition::default())?;
    let mut archive = Vec::new();
    assert_eq!(file.read_to_end(&mut archive).unwrap() as u64, head.bytes);

    let is_named = |number: &u8| {
        let id = ObjectUuid::parse_hyphenated(&uuid(*number)).unwrap();
        archive.windows(id.0.len()).any(|bytes| bytes == id.0)
    };
    Ok((head, (1..=3).filter(is_named).collect()))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_auditor_fetches_the_private_records_since_its_key_was_listed() {
    let node = TestNode::start(|_| ()).await;
    let log = &node.services.log;
    publish(&node, 1, 1, "Before", "tlp:amber").await;
    node.pass(30);
    let (former_key, listed) = (list_auditor(&node), log.now());
    publish(&node, 2, 1, "After", "tlp:amber").await;

    let (head, objects) = fetch(&fetch_handler(&node, false), &former_key).unwrap();
    assert_eq!((head.period.since, head.is_last, objects), (Some(listed), true, vec![2]));

    node.pass(30);
    let auditor = list_auditor(&node);
    publish(&node, 3, 1, "After a new key", "tlp:amber").await;
    assert_eq!(fetch(&fetch_handler(&node, false), &auditor).unwrap().1, [3]);

    let (head, objects) = fetch(&fetch_handler(&node, true), &auditor).unwrap();
    assert_eq!((head.period.since, objects), (None, vec![1, 2, 3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_jump_of_the_clock_does_not_disclose_the_records_that_followed_it() {
    let node = TestNode::start(|_| ()).await;
    node.shift_wall_clock(120);
    publish(&node, 1, 1, "While the clock is ahead", "tlp:amber").await;
    node.shift_wall_clock(-120);
    publish(&node, 2, 1, "Before", "tlp:amber").await;

    node.pass(30);
    let auditor = list_auditor(&node);
    publish(&node, 3, 1, "After", "tlp:amber").await;

    let (_, objects) = fetch(&fetch_handler(&node, false), &auditor).unwrap();
    assert!(objects.contains(&3) && !objects.contains(&2), "{objects:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_fetched_archive_is_recorded_and_none_is_too_large_or_passes_a_stop() {
    let node = TestNode::start(|_| ()).await;
    let auditor = list_auditor(&node);
    publish(&node, 1, 1, "First", "tlp:amber").await;
    let mut handler = fetch_handler(&node, false);
    let (whole, _) = fetch(&handler, &auditor).unwrap();

    handler.bytes_max = whole.bytes - 1;
    let (part, _) = fetch(&handler, &auditor).unwrap();
    assert!(part.bytes < whole.bytes && !part.is_last);
    handler.bytes_max = 1;
    assert_eq!(fetch(&handler, &auditor), Err(AuditRefusal::TooLarge));
    handler.bytes_max = u64::MAX;
    assert_eq!(fetch(&handler, &auditor), Err(AuditRefusal::Failed), "no disk has room for such an archive");

    let log = &node.services.log;
    let stop = OperatorDecision { uid: 0, at: log.now(), reason: "a stolen key".to_owned() };
    log.membership.update_restrictions(log.now(), |restrictions| restrictions.releases = Some(stop.clone())).unwrap();
    assert_eq!(fetch(&fetch_handler(&node, false), &auditor), Err(AuditRefusal::Stopped));

    let actions = OperatorActionLog::new(&node.services).list_actions().unwrap().orders;
    let recorded = Vec::from_iter(actions.into_iter().map(|action| action.order).filter(|text| text.contains("court")));
    let describe = |bytes| format!("send {bytes} bytes of records to the auditor court at the court's address");
    assert_eq!(recorded, [whole.bytes, part.bytes].map(describe));
}
