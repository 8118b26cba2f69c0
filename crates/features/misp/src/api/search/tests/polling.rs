//! A client with arrival times keeps an exact copy by polling.

use std::collections::BTreeMap;

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::startup::breach_fixture::BreachedHub;
use cresset_hub::subject::{RemainderAction, SubjectEraseRequest};
use cresset_hub::tables::Table;
use cresset_hub::text::format_utc_time;
use serde_json::{Value, json};

use super::hub::{Hub, LONG_AGO, event, uuid};

/// Polls one route, and asks next for the second after its latest result.
struct Client {
    key: String,
    scope: &'static str,
    cursor: u64,
    copy: BTreeMap<String, Value>,
}

/// A client of each route.
struct Clients([Client; 2]);

impl Client {
    fn filters(&self) -> Value {
        json!({ "timestamp": self.cursor, "deleted": [0, 1], "includeEventTags": 1 })
    }

    fn apply(&mut self, results: &[Value]) {
        assert!(results.is_sorted_by_key(timestamp));
        for result in results {
            self.cursor = timestamp(result) + 1;
            let (id, content) = describe(result);
            if result["deleted"] == true {
                self.copy.remove(&id);
            } else {
                self.copy.insert(id, content);
            }
        }
    }

    async fn poll_and_compare(&mut self, hub: &Hub) -> Vec<Value> {
        let results = hub.pages(&self.key, self.scope, &self.filters(), 1).await;
        self.apply(&results);
        let whole = hub.search(&self.key, self.scope, &json!({ "includeEventTags": 1 })).await;
        assert_eq!(self.copy, whole.iter().map(describe).collect(), "{}: {results:#?}", self.scope);
        results
    }
}

impl Clients {
    fn new(hub: &Hub) -> Self {
        Self(["events", "attributes"].map(|scope| {
            let rights = [TestPermission::NeedToKnow];
            let key = hub.0.account_of(scope, AccountKind::Constituent, &rights);
            Client { key, scope, cursor: 0, copy: BTreeMap::new() }
        }))
    }

    /// Returns the events and the attributes that came.
    async fn poll(&mut self, hub: &Hub) -> [Vec<Value>; 2] {
        // Otherwise the hub would wait for its clock.
        hub.0.hub.pass(1);
        [self.0[0].poll_and_compare(hub).await, self.0[1].poll_and_compare(hub).await]
    }

    async fn count_news(&mut self, hub: &Hub) -> [usize; 2] {
        self.poll(hub).await.map(|results| results.len())
    }
}

fn timestamp(result: &Value) -> u64 {
    result["timestamp"].as_str().unwrap().parse().unwrap()
}

/// A result's identity, and what a client keeps of it.
fn describe(result: &Value) -> (String, Value) {
    let live = result["Attribute"].as_array().into_iter().flatten().filter(|attribute| attribute["deleted"] == false);
    let content = json!([result["value"], result["to_ids"], result["Tag"], Vec::from_iter(live.map(describe))]);
    (format!("{} {}", result["event_id"], result["uuid"]), content)
}

#[tokio::test(flavor = "multi_thread")]
async fn late_and_early_events_get_their_arrival_time_unless_the_account_writes() {
    let hub = Hub::start().await;
    let mut clients = Clients::new(&hub);
    let start = hub.now();
    for (number, stated) in [(1, start), (2, start - 600), (3, start + 3_600), (4, start)] {
        hub.publish(&event(number, stated, number..number + 1)).await;
        for results in clients.poll(&hub).await {
            assert_eq!(results.len(), 1);
            assert!((start..=hub.now() + 1).contains(&timestamp(&results[0])));
        }
    }
    hub.publish_stix(1).await;
    assert_eq!(clients.count_news(&hub).await, [1, 1]);

    let key = &clients.0[0].key;
    let index = hub.0.get(key, &format!("/events/index/timestamp:{start}/sort:timestamp")).await.json();
    let viewed = hub.0.get(key, &format!("/events/view/{}", uuid(2))).await.json();
    assert_eq!((&index[1]["uuid"], timestamp(&index[1])), (&json!(uuid(2)), timestamp(&viewed["Event"])));

    let poll = json!({ "timestamp": start, "eventid": uuid(2) });
    for right in [TestPermission::Publishes, TestPermission::Contributes] {
        let writer = hub.0.account(AccountKind::Organisation, &[right]);
        let found = hub.search(&writer, "events", &json!({ "eventid": uuid(2) })).await;
        assert_eq!((timestamp(&found[0]), timestamp(&found[0]["Attribute"][0])), (start - 600, LONG_AGO - 2));

        let asking = hub.0.account(AccountKind::Organisation, &[right, TestPermission::ArrivalTimes]);
        assert_eq!(hub.search(&writer, "events", &poll).await.len(), 0);
        assert_eq!(hub.search(&asking, "events", &poll).await.len(), 1);
    }

    // A look-up is no poll.
    let lookup = json!({ "value": viewed["Event"]["Attribute"][0]["value"] });
    assert_eq!(timestamp(&hub.search(key, "attributes", &lookup).await[0]), LONG_AGO - 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_arrival_in_the_second_of_the_last_poll_is_not_lost() {
    let hub = Hub::start().await;
    let [mut client, _] = Clients::new(&hub).0;
    for number in 1..4 {
        hub.publish(&event(number, LONG_AGO, 0..1)).await;
        assert_eq!(client.poll_and_compare(&hub).await.len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edition_brings_only_its_changes_also_after_a_restart() {
    let hub = Hub::start().await;
    let mut clients = Clients::new(&hub);
    hub.publish_feed(0..20).await;
    assert_eq!(clients.count_news(&hub).await, [1, 20]);
    hub.publish_feed(1..21).await;
    assert_eq!(clients.count_news(&hub).await, [1, 2]);

    let hub = Hub::mount(hub.0.restart().await);
    assert_eq!(clients.count_news(&hub).await, [0, 0]);
    hub.publish_feed(0..20).await;
    let later_page = json!({ "limit": 3, "page": 2 }).to_string();
    let reply = hub.0.post(&clients.0[1].key, "/attributes/restSearch", "application/json", later_page).await;
    assert_eq!(reply.status, 409);

    let [events, attributes] = clients.poll(&hub).await;
    assert_eq!((events[0]["Attribute"].as_array().unwrap().len(), attributes.len()), (21, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ending_has_no_content_and_goes_only_to_who_had_it() {
    let hub = Hub::start().await;
    let mut clients = Clients::new(&hub);
    hub.publish(&event(1, LONG_AGO, 0..5)).await;
    clients.poll(&hub).await;

    let mut next = event(1, LONG_AGO + 1, 0..4);
    next["Event"]["Attribute"][0]["to_ids"] = false.into();
    next["Event"]["Attribute"][1]["Tag"] = json!([{ "name": "tlp:red" }]);
    hub.publish(&next).await;
    assert_eq!(clients.count_news(&hub).await, [1, 3]);

    let request = SubjectEraseRequest {
        value: "beacon3.example".into(),
        rest: RemainderAction::Republish,
        reason: "request 7".into(),
        objects: vec![uuid(1)],
        items: Default::default(),
    };
    cresset_tasks::block_in_place(|| hub.0.context.subjects.erase_or_correct_value(&request, 1_001)).unwrap();
    assert!(!json!(clients.poll(&hub).await).to_string().contains("beacon3"));

    hub.withdraw(1);
    let endings = json!(clients.poll(&hub).await).to_string();
    assert!(["beacon", "Loader", "tlp:", "domain"].iter().all(|text| !endings.contains(text)), "{endings}");
    assert_eq!(Clients::new(&hub).count_news(&hub).await, [0, 0]);

    for (filters, count) in [
        (json!({ "deleted": [0, 1], "type": "domain", "to_ids": 1, "tags": "tlp:green" }), 5),
        (json!({ "deleted": [0, 1], "value": "beacon0.example" }), 0),
        (json!({ "deleted": [0, 1], "eventid": uuid(2) }), 0),
    ] {
        assert_eq!(hub.search(&clients.0[1].key, "attributes", &filters).await.len(), count, "{filters}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn embargoes_labels_and_policy_are_changes() {
    let hub = Hub::start().await;
    let mut clients = Clients::new(&hub);
    let mut held = event(1, LONG_AGO, 0..2);
    let end = hub.now() + 3_600;
    held["Event"]["Tag"][1]["name"] = format!("cresset:not-before=\"{}\"", format_utc_time(end)).into();
    hub.0
        .context
        .publisher
        .publish_from_gateway(held.to_string().into_bytes().into(), Default::default())
        .await
        .unwrap();
    hub.publish(&event(2, LONG_AGO, 2..5)).await;
    assert_eq!(clients.count_news(&hub).await, [1, 3]);
    hub.0.hub.pass(4_000);
    assert_eq!(clients.poll(&hub).await.map(|results| timestamp(&results[0])), [end, end]);

    let mut amber = event(2, LONG_AGO + 1, 2..5);
    amber["Event"]["Tag"][0]["name"] = "tlp:amber".into();
    hub.publish(&amber).await;
    assert_eq!(clients.count_news(&hub).await, [1, 3]);
    for (policy, count) in [(3, 2), (1, 5)] {
        hub.0.adopt_policy(TestGateway::READ_POLICIES[policy]);
        assert_eq!(clients.count_news(&hub).await, [1, 3]);
        assert_eq!(clients.0[1].copy.len(), count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reviewed_event_has_the_time_of_its_admission() {
    let hub = Hub::start().await;
    hub.publish(&event(1, LONG_AGO, 0..1)).await;
    hub.0.hub.pass(600);
    let admitted = hub.0.context.hub.now();
    Table::Admissions.open(&hub.0.hub.services.store).set_number(uuid(1), admitted.0).unwrap();

    hub.0.hub.pass(600);
    assert_eq!(Clients::new(&hub).poll(&hub).await.map(|results| timestamp(&results[0])), [admitted.0; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quarantine_and_its_end_replace_the_copy() {
    let hub = Hub::start().await;
    let holder = &hub.0.hub.services;
    let breach = BreachedHub::start(&hub.0.hub, holder).await;
    let mut clients = Clients::new(&hub);
    clients.poll(&hub).await;
    let before = clients.0[1].copy.clone();

    breach.quarantine_at(holder);
    clients.poll(&hub).await;
    assert_ne!(clients.0[1].copy, before);
    breach.lift_at(holder);
    clients.poll(&hub).await;
    assert_eq!(clients.0[1].copy, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_between_two_pages_shift_nothing_out_of_sight() {
    let hub = Hub::start().await;
    let mut clients = Clients::new(&hub);
    for number in 1..7 {
        hub.publish(&event(number, LONG_AGO, 2 * number..2 * number + 2)).await;
    }
    let filters = clients.0[0].filters();
    for client in &mut clients.0 {
        client.apply(&hub.page(&client.key, client.scope, &filters, 1).await);
    }

    hub.withdraw(1);
    hub.publish(&event(2, LONG_AGO + 1, 5..6)).await;
    for client in &mut clients.0 {
        client.apply(&hub.pages(&client.key, client.scope, &filters, 2).await);
    }
    assert_eq!(clients.count_news(&hub).await, [0, 0]);
}
