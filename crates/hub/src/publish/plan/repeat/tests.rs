//! A file is published again: with other options, edited, or after a withdrawal.

use cresset_interop::Formats;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::queues::QueueNumber;
use cresset_tasks::block_in_place;
use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::error::ServiceError;
use crate::publish::response::{Outcome, PublishResponse, PublishedObject};
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::withdrawal::tests::{event, replicate};
use crate::withdrawal::{Class, LocalWithdrawalRequest};

const LIST: &[u8] = b"one.evil.example\ntwo.evil.example\n";

async fn send(hub: &TestHub, file: &[u8], query: Value) -> Result<PublishResponse, ServiceError> {
    hub.services.publisher.publish_file(Some(1_001), file.to_vec(), serde_json::from_value(query).unwrap()).await
}

async fn publish(hub: &TestHub, file: &[u8], query: Value) -> PublishedObject {
    send(hub, file, query).await.unwrap().objects.remove(0)
}

fn current(hub: &HubServices, object: &PublishedObject) -> Option<ObjectRecord> {
    hub.catalog.current_version(&ObjectUuid::parse_hyphenated(&object.uuid).unwrap()).unwrap().live()
}

fn in_days(hub: &TestHub, days: u64) -> UnixSeconds {
    UnixSeconds(hub.services.log.now().0 + days * SECONDS_PER_DAY)
}

fn text(time: UnixSeconds) -> String {
    jiff::Timestamp::from_second(time.0.try_into().unwrap()).unwrap().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_destroy_by_time_makes_the_next_version() {
    let hub = TestHub::start(|_| ()).await;
    let time = "2026-01-01T00:00:00.000Z";
    let bundle = json!({ "type": "bundle", "id": "bundle--5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "objects": [{
        "type": "indicator", "spec_version": "2.1", "id": "indicator--6f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
        "created": time, "modified": time, "valid_from": time,
        "pattern_type": "stix", "pattern": "[domain-name:value = 'three.evil.example']",
    }] });
    let bundle = bundle.to_string();
    let undated = json!({ "Event": { "uuid": "7f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "info": "Beacons" } }).to_string();
    let dated = event(1, 100, "tlp:green", "tlp:green");

    for (file, feed) in
        [(bundle.as_bytes(), None), (undated.as_bytes(), None), (&dated[..], None), (LIST, None), (LIST, Some("c2"))]
    {
        let mut last = publish(&hub, file, json!({ "label": "green", "feed": feed })).await;
        for (option, days) in [("retention", 7), ("retention", 5), ("destroy_by", 2)] {
            let time = in_days(&hub, days);
            let value = if option == "retention" { format!("{days}d") } else { text(time) };
            let query = json!({ "label": "green", "feed": feed, option: value });

            let next = publish(&hub, file, query.clone()).await;
            assert!(next.version > last.version, "{query}");
            assert_eq!(current(&hub.services, &last).unwrap().retain_until, Some(time), "{query}");

            hub.pass(3_600);
            last = publish(&hub, file, query).await;
            assert_eq!(last.version, next.version);
            assert_eq!(last.feed.as_ref().map(|feed| feed.unchanged), feed.map(|_| true));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edition_for_fewer_hubs_replaces_the_last() {
    let hub = TestHub::start(|_| ()).await;
    let ee = hub.start_peer("EE", Formats::default()).await;
    let units_at_ee = |object: &PublishedObject| {
        (0..2).for_each(|_| replicate(&hub.services, &ee));
        current(&ee, object).map_or(0, |record| record.units)
    };

    for label in ["green", "amber"] {
        let first = publish(&hub, LIST, json!({ "feed": label, "label": label, "to": "LU,EE" })).await;
        assert!(units_at_ee(&first) > 2);

        let narrow = json!({ "feed": label, "label": label, "to": "LU", "only": true });
        assert!(publish(&hub, LIST, narrow.clone()).await.version > first.version);
        assert!(units_at_ee(&first) <= 1);
        assert!(publish(&hub, LIST, narrow).await.feed.unwrap().unchanged);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stricter_option_replaces_an_edition_on_hold() {
    let hub = TestHub::start(|_| ()).await;
    let mut query = json!({ "feed": "c2", "label": "green", "pap": "green", "to": "LU,EE", "hold_s": 600 });
    let mut entry = publish(&hub, LIST, query.clone()).await.waiting;

    for (option, value) in [("label", "amber"), ("pap", "amber"), ("to", "LU"), ("retention", "7d")] {
        query[option] = json!(value);
        let next = publish(&hub, LIST, query.clone()).await.waiting;
        assert!(next > entry, "{option}");
        assert_eq!(hub.services.publisher.review().load_waiting(entry.map(QueueNumber)).unwrap().len(), 0, "{option}");
        assert!(publish(&hub, LIST, query.clone()).await.feed.unwrap().unchanged, "{option}");
        entry = next;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_plan_carries_the_restriction() {
    let hub = TestHub::start(|_| ()).await;
    let first = publish(&hub, LIST, json!({ "label": "green" })).await;

    let query = json!({ "label": "green", "retention": "2d", "dry_run": true, "plan_out": true });
    let plan = send(&hub, LIST, query).await.unwrap().plan.unwrap();
    let plan = BASE64.decode(plan.file.as_bytes()).unwrap();
    publish(&hub, &[plan.as_slice(), LIST].concat(), json!({ "plan_bytes": plan.len() })).await;

    assert_eq!(current(&hub.services, &first).unwrap().retain_until, Some(in_days(&hub, 2)));
}

fn approve(hub: &TestHub, object: &PublishedObject) -> PublishedObject {
    let numbers = [QueueNumber(object.waiting.unwrap())];
    block_in_place(|| hub.services.publisher.approve_waiting(1_002, &numbers)).unwrap().objects.remove(0)
}

fn list(label: &str, hosts: std::ops::Range<u8>) -> Vec<u8> {
    let lines = hosts.map(|host| format!("host-{host}.evil.example\n"));
    format!("TLP:{label}\n{}", String::from_iter(lines)).into_bytes()
}

#[tokio::test(flavor = "multi_thread")]
async fn more_hubs_get_the_same_version_and_fewer_the_next() {
    let hub = TestHub::start(|_| ()).await;
    let ee = hub.start_peer("EE", Formats::default()).await;
    let file = event(1, 100, "tlp:amber", "tlp:amber");

    for (query, version, outcome) in [
        (json!({ "to": "EE" }), 100, Outcome::Shared),
        (json!({ "to": "EE,LU" }), 100, Outcome::Shared),
        (json!({ "to": "LU", "dry_run": true }), 102, Outcome::Shared),
        (json!({ "to": "LU" }), 102, Outcome::Shared),
        (json!({ "to": "LU" }), 102, Outcome::Unchanged),
    ] {
        let object = publish(&hub, &file, query.clone()).await;
        assert_eq!((object.version, object.outcome), (version, outcome), "{query}");
    }

    let last = publish(&hub, &file, json!({ "to": "LU", "dry_run": true })).await;
    assert!(last.overridden.as_ref().unwrap().contains("the document had version 100"));
    (0..2).for_each(|_| replicate(&hub.services, &ee));
    assert!(current(&ee, &last).is_none_or(|record| record.units <= 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn other_content_is_taken_only_if_it_restricts_or_no_hub_has_the_version() {
    let hub = TestHub::start(|_| ()).await;
    assert_eq!(publish(&hub, &event(1, 100, "tlp:red", "tlp:red"), json!({})).await.outcome, Outcome::Kept);

    let fixed = publish(&hub, &event(1, 100, "tlp:green", "tlp:green"), json!({})).await;
    assert_eq!((fixed.version, fixed.outcome), (102, Outcome::Shared));
    assert_eq!(publish(&hub, &event(1, 100, "tlp:green", "tlp:red"), json!({})).await.version, 104);

    // A source that still has the wider file must not undo the restriction.
    let error = send(&hub, &event(1, 100, "tlp:green", "tlp:green"), json!({})).await.unwrap_err();
    assert!(error.message.contains("different content or markings"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_label_restricts_nothing() {
    let hub = TestHub::start(|_| ()).await;
    let file = event(1, 100, "osint", "osint");
    let shared = publish(&hub, &file, json!({ "label": "green" })).await;
    publish(&hub, &file, json!({})).await;
    assert_eq!(current(&hub.services, &shared).unwrap().object.version.0, 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_list_waits_until_somebody_says_what_it_is() {
    let hub = TestHub::start(|_| ()).await;
    let version_of = |object: &PublishedObject| current(&hub.services, object).unwrap().object.version.0;
    let first = publish(&hub, &list("GREEN", 0..4), json!({ "title": "Servers" })).await;

    for (hosts, title) in [(1..5, "Relays"), (3..9, "Servers")] {
        assert_eq!(publish(&hub, &list("GREEN", hosts), json!({ "title": title })).await.outcome, Outcome::Shared);
    }

    let edited = publish(&hub, &list("GREEN", 0..3), json!({ "title": "Servers" })).await;
    assert_eq!((edited.outcome, &edited.causes[..]), (Outcome::Waiting, &["same-list".to_owned()][..]));
    assert_eq!(version_of(&first), first.version);

    let (_, waiting) = hub.services.publisher.review().list_waiting().unwrap().remove(0);
    let doubts = [None, Some("second-person:energy"), Some("same-list")].map(|of| waiting.has_doubtful_predecessor(of));
    assert_eq!(doubts, [true, true, false]);

    let new = publish(&hub, &list("GREEN", 0..3), json!({ "title": "Servers", "new": true })).await;
    assert!(new.outcome == Outcome::Shared && new.uuid != first.uuid);
    assert!(hub.services.publisher.review().list_waiting().unwrap().is_empty());

    let replacing = publish(&hub, &list("GREEN", 20..24), json!({ "title": "Servers", "replaces": first.uuid })).await;
    assert_eq!((replacing.outcome, version_of(&first)), (Outcome::Shared, replacing.version));

    let approved = approve(&hub, &publish(&hub, &list("GREEN", 20..25), json!({ "title": "Servers" })).await);
    assert_eq!((approved.outcome, version_of(&first)), (Outcome::Shared, approved.version));
    assert_eq!(publish(&hub, &list("GREEN", 20..25), json!({ "title": "Servers" })).await.outcome, Outcome::Unchanged);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_that_is_edited_to_red_ends_the_earlier_one_while_it_waits() {
    let hub = TestHub::start(|_| ()).await;
    let first = publish(&hub, &list("GREEN", 0..4), json!({})).await;
    assert_eq!(publish(&hub, &list("RED", 0..4), json!({ "to": "LU" })).await.outcome, Outcome::Waiting);

    for _ in 0..500 {
        if current(&hub.services, &first).is_none() {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    panic!("the earlier list is still served");
}

#[tokio::test(flavor = "multi_thread")]
async fn edited_rule_files_and_files_with_the_same_title_wait_too() {
    let hub = TestHub::start(|_| ()).await;
    let rules =
        |names: &[&str]| String::from_iter(names.iter().map(|name| format!("rule {name} {{ condition: true }}\n")));

    for (format, first, edited) in [
        ("yara", rules(&["heron_loader", "heron_stealer", "heron_wiper"]), rules(&["heron_stealer", "heron_wiper"])),
        ("file", "Isolate the host.".to_owned(), "Isolate the host, and call us.".to_owned()),
    ] {
        let query = json!({ "format": format, "title": "Heron", "label": "green" });
        let first = publish(&hub, first.as_bytes(), query.clone()).await;
        let edited = publish(&hub, edited.as_bytes(), query).await;
        assert_eq!((edited.uuid, edited.outcome), (first.uuid, Outcome::Waiting), "{format}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_file_without_a_uuid_replaces_and_only_an_own_object() {
    let hub = TestHub::start(|_| ()).await;
    let first = publish(&hub, &list("GREEN", 0..4), json!({})).await;

    for (file, replaces, cause) in [
        (event(1, 100, "tlp:green", "tlp:green"), first.uuid.as_str(), "no UUID of its own"),
        (list("GREEN", 0..5), "7f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "have published no"),
        (list("GREEN", 0..5), "Servers", "not a UUID"),
    ] {
        let error = send(&hub, &file, json!({ "replaces": replaces })).await.unwrap_err();
        assert!(error.message.contains(cause), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_waits_after_a_person_has_withdrawn_for_more_than_an_error() {
    let hub = TestHub::start(|_| ()).await;
    let cases = [
        (Class::LegalOrder, "user 1001", Outcome::Waiting),
        (Class::SourceProtection, "user 1001", Outcome::Waiting),
        (Class::SourceProtection, "a stricter version", Outcome::Shared),
        (Class::Error, "user 1001", Outcome::Shared),
    ];

    for (number, (class, by, outcome)) in (1u8..).zip(cases) {
        let events = [100, 200].map(|version| event(number, version, "tlp:green", "tlp:green"));
        let lists = [4, 5].map(|count| list("GREEN", 10 * number..10 * number + count));
        for [first, successor] in [events, lists] {
            let uuid = ObjectUuid::parse_hyphenated(&publish(&hub, &first, json!({})).await.uuid).unwrap();
            let request = LocalWithdrawalRequest::new(uuid, class, "ordered", by);
            block_in_place(|| hub.services.withdrawals.withdraw(&request)).unwrap();

            let successor = publish(&hub, &successor, json!({})).await;
            assert_eq!(successor.outcome, outcome, "{class:?} by {by}");
            if outcome == Outcome::Waiting {
                assert_eq!(successor.causes, ["withdrawn"]);
                assert_eq!(approve(&hub, &successor).outcome, Outcome::Shared);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_copy_that_no_hub_got_yields_its_uuid() {
    let hub = TestHub::start(|_| ()).await;
    let ee = hub.start_peer("EE", Formats::default()).await;

    for (number, label, owner) in [(1, "tlp:amber", hub.services.publisher.me()), (2, "tlp:green", ee.publisher.me())] {
        let query = serde_json::from_value(json!({})).unwrap();
        ee.publisher.publish(Some(1_001), event(number, 200, label, label), query).await.unwrap();

        let original = publish(&hub, &event(number, 100, "tlp:green", "tlp:green"), json!({})).await;
        (0..2).for_each(|_| replicate(&hub.services, &ee));
        assert_eq!(current(&ee, &original).unwrap().origin, owner, "{label}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_version_does_not_overtake_one_that_waits_for_a_person() {
    let hub = TestHub::start(|_| ()).await;
    let first = event(1, 100, "tlp:green", "tlp:green");
    publish(&hub, &first, json!({})).await;

    let held = publish(&hub, &event(1, 300, "tlp:green", "tlp:green"), json!({ "hold_s": 600 })).await;
    let numbers = [QueueNumber(held.waiting.unwrap())];
    block_in_place(|| hub.services.publisher.stop_waiting(&numbers, "a test")).unwrap();

    let error = send(&hub, &event(1, 200, "tlp:green", "tlp:green"), json!({})).await.unwrap_err();
    assert!(error.message.contains("is older"), "{error}");
    assert_eq!(publish(&hub, &first, json!({})).await.outcome, Outcome::Unchanged);
}
