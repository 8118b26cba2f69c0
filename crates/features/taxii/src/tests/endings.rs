//! A client that keeps a copy by polling learns of every end and return.

use std::collections::BTreeMap;

use cresset_hub::startup::breach_fixture::{BreachedHub, FORGED_VALUES, GENUINE_VALUES, find_breach_values};
use cresset_hub::subject::{RemainderAction, SubjectEraseRequest};
use cresset_hub::tables::Table;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_tasks::block_in_place;

use super::*;

const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000001";
const EVERYTHING: &str = "objects/?added_after=2000-01-01T00:00:00Z";

/// Keeps the version of each object with the latest `modified`, and cuts its cursor to milliseconds.
#[derive(Default)]
struct Client {
    key: String,
    cursor: String,
    objects: BTreeMap<String, Value>,
}

impl Client {
    async fn start(bench: &Bench, key: &str) -> Self {
        let mut client = Self { key: key.to_owned(), ..Self::default() };
        client.poll(bench).await;
        client
    }

    /// Returns what arrived, after checking that the copy has the indicators of a full read.
    async fn poll(&mut self, bench: &Bench) -> Vec<Value> {
        let mut received = Vec::new();
        let mut from = format!("added_after={}", self.cursor);
        loop {
            let reply = bench.hub.get(&self.key, &format!("{ALL}/objects/?limit=6&{from}")).await;
            assert_eq!(reply.status, 200, "{}", reply.text());
            let page = reply.json();
            if let Some(objects) = page["objects"].as_array() {
                received.extend(objects.clone());
                self.cursor = format!("{}Z", &reply.header(ADDED_LAST)[..23]);
            }
            let Some(next) = page["next"].as_str() else { break };
            from = format!("next={next}");
        }

        for object in &received {
            let kept = self.objects.entry(object["id"].as_str().unwrap().to_owned()).or_default();
            if object["modified"].as_str() > kept["modified"].as_str() {
                *kept = object.clone();
            }
        }

        let mut expected = column(&bench.get(&self.key, "objects/?match[type]=indicator").await["objects"], "pattern");
        expected.sort();
        assert_eq!(self.patterns(), expected, "{received:#?}");
        received
    }

    fn patterns(&self) -> Vec<&str> {
        let valid = self.objects.values().filter(|object| object["valid_until"].is_null());
        let mut patterns = Vec::from_iter(valid.filter_map(|object| object["pattern"].as_str()));
        patterns.sort_unstable();
        patterns
    }
}

pub(super) fn attribute(number: u8, to_ids: bool, tag: &str) -> Value {
    json!({
        "uuid": format!("5f1c2d8e-0d3c-4a3d-9f5e-00000000010{number}"), "type": "domain", "category": "Network activity",
        "value": format!("beacon{number}.example.org"), "to_ids": to_ids, "timestamp": "1790000000", "Tag": [{ "name": tag }],
    })
}

pub(super) async fn publish_event(bench: &Bench, version: u64, attributes: &[Value]) {
    let event = json!({ "Event": {
        "uuid": EVENT, "info": "Loader", "timestamp": (1_790_000_000 + version).to_string(), "published": true,
        "Tag": [{ "name": "tlp:green" }], "Attribute": attributes,
    }});
    bench.hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
}

fn withdraw(bench: &Bench, uuid: &str) {
    let uuid = ObjectUuid::parse_hyphenated(uuid).unwrap();
    let order = LocalWithdrawalRequest { uuid, class: Class::Error, reason: "a mistake".into(), by: "a test".into() };
    block_in_place(|| bench.hub.context.withdrawals.withdraw(&order)).unwrap();
}

fn load_ledger_rows(bench: &Bench) -> Vec<(String, Vec<u8>)> {
    let rows = bench.hub.context.storage.open(Table::ClientCopies);
    rows.read_range("", "", usize::MAX).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn attributes_end_and_return_and_a_withdrawal_names_no_content() {
    let bench = Bench::start().await;
    let all = [1, 2, 3, 4].map(|number| attribute(number, true, "tlp:green"));
    publish_event(&bench, 1, &all).await;
    let mut client = Client::start(&bench, &bench.reader).await;
    let dates = column(&bench.get(&bench.reader, "manifest/").await["objects"], "date_added");
    assert!(dates.last().unwrap().ends_with("000Z"), "{dates:?}");

    publish_event(&bench, 2, &[all[0].clone(), attribute(2, false, "tlp:green"), attribute(3, true, "tlp:amber")])
        .await;
    client.poll(&bench).await;
    assert_eq!(client.patterns().len(), 1);
    assert!(client.poll(&bench).await.is_empty());

    publish_event(&bench, 3, &all).await;
    client.poll(&bench).await;
    assert_eq!(client.patterns().len(), 4);

    withdraw(&bench, EVENT);
    let bench = bench.restart().await;
    let endings = json!(client.poll(&bench).await).to_string();
    assert!(!endings.contains("beacon") && !endings.contains("Loader"), "{endings}");
    assert_eq!(client.objects[&format!("report--{EVENT}")]["revoked"], true);
    assert_eq!(bench.get(&bench.writer, EVERYTHING).await, json!({ "more": false }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_costs_its_changes_and_its_endings_wait_for_the_client() {
    let bench = Bench::start().await;
    let publish = async |first: usize| {
        let list = String::from_iter((first..first + 20).map(|number| format!("beacon{number}.badhost.example\n")));
        let query = json!({ "feed": "beacons", "label": "green", "hold_s": 0 });
        let query = serde_json::from_value(query).unwrap();
        bench.hub.context.publisher.publish_file(Some(1_001), list.into(), query).await.unwrap();
    };
    publish(0).await;
    let mut client = Client::start(&bench, &bench.reader).await;
    let before = load_ledger_rows(&bench);

    publish(1).await;
    publish(2).await;
    client.poll(&bench).await;
    assert!(!client.patterns().concat().contains("beacon0."));
    // Two rows for each ending, one for each new value, the document and the head.
    assert_eq!(load_ledger_rows(&bench).iter().filter(|row| !before.contains(row)).count(), 8);

    publish(0).await;
    client.poll(&bench).await;
    assert!(client.patterns().concat().contains("beacon0."));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quarantine_and_its_end_replace_the_copy() {
    let bench = Bench::start().await;
    let holder = &bench.hub.hub.services;
    let breach = BreachedHub::start(&bench.hub.hub, holder).await;
    let mut client = Client::start(&bench, &bench.reader).await;

    breach.quarantine_at(holder);
    client.poll(&bench).await;
    assert_eq!(find_breach_values(&client.patterns().concat()), GENUINE_VALUES);
    assert!(client.objects.values().all(|object| object["revoked"] != true));

    breach.lift_at(holder);
    client.poll(&bench).await;
    assert_eq!(find_breach_values(&client.patterns().concat()), FORGED_VALUES);
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_rights_an_erasure_and_a_destroy_by_time_end_objects() {
    let bench = Bench::start().await;
    let context = &bench.hub.context;
    let soon = jiff::Timestamp::from_second(context.hub.now().0.cast_signed() + 3_600).unwrap();
    publish_event(&bench, 1, &[attribute(9, true, &format!("cresset:destroy-by=\"{soon}\""))]).await;
    let status = bench.add(&[indicator(1, GREEN), indicator(2, AMBER)]).await;
    let key = bench.hub.account_of("Grid", AccountKind::Constituent, &[TestPermission::NeedToKnow]);
    let mut client = Client::start(&bench, &key).await;

    let account = context.accounts.snapshot().all().find(|account| account.organisation.name == "Grid").unwrap().id;
    for (need_to_know, count) in [(false, 2), (true, 3)] {
        context.accounts.update_account(&account, |account| account.need_to_know = need_to_know).unwrap();
        assert_eq!(client.poll(&bench).await.len(), 1);
        assert_eq!(client.patterns().len(), count);
    }

    let request = SubjectEraseRequest {
        value: "beacon1.example.org".into(),
        rest: RemainderAction::Republish,
        reason: "request 7".into(),
        objects: vec![status["x_cresset_object"].as_str().unwrap().into()],
        items: Default::default(),
    };
    block_in_place(|| context.subjects.erase_or_correct_value(&request, 1_001)).unwrap();
    assert!(!json!(client.poll(&bench).await).to_string().contains("beacon1"));
    assert_eq!(client.patterns().len(), 2);

    bench.hub.hub.pass(3_601);
    client.poll(&bench).await;
    assert_eq!(client.patterns().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_ends_with_its_last_copy() {
    let bench = Bench::start().await;
    bench.publish(1, &green([1, 2])).await;
    bench.publish(2, &green([1, 3])).await;
    let mut client = Client::start(&bench, &bench.reader).await;

    bench.publish(2, &green([3])).await;
    client.poll(&bench).await;
    assert_eq!(client.objects[&id(1)], indicator(1, GREEN));

    bench.publish(1, &green([2])).await;
    client.poll(&bench).await;
    assert_eq!((client.patterns().len(), &client.objects[&id(1)]["created"]), (2, &json!(day(1))));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_fetched_id_ends_and_the_record_expires() {
    let bench = Bench::start().await;
    let key = &bench.reader;
    let status = bench.add(&green([1, 2])).await;
    let first = bench.get(key, "objects/?limit=1").await;
    withdraw(&bench, status["x_cresset_object"].as_str().unwrap());

    // The ending falls between two pages, and passes a filter on what it no longer has.
    let next = first["next"].as_str().unwrap();
    assert_eq!(bench.indicators(key, &format!("next={next}&match[name]=Beacon+1")).await, ids([1]));
    assert_eq!(bench.indicators(key, &format!("next={next}&match[tlp]=amber")).await, ids([]));
    assert_eq!(bench.indicators(key, "").await, ids([]));

    for (days, expected) in [(40, ids([1])), (1, ids([]))] {
        bench.hub.hub.pass(days * SECONDS_PER_DAY);
        assert_eq!(column(&bench.get(key, EVERYTHING).await["objects"], "id"), expected);
    }
    for (days, rows) in [(300, 1), (100, 0)] {
        bench.hub.hub.pass(days * SECONDS_PER_DAY);
        bench.hub.context.endings.remove_idle_copies().unwrap();
        assert_eq!(load_ledger_rows(&bench).len(), rows);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_account_that_asks_for_it_gets_stix_2_0_as_2_1() {
    let bench = Bench::start().await;
    let mut old = indicator(1, GREEN);
    old["labels"] = json!(["malicious-activity"]);
    let mut upgraded = old.clone();
    upgraded["indicator_types"] = old["labels"].clone();
    old.as_object_mut().unwrap().retain(|key, _| key != "spec_version" && key != "pattern_type");
    bench.add(std::slice::from_ref(&old)).await;

    let key = bench.hub.account(AccountKind::Organisation, &[TestPermission::Stix21]);
    let target = "objects/?match[spec_version]=2.1&match[pattern_type]=stix";
    assert_eq!(bench.get(&key, target).await["objects"], json!([upgraded]));
    assert_eq!(bench.get(&bench.reader, "objects/").await["objects"], json!([old]));
}

fn set_need_to_know(bench: &Bench, need_to_know: bool) {
    let accounts = &bench.hub.context.accounts;
    let account = accounts.snapshot().all().find(|account| account.organisation.name == "Shop").unwrap().id;
    accounts.update_account(&account, |account| account.need_to_know = need_to_know).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_rights_revoke_nothing_and_their_return_outlasts_new_versions() {
    let bench = Bench::start().await;
    let all = [attribute(1, true, "tlp:green"), attribute(2, true, "tlp:amber"), attribute(3, false, "tlp:amber")];
    set_need_to_know(&bench, true);
    publish_event(&bench, 1, &all).await;
    let mut client = Client::start(&bench, &bench.reader).await;

    set_need_to_know(&bench, false);
    for version in [2, 3] {
        publish_event(&bench, version, &all).await;
        assert!(client.poll(&bench).await.iter().all(|object| object["revoked"] != true));
        assert_eq!(client.patterns().len(), 1);
    }

    set_need_to_know(&bench, true);
    client.poll(&bench).await;
    assert_eq!(client.patterns().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_and_lookups_leave_the_full_check_to_a_poll_and_a_removed_account_leaves_no_record() {
    let bench = Bench::start().await;
    set_need_to_know(&bench, true);
    bench.add(&[indicator(1, GREEN), indicator(2, AMBER)]).await;
    let mut client = Client::start(&bench, &bench.reader).await;
    let first = bench.get(&bench.reader, "objects/?limit=1").await;
    let before = load_ledger_rows(&bench);

    set_need_to_know(&bench, false);
    bench.get(&bench.reader, &format!("objects/?next={}", first["next"].as_str().unwrap())).await;
    bench.get(&bench.reader, &format!("objects/{}/", id(1))).await;
    assert_eq!(load_ledger_rows(&bench), before);
    assert_eq!(client.poll(&bench).await.len(), 1);

    bench.hub.remove_accounts_of("Shop");
    bench.hub.context.endings.remove_idle_copies().unwrap();
    assert!(load_ledger_rows(&bench).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_nothing_of_another_event_with_the_same_galaxy_cluster() {
    let bench = Bench::start().await;
    let tag = r#"misp-galaxy:threat-actor="Bog Bird""#;
    let cluster = json!({ "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000900", "value": "Bog Bird", "tag_name": tag });
    for (number, uuid) in [(1, "5f1c2d8e-0d3c-4a3d-9f5e-000000000002"), (2, EVENT)] {
        let event = json!({ "Event": {
            "uuid": uuid, "info": "Loader", "timestamp": "1790000000", "published": true,
            "Tag": [{ "name": "tlp:green" }, { "name": tag }], "Attribute": [attribute(number, true, "tlp:green")],
            "Galaxy": [{ "type": "threat-actor", "GalaxyCluster": [cluster] }],
        }});
        bench.hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    }
    let mut client = Client::start(&bench, &bench.reader).await;

    withdraw(&bench, EVENT);
    let ended = column(&json!(client.poll(&bench).await), "id");
    let remaining = bench.get(&bench.reader, "objects/").await;
    assert!(ended.contains(&format!("report--{EVENT}")));
    assert!(remaining.to_string().contains("Bog Bird"));
    assert!(column(&remaining["objects"], "id").iter().all(|id| !ended.contains(id)), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_restore_has_lost_ends_until_it_is_back() {
    let bench = Bench::start().await;
    bench.publish(1, &green([1])).await;
    bench.hub.hub.back_up();
    bench.publish(2, &green([2])).await;
    let mut client = Client::start(&bench, &bench.reader).await;
    assert_eq!(client.patterns().len(), 2);

    let bench = Bench { hub: bench.hub.restore().await, ..bench }.mounted();
    client.poll(&bench).await;
    assert_eq!(client.patterns().len(), 1);

    bench.publish(2, &green([2])).await;
    client.poll(&bench).await;
    assert_eq!(client.patterns().len(), 2);
}
