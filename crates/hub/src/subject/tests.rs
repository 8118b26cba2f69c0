//! Erasures and withdrawals in every format, and what happens when their content is sent again.

mod decisions;
mod patched;

use std::collections::BTreeSet;
use std::time::Duration;

use cresset_interop::convert::to_stix;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_policy::Client;
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;
use serde_json::{Value, json};

use super::{
    ErasureReport, RemainderAction, SubjectAllowRequest, SubjectEraseRequest, SubjectFindRequest, SubjectSearchResults,
    SubjectValueMatcher,
};
use crate::access::{AccessAction, AccessRecord, AccountId, Principal};
use crate::benign::BenignEntryOptions;
use crate::catalog::ChangeKind;
use crate::error::{ErrorKind, ServiceError};
use crate::publish::request::PublishQuery;
use crate::publish::response::PublishedObject;
use crate::review;
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::state::data_dir::DataDirError;
use crate::suppression::{copy_to_backups, merge_from_backups};
use crate::tables::Table;
use crate::withdrawal::tests::{replicate, two_hubs};
use crate::withdrawal::{Class, DestructionScope, LocalWithdrawalRequest};

const NAME: &str = "Zoë Canary";
const TIME: &str = "2026-03-01T12:00:00.000Z";

fn indicator(number: u8, description: &str) -> Value {
    json!({
        "type": "indicator", "spec_version": "2.1", "id": format!("indicator--8e2e2d2b-17d4-4cbf-938f-{number:012}"),
        "created": TIME, "modified": TIME, "valid_from": TIME, "description": description, "pattern_type": "stix",
        "pattern": format!("[domain-name:value = 'kept-{number}.stix.example']"),
    })
}

fn bundle(number: u8, objects: &[Value]) -> String {
    let id = format!("bundle--0b5c1d2e-17d4-4cbf-938f-{number:012}");
    json!({ "type": "bundle", "id": id, "objects": objects }).to_string()
}

/// The second event has the comment.
fn batch(events: u8, comment: &str) -> String {
    let event = |number: u8| {
        let comment = if number == 2 { comment } else { "kept" };
        let ip = format!("203.0.113.{number}");
        json!({ "classification.type": "scanner", "source.ip": ip, "time.source": TIME, "comment": comment })
            .to_string()
    };
    Vec::from_iter((1..=events).map(event)).join("\n")
}

fn event(version: u64, label: &str, comment: &str) -> String {
    let attribute = |number: u8, comment: &str| {
        json!({ "uuid": format!("7d0c1b52-3f0e-4b8b-9d5e-{number:012}"), "timestamp": "1780000000", "type": "domain",
            "category": "Network activity", "to_ids": true, "value": format!("kept-{number}.misp.example"), "comment": comment })
    };
    let event = json!({ "uuid": "7d0c1b52-3f0e-4b8b-9d5e-000000000099", "info": "Lures", "timestamp": version.to_string(),
        "distribution": "3", "published": true, "Tag": [{ "name": label }], "Attribute": [attribute(1, ""), attribute(2, comment)] });
    json!({ "Event": event }).to_string()
}

/// A file of each format that names somebody. All but the event need a label.
fn files(name: &str) -> Vec<(&'static str, String)> {
    let remark = format!("Registered by {name} in March");
    let advisory = json!({ "document": {
        "category": "csaf_base", "csaf_version": "2.0", "title": "A flaw that is kept",
        "publisher": { "category": "vendor", "name": "Vendor", "namespace": "https://vendor.example" },
        "notes": [{ "category": "general", "text": remark }],
        "tracking": { "id": "V-1", "status": "final", "version": "1", "initial_release_date": TIME, "current_release_date": TIME,
            "revision_history": [{ "date": TIME, "number": "1", "summary": "First" }] },
    }});
    let yara = format!(
        "rule kept {{\n  meta:\n    author = \"{name}\"\n  strings:\n    $a = \"dropper\"\n  condition:\n    $a\n}}\n"
    );
    let sigma = format!(
        "title: kept\nid: 0e3a9c52-6d1b-4f0a-8c77-000000000001\nauthor: {name}\nlogsource:\n  product: linux\n\
         detection:\n  selection:\n    Image: /tmp/dropper\n  condition: selection\n"
    );
    vec![
        ("stix", bundle(1, &[indicator(1, "A beacon"), indicator(2, &remark)])),
        ("intelmq", batch(3, &remark)),
        ("list", format!("type,value,comment\ndomain,kept-1.list.example,\ndomain,kept-2.list.example,{remark}\n")),
        ("yara", yara),
        ("sigma", sigma),
        ("file", format!("These notes are kept. {remark}.\n")),
        ("csaf", advisory.to_string()),
        ("misp", event(1_780_000_000, "tlp:green", &remark)),
    ]
}

fn query(format: &str) -> PublishQuery {
    let title = ["list", "yara", "sigma", "file"].contains(&format).then(|| format!("a {format}"));
    let format = Some(format.to_owned());
    let label = Some("green".to_owned());
    PublishQuery { format, title, label, hold_s: Some(0), ..PublishQuery::default() }
}

async fn publish_with(hub: &HubServices, file: &str, query: PublishQuery) -> Result<PublishedObject, ServiceError> {
    Ok(hub.publisher.publish_file(Some(1_001), file.into(), query).await?.objects.remove(0))
}

async fn publish(hub: &HubServices, format: &str, file: &str) -> ObjectUuid {
    let published = publish_with(hub, file, query(format)).await.unwrap_or_else(|error| panic!("{format}: {error}"));
    assert!(!published.views.is_empty(), "{format}: {published:?}");
    ObjectUuid::parse_hyphenated(&published.uuid).unwrap()
}

async fn refusal(hub: &HubServices, format: &str, file: &str) -> String {
    publish_with(hub, file, query(format)).await.map(|published| published.version).expect_err(format).message
}

fn find(hub: &HubServices, value: &str) -> SubjectSearchResults {
    let mut objects = Vec::new();
    let mut from = None;
    loop {
        let request = SubjectFindRequest { value: value.into(), rest: RemainderAction::Republish, from };
        let step = block_in_place(|| hub.subjects.search_for_value(&request)).unwrap();
        objects.extend(step.objects);
        if step.next.is_none() {
            return SubjectSearchResults { objects, ..step };
        }
        from = step.next;
    }
}

fn erase(hub: &HubServices, value: &str) -> ErasureReport {
    let found = find(hub, value);
    let objects = found.objects.into_iter().map(|one| one.uuid).collect();
    let items = found.items.into_iter().collect();
    let request = SubjectEraseRequest {
        value: value.into(),
        rest: RemainderAction::Republish,
        reason: "request 7".into(),
        objects,
        items,
    };
    block_in_place(|| hub.subjects.erase_or_correct_value(&request, 1_001)).unwrap()
}

fn withdraw(hub: &HubServices, uuid: ObjectUuid, class: Class) {
    let order = LocalWithdrawalRequest { uuid, class, reason: "a complaint".into(), by: "a test".into() };
    block_in_place(|| hub.withdrawals.withdraw(&order)).unwrap();
}

/// The document of the served version; empty if there is none.
fn served(hub: &HubServices, uuid: &ObjectUuid) -> String {
    let record = hub.catalog.current_version(uuid).unwrap().live();
    let view = record.and_then(|record| hub.catalog.open_if_readable(&record.object).unwrap());
    view.map(|view| String::from_utf8(hub.catalog.formats.rebuild(&view).unwrap()).unwrap()).unwrap_or_default()
}

/// What a platform reads of an object over TAXII.
fn as_stix(hub: &HubServices, uuid: &ObjectUuid) -> Vec<Value> {
    let view = hub.catalog.open(&hub.catalog.current_version(uuid).unwrap().live().unwrap().object).unwrap().unwrap();
    let objects = to_stix(&hub.catalog.formats, &view).unwrap().objects;
    objects.iter().map(|object| serde_json::from_str(&object.json).unwrap()).collect()
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !block_in_place(&condition) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.expect("it does not happen");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_every_format_the_rest_keeps_its_recipients_and_the_value_does_not_return() {
    let hub = TestHub::start(|_| ()).await;
    let owner = &hub.services;
    let mut objects = Vec::new();
    for (format, file) in files(NAME) {
        let to_lu = PublishQuery { to: Some("LU".into()), only: true, ..query(format) };
        objects.push((format, publish_with(owner, &file, to_lu).await.unwrap().uuid));
    }
    hub.pass(5);
    let done = erase(owner, NAME);
    for (format, uuid) in &objects {
        let erased = done.objects.iter().find(|object| object.uuid == *uuid).expect(format);
        assert!(erased.withdrawn && !erased.destroyed.is_empty(), "{format}: {erased:?}");
        // Only its publisher can add a revision to an advisory.
        if *format != "csaf" {
            assert_eq!(erased.shared_with, BTreeSet::from(["LU".to_owned()]), "{format}: {erased:?}");
            let rest = served(owner, &ObjectUuid::parse_hyphenated(uuid).unwrap());
            assert!(rest.contains("kept") && rest.contains("erased") && !rest.contains("Canary"), "{format}: {rest}");
        }
    }
    for (format, file) in files(NAME).into_iter().chain(files("ZOE\u{308}  canary")) {
        let message = refusal(owner, format, &file).await;
        assert!(message.contains("cresset subject allow") && !message.contains("Canary"), "{format}: {message}");
    }
    let found = find(owner, NAME);
    assert!(found.objects.is_empty() && found.items.is_empty(), "{found:?}");

    publish(owner, "misp", &event(1_780_000_100, "tlp:green", "Registered by Zoë Canaryson")).await;
    let allow = |value: &str| {
        owner.subjects.lift_value_suppression(&SubjectAllowRequest { value: value.into(), reason: "consent".into() })
    };
    assert_eq!(allow("Somebody Else").unwrap_err().kind, ErrorKind::NotFound);
    assert!(allow("zoë canary").is_ok());
    let uuid = publish(owner, "misp", &event(1_780_000_200, "tlp:green", NAME)).await;
    assert!(served(owner, &uuid).contains(NAME));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_every_format_a_withdrawn_file_is_refused_and_a_corrected_one_is_not() {
    for class in [Class::Error, Class::PersonalData] {
        let hub = TestHub::start(|_| ()).await;
        let owner = &hub.services;
        for ((format, file), (_, corrected)) in files(NAME).into_iter().zip(files("a customer")) {
            let uuid = publish(owner, format, &file).await;
            withdraw(owner, uuid, class);
            block_in_place(|| owner.withdrawals.confirm_and_destroy(DestructionScope::Object(uuid))).unwrap();
            // These two state their versions.
            if !["csaf", "misp"].contains(&format) {
                publish(owner, format, &corrected).await;
            }
            let message = refusal(owner, format, &file).await;
            assert!(message.contains(&format!("cresset object withdrawals allow {}", uuid.hyphenated())), "{message}");
            if !["csaf", "misp"].contains(&format) {
                assert!(block_in_place(|| owner.withdrawals.allow_republishing(&uuid)).unwrap());
                assert_eq!(publish(owner, format, &file).await, uuid, "{format}");
            }
        }
        // A new version from the source overrides a withdrawal for an error, but not one for personal data.
        let saved = event(1_780_000_100, "tlp:green", &format!("Registered by {NAME} in March"));
        assert_eq!(publish_with(owner, &saved, query("misp")).await.is_ok(), class == Class::Error);
        publish(owner, "misp", &event(1_780_000_200, "tlp:green", "")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_content_of_a_lost_earlier_version_does_not_pass_as_a_correction() {
    let hub = TestHub::start(|_| ()).await;
    let owner = &hub.services;
    let uuid = publish(owner, "misp", &event(1_780_000_000, "tlp:green", NAME)).await;
    let earlier = owner.catalog.current_version(&uuid).unwrap().live().unwrap();
    publish(owner, "misp", &event(1_780_000_100, "tlp:green", "a customer")).await;

    // A restore leaves such a record of a version that no peer gives back.
    owner.log.store.remove_redundant_copy(&earlier.object).unwrap();
    owner.log.store.put_lost_version(earlier).unwrap();
    withdraw(owner, uuid, Class::PersonalData);

    let again = event(1_780_000_200, "tlp:green", NAME);
    let message = refusal(owner, "misp", &again).await;
    assert!(message.contains("a restore has lost the copy"), "{message}");

    assert!(block_in_place(|| owner.withdrawals.allow_republishing(&uuid)).unwrap());
    assert_eq!(publish(owner, "misp", &again).await, uuid);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_hub_refuses_the_echo_of_what_its_owner_erased() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    let remark = format!("Registered by {NAME} in March");
    let stix = publish(owner, "stix", &bundle(1, &[indicator(1, "A beacon"), indicator(2, &remark)])).await;
    let misp = publish(owner, "misp", &event(1_780_000_000, "tlp:green", &remark)).await;
    replicate(owner, &peer);
    let read = as_stix(&peer, &stix);
    let converted = as_stix(&peer, &misp);
    hub.pass(5);
    erase(owner, NAME);
    replicate(owner, &peer);
    for uuid in [stix, misp] {
        block_in_place(|| peer.withdrawals.confirm_and_destroy(DestructionScope::Object(uuid))).unwrap();
    }

    let mut renamed = indicator(7, &remark);
    renamed["modified"] = "2026-03-02T12:00:00.000Z".into();
    for echo in [read, converted, vec![renamed]] {
        assert!(refusal(&peer, "stix", &bundle(2, &echo)).await.contains("was withdrawn"));
    }
    let refused = refusal(&peer, "misp", &event(1_780_000_900, "tlp:green", &remark)).await;
    assert!(refused.contains("was withdrawn"), "{refused}");
    // The owner's withdrawal does not stop this hub from publishing its own observations.
    publish(&peer, "list", "kept-2.stix.example\nkept-2.misp.example\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_outlasts_the_loss_of_either_copy_and_has_no_value() {
    let mut hub = TestHub::start(|_| ()).await;
    let yara = files(NAME).remove(3).1;
    let list = "withdrawn.example\n";
    publish(&hub.services, "yara", &yara).await;
    withdraw(&hub.services, publish(&hub.services, "list", list).await, Class::PersonalData);
    erase(&hub.services, NAME);
    let journal = hub.config.fence_dir().join("suppressed.cbor");
    let stored = String::from_utf8_lossy(&std::fs::read(&journal).unwrap()).to_lowercase();
    assert!(!stored.contains("canary") && !stored.contains("withdrawn.example"));
    for is_restored in [true, false, true] {
        let store = hub.services.log.store.clone();
        if is_restored {
            let names = store.cursors.cursor_names("suppression/entry/").unwrap();
            store.cursors.change_cursors(names.iter().map(|name| (format!("suppression/entry/{name}"), None))).unwrap();
        } else {
            std::fs::write(&journal, b"\xa3\x00damaged").unwrap();
        }
        drop(store);
        hub = hub.restart().await;
        assert!(refusal(&hub.services, "yara", &yara).await.contains("subject allow"));
        assert!(refusal(&hub.services, "list", list).await.contains("withdrawals allow"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_received_batch_loses_only_the_person_also_when_it_arrives_later() {
    let (hub, peer) = two_hubs().await;
    let owner = &hub.services;
    let address = "203.0.113.7";
    let first = publish(owner, "intelmq", &batch(200, &format!("Reported by {NAME}"))).await;
    replicate(owner, &peer);
    let events = |uuid| served(&peer, uuid).matches("source.ip").count();
    assert!(find(&peer, address).objects[0].keeps_rest);

    erase(&peer, address);
    assert!(events(&first) == 199 && find(&peer, address).objects.is_empty());
    erase(&peer, NAME);
    assert!(events(&first) == 199 && find(&peer, NAME).objects.is_empty());

    let second = publish(owner, "intelmq", &batch(10, "nothing")).await;
    replicate(owner, &peer);
    assert_eq!(events(&second), 9);
    assert_eq!(events(&first), 199);
    withdraw(owner, first, Class::Error);
    replicate(owner, &peer);
    assert_eq!(events(&first), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rest_of_a_received_batch_survives_a_crash_after_any_step() {
    let (hub, peer) = two_hubs().await;
    let subjects = &peer.subjects;
    let needle = SubjectValueMatcher::new("203.0.113.7").unwrap();
    for steps in 1..=2 {
        let uuid = publish(&hub.services, "intelmq", &batch(10, &format!("batch {steps}"))).await;
        replicate(&hub.services, &peer);
        let record = peer.catalog.current_version(&uuid).unwrap().live().unwrap();
        let view = peer.catalog.open(&record.object).unwrap().unwrap();
        block_in_place(|| {
            // True, as after a start.
            let mut is_unfinished = subjects.ledger.erasing.lock();
            *is_unfinished = true;
            let rest = subjects.build_redacted_copy(&record, &view, &needle).unwrap().unwrap();
            subjects.stash_redacted_copy(&record, &rest).unwrap();
            if steps == 2 {
                subjects.destroy_content(&record).unwrap();
            }
        });
        block_in_place(|| subjects.reapply_pending_erasures()).unwrap();
        let rest = served(&peer, &uuid);
        assert!(rest.matches("source.ip").count() == 9 && !needle.is_in_text(&rest), "{steps}: {rest}");
        assert_eq!(peer.log.store.cursors.cursor("subject/rest").unwrap(), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_erasure_that_a_legal_hold_delays_is_done_when_that_ends() {
    let (hub, peer) = two_hubs().await;
    let uuid = publish(&hub.services, "intelmq", &batch(10, "nothing")).await;
    replicate(&hub.services, &peer);
    erase(&peer, "203.0.113.7");
    block_in_place(|| peer.subjects.reapply_pending_erasures()).unwrap();
    let object = peer.catalog.current_version(&uuid).unwrap().live().unwrap().object;
    let is_kept = || {
        peer.log
            .store
            .catalog
            .object_records(&uuid)
            .unwrap()
            .iter()
            .any(|it| it.object == object && it.data_key.is_some())
    };

    peer.withdrawals.place_hold(uuid, "a court order").unwrap();
    assert_eq!(erase(&peer, "203.0.113.8").objects[0].legal_hold.as_deref(), Some("a court order"));
    block_in_place(|| peer.subjects.reapply_pending_erasures()).unwrap();
    assert!(is_kept() && served(&peer, &uuid).is_empty());
    peer.withdrawals.release_hold(&uuid).unwrap();
    block_in_place(|| peer.subjects.reapply_pending_erasures()).unwrap();
    assert!(!is_kept());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_backup_learns_the_list_from_its_directory_without_the_fence() {
    let hub = TestHub::start(|_| ()).await;
    let backups = tempfile::tempdir().unwrap();
    erase(&hub.services, NAME);
    let store = hub.services.log.store.clone();
    let fence = hub.config.fence_dir();
    copy_to_backups(&store, backups.path()).unwrap();
    let names = store.cursors.cursor_names("suppression/entry/").unwrap();
    store.cursors.change_cursors(names.iter().map(|name| (format!("suppression/entry/{name}"), None))).unwrap();
    drop(store);
    std::fs::remove_file(fence.join("suppressed.cbor")).unwrap();

    merge_from_backups(backups.path(), &fence).unwrap();
    let hub = hub.restart().await;
    assert!(refusal(&hub.services, "yara", &files(NAME).remove(3).1).await.contains("subject allow"));
    std::fs::write(backups.path().join("suppressed.cbor"), b"\xa3\x00damaged").unwrap();
    assert!(matches!(merge_from_backups(backups.path(), &fence), Err(DataDirError::Damaged { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sighting_counts_without_a_source_that_has_an_erased_value() {
    let hub = TestHub::start(|_| ()).await;
    let owner = &hub.services;
    let uuid = publish(owner, "misp", &event(1_780_000_000, "tlp:green", "")).await;
    erase(owner, NAME);
    let seen = |number: u8, source: String| {
        let attribute = ObjectUuid([2; 16]);
        let seen = owner.log.now();
        let kind = SightingKind::Seen;
        (Sighting { uuid: ObjectUuid([number; 16]), event: uuid, attribute, seen, kind }, source)
    };
    let account = AccountId::generate().unwrap();
    let organisation = ObjectUuid([1; 16]);
    let principal = Principal { account, organisation, client: Client::ORGANISATION, assets: None };
    let reported = vec![seen(3, format!("laptop of {NAME}")), seen(4, "sensor".to_owned())];
    assert_eq!(owner.sightings.store_reported(&principal, reported).unwrap().len(), 2);
    assert_eq!((find(owner, NAME).items.len(), find(owner, "sensor").items.len()), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_batch_loses_only_the_person() {
    let hub = TestHub::start(|_| ()).await;
    let owner = &hub.services;
    publish_with(owner, &batch(20, "on hold"), PublishQuery { hold_s: Some(600), ..query("intelmq") }).await.unwrap();
    publish_with(owner, &batch(20, "unlabelled"), PublishQuery { label: None, ..query("intelmq") }).await.unwrap();
    let done = erase(owner, "203.0.113.7");
    let kept = Vec::from_iter(done.items.iter().map(|item| (item.kind.as_str(), item.keeps_rest)));
    assert_eq!(kept, [("publish on hold", true), ("review case", true)]);
    assert!(done.objects[0].withdrawn && done.objects[0].republished.is_none());
    assert!(find(owner, "203.0.113.7").items.is_empty());
    assert_eq!(find(owner, "203.0.113.8").items.len(), 2);
    let held = owner.publisher.review().list_unsent().unwrap();
    let cases = review::load_cases(&owner.review).unwrap();
    assert_eq!(
        (held.len(), held[0].1.hubs.len(), held[0].1.held_until().unwrap().0 - owner.log.now().0, cases.len()),
        (1, 2, 600, 2)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rest_of_the_stored_version_does_not_replace_an_edit_that_waits() {
    let hub = TestHub::start(|_| ()).await;
    let owner = &hub.services;
    let uuid = publish(owner, "stix", &bundle(1, &[indicator(1, NAME), indicator(2, "Dropped")])).await;
    hub.pass(10);
    let edit = bundle(1, &[indicator(1, NAME), indicator(3, "Added")]);
    publish_with(owner, &edit, PublishQuery { hold_s: Some(600), ..query("stix") }).await.unwrap();
    hub.pass(10);

    let done = erase(owner, NAME);
    assert!(done.objects[0].republished.is_some(), "{:?}", done.objects[0].obstacle);
    assert!(served(owner, &uuid).contains("Dropped") && !served(owner, &uuid).contains(NAME));
    hub.pass(600);
    cresset_tasks::block_in_place(|| crate::publish::release::waiting::release_due(&owner.publisher)).unwrap();
    until(|| served(owner, &uuid).contains("Added")).await;
    assert!(!served(owner, &uuid).contains("Dropped") && !served(owner, &uuid).contains(NAME));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_label_is_obeyed_although_its_version_is_refused() {
    let hub = TestHub::start(|_| ()).await;
    let owner = &hub.services;
    let uuid = publish(owner, "misp", &event(1_780_000_000, "tlp:green", NAME)).await;
    erase(owner, NAME);
    refusal(owner, "misp", &event(1_780_000_100, "tlp:green", NAME)).await;
    assert!(Table::OutdatedObjects.open(&owner.log.store).is_empty().unwrap());
    assert!(served(owner, &uuid).contains("kept"));
    refusal(owner, "misp", &event(1_780_000_200, "tlp:red", NAME)).await;
    until(|| served(owner, &uuid).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_indicator_or_a_rule_about_the_subject_goes_as_a_whole() {
    let hub = TestHub::start(|_| ()).await;
    let owner = &hub.services;
    let stix = publish(owner, "stix", &bundle(1, &[indicator(1, "A beacon"), indicator(2, "A home page")])).await;
    let rule = |name: &str| {
        format!("rule {name} {{\n  strings:\n    $a = \"kept-{}.stix.example\"\n  condition:\n    $a\n}}\n", name.len())
    };
    let yara = publish(owner, "yara", &(rule("a") + &rule("ab"))).await;
    erase(owner, "kept-2.stix.example");
    for rest in [served(owner, &stix), served(owner, &yara)] {
        assert!(rest.contains("kept-1") && !rest.contains("erased") && !rest.contains("home page"), "{rest}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_every_format_an_erased_value_is_gone_before_the_change_feed_has_the_object() {
    let (hub, peer) = two_hubs().await;
    erase(&peer, NAME);
    let start = peer.catalog.feed_head().unwrap();
    let mut objects = Vec::new();
    for (format, file) in files(NAME) {
        objects.push((format, publish(&hub.services, format, &file).await));
    }
    // Keeps the background task from repairing anything.
    let _erasing = peer.subjects.ledger.erasing.lock();
    replicate(&hub.services, &peer);
    for (format, uuid) in objects {
        let rest = served(&peer, &uuid);
        assert!(!rest.contains("Canary"), "{format}: {rest}");
        // In the other formats, the name may be in a required field.
        assert!(rest.contains("kept") || !["stix", "intelmq", "list", "misp"].contains(&format), "{format}");
    }
    assert!(find(&peer, NAME).objects.is_empty());
    assert!(
        peer.catalog
            .changes_after(start, 100)
            .next_page()
            .unwrap()
            .items
            .iter()
            .all(|change| change.kind == ChangeKind::Stored)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_with_an_erased_value_in_its_title_is_refused_with_its_envelope() {
    let (hub, peer) = two_hubs().await;
    erase(&peer, NAME);
    let uuid = publish(&hub.services, "misp", &event(1_780_000_000, "tlp:green", "").replace("Lures", NAME)).await;
    replicate(&hub.services, &peer);
    assert!(peer.log.store.catalog.object_records(&uuid).unwrap().is_empty());
    assert_eq!(peer.ingest.not_accepted.counts_by_code()["policy"], 1);
    let record = hub.services.catalog.current_version(&uuid).unwrap().live().unwrap();
    let envelope = hub.services.catalog.load_views_of_copy(&record).unwrap()[0].envelope.unwrap();
    assert!(!peer.log.store.envelopes.holds_envelope(&envelope).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_arrives_between_plan_and_erasure_loses_the_value() {
    let (hub, peer) = two_hubs().await;
    assert!(find(&peer, NAME).objects.is_empty());
    let uuid = publish(&hub.services, "misp", &event(1_780_000_000, "tlp:green", NAME)).await;
    replicate(&hub.services, &peer);
    let request = serde_json::from_value(json!({ "value": NAME, "reason": "request 7" })).unwrap();
    block_in_place(|| peer.subjects.erase_or_correct_value(&request, 1_001)).unwrap();
    let rest = served(&peer, &uuid);
    assert!(rest.contains("kept-2") && !rest.contains("Canary"), "{rest}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_that_downloaded_is_a_recipient_and_one_that_published_is_not() {
    let hub = TestHub::start(|_| ()).await;
    let owner = &hub.services;
    let object = publish(owner, "misp", &event(1_780_000_000, "tlp:green", NAME)).await.hyphenated();
    for (account, action) in [("author", AccessAction::Published), ("analyst", AccessAction::Downloaded)] {
        let record =
            AccessRecord { action: action.name().into(), object: object.clone(), account: account.into(), at: 1 };
        owner.log.store.policies.put_access(&serde_json::to_vec(&record).unwrap()).unwrap();
    }
    let accounts = find(owner, NAME).objects.remove(0).accounts;
    assert_eq!(Vec::from_iter(accounts.iter().map(|it| (&*it.name, &*it.how))), [("analyst", "downloaded")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn benign_entries_are_erased_and_again_after_a_restore() {
    const MAILBOX: &str = "kim.sample@post.example";
    let hub = TestHub::start(|_| ()).await;
    let terms = BenignEntryOptions { by: "user 1".into(), reason: format!("asked by {MAILBOX}"), lifetime_s: None };
    hub.services
        .publisher
        .benign()
        .mark_benign_or_allowed(&[MAILBOX.into(), "kept.example".into()], false, &terms)
        .unwrap();
    let entries = |hub: &TestHub| {
        Vec::from_iter(
            hub.services.publisher.benign().entries_in_force().iter().map(|it| format!("{} {}", it.value, it.reason)),
        )
    };
    let cursors = &hub.services.log.store.cursors;
    let backup = cursors.cursor("benign/entries").unwrap().unwrap();
    assert_eq!(erase(&hub.services, MAILBOX).items.len(), 2);
    assert_eq!(entries(&hub), ["kept.example asked by [erased]"]);

    cursors.set_cursor("benign/entries", &backup).unwrap();
    let names = cursors.cursor_names("suppression/entry/").unwrap();
    cursors.change_cursors(names.iter().map(|name| (format!("suppression/entry/{name}"), None))).unwrap();
    let hub = hub.restart().await;
    block_in_place(|| hub.services.subjects.erase_restored_items()).unwrap();
    assert_eq!(entries(&hub), ["kept.example asked by [erased]"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn datasets_are_erased_reported_or_named_as_they_declare() {
    let hub = TestHub::start(|_| ()).await;
    let cursors = &hub.services.log.store.cursors;
    let row = |number: u32| {
        let text = if number.is_multiple_of(2) { NAME } else { "kept" };
        (format!("private/taxii/status/{number:03}"), Some(text.as_bytes().to_vec()))
    };
    cursors.change_cursors((0..600).map(row)).unwrap();
    cursors.set_cursor("exploited/list", NAME.as_bytes()).unwrap();
    erase(&hub.services, NAME);
    assert_eq!(cursors.cursor_names("private/taxii/status/").unwrap().len(), 300);
    let found = find(&hub.services, NAME);
    assert!(found.items.is_empty());
    assert_eq!(found.kept, ["lists of exploited vulnerabilities: import a corrected list"]);
    let is_unseen = |name: &str| found.unseen.iter().any(|line| line.starts_with(name));
    assert!(is_unseen("imported warning lists") && is_unseen("MISP drafts") && !is_unseen("benign values"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_in_the_ground_of_a_legal_hold_is_reported() {
    let hub = TestHub::start(|_| ()).await;
    let uuid = publish(&hub.services, "misp", &event(1, "tlp:green", "nothing")).await;
    block_in_place(|| hub.services.withdrawals.place_hold(uuid, &format!("the case of {NAME} at the court"))).unwrap();

    assert_eq!(find(&hub.services, NAME).kept, ["legal holds: place the hold again with another ground"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn erasing_a_declared_site_keeps_the_other_sites() {
    const SITE: &str = "jane-doe.example";
    let hub = TestHub::start(|_| ()).await;
    let owner = hub.start_peer("EE", cresset_interop::Formats::default()).await;
    let guarded_at_peer = || {
        // Replicate twice, because a view is not admitted until earlier withdrawals are applied.
        (0..2).for_each(|_| replicate(&owner, &hub.services));
        hub.services.publisher.benign().reload_if_changed().unwrap();
        hub.services.publisher.benign().list_declared_sites().remove(0).guarded
    };
    owner.sites.declare(&["bank.example".into(), SITE.into()]).unwrap();
    assert_eq!(guarded_at_peer(), ["bank.example", SITE]);
    assert_eq!(find(&owner, SITE).objects[0].obstacle, None);

    let erased = erase(&owner, SITE).objects.remove(0);
    assert!(erased.withdrawn && erased.republished.is_some() && erased.shared_with.contains("AT"));
    assert!(find(&owner, SITE).objects.is_empty());
    assert_eq!(guarded_at_peer(), ["bank.example"]);
}
