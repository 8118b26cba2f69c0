//! Nobody but its owner changes a STIX object.

use cresset_hub::catalog::ownership::Owner;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::startup::fixture::replicate;
use cresset_interop::Formats;
use cresset_interop::misp::MISP_MEDIA_TYPE;

use super::*;

fn revoked(number: usize, modified: u8) -> Value {
    let mut object = version(number, modified, GREEN);
    object["revoked"] = true.into();
    object
}

fn bundle(number: usize, objects: &[Value]) -> Vec<u8> {
    let id = format!("bundle--0b5c1d2e-17d4-4cbf-938f-{number:012}");
    json!({ "type": "bundle", "id": id, "objects": objects }).to_string().into_bytes()
}

impl Bench {
    fn sensor(&self) -> String {
        self.hub.account_of(
            "Sensors",
            AccountKind::Organisation,
            &[TestPermission::NeedToKnow, TestPermission::Publishes],
        )
    }

    fn contributor(&self) -> String {
        self.hub.account_of("Grid", AccountKind::Constituent, &[TestPermission::Contributes])
    }

    /// The versions of an indicator that are served, which must be the same in a list and by id.
    async fn served(&self, number: usize) -> Vec<Value> {
        let mut served = Vec::new();
        for query in ["match[type]=indicator".to_owned(), format!("match[id]={}", id(number))] {
            let page = self.get(&self.reader, &format!("objects/?match[version]=all&{query}")).await;
            let objects = page["objects"].as_array().into_iter().flatten();
            served.push(objects.filter(|object| object["id"] == id(number)).cloned().collect::<Vec<_>>());
        }
        assert_eq!(served[0], served[1]);
        served.remove(0)
    }

    /// Why the oldest submission cannot be published.
    async fn approval_error(&self) -> String {
        let publisher = &self.hub.context.publisher;
        let (number, _) = publisher.review().list_contributions().unwrap().remove(0);
        publisher.publish_contribution(Some(1_001), number.0, PublishQuery::default()).await.unwrap_err().message
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_organisation_cannot_revoke_an_object_and_its_owner_can_delete_it() {
    let bench = Bench::start().await;
    bench.add(&green([1])).await;
    bench.publish(1, &green([2])).await;
    for (key, own) in [(bench.sensor(), 3), (bench.contributor(), 4)] {
        let status = bench.add_as(&key, &[revoked(1, 9), revoked(1, 1), revoked(2, 9), indicator(own, GREEN)]).await;
        assert_eq!(column(&status["failures"], "id"), ids([1, 1, 2]), "{status}");
        assert!(column(&status["failures"], "message")[0].contains("belongs to somebody else"), "{status}");
        assert_eq!(bench.add_as(&key, &green([1])).await["success_count"], 1, "an echo is no change");
    }
    assert_eq!((bench.served(1).await, bench.served(2).await), (green([1]), green([2])));
    assert_eq!(bench.served(3).await, green([3]));

    // The operator may change the object, and the organisation remains its owner.
    bench.publish(2, &[version(3, 2, GREEN)]).await;
    assert_eq!(bench.get(&bench.reader, &format!("objects/{}/", id(3))).await["objects"][0]["modified"], day(2));
    assert_eq!(bench.add_as(&bench.sensor(), &[version(3, 3, GREEN)]).await["success_count"], 1);

    assert_eq!(bench.delete(&bench.writer, &format!("{}/", id(1))).await.status, 200);
    assert_eq!(bench.served(1).await, green([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attribute_that_is_served_as_stix_keeps_its_owner() {
    let bench = Bench::start().await;
    let event = json!({ "Event": {
        "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000001", "info": "Loader", "timestamp": "1700000000", "published": true,
        "Tag": [{ "name": "tlp:green" }],
        "Attribute": [{
            "uuid": id(1).replace("indicator--", ""), "type": "domain", "category": "Network activity",
            "value": "beacon.example.org", "to_ids": true, "timestamp": "1700000000",
        }],
    }});
    bench.hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    assert_eq!(bench.add_as(&bench.sensor(), &[revoked(1, 9)]).await["failure_count"], 1);
    assert_eq!(bench.served(1).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_refused_object_restricts_is_refused_with_it() {
    let bench = Bench::start().await;
    bench.add(&green([1])).await;
    let relationship = json!({
        "type": "relationship", "spec_version": "2.1", "id": "relationship--8e2e2d2b-17d4-4cbf-938f-000000000009",
        "created": day(1), "modified": day(1), "relationship_type": "related-to", "source_ref": id(2), "target_ref": id(1),
        "object_marking_refs": [GREEN],
    });
    let status = bench.add_as(&bench.sensor(), &[version(1, 2, RED), indicator(2, GREEN), relationship]).await;
    assert_eq!((&status["failure_count"], column(&status["successes"], "id")), (&json!(2), ids([2])), "{status}");
    assert!(!bench.get(&bench.reader, "objects/").await.to_string().contains("relationship"));
    assert_eq!(bench.served(1).await, green([1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_object_is_neither_revealed_nor_replaced() {
    let bench = Bench::start().await;
    let key = &bench.contributor();
    let publisher = &bench.hub.context.publisher;
    bench.add(&[indicator(1, AMBER), indicator(2, RED)]).await;
    for (key, number) in [(key, 1), (key, 5), (&bench.sensor(), 2)] {
        assert_eq!(bench.add_as(key, &[revoked(number, 9)]).await["pending_count"], 1, "{number}");
    }
    let waiting = publisher.review().list_contributions().unwrap();
    let taken: Vec<bool> = waiting.iter().map(|entry| publisher.is_contribution_taken(entry).unwrap()).collect();
    assert_eq!(taken, [true, false, true]);
    assert!(bench.approval_error().await.contains(&id(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_looks_at_what_was_published_since_the_submission() {
    let bench = Bench::start().await;
    assert_eq!(bench.add_as(&bench.contributor(), &[revoked(1, 9)]).await["pending_count"], 1);
    bench.add(&green([1])).await;
    assert!(bench.approval_error().await.contains("somebody else publishes"));
    let publisher = &bench.hub.context.publisher;
    let replaced =
        publisher.find_replaced_content(Some(STIX_MEDIA_TYPE), &bundle(1, &[revoked(1, 9), revoked(2, 9)])).unwrap();
    assert!(matches!(&replaced[..], [one] if one.id == id(1) && matches!(one.owner, Owner::Organisation(_))));
    assert_eq!(bench.served(1).await, green([1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn another_hub_does_not_supersede_the_owners_version() {
    let bench = Bench::start().await;
    let here = &bench.hub.hub.services;
    let there = bench.hub.hub.start_peer("EE", Formats::default()).await;
    let arrive = async |document: Vec<u8>| {
        bench.hub.hub.pass(1);
        let query = PublishQuery { media_type: Some(STIX_MEDIA_TYPE.to_owned()), ..PublishQuery::default() };
        there.publisher.publish(Some(1_001), document, query).await.unwrap();
        cresset_tasks::block_in_place(|| replicate(&there, here));
        bench.hub.hub.pass(1);
    };
    arrive(bundle(1, &green([7]))).await;
    bench.add(&green(1..3)).await;
    arrive(bundle(2, &[revoked(1, 9), indicator(8, GREEN)])).await;
    assert_eq!((bench.served(1).await, bench.served(8).await), (green([1]), green([8])));

    // Nor can another hub change it through a new version of an older bundle, or after the owner replaces its document.
    arrive(bundle(1, &[indicator(7, GREEN), revoked(1, 8)])).await;
    assert_eq!(bench.delete(&bench.writer, &format!("{}/", id(2))).await.status, 200);
    assert_eq!(bench.served(1).await, green([1]));
    bench.add(&[version(1, 2, GREEN)]).await;
    assert_eq!(
        bench.get(&bench.reader, &format!("objects/{}/", id(1))).await["objects"],
        json!([version(1, 2, GREEN)])
    );

    // Conversely, this hub's accounts cannot change the other hub's objects.
    assert_eq!(bench.add_as(&bench.writer, &[revoked(7, 9)]).await["failure_count"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_cannot_end_another_hubs_indicator_until_that_hub_has() {
    let bench = Bench::start().await;
    let here = &bench.hub.hub.services;
    let there = bench.hub.hub.start_peer("EE", Formats::default()).await;
    let query = PublishQuery { media_type: Some(STIX_MEDIA_TYPE.to_owned()), ..PublishQuery::default() };
    let arrive = async |document: Vec<u8>| {
        there.publisher.publish(Some(1_001), document, query.clone()).await.unwrap();
        cresset_tasks::block_in_place(|| replicate(&there, here));
        bench.hub.hub.pass(1);
    };
    let publish = async |number, object: Value, dry_run| {
        let query = PublishQuery { dry_run, ..query.clone() };
        here.publisher.publish(Some(1_001), bundle(number, &[indicator(10 + number, GREEN), object]), query).await
    };
    let later_with = |key: &str, value: &str| {
        let mut object = version(1, 9, GREEN);
        object[key] = value.into();
        object
    };
    arrive(bundle(1, &green([1]))).await;

    let pattern = "[domain-name:value = 'corrected.example.org']";
    for object in [revoked(1, 9), later_with("valid_until", &day(8)), later_with("pattern", pattern)] {
        for dry_run in [true, false] {
            let error = publish(2, object.clone(), dry_run).await.unwrap_err();
            assert!(error.message.contains("belong to another hub") && error.message.contains(&id(1)), "{error}");
        }
    }
    assert_eq!((bench.served(1).await, bench.served(12).await), (green([1]), green([])));

    // An echo and a later version that ends nothing pass, and so does the revocation once the owner has published it.
    publish(3, indicator(1, GREEN), false).await.unwrap();
    publish(4, later_with("description", "Still active"), false).await.unwrap();
    arrive(bundle(5, &[revoked(1, 10)])).await;
    publish(6, revoked(1, 10), false).await.unwrap();
}
