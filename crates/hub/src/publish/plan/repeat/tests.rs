//! An unchanged file is published again with stricter options.

use cresset_interop::Formats;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_provenance::objects::ObjectRecord;
use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::error::ServiceError;
use crate::publish::response::{PublishResponse, PublishedObject};
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::withdrawal::tests::{event, replicate};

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
async fn an_earlier_destroy_by_time_makes_the_next_version_if_the_hub_numbers_it() {
    let hub = TestHub::start(|_| ()).await;
    let time = "2026-01-01T00:00:00.000Z";
    let bundle = json!({ "type": "bundle", "id": "bundle--5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "objects": [{
        "type": "indicator", "spec_version": "2.1", "id": "indicator--6f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
        "created": time, "modified": time, "valid_from": time,
        "pattern_type": "stix", "pattern": "[domain-name:value = 'three.evil.example']",
    }] });
    let bundle = bundle.to_string();
    let undated = json!({ "Event": { "uuid": "7f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e", "info": "Beacons" } }).to_string();

    for (file, feed) in [(bundle.as_bytes(), None), (undated.as_bytes(), None), (LIST, None), (LIST, Some("c2"))] {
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
async fn an_earlier_destroy_by_time_is_refused_if_the_source_states_the_version() {
    let hub = TestHub::start(|_| ()).await;
    let file = event(1, 100, "tlp:green", "tlp:green");
    publish(&hub, &file, json!({ "retention": "7d" })).await;

    for query in [
        json!({ "destroy_by": text(in_days(&hub, 2)) }),
        json!({ "retention": "2d" }),
        json!({ "retention": "2d", "only": true }),
        json!({ "retention": "2d", "dry_run": true }),
        json!({ "retention": "2d", "hold_s": 60 }),
    ] {
        let error = send(&hub, &file, query).await.unwrap_err();
        assert!(error.message.contains("cannot get an earlier destroy-by time"), "{error}");
    }

    hub.pass(3_600);
    assert_eq!(publish(&hub, &file, json!({ "retention": "7d" })).await.version, 100);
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
    let mut version = publish(&hub, LIST, query.clone()).await.version;

    for (option, value) in [("label", "amber"), ("pap", "amber"), ("to", "LU"), ("retention", "7d")] {
        query[option] = json!(value);
        let next = publish(&hub, LIST, query.clone()).await.version;
        assert!(next > version, "{option}");
        assert!(publish(&hub, LIST, query.clone()).await.feed.unwrap().unchanged, "{option}");
        version = next;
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

#[tokio::test(flavor = "multi_thread")]
async fn other_recipients_are_added_and_the_remaining_holders_are_named() {
    let hub = TestHub::start(|_| ()).await;
    let warning = |object: PublishedObject| object.warnings.into_iter().find(|text| text.contains("newer version"));

    // Of the green event, EE would only lose the amber attribute.
    for file in [event(1, 100, "tlp:amber", "tlp:amber"), event(2, 100, "tlp:green", "tlp:amber")] {
        assert_eq!(warning(publish(&hub, &file, json!({ "to": "EE" })).await), None);
        for dry_run in [true, false, false] {
            let added = publish(&hub, &file, json!({ "to": "LU", "dry_run": dry_run })).await;
            assert_eq!(added.version, 100);
            assert!(warning(added).unwrap().contains(": EE;"));
        }
        assert_eq!(warning(publish(&hub, &file, json!({ "to": "LU,EE" })).await), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stricter_options_replace_a_publish_on_hold() {
    let hub = TestHub::start(|_| ()).await;
    let file = event(1, 100, "tlp:amber", "tlp:amber");
    let count_recipients =
        || Vec::from_iter(hub.services.review.list_unsent().unwrap().iter().map(|held| held.1.hubs.len()));

    for (query, waiting) in [
        (json!({ "to": "EE,LU", "hold_s": 600 }), vec![2]),
        (json!({ "to": "EE", "dry_run": true }), vec![2]),
        (json!({ "to": "EE", "hold_s": 600 }), vec![1]),
        (json!({ "to": "EE", "hold_s": 0 }), vec![]),
    ] {
        publish(&hub, &file, query.clone()).await;
        assert_eq!(count_recipients(), waiting, "{query}");
    }
}
