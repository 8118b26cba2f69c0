//! Removing pushed content that the server may no longer have.

use cresset_control::policy::AdoptPolicyRequest;
use cresset_hub::startup::breach_fixture::{BreachedHub, FORGED_VALUES, GENUINE_VALUES, find_breach_values};
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};

use super::*;

/// An event with one attribute per label. The attributes keep the timestamp of the first version.
fn labelled(saved: u64, tag: &str, labels: &[&str]) -> Value {
    let mut event = event(1, tag);
    event["Event"]["timestamp"] = json!(saved.to_string());
    let attribute = |(number, label): (usize, &&str)| {
        json!({
            "uuid": uuid(0x50 + number as u8), "type": "domain", "category": "Network activity", "timestamp": "1790000000",
            "value": format!("secret{number}.example.org"), "Tag": [{ "name": label }],
        })
    };
    event["Event"]["Attribute"] = labels.iter().enumerate().map(attribute).collect();
    event
}

impl Bench {
    /// The event as the server has it.
    fn held(&self) -> Value {
        serde_json::from_str(&self.content().events[&uuid(1)]).unwrap()
    }

    async fn push(&self) -> String {
        let mut dealt = self.exchange(SyncDirection::Push).await;
        dealt.remove(&uuid(1)).unwrap_or_default()
    }

    async fn restore(self) -> Self {
        drop(self.connector);
        let alone = self.alone.restore().await;
        Self { connector: open_connector(&alone, self.folder.path(), self.config.clone()), alone, ..self }
    }

    /// Simulates a withdrawal by erasing the event from this hub's store.
    fn erase(&self) {
        let store = &self.alone.node.services.store;
        for record in store.objects.object_versions(&ObjectUuid::parse_hyphenated(&uuid(1)).unwrap()).unwrap() {
            store.objects.erase_object(&record.object).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_later_version_marks_more_strictly_leaves_the_server() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green", "tlp:green"])).await;
    assert_eq!(bench.push().await, "given");
    assert!(bench.held().to_string().contains("secret1"));

    bench.publish(&labelled(1_790_000_009, "tlp:amber", &["tlp:green", "tlp:red"])).await;
    assert_eq!(bench.push().await, "given");
    let held = bench.held();
    assert!(held.to_string().contains("secret0") && !held.to_string().contains("secret1"), "{held}");
    let gone = &held["Event"]["Attribute"][1];
    assert_eq!((&gone["uuid"], &gone["deleted"]), (&json!(uuid(0x51)), &json!(true)));
    // The earlier, less strict label must be removed.
    let tags = held["Event"]["Tag"].as_array().unwrap().iter().map(|tag| tag["name"].as_str().unwrap());
    assert_eq!(tags.collect::<Vec<_>>(), ["tlp:amber"]);
    assert!(bench.exchange(SyncDirection::Push).await.is_empty());

    // An attribute that is allowed again is restored.
    bench.publish(&labelled(1_790_000_019, "tlp:amber", &["tlp:green", "tlp:green"])).await;
    assert_eq!(bench.push().await, "given");
    assert!(bench.held()["Event"]["Attribute"][1]["deleted"] == false && bench.held().to_string().contains("secret1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_pushed_after_the_backup_is_taken_back_after_a_withdrawal() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.content().deletes = true;
    bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green"])).await;
    bench.alone.back_up();
    assert_eq!(bench.push().await, "given");

    let bench = bench.restore().await;
    bench.content().knows_all = true;
    assert_eq!(bench.push().await, "");
    bench.erase();
    assert_eq!(bench.push().await, "taken-back");
    assert!(bench.content().events.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_event_has_two_minutes_to_come_back_before_it_is_emptied() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let event = labelled(1_790_000_000, "tlp:green", &["tlp:green"]);
    bench.alone.back_up();
    bench.publish(&event).await;
    assert_eq!(bench.push().await, "given");

    let bench = bench.restore().await;
    assert_eq!(bench.push().await, "");
    bench.alone.pass(120);
    assert_eq!(bench.push().await, "taken-back");
    assert!(!bench.held().to_string().contains("secret"));

    bench.publish(&event).await;
    assert_eq!(bench.push().await, "given");
    assert!(bench.held().to_string().contains("secret0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_values_of_a_lost_version_leave_the_server() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green"])).await;
    bench.alone.back_up();
    bench.publish(&labelled(1_790_000_009, "tlp:green", &["tlp:green", "tlp:green"])).await;
    assert_eq!(bench.push().await, "given");

    let bench = bench.restore().await;
    assert_eq!(bench.push().await, "");
    bench.alone.pass(120);
    assert_eq!(bench.push().await, "given");
    assert!(bench.held().to_string().contains("secret0") && !bench.held().to_string().contains("secret1"));
    assert_eq!(bench.push().await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_erasure_of_an_older_version_does_not_delete_a_lost_one() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.content().deletes = true;
    bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green", "tlp:green"])).await;
    bench.alone.back_up();
    let corrected = labelled(1_790_000_009, "tlp:green", &["tlp:green"]);
    bench.publish(&corrected).await;
    assert_eq!(bench.push().await, "given");

    let bench = bench.restore().await;
    bench.erase();
    assert_eq!(bench.push().await, "");
    bench.alone.pass(120);
    assert_eq!(bench.push().await, "taken-back");

    bench.publish(&corrected).await;
    assert_eq!(bench.push().await, "given");
    assert!(bench.held().to_string().contains("secret0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_is_emptied_there_and_personal_data_is_deleted() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.content().deletes = true;
    let services = &bench.alone.node.services;
    let event = ObjectUuid::parse_hyphenated(&uuid(1)).unwrap();
    let withdraw = |class| {
        let order = LocalWithdrawalRequest { uuid: event, class, reason: "a test".into(), by: "user 1".into() };
        cresset_tasks::block_in_place(|| services.withdrawals.withdraw(&order)).unwrap();
    };
    bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green", "tlp:green"])).await;
    assert_eq!(bench.push().await, "given");
    withdraw(Class::Error);
    assert_eq!(bench.push().await, "taken-back");
    assert!(!bench.held().to_string().contains("secret"));
    bench.publish(&labelled(1_790_000_009, "tlp:green", &["tlp:green", "tlp:green"])).await;
    assert_eq!(bench.push().await, "given");
    assert!(bench.held().to_string().contains("secret1"));

    // The versions with the second attribute are erased before the version without it is pushed.
    bench.erase();
    bench.publish(&labelled(1_790_000_019, "tlp:green", &["tlp:green"])).await;
    assert_eq!(bench.push().await, "given");
    assert!(bench.held().to_string().contains("secret0") && !bench.held().to_string().contains("secret1"));
    withdraw(Class::PersonalData);
    assert_eq!(bench.push().await, "taken-back");
    assert!(bench.content().events.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_policy_hides_is_emptied_there_and_comes_back_when_it_may() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let adopt = async |tlp: &str| {
        let policies = format!(
            r#"@id("not-our-misp") @except("stricter") @words("not for our MISP") forbid (principal, action in [Action::"serve", Action::"export"], resource)
            when {{ principal.kind == "organisation" && resource.tlp == "{tlp}" }};"#
        );
        let order = AdoptPolicyRequest { name: "law".into(), version: None, policies, reason: "the act".into() };
        bench.alone.node.control.policies.adopt_policy(Caller { uid: Some(1_001) }, order).await.unwrap();
    };
    bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green", "tlp:amber"])).await;
    assert_eq!(bench.push().await, "given");
    adopt("AMBER").await;
    assert_eq!(bench.push().await, "given");
    let held = bench.held().to_string();
    assert!(held.contains("secret0") && !held.contains("secret1"), "{held}");

    adopt("GREEN").await;
    assert_eq!(bench.push().await, "taken-back");
    let held = bench.held();
    assert!(!held.to_string().contains("secret") && held["Event"]["info"] == "deleted", "{held}");
    assert_eq!(held["Event"]["Tag"], json!([]));
    assert!(bench.exchange(SyncDirection::Push).await.is_empty());

    adopt("RED").await;
    assert_eq!(bench.push().await, "given");
    let held = bench.held();
    assert!(
        held["Event"]["info"] == "x" && held.to_string().contains("secret0") && held.to_string().contains("secret1")
    );
    assert!(bench.exchange(SyncDirection::Push).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_its_owner_took_back_is_deleted_there_or_emptied() {
    for deletes in [true, false] {
        let bench = Bench::open(MispSourceKind::Server).await;
        bench.content().deletes = deletes;
        bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green"])).await;
        assert_eq!(bench.push().await, "given");
        bench.erase();
        assert_eq!(bench.push().await, "taken-back");
        assert_eq!(bench.content().events.contains_key(&uuid(1)), !deletes);
        assert!(deletes || !bench.held().to_string().contains("secret"));
    }
}

/// Content that could not be removed is reported until it is really gone, whatever the server responds.
#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_taken_back_is_named_until_it_is_gone() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green", "tlp:green"])).await;
    assert_eq!(bench.push().await, "given");
    bench.publish(&labelled(1_790_000_009, "tlp:green", &["tlp:green", "tlp:red"])).await;
    bench.content().refuses = Some(StatusCode::FORBIDDEN);
    assert_eq!(bench.push().await, "still-there");
    let status = bench.connector.load_status().unwrap();
    assert!(status.events[0].detail.contains("delete it on the server"), "{:?}", status.events);

    // The server now acknowledges edits but ignores them. The edit is not resent on every sync.
    (bench.content().refuses, bench.content().keeps_all) = (None, true);
    bench.content().edits = 0;
    for _ in 0..8 {
        assert_eq!(bench.push().await, "still-there");
    }
    assert!((2..=8).contains(&bench.content().edits), "{}", bench.content().edits);
    assert!(bench.connector.load_status().unwrap().events[0].detail.starts_with("1 element"));
    // An administrator deletes the attribute on the server, and fixes the server.
    bench.content().keeps_all = false;
    let mut held = bench.held();
    held["Event"]["Attribute"][1]["deleted"] = json!("1");
    bench.content().events.insert(uuid(1), held.to_string());
    assert_eq!(bench.push().await, "given");
    assert!(bench.connector.load_status().unwrap().events.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn taking_back_goes_on_after_a_failure_and_a_restart() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green"])).await;
    assert_eq!(bench.push().await, "given");
    bench.erase();
    let whole = bench.content().events.insert(uuid(1), DOWN.to_owned()).unwrap();
    assert_eq!(bench.push().await, "still-there");
    bench.content().events.insert(uuid(1), whole);
    let restarted = bench.reopen(bench.config.clone());
    assert_eq!(restarted.sync_with_retries(SyncDirection::Push).await.outcomes, [("taken-back".to_owned(), 1)].into());
}

/// The hub has no record of pushing the event, so the server's copy may be from another source.
#[tokio::test(flavor = "multi_thread")]
async fn what_the_server_has_from_others_stays() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let given = labelled(1_790_000_000, "tlp:green", &["tlp:green"]);
    bench.content().events.insert(uuid(1), given.to_string());
    bench.content().knows_all = true;
    bench.publish(&given).await;
    assert_eq!(bench.push().await, "known");
    bench.erase();
    assert!(bench.exchange(SyncDirection::Push).await.is_empty());
    assert_eq!(bench.held(), given);
}

/// Only MISP's local users can delete notes.
#[tokio::test(flavor = "multi_thread")]
async fn a_note_that_has_to_go_is_named_until_somebody_deletes_it() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let mut noted = labelled(1_790_000_000, "tlp:green", &["tlp:green"]);
    noted["Event"]["Attribute"][0]["Note"] =
        json!([{ "uuid": uuid(0x70), "note": "secret words", "distribution": "5" }]);
    bench.publish(&noted).await;
    assert_eq!(bench.push().await, "given");
    assert!(bench.held().to_string().contains("secret words"));
    bench.publish(&labelled(1_790_000_009, "tlp:green", &["tlp:green"])).await;
    for _ in 0..3 {
        assert_eq!(bench.push().await, "still-there");
    }
    let mut held = bench.held();
    held["Event"]["Attribute"][0]["Note"] = json!([]);
    bench.content().events.insert(uuid(1), held.to_string());
    assert_eq!(bench.push().await, "given");
}

/// If the server's index cannot be read, no new events are pushed, but forbidden content is still removed.
#[tokio::test(flavor = "multi_thread")]
async fn an_update_gives_no_new_events() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green"])).await;
    assert_eq!(bench.push().await, "given");
    bench.publish(&event(2, "tlp:green")).await;
    bench.publish(&labelled(1_790_000_009, "tlp:green", &["tlp:red"])).await;
    assert_eq!(bench.exchange(SyncDirection::Update).await, [(uuid(1), "given".to_owned())].into());
    assert!(!bench.held().to_string().contains("secret"));
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(2), "given".to_owned())].into());
}

/// A hostile hub publishes the UUID of an event that the server has from a partner, and withdraws it.
#[tokio::test(flavor = "multi_thread")]
async fn no_event_is_deleted_that_the_server_had_before() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.content().deletes = true;
    bench.content().events.insert(uuid(1), labelled(1_790_000_000, "tlp:green", &["tlp:green"]).to_string());
    bench.publish(&labelled(1_790_000_009, "tlp:green", &[])).await;
    assert_eq!(bench.push().await, "given");
    bench.erase();
    assert_eq!(bench.push().await, "still-there");
    assert!(bench.held().to_string().contains("secret0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_may_come_from_an_erased_version_is_named() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.publish(&labelled(1_790_000_000, "tlp:green", &["tlp:green", "tlp:green"])).await;
    assert_eq!(bench.push().await, "given");
    // The sync state has no record of this attribute, as if an earlier release had pushed it.
    let mut held = bench.held();
    held["Event"]["Attribute"][1]["uuid"] = json!(uuid(0x60));
    bench.content().events.insert(uuid(1), held.to_string());
    bench.erase();
    bench.publish(&labelled(1_790_000_009, "tlp:green", &["tlp:green"])).await;
    assert_eq!(bench.push().await, "still-there");
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_always_fail_keep_no_other_from_the_server() {
    let bench = Bench::open(MispSourceKind::Server).await;
    for number in 2..5 {
        bench.content().events.insert(uuid(number), DOWN.to_owned());
        bench.publish(&event(number, "tlp:green")).await;
    }
    assert!(bench.connector.sync_with_retries(SyncDirection::Push).await.error.is_some());
    bench.publish(&event(1, "tlp:green")).await;
    assert!(bench.connector.sync_with_retries(SyncDirection::Push).await.error.is_some());
    assert_eq!(bench.held()["Event"]["uuid"], uuid(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quarantine_gives_the_server_the_earlier_version_and_deletes_no_event() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.content().deletes = true;
    let holder = &bench.alone.node.services;
    let breach = BreachedHub::start(&bench.alone, holder).await;
    let push_and_read = async || {
        bench.exchange(SyncDirection::Push).await;
        find_breach_values(&json!(bench.content().events).to_string())
    };
    assert_eq!(push_and_read().await, FORGED_VALUES);

    breach.quarantine_at(holder);
    assert_eq!(push_and_read().await, GENUINE_VALUES);
    assert_eq!(bench.content().events.len(), 2);
    assert!(bench.exchange(SyncDirection::Push).await.is_empty());

    breach.lift_at(holder);
    assert_eq!(push_and_read().await, FORGED_VALUES);
}
