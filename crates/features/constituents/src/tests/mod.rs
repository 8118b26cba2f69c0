//! Feeds and audiences on a real hub.

mod own_page;
mod products;

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_gateway::accounts::{Account, AccountKind};
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::startup::breach_fixture::{BreachedHub, find_breach_values};
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use crate::{ConcernService, ReasonVisibility};

const ADVISORY: &str = include_str!("../../../../../testnet/samples/advisory.json");

async fn start() -> (TestGateway, Arc<ConcernService>) {
    let mut hub = TestGateway::start().await;
    let gateway = Arc::new(ConcernService::new(&hub.context));
    hub.mount(gateway.clone());
    (hub, gateway)
}

/// Creates a constituent account with assets, and returns its API key.
fn constituent(hub: &TestGateway, name: &str, rights: &[TestPermission], assets: &[&str]) -> String {
    let key = hub.account_of(name, AccountKind::Constituent, rights);
    hub.set_assets(name, assets);
    key
}

fn account(concerns: &ConcernService, name: &str) -> Arc<Account> {
    concerns.accounts().all().find(|account| account.organisation.name == name).unwrap().clone()
}

fn uuid(number: u8) -> String {
    format!("0b1c2d3e-0000-4000-8000-0000000000{number:02x}")
}

async fn misp(hub: &TestGateway, number: u8, label: &str, attributes: Value) {
    let event = json!({ "Event": {
        "uuid": uuid(number), "info": format!("<b>Report {number}"), "timestamp": "1790000000", "distribution": "3",
        "Tag": [{ "name": format!("tlp:{label}") }], "Attribute": attributes,
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
}

/// An indicator. Without the tag, a constituent's name would wait for a role.
fn domain(name: &str) -> Value {
    json!([{ "type": "domain", "value": name, "Tag": [{ "name": "cresset:identifier=\"attacker\"" }] }])
}

async fn batch(hub: &TestGateway, number: u8, mut events: Value) {
    for event in events.as_array_mut().unwrap() {
        (event["tlp"], event["time.source"]) = (json!("GREEN"), json!("2026-09-01T08:00:00+00:00"));
    }
    let batch = json!({ "__type": "Batch", "uuid": uuid(number), "timestamp": 1_790_000_000, "events": events });
    hub.publish(INTELMQ_MEDIA_TYPE, batch.to_string()).await;
}

/// Status and value of each reason in a feed.
async fn reasons(hub: &TestGateway, key: &str) -> Vec<String> {
    let feed = hub.get(key, "/feeds/mine").await.json();
    let all = feed["items"].as_array().unwrap().iter().flat_map(|item| item["reasons"].as_array().unwrap());
    all.map(|reason| format!("{} {}", reason["status"].as_str().unwrap(), reason["value"].as_str().unwrap())).collect()
}

fn audience(concerns: &ConcernService, id: &str) -> Vec<(String, ReasonVisibility)> {
    let audience =
        concerns.find_concerned_accounts(&concerns.operator_reader(), &ObjectUuid::parse_hyphenated(id).unwrap());
    audience.unwrap().unwrap().iter_accounts(0..100).map(|one| (one.organisation, one.readable)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_constituent_gets_its_past_from_every_format() {
    let (hub, concerns) = start().await;
    let infected =
        |address| json!({ "classification.type": "infected-system", "source.ip": address, "source.asn": 64_500 });
    let scan =
        json!({ "classification.type": "scanner", "source.ip": "198.51.100.9", "destination.ip": "203.0.113.5" });
    batch(&hub, 1, json!([infected("198.51.100.7"), infected("203.0.113.7"), scan])).await;
    let values = json!([
        { "type": "url", "value": "https://www.grid.example/login" }, { "type": "domain", "value": "notgrid.example" },
        { "type": "link", "value": "https://grid.example/report" }, { "type": "ip-dst", "value": "198.51.100.0/23" },
        { "type": "domain", "value": "old.grid.example", "deleted": true },
    ]);
    misp(&hub, 2, "green", values).await;
    let bundle = json!({ "type": "bundle", "id": format!("bundle--{}", uuid(3)), "objects": [{
        "type": "indicator", "spec_version": "2.1", "id": format!("indicator--{}", uuid(4)), "pattern_type": "stix",
        "created": "2026-03-01T12:00:00.000Z", "modified": "2026-03-01T12:00:00.000Z", "valid_from": "2026-03-01T12:00:00Z",
        "pattern": "[domain-name:value = 'grid.example']",
        "object_marking_refs": ["marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"],
    }]});
    hub.publish(STIX_MEDIA_TYPE, bundle.to_string()).await;
    hub.publish(CSAF_MEDIA_TYPE, ADVISORY).await;

    let assets = ["198.51.100.0/24", "grid.example", "Example Controls Pump Controller 4.1"];
    let grid = constituent(&hub, "Grid", &[TestPermission::NeedToKnow], &assets);
    let expected = [
        "victim 198.51.100.7",
        "listed 198.51.100.9",
        "listed https://www.grid.example/login",
        "listed grid.example",
        "affected Pump Controller 4.1",
    ];
    assert_eq!(reasons(&hub, &grid).await, expected);
    let csv = hub.get(&grid, "/feeds/mine?format=csv").await.text();
    assert!(csv.contains(",CVE-2026-990042,,vendor fix: Update to 4.2.,") && !csv.contains("203.0.113"), "{csv}");
    let page = hub.get(&grid, "/feeds/mine/page").await;
    assert!(page.header("content-security-policy").starts_with("default-src 'none'"));
    assert!(page.text().contains("198.51.100.7 is reported as a victim") && !page.text().contains("<b>"), "{page:?}");
    assert_eq!(hub.get("", "/feeds/mine/page").await.status, StatusCode::UNAUTHORIZED);

    let rail = constituent(&hub, "Rail", &[], &["203.0.113.0/24", "Pump Controller 4.2"]);
    let provider = constituent(&hub, "Provider", &[TestPermission::NeedToKnow], &["AS64500"]);
    assert_eq!(reasons(&hub, &rail).await, [""; 0]);
    assert_eq!(reasons(&hub, &provider).await, ["victim 198.51.100.7", "victim 203.0.113.7"]);
    let all =
        [("Grid", ReasonVisibility::All), ("Provider", ReasonVisibility::All), ("Rail", ReasonVisibility::Nothing)];
    assert_eq!(audience(&concerns, &uuid(1)), all.map(|(name, readable)| (name.to_owned(), readable)));
    hub.set_assets("Grid", &["grid.example"]);
    assert_eq!(audience(&concerns, &uuid(1)).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_advisory_says_whether_its_vulnerability_is_exploited() {
    let (hub, _) = start().await;
    let water = constituent(&hub, "Water", &[], &["cpe:2.3:o:example:pump_controller:4.1"]);
    hub.publish(CSAF_MEDIA_TYPE, ADVISORY).await;
    let listed =
        async || hub.get(&water, "/feeds/mine").await.json()["items"][0]["reasons"][0]["vulnerabilities"].clone();
    assert_eq!(listed().await, json!([{ "id": "CVE-2026-990042", "exploited": null }]));
    let list = json!({
        "catalogVersion": "2026.09.01", "dateReleased": "2026-09-01T12:00:00.000Z", "count": 1,
        "vulnerabilities": [{ "cveID": "CVE-2026-990042", "dateAdded": "2026-09-01" }],
    });
    cresset_analysis::exploited::ExploitedListStore::new(&hub.context)
        .import(list.to_string().as_bytes(), false)
        .unwrap();
    assert_eq!(listed().await[0]["exploited"], true);
    assert!(hub.get(&water, "/feeds/mine/page").await.text().contains("CVE-2026-990042 (exploited)"));
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_objects_and_units_change_no_byte() {
    let (hub, concerns) = start().await;
    let grid = constituent(&hub, "Grid", &[], &["grid.example", "198.51.100.0/24", "Pump Controller"]);
    misp(&hub, 1, "green", domain("a.grid.example")).await;
    let answers = async || {
        let mut answers = Vec::new();
        for target in ["/feeds/mine?limit=1", "/feeds/mine?format=csv", "/feeds/mine/page"] {
            let mut reply = hub.get(&grid, target).await;
            reply.headers.remove("x-request-id");
            answers.push((reply.status, reply.headers, reply.body));
        }
        answers
    };
    let before = answers().await;
    misp(&hub, 2, "amber", domain("b.grid.example")).await;
    misp(&hub, 3, "red", domain("c.grid.example")).await;
    let red_unit = json!([{ "type": "domain", "value": "d.grid.example", "Tag": [{ "name": "tlp:red" }] }]);
    misp(&hub, 4, "green", red_unit).await;
    batch(&hub, 5, json!([{ "classification.type": "infected-system", "source.ip": "198.51.100.7" }])).await;
    hub.publish(CSAF_MEDIA_TYPE, ADVISORY.replace("\"GREEN\"", "\"RED\"")).await;
    assert_eq!(answers().await, before);
    assert_eq!(audience(&concerns, &uuid(2)), [("Grid".to_owned(), ReasonVisibility::Nothing)]);
    assert_eq!(audience(&concerns, &uuid(4)), []);
    let red = ObjectUuid::parse_hyphenated(&uuid(3)).unwrap();
    assert!(concerns.find_concerned_accounts(&concerns.operator_reader(), &red).unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_gets_each_object_once_and_whatever_comes_later() {
    let (hub, concerns) = start().await;
    let grid = constituent(&hub, "Grid", &[], &["grid.example"]);
    let mut cursor = "start".to_owned();
    let mut seen = Vec::new();
    // Later objects have lower UUIDs, also within one second.
    for (numbers, pause) in [([9, 8], 0), ([7, 6], 2 * 86_400), ([5, 4], 0)] {
        for number in numbers {
            misp(&hub, number, "green", domain(&format!("host{number}.grid.example"))).await;
        }
        for more in [true, false] {
            let page = hub.get(&grid, &format!("/feeds/mine?limit=1&cursor={cursor}")).await.json();
            assert_eq!(page["more"], more);
            seen.push(page["items"][0]["object"]["uuid"].as_str().unwrap().to_owned());
            cursor = page["cursor"].as_str().unwrap().to_owned();
        }
        hub.hub.pass(pause);
    }
    assert_eq!(seen, [9, 8, 7, 6, 5, 4].map(uuid));
    assert_eq!(hub.get(&grid, "/feeds/mine?since=1d").await.json()["items"].as_array().unwrap().len(), 2);
    for query in ["cursor=1.abc", "cursor=x", "limit=0", "limit=1001", "since=soon", "format=xml"] {
        assert_eq!(hub.get(&grid, &format!("/feeds/mine?{query}")).await.status, StatusCode::BAD_REQUEST, "{query}");
    }
    let account = account(&concerns, "Grid");
    let mut selection = crate::ConcernSelection { limit: 4, ..Default::default() };
    let first = concerns.list_newest_first(&concerns.operator_reader(), &account, &selection).unwrap();
    selection.cursor = Some(first.cursor);
    let second = concerns.list_newest_first(&concerns.operator_reader(), &account, &selection).unwrap();
    assert_eq!((first.items.len(), first.more, second.items.len(), second.more), (4, true, 2, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_by_time_gets_only_what_a_lifted_quarantine_brought_back() {
    let (hub, concerns) = start().await;
    let holder = &hub.hub.services;
    let breach = BreachedHub::start(&hub.hub, holder).await;
    misp(&hub, 1, "green", domain("genuine.example")).await;
    let grid = constituent(&hub, "Grid", &[], &["genuine.example", "invented.example"]);
    breach.quarantine_at(holder);

    hub.hub.pass(7_200);
    let lifted = holder.log.now();
    breach.lift_at(holder);
    let feed = hub.get(&grid, "/feeds/mine?since=1h").await.text();
    assert_eq!(find_breach_values(&feed), ["invented.example"], "{feed}");
    assert!((breach.since.0..lifted.0).contains(&concerns.access.find_search_start(lifted)));
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_match_is_in_what_the_own_reader_shows_and_a_batch_is_not_opened_for_each() {
        let (hub, concerns) = start().await;
        let address = |number: usize| format!("198.51.100.{}", 100 + number);
        let infected = |number| json!({ "classification.type": "infected-system", "source.ip": address(number) });
        batch(&hub, 1, (0..20).map(infected).collect()).await;
        for number in 0..20 {
            constituent(&hub, &format!("Org {number:02}"), &[TestPermission::NeedToKnow], &[&address(number)]);
        }
        let catalog = &hub.hub.services.catalog;
        let before = cresset_hub::startup::fixture::settled_counters(catalog).await.objects_opened;
        assert_eq!(
            audience(&concerns, &uuid(1)).iter().filter(|(_, readable)| *readable == ReasonVisibility::All).count(),
            20
        );
        assert!(catalog.counters().objects_opened - before <= 2);
        for number in 0..20 {
            let account = account(&concerns, &format!("Org {number:02}"));
            let reader = concerns.account_reader(&account);
            let shown = reader.get(&ObjectUuid::parse_hyphenated(&uuid(1)).unwrap()).unwrap().unwrap();
            let item = concerns.match_object(&reader, &account, shown.handle()).unwrap().unwrap();
            assert_eq!(Vec::from_iter(item.reasons.into_iter().map(|reason| reason.value)), [address(number)]);
            assert!(format!("{:?}", shown.view().units()).contains(&address(number)));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn feeds_from_extracts_equal_feeds_from_objects_under_each_policy() {
    let (mut hub, concerns) = start().await;
    let extractors = cresset_gateway::HubFeature::extractors(&*concerns);
    drop(concerns);

    // Published first, because indicators inside registered assets would wait for a role.
    hub.publish_mixed_markings().await;
    let keys = [
        constituent(&hub, "Grid", &[TestPermission::NeedToKnow], &["198.51.100.0/24"]),
        constituent(&hub, "Town", &[], &["198.51.100.0/24", "203.0.113.0/24"]),
    ];
    let from_objects = feeds_under_each_policy(&hub, &keys).await;
    assert!(from_objects.iter().all(|feed| feed.contains("198.51.100.101") && !feed.contains("198.51.100.104")));
    cresset_tasks::block_in_place(|| hub.context.access.store_missing_extracts(&extractors)).unwrap();
    hub = hub.restart().await;
    let concerns = Arc::new(ConcernService::new(&hub.context));
    hub.mount(concerns);
    assert_eq!(feeds_under_each_policy(&hub, &keys).await, from_objects);
}

async fn feeds_under_each_policy(hub: &TestGateway, keys: &[String]) -> Vec<String> {
    let mut feeds = Vec::new();
    for policy in TestGateway::READ_POLICIES {
        hub.adopt_policy(policy);
        for key in keys {
            feeds.push(hub.get(key, "/feeds/mine?format=csv").await.text());
        }
    }
    feeds
}
