use cresset_hub::publish::request::PublishQuery;
use cresset_hub::startup::breach_fixture::BreachedHub;
use cresset_hub::startup::fixture::settled_counters;
use serde_json::{Value, json};

use super::*;
use crate::fixture::TestNode;

fn uuid(number: u8) -> String {
    format!("5f1c2d8e-0d3c-4a3d-9f5e-0000000000{number:02}")
}

async fn publish(node: &TestNode, number: u8, version: u64, tags: &[&str]) {
    let event = json!({ "Event": {
        "uuid": uuid(number), "info": format!("{number} v{version}"), "timestamp": version.to_string(),
        "Tag": tags.iter().map(|name| json!({ "name": name })).collect::<Value>(),
    }});
    let query = PublishQuery { to: Some("LU".into()), ..PublishQuery::default() };
    node.services.publisher.publish(None, event.to_string().into_bytes(), query).await.unwrap();
}

async fn page(node: &TestNode, query: Value) -> Result<ListResponse, ServiceError> {
    node.control.list.load_page(serde_json::from_value(query).unwrap()).await
}

fn titles(page: &ListResponse) -> Vec<&str> {
    page.objects.iter().map(|object| object.title.as_deref().unwrap_or("-")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_hears_of_new_versions_and_removals() {
    let node = TestNode::start(|_| ()).await;
    let start = page(&node, json!({})).await.unwrap().latest;
    let publishing = async {
        publish(&node, 1, 1, &["tlp:amber"]).await;
        publish(&node, 2, 1, &["tlp:green"]).await;
    };
    let (heard, ()) = tokio::join!(page(&node, json!({ "after": start, "wait_s": 60, "tlp": "green" })), publishing);
    let heard = heard.unwrap();
    assert_eq!(titles(&heard), ["2 v1"]);

    publish(&node, 2, 2, &["tlp:green"]).await;
    let catalog = &node.services.catalog;
    let newest = catalog.current_version(&ObjectUuid::parse_hyphenated(&uuid(2)).unwrap()).unwrap().live().unwrap();
    node.services.store.objects.erase_object(&newest.object).unwrap();
    let removed = page(&node, json!({ "after": heard.latest, "tlp": "green" })).await.unwrap();
    let changes: Vec<_> = removed.objects.iter().map(|object| (object.change, object.uuid.clone())).collect();
    assert_eq!(changes, [(ObjectChange::Erased, uuid(2))]);
    assert_eq!(titles(&page(&node, json!({})).await.unwrap()), ["1 v1"], "no older version takes its place");
    assert!(page(&node, json!({ "after": removed.latest })).await.unwrap().objects.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_hears_of_a_quarantine_and_its_end() {
    let node = TestNode::start(|_| ()).await;
    let breach = BreachedHub::start(&node, &node.services).await;
    let start = page(&node, json!({})).await.unwrap().latest;
    let changes =
        |page: &ListResponse| Vec::from_iter(page.objects.iter().map(|object| (object.change, object.version)));
    let genuine = 1_780_000_001_u64;
    let forged = genuine + 1;

    // Repeating an order is no news.
    breach.quarantine_at(&node.services);
    breach.quarantine_at(&node.services);
    let begun = page(&node, json!({ "after": start })).await.unwrap();
    assert_eq!(changes(&begun), [(ObjectChange::Stored, genuine), (ObjectChange::Withdrawn, forged)]);

    breach.lift_at(&node.services);
    for query in [json!({ "after": begun.latest }), json!({ "after": start }), json!({})] {
        assert_eq!(changes(&page(&node, query).await.unwrap()), [(ObjectChange::Stored, forged); 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_request_says_what_is_expected() {
    let node = TestNode::start(|_| ()).await;
    for (query, expected) in [
        (json!({ "from": "XX" }), "AT, EE, LU"),
        (json!({ "format": "openioc" }), "one of misp, "),
        (json!({ "tlp": "purple" }), "amber+strict"),
        (json!({ "limit": 1_001 }), "1 to 1000"),
        (json!({ "cursor": "00" }), "without a cursor"),
        (json!({ "cursor": "start", "after": "start" }), "`cursor` for older"),
    ] {
        let error = page(&node, query).await.unwrap_err();
        assert!(format!("{} {:?}", error.message, error.hint).contains(expected), "{error:?}");
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn current_versions_are_listed_newest_first_filtered_and_paged() {
        let node = TestNode::start(|_| ()).await;
        publish(&node, 1, 1, &["tlp:green", "old"]).await;
        publish(&node, 2, 1, &["tlp:amber", "APT"]).await;
        node.pass(100);
        let since = node.services.log.now().0;
        publish(&node, 3, 1, &["tlp:green", "apt"]).await;
        publish(&node, 1, 2, &["tlp:green"]).await;
        let opened = settled_counters(&node.services.catalog).await.objects_opened;
        for (query, expected) in [
            (json!({}), &["1 v2", "3 v1", "2 v1"][..]),
            (json!({ "since": since }), &["1 v2", "3 v1"]),
            (json!({ "tlp": "TLP:Amber,red" }), &["2 v1"]),
            (json!({ "tag": "Apt" }), &["3 v1", "2 v1"]),
            (json!({ "tag": "old" }), &[]),
            (json!({ "from": "at", "format": "MISP", "tlp": "green", "tag": "apt" }), &["3 v1"]),
            (json!({ "from": "self", "limit": 3 }), &["1 v2", "3 v1", "2 v1"]),
            (json!({ "from": "others" }), &[]),
            (json!({ "from": "lu.hub.example" }), &[]),
            (json!({ "format": "sightings" }), &[]),
        ] {
            let page = page(&node, query.clone()).await.unwrap();
            assert_eq!((titles(&page).as_slice(), &page.next), (expected, &None), "{query}");
        }
        assert_eq!(node.services.catalog.counters().objects_opened, opened);

        let first = page(&node, json!({ "limit": 2 })).await.unwrap();
        // What arrives between two pages does not shift the second.
        publish(&node, 4, 1, &["tlp:green"]).await;
        let second = page(&node, json!({ "limit": 2, "cursor": first.next })).await.unwrap();
        assert_eq!((titles(&first), titles(&second), &second.next), (vec!["1 v2", "3 v1"], vec!["2 v1"], &None));
        let object = &second.objects[0];
        assert_eq!(
            [&object.country, &object.tlp, &object.format, &object.tags.join(" ")],
            ["AT", "TLP:AMBER", "misp", "APT tlp:amber"]
        );
    }
}
