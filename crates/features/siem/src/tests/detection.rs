//! Tests that the index follows changes caused by time, sightings and other objects.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cresset_hub::access::{GrowthLimit, HeldBackObject, HeldBackObjects};
use cresset_hub::error::ServiceError;
use cresset_hub::text::format_utc_time;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::SECONDS_PER_DAY;

use super::mock_search::MockSearch;
use super::search::start;
use super::*;

const CREATED: &str = "2020-01-01T00:00:00.000Z";

fn stix_indicator(number: u8, domain: &str) -> Value {
    json!({
        "type": "indicator", "spec_version": "2.1", "id": format!("indicator--{}", uuid(number)), "labels": OPEN,
        "created": CREATED, "modified": CREATED, "valid_from": CREATED,
        "pattern_type": "stix", "pattern": format!("[domain-name:value = '{domain}']"),
    })
}

/// Publishes an event of the present time. Its first attribute has the UUID of `number + 100`.
async fn publish_now(hub: &TestGateway, number: u8, domains: &[&str]) {
    let mut event = event(number, hub.context.hub.now().0, domains, &OPEN);
    event["Event"]["Attribute"][0]["uuid"] = json!(uuid(number + 100));
    publish(hub, event).await;
}

/// Reports a sighting of an event's first attribute as the stream's account.
fn report(hub: &TestGateway, number: u8, kind: SightingKind) {
    let id = |number| ObjectUuid::parse_hyphenated(&uuid(number)).unwrap();
    let seen = hub.context.hub.now();
    let own = ObjectUuid(u128::from(seen.0).to_be_bytes());
    let sighting = Sighting { uuid: own, event: id(number), attribute: id(number + 100), seen, kind };
    let principal = hub.context.accounts.snapshot().all().next().unwrap().principal();
    let stored = cresset_tasks::block_in_place(|| {
        hub.context.sightings.store_reported(&principal, vec![(sighting, String::new())])
    });
    assert_eq!(stored.unwrap().len(), 1);
}

/// The values that the threat query and filters of Elastic's indicator-match rules select.
fn matched_by_elastic(server: &MockSearch, now: u64) -> Vec<String> {
    let engine = server.engine.lock();
    let oldest = format_utc_time(now - 30 * SECONDS_PER_DAY);
    let is_selected = |document: &&Value| {
        let event = &document["event"];
        document["@timestamp"].as_str().unwrap() >= oldest.as_str()
            && event["module"].as_str().is_some_and(|module| module.starts_with("ti_"))
            && (event["kind"] == "enrichment" && event["category"][0] == "threat" && event["type"][0] == "indicator")
    };
    let selected = engine.documents.values().map(|(_, document)| document).filter(is_selected);
    selected.map(|document| document["threat"]["indicator"]["name"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn elastic_rules_find_an_indicator_for_as_long_as_it_is_valid() {
    let (hub, server, mut driven) = start().await;
    let mut ending = stix_indicator(1, "valid.example");
    ending["valid_until"] = json!(format_utc_time(hub.context.hub.now().0 + 40 * SECONDS_PER_DAY));
    hub.publish(STIX_MEDIA_TYPE, ending.to_string()).await;
    for (days, is_found, sent) in [(0, true, 1), (2, true, 1), (29, true, 2), (2, true, 2), (8, false, 3)] {
        hub.hub.pass(days * SECONDS_PER_DAY);
        driven.settle().await.unwrap();
        let found = matched_by_elastic(&server, hub.context.hub.now().0);
        assert_eq!((found == ["valid.example"], server.engine.lock().received.len()), (is_found, sent), "{days}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_indicator_is_sent_when_it_becomes_valid_and_a_benign_one_never() {
    let (hub, server, mut driven) = start().await;
    publish(&hub, event(1, 1, &["google.com", "co.uk", "evil.example"], &OPEN)).await;
    for (number, domain, wait) in [(2, "soon.example", 3_600), (3, "later.example", 5 * SECONDS_PER_DAY)] {
        let mut indicator = stix_indicator(number, domain);
        indicator["valid_from"] = json!(format_utc_time(hub.context.hub.now().0 + wait));
        hub.publish(STIX_MEDIA_TYPE, indicator.to_string()).await;
    }
    for (wait, expected) in [
        (0, &["evil.example"][..]),
        (3_700, &["evil.example", "soon.example"]),
        (5 * SECONDS_PER_DAY, &["evil.example", "later.example", "soon.example"]),
    ] {
        hub.hub.pass(wait);
        driven.settle().await.unwrap();
        assert_eq!(server.values(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_false_positive_report_removes_the_value_from_every_object_until_it_is_deleted() {
    let (hub, server, mut driven) = start().await;
    publish_now(&hub, 1, &["wrong.example", "a.example"]).await;
    publish_now(&hub, 2, &["b.example", "wrong.example"]).await;
    driven.settle().await.unwrap();
    report(&hub, 1, SightingKind::FalsePositive);
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["a.example", "b.example"]);
    assert_eq!(server.engine.lock().received.len(), 4 + 2);

    hub.hub.pass(10);
    report(&hub, 1, SightingKind::Seen);
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["a.example", "b.example"]);

    // The reported attribute goes, and another object brings the value.
    let without = event(1, hub.context.hub.now().0, &["a.example"], &OPEN);
    publish(&hub, without).await;
    publish_now(&hub, 3, &["wrong.example"]).await;
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["a.example", "b.example"]);

    let principal = hub.context.accounts.snapshot().all().next().unwrap().principal();
    let store = &hub.hub.services.store;
    for object in store.sightings.sighted_events().unwrap() {
        for reported in cresset_hub::sightings::load_for_event(store, &object).unwrap() {
            let sighting = reported.sighting.uuid;
            assert!(
                hub.context
                    .sightings
                    .remove_first_removable_sighting(&principal, &sighting, |uuid| *uuid == sighting)
                    .unwrap()
            );
        }
    }
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["a.example", "b.example", "wrong.example", "wrong.example"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_minimum_score_a_value_ages_out_and_a_sighting_brings_it_back() {
    let hub = start_hub().await;
    let server = MockSearch::start();
    let mut driven = SteppedStream::new(&hub, &SiemConfig { min_score: 70, ..server.config() });
    publish_now(&hub, 1, &["sighted.example"]).await;
    publish_now(&hub, 2, &["quiet.example", "sighted.example"]).await;
    driven.settle().await.unwrap();
    assert_eq!(server.values().len(), 3);
    hub.hub.pass(3 * SECONDS_PER_DAY);
    driven.settle().await.unwrap();
    assert!(server.values().is_empty());

    report(&hub, 1, SightingKind::Seen);
    driven.settle().await.unwrap();
    assert_eq!(server.values(), ["sighted.example", "sighted.example"]);
}

/// Holds back `new.example` of event 1.
#[derive(Default)]
struct OneHeldValue {
    is_rejected: AtomicBool,
}

impl GrowthLimit for OneHeldValue {
    fn list_held_back(&self, _: bool) -> Result<HeldBackObjects, ServiceError> {
        let is_rejected = self.is_rejected.load(Ordering::Relaxed);
        let held = HeldBackObject { is_rejected, has_value: Box::new(|value| value == "new.example") };
        Ok(Arc::new([(ObjectUuid::parse_hyphenated(&uuid(1)).unwrap(), held)].into()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_growth_is_sent_and_a_rejection_withdraws_it() {
    let (hub, server, mut driven) = start().await;
    let limit = Arc::new(OneHeldValue::default());
    hub.context.access.register_growth_limit(Arc::<OneHeldValue>::downgrade(&limit));
    publish_now(&hub, 1, &["known.example", "new.example"]).await;

    for (is_rejected, count) in [(false, 2), (true, 1), (false, 2)] {
        limit.is_rejected.store(is_rejected, Ordering::Relaxed);
        driven.settle().await.unwrap();
        assert_eq!(server.values(), ["known.example", "new.example"][..count]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_revocation_in_a_batch_is_one_record() {
    let (hub, server, mut driven) = start().await;
    let objects = Vec::from_iter((1..=200).map(|number| stix_indicator(number, &format!("d{number}.example"))));
    let bundle = |number, objects: &[Value]| {
        json!({ "type": "bundle", "id": format!("bundle--{}", uuid(number)), "objects": objects }).to_string()
    };
    hub.publish(STIX_MEDIA_TYPE, bundle(201, &objects)).await;
    driven.settle().await.unwrap();
    assert_eq!(std::mem::take(&mut server.engine.lock().received).len(), 200);

    let mut revoked = objects[0].clone();
    (revoked["revoked"], revoked["modified"]) = (json!(true), json!("2021-01-01T00:00:00.000Z"));
    hub.publish(STIX_MEDIA_TYPE, bundle(202, &[revoked])).await;
    // The hub revises the first document in the background.
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while server.values().len() == 200 && std::time::Instant::now() < deadline {
        driven.settle().await.unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    assert!(server.values().len() == 199 && !server.values().contains(&"d1.example".to_owned()));
    assert_eq!(server.engine.lock().received.len(), 1);
}
