//! The hub's own items in the inbox: held content and absent hubs.

use axum::http::StatusCode;
use cresset_gateway::fixture::TestPermission::{Cleared, Publishes};
use serde_json::json;

use super::browser::{Bench, OPERATOR, between};
use super::{APPROVE, event};

const ANSWER_GREEN: [(&str, &str); 3] = [("action", "answer"), ("answer", "label:green"), ("reason", "asked")];

#[tokio::test(flavor = "multi_thread")]
async fn an_unclear_label_is_listed_by_its_event_and_answered_by_a_cleared_operator() {
    let bench = Bench::start().await;
    let cleared = bench.person(&[Publishes, Cleared]).await;
    let other = bench.person(&[Publishes]).await;
    let event = json!({ "Event": {
        "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000001", "info": "Heron", "timestamp": "1790000000", "distribution": "3",
        "Tag": [{ "name": "tlp:green" }],
        "Attribute": [{
            "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000002", "type": "domain", "category": "Network activity",
            "value": "held.example.org", "Tag": [{ "name": "tlp:unclear" }],
        }],
    }});
    bench.publish(event.to_string(), 0).await;
    let reviews = &bench.hub.node.control.reviews;
    let case = format!("/release/reviews/{}", reviews.list_cases().unwrap().cases[0].id);

    let inbox = cleared.get("/inbox").await.text();
    assert!(inbox.contains("Heron") && inbox.contains(&case), "{inbox}");
    assert!(!other.get("/inbox").await.text().contains("Heron"));
    assert_eq!(other.post(&case, &[("open", "yes")]).await.status, StatusCode::NOT_FOUND);
    let closed = cleared.get(&case).await;
    assert!(closed.status == StatusCode::OK && !closed.text().contains("held[.]example") && bench.red_reads() == 0);
    let opened = cleared.post(&case, &[("open", "yes")]).await.text();
    assert!(opened.contains("held[.]example") && opened.contains("It is TLP:GREEN"), "{opened}");
    assert!(opened.contains("tlp:unclear") && !closed.text().contains("tlp:unclear"));
    assert_eq!(bench.red_reads(), 1);

    cleared.submit(&case, &ANSWER_GREEN).await;
    assert!(reviews.list_cases().unwrap().cases.is_empty());
    assert!(cleared.get("/inbox").await.text().contains("Nothing is waiting"));
}

#[tokio::test(flavor = "multi_thread")]
async fn several_unclear_labels_are_listed_and_take_no_answer_but_red() {
    let bench = Bench::start().await;
    let cleared = bench.person(&[Publishes, Cleared]).await;
    let attribute = |number: u8, tag: &str| {
        json!({
            "uuid": format!("5f1c2d8e-0d3c-4a3d-9f5e-00000000000{number}"), "type": "domain", "category": "Network activity",
            "value": format!("held{number}.example.org"), "comment": "do not share", "Tag": [{ "name": tag }],
        })
    };
    let event = json!({ "Event": {
        "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000001", "info": "Heron", "timestamp": "1790000000", "distribution": "3",
        "Tag": [{ "name": "tlp:green" }], "Attribute": [attribute(2, "tlp:unclear"), attribute(3, "tlp:orange")],
    }});
    bench.publish(event.to_string(), 0).await;
    let reviews = &bench.hub.node.control.reviews;
    let case = format!("/release/reviews/{}", reviews.list_cases().unwrap().cases[0].id);

    assert!(cleared.get("/inbox").await.text().contains(&case));
    assert!(!bench.person(&[Publishes]).await.get("/inbox").await.text().contains("Heron"));

    // The refusal quotes the tags, so it is a logged read even if the item was never opened.
    let refused = cleared.post(&case, &ANSWER_GREEN).await.text();
    assert!(refused.contains("several labels cannot be read"), "{refused}");
    assert_eq!((reviews.list_cases().unwrap().cases.len(), bench.red_reads()), (1, 1));

    cleared.submit(&case, &[("action", "answer"), ("answer", "label:red"), ("reason", "asked")]).await;
    assert!(bench.waiting().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn one_answer_settles_what_the_person_sees_of_a_group_up_to_its_number() {
    let bench = Bench::start().await;
    let person = bench.person(&[Publishes]).await;
    let publish = async |document: String| {
        bench.hub.node.control.publishing.publish(OPERATOR, document.into(), Default::default()).await.unwrap();
    };
    for document in [event(1, "", &[""]), event(2, "", &["", "red"]), event(3, "", &[""])] {
        publish(document).await;
    }

    let inbox = person.get("/inbox").await.text();
    assert!(inbox.contains("Decide on 2 items"), "{inbox}");
    let address = format!("/inbox?cause={}", between(&inbox, "/inbox?cause=", '"'));
    let group = person.get(&address).await.text();
    let [cause, up_to] = ["cause", "up_to"].map(|name| between(&group, &format!(r#"name="{name}" value=""#), '"'));

    publish(event(4, "", &[""])).await;
    let form = [&ANSWER_GREEN[..], &[("cause", &*cause), ("up_to", &*up_to)]].concat();
    assert!(person.follow(&address, &form).await.contains("<b>2 shared</b>"));
    assert_eq!([1, 2, 3, 4].map(|number| bench.is_shared(number)), [true, false, true, false]);
    assert_eq!(bench.waiting().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_result_of_an_import_counts_objects_that_fare_alike() {
    let bench = Bench::start().await;
    let person = bench.person(&[Publishes]).await;
    let file = [(1, "green"), (2, "green"), (3, ""), (4, ""), (5, "")].map(|(number, tlp)| event(number, tlp, &[""]));
    let plan = person.submit("/release", &[("text", &file.join("\n"))]).await;

    let result = person.follow(&plan, &[("action", "release")]).await;
    for expected in ["2 shared, 3 waiting", "2 objects: Shared with", "3 objects: Waiting in the inbox"] {
        assert!(result.contains(expected), "{expected}: {result}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_failure_does_not_stop_a_group() {
    let bench = Bench::start().await;
    let person = bench.person(&[Publishes]).await;
    bench.publish(event(1, "green", &[""]), 0).await;
    let taken = bench.contribute(1, "green");
    bench.contribute(2, "green");

    let form = [&APPROVE[..], &[("cause", "contribution"), ("up_to", "99")]].concat();
    let result = person.follow("/inbox", &form).await;
    assert!(result.contains("<b>1 refused, 1 shared</b>") && result.contains(&taken), "{result}");
    assert!(bench.is_shared(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_with_an_unreadable_label_or_a_restricting_comment_opens_a_review() {
    let bench = Bench::start().await;
    let (author, cleared) = (bench.person(&[Publishes]).await, bench.person(&[Publishes, Cleared]).await);
    let commented =
        event(2, "green", &[""]).replace(r#""type":"domain""#, r#""type":"domain","comment":"do not share""#);

    for (number, document, answer) in [(1, event(1, "ambre", &[""]), "label:green"), (2, commented, "false-alarm:")] {
        let plan = author.submit("/release", &[("text", &document)]).await;
        author.submit(&plan, &[("action", "release")]).await;
        let item = bench.waiting().remove(0);
        assert!(cleared.get("/inbox").await.text().contains(&item));
        assert!(cleared.post(&item, &[("open", "yes")]).await.text().contains(&format!("host{number}-0[.]example")));

        cleared.submit(&item, &[("action", "answer"), ("answer", answer), ("reason", "asked")]).await;
        assert!(bench.is_shared(number) && bench.waiting().is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_absent_hub_is_listed_with_the_start_of_its_absence() {
    let bench = Bench::start().await;
    let person = bench.person(&[]).await;
    let started = bench.context.hub.now().0;
    assert!(person.get("/inbox").await.text().contains("Nothing is waiting"));
    bench.hub.pass(300);

    let since = cresset_hub::text::format_utc_time(started);
    let inbox = person.get("/inbox").await.text();
    assert!(inbox.contains("LU lu.hub.example is not connected"), "{inbox}");
    assert!(inbox.contains(&format!(r#"away since <time datetime="{since}""#)));
    assert!(person.get("/health").await.text().contains(&format!("away since {since}")));
    assert!(person.get("/consortium").await.text().contains(&format!(r#"Away since <time datetime="{since}""#)));
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_waiting_review_is_counted() {
        const WAITING: usize = 1_050;
        let bench = Bench::start().await;
        for number in 0..WAITING {
            let event = json!({ "Event": {
                "uuid": format!("5f1c2d8e-0d3c-4a3d-9f5e-{number:012}"), "info": "Heron", "timestamp": "1790000000",
                "distribution": "3", "Attribute": [{ "type": "domain", "value": "unlabelled.example.org" }],
            }});
            let publishing = &bench.hub.node.control.publishing;
            publishing.publish(OPERATOR, event.to_string().into(), Default::default()).await.unwrap();
        }
        assert_eq!(bench.hub.node.control.reviews.list_cases().unwrap().cases.len(), WAITING);

        let inbox = bench.person(&[Publishes]).await.get("/inbox").await.text();
        assert!(inbox.contains("950 more are waiting"), "beside the hundred that are shown: {inbox}");
    }
}
