//! Pages from kept keys equal the same part of a search without pages.

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use serde_json::json;

use super::hub::{Hub, LONG_AGO, PAGE, attribute, event, uuid};

#[tokio::test(flavor = "multi_thread")]
async fn pages_equal_the_whole_result_in_every_order_and_format() {
    let hub = Hub::start().await;
    for number in 1..5 {
        let mut event = event(number, LONG_AGO - number as u64, number..number + 3);
        event["Event"]["Attribute"][1]["uuid"] = event["Event"]["Attribute"][0]["uuid"].clone();
        event["Event"]["Object"] =
            json!([{ "uuid": uuid(500 + number), "name": "domain-ip", "Attribute": [attribute(50 + number)] }]);
        hub.publish(&event).await;
    }
    hub.publish_stix(2).await;

    for scope in ["attributes", "events", "objects"] {
        let key = hub.0.account(AccountKind::Organisation, &[]);
        for filters in [
            json!({}),
            json!({ "order": "timestamp desc", "includeEventTags": 1 }),
            json!({ "order": "Event.timestamp", "to_ids": 1, "last": "1d" }),
            json!({ "returnFormat": "text", "min_score": 0 }),
            json!({ "returnFormat": "csv", "headerless": 1, "order": "id" }),
        ] {
            let whole = hub.search(&key, scope, &filters).await;
            assert!(whole.len() > PAGE, "{scope} {filters}");
            assert_eq!(hub.pages(&key, scope, &filters, 1).await, whole, "{scope} {filters}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_page_follows_withdrawals_policy_drafts_and_sightings() {
    let hub = Hub::start().await;
    let key = hub.0.account(AccountKind::Organisation, &[TestPermission::Publishes]);
    for number in 1..6 {
        let mut event = event(number, LONG_AGO, 3 * number..3 * number + 3);
        event["Event"]["Attribute"][1]["Tag"] = json!([{ "name": "tlp:amber" }]);
        hub.publish(&event).await;
    }

    let filters = json!({ "order": "value", "to_ids": 1 });
    let check = async |count: usize| {
        let whole = hub.search(&key, "attributes", &filters).await;
        assert_eq!(whole.len(), count);
        assert_eq!(hub.pages(&key, "attributes", &filters, 2).await, whole[PAGE..]);
    };
    check(15).await;
    hub.withdraw(1);
    check(12).await;
    hub.0.adopt_policy(TestGateway::READ_POLICIES[3]);
    check(8).await;
    hub.publish(&event(5, LONG_AGO + 1, 15..16)).await;
    check(7).await;

    let mut draft = event(6, LONG_AGO, 70..72);
    draft["Event"]["published"] = false.into();
    let false_positive = json!({ "value": "beacon9.example", "type": "1" });
    for (path, body, count) in [
        ("/events/add".to_owned(), draft, 9),
        (format!("/attributes/add/{}", uuid(6)), attribute(72), 10),
        ("/sightings/add".to_owned(), false_positive, 9),
    ] {
        assert_eq!(hub.0.post(&key, &path, "application/json", body.to_string()).await.status, 200);
        check(count).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deep_page_opens_only_its_own_events() {
    let hub = Hub::start().await;
    // Other accounts get arrival times, and both objects can arrive in one second.
    let key = hub.0.account(AccountKind::Organisation, &[TestPermission::Publishes]);
    hub.publish_stix(3_000).await;
    hub.publish_feed(0..600).await;

    let filters = json!({ "order": "timestamp" });
    let whole = hub.search(&key, "attributes", &filters).await;
    hub.page(&key, "attributes", &filters, 1).await;

    // The converted event is cached, and the feed is opened in part.
    let count_opened = || hub.0.hub.services.catalog.counters().objects_opened;
    for (page, opened) in [(1_000, 0), (1_200, 1)] {
        let before = count_opened();
        assert_eq!(hub.page(&key, "attributes", &filters, page).await, whole[(page - 1) * PAGE..page * PAGE]);
        assert_eq!(count_opened() - before, opened);
    }
}
