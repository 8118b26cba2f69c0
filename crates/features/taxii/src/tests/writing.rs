//! Adding, review, statuses and deleting.

use cresset_hub::publish::request::PublishQuery;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_protocol::ids::ObjectUuid;

use super::*;

impl Bench {
    /// Fetches the current state of a status resource.
    async fn status(&self, key: &str, status: &Value) -> TestResponse {
        self.hub.get(key, &format!("/taxii2/cti/status/{}/", status["id"].as_str().unwrap())).await
    }

    /// Publishes everything that waits for an operator.
    pub(super) async fn approve(&self) {
        let publisher = &self.hub.context.publisher;
        for (number, _) in publisher.review().list_contributions().unwrap() {
            publisher.publish_contribution(Some(1_001), number.0, PublishQuery::default()).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_object_fails_alone_and_the_rest_survives_a_restart() {
    let bench = Bench::start().await;
    let mut invalid = indicator(2, GREEN);
    invalid["modified"] = "yesterday".into();
    let status = bench.add_as(&bench.writer, &[indicator(1, GREEN), invalid, json!(7), indicator(3, GREEN)]).await;
    assert_eq!((&status["status"], &status["total_count"]), (&json!("complete"), &json!(4)));
    assert_eq!(column(&status["successes"], "id"), ids([1, 3]));
    assert_eq!(column(&status["failures"], "id"), [id(2), String::new()]);
    let messages = column(&status["failures"], "message");
    assert!(messages[0].contains("modified") && messages[1].starts_with("objects[2]"), "{messages:?}");

    let bench = bench.restart().await;
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([1, 3]));
    assert_eq!(bench.status(&bench.writer, &status).await.json(), status);
    assert_eq!(bench.status(&bench.reader, &status).await.status, 404);
    bench.hub.hub.pass(8 * 86_400);
    crate::write::TaxiiStatusStore::new(&bench.hub.context).remove_expired().unwrap();
    assert_eq!(bench.status(&bench.writer, &status).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_objects_again_are_not_published_again() {
    let bench = Bench::start().await;
    bench.add(&green(0..3)).await;
    let since = format!("added_after={}", bench.latest(&bench.reader).await);
    assert_eq!(bench.add(&green(0..3)).await.get("x_cresset_object"), None);
    bench.add(&[indicator(0, GREEN), version(3, 1, GREEN), version(3, 2, GREEN)]).await;
    assert_eq!(bench.indicators(&bench.reader, &since).await, ids([3]));
    assert_eq!(
        bench.get(&bench.reader, &format!("objects/{}/versions/", id(3))).await["versions"],
        json!([1, 2].map(day))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relationship_stays_as_strict_as_an_end_that_is_known_or_deleted() {
    let bench = Bench::start().await;
    let ends = [indicator(1, GREEN), indicator(2, AMBER)];
    let relationship = json!({
        "type": "relationship", "spec_version": "2.1", "id": "relationship--8e2e2d2b-17d4-4cbf-938f-000000000009",
        "created": day(1), "modified": day(1), "relationship_type": "related-to", "source_ref": id(1), "target_ref": id(2),
        "object_marking_refs": [GREEN],
    });
    bench.add(&ends).await;
    bench.add(&[&ends[..], std::slice::from_ref(&relationship)].concat()).await;
    let refused = bench.delete(&bench.writer, &format!("{}/", id(2))).await;
    assert!(refused.status == 409 && refused.text().contains(relationship["id"].as_str().unwrap()), "{refused:?}");
    assert_eq!(bench.indicators(&bench.writer, "").await, ids([1, 2]));
    assert!(!bench.get(&bench.reader, "objects/").await.to_string().contains("relationship"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unmarked_object_stays_at_the_hub_and_its_author_is_told() {
    let bench = Bench::start().await;
    let status = bench.add(&[unmarked(1)]).await;
    assert!(column(&status["successes"], "message")[0].contains("this hub only"), "{status}");
    assert_eq!(
        (bench.indicators(&bench.writer, "").await, bench.indicators(&bench.reader, "").await),
        (ids([1]), ids([]))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_constituent_publishes_nothing_without_an_operator() {
    let bench = Bench::start().await;
    let key = &bench.hub.account_of("Grid", AccountKind::Constituent, &[TestPermission::Contributes]);
    let refused = bench.add_as(key, &green([9])).await;
    let approved = bench.add_as(key, &green(1..3)).await;
    assert_eq!((&approved["status"], column(&approved["pendings"], "id")), (&json!("pending"), ids(1..3)));
    assert_eq!(bench.indicators(&bench.writer, "").await, ids([]));

    let bench = bench.restart().await;
    let publisher = &bench.hub.context.publisher;
    publisher.reject_contribution(publisher.review().list_contributions().unwrap()[0].0.0).unwrap();
    bench.approve().await;
    assert_eq!(column(&bench.status(key, &refused).await.json()["failures"], "id"), ids([9]));
    assert_eq!(column(&bench.status(key, &approved).await.json()["successes"], "id"), ids(1..3));
    assert_eq!(bench.indicators(&bench.reader, "").await, ids(1..3));

    // Deleting takes effect at once; the rest of the envelope is a write like any other.
    assert_eq!(bench.delete(&bench.writer, &format!("{}/", id(1))).await.status, 403);
    assert_eq!(bench.delete(key, &format!("{}/", id(1))).await.status, 200);
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([]));
    bench.approve().await;
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_withdraws_the_document_and_keeps_its_other_objects() {
    let bench = Bench::start().await;
    let first = bench.add(&[indicator(1, GREEN), indicator(2, GREEN), indicator(3, RED)]).await;
    bench.add(&[version(1, 2, GREEN)]).await;
    bench.publish(1, &green([4])).await;
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([2, 1, 4]));

    assert_eq!(bench.delete(&bench.writer, &format!("{}/?match[version]=last", id(1))).await.status, 200);
    assert_eq!(bench.get(&bench.reader, &format!("objects/{}/versions/", id(1))).await["versions"], json!([day(1)]));
    let colleague = bench.hub.account(AccountKind::Person, &[TestPermission::Publishes]);
    for (key, number, status) in [
        (&bench.reader, 1, 403),
        (&colleague, 1, 200),
        (&colleague, 1, 404),
        // A TLP:RED object is visible only to its author.
        (&colleague, 3, 404),
        (&bench.writer, 3, 200),
        // The operator published it.
        (&bench.writer, 4, 403),
    ] {
        assert_eq!(bench.delete(key, &format!("{}/", id(number))).await.status, status, "{number}");
    }
    assert_eq!(bench.indicators(&bench.reader, "match[version]=all").await, ids([4, 2]));
    let document = ObjectUuid::parse_hyphenated(first["x_cresset_object"].as_str().unwrap()).unwrap();
    assert!(matches!(
        bench.hub.hub.services.catalog.current_version(&document),
        Ok(cresset_hub::catalog::CurrentVersion::Withdrawn { .. })
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_version_withdraws_the_wider_one() {
    let bench = Bench::start().await;
    bench.add(&green(1..3)).await;
    bench.add(&[version(1, 2, AMBER)]).await;
    assert_eq!(bench.indicators(&bench.reader, "match[version]=all").await, ids([2]));
    let versions = bench.get(&bench.writer, &format!("objects/{}/?match[version]=all", id(1))).await;
    assert!(versions["objects"].as_array().unwrap().len() == 2 && !versions.to_string().contains(GREEN), "{versions}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_envelope_that_its_author_withdraws_leaves_every_list() {
    let bench = Bench::start().await;
    let status = bench.add(&green(1..3)).await;
    assert_eq!(bench.indicators(&bench.reader, "").await, ids(1..3));
    let order = json!({ "uuid": status["x_cresset_object"], "class": "personal-data", "reason": "a mistake" });
    let reply = bench.hub.post(&bench.writer, "/withdrawals", "application/json", order.to_string()).await;
    assert!(reply.status.is_success(), "{reply:?}");
    for target in ["objects/?match[version]=all", "manifest/", &format!("objects/?match[id]={}", id(1))] {
        assert_eq!(bench.get(&bench.writer, target).await, json!({ "more": false }));
    }
    assert_eq!(bench.hub.files_containing("beacon1.example.org"), Vec::<std::path::PathBuf>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_report_restricts_a_new_object_in_it() {
    let bench = Bench::start().await;
    let mut report = red_report(1);
    report["object_marking_refs"] = json!([AMBER]);
    bench.add(std::slice::from_ref(&report)).await;
    let status = bench.add(&[report, unmarked(1)]).await;
    let document = ObjectUuid::parse_hyphenated(status["x_cresset_object"].as_str().unwrap()).unwrap();
    let view = bench.hub.context.publisher.open_local_version(&document).unwrap().unwrap().1.unwrap();
    assert!(view.units().iter().all(|unit| !unit.marking.tlp_is_default));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_version_and_a_deletion_reach_what_waits_for_review() {
    let bench = Bench::start().await;
    let key = &bench.hub.account_of("Grid", AccountKind::Constituent, &[TestPermission::Contributes]);
    bench.add_as(key, &green(1..4)).await;
    bench.add_as(key, &[version(1, 2, AMBER)]).await;
    assert_eq!(bench.delete(key, &format!("{}/", id(2))).await.status, 200);
    bench.approve().await;
    assert_eq!(bench.indicators(&bench.reader, "match[version]=all").await, ids([3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_operator_has_withdrawn_does_not_come_back_with_the_next_push() {
    let bench = Bench::start().await;
    let status = bench.add(&green([1])).await;
    let uuid = ObjectUuid::parse_hyphenated(status["x_cresset_object"].as_str().unwrap()).unwrap();
    let order =
        LocalWithdrawalRequest { uuid, class: Class::PersonalData, reason: "a name".into(), by: "an operator".into() };
    cresset_tasks::block_in_place(|| bench.hub.context.withdrawals.withdraw(&order)).unwrap();
    let status = bench.add_as(&bench.writer, &green(1..3)).await;
    assert_eq!(column(&status["failures"], "id"), ids([1]));
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([2]));
}
