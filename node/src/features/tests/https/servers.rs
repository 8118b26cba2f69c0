//! MISP servers that push to the hub, pull from it and read its feed, with MISP's own rules for what they store.

use std::collections::BTreeMap;

use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_protocol::ids::ObjectUuid;
use cresset_test_support::misp::{self, Role};

use super::*;

mod formats;
mod lost_pulls;
mod quarantine;
mod restored;

const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-0000000000e1";
const PULL: &str = "deleted[]:0/deleted[]:1/excludeGalaxy:1/includeEventCorrelations:0/includeFeedCorrelations:0/\
                    includeWarninglistHits:0/excludeLocalTags:1";
const FIRST: u64 = 1_790_000_000;

fn attribute(number: usize) -> Value {
    json!({
        "uuid": uuid(number), "timestamp": FIRST.to_string(), "type": "domain", "category": "Network activity",
        "value": value(number), "distribution": "5",
    })
}

/// An event for connected communities, with attributes 0 and 1, and an object with 2 and 3.
fn authored() -> Value {
    let mut event = event(EVENT, "Loader", "tlp:green");
    event["distribution"] = json!("2");
    event["Orgc"] = json!({ "name": "Author", "uuid": uuid(90) });
    event["Attribute"] = json!([attribute(0), attribute(1)]);
    event["Object"] = json!([{
        "uuid": uuid(10), "timestamp": FIRST.to_string(), "name": "domain-ip", "distribution": "2",
        "Attribute": [attribute(2), attribute(3)],
    }]);
    event
}

/// A MISP server with an account at the hub.
struct Peer {
    key: String,
    reads_feed: bool,
    events: BTreeMap<String, Value>,
}

impl Peer {
    fn new(bench: &Bench, kind: AccountKind, reads_feed: bool) -> Self {
        Self { key: bench.account(kind, &[]), reads_feed, events: BTreeMap::new() }
    }

    async fn get(&self, bench: &Bench, method: &str, target: &str, body: Value) -> Value {
        let (parts, text) = bench.ask(&self.key, method, target, &body).await;
        assert_eq!(parts.status, StatusCode::OK, "{target}: {text}");
        serde_json::from_str(&text).unwrap()
    }

    /// Fetches what is newer at the hub, and returns the one event that the server has then.
    async fn sync(&mut self, bench: &Bench) -> Value {
        self.fetch_newer_events(bench).await;
        assert!(self.events.len() <= 1);
        self.events.values().next().cloned().unwrap_or_default()
    }

    async fn fetch_newer_events(&mut self, bench: &Bench) {
        let listed: Vec<(String, u64)> = if self.reads_feed {
            let manifest = self.get(bench, "GET", "/feed/manifest.json", Value::Null).await;
            manifest
                .as_object()
                .unwrap()
                .iter()
                .map(|(uuid, line)| (uuid.clone(), misp::parse_saved_timestamp(line)))
                .collect()
        } else {
            let index = self.get(bench, "POST", "/events/index", json!({ "minimal": 1, "published": 1 })).await;
            let line = |line: &Value| (line["uuid"].as_str().unwrap().to_owned(), misp::parse_saved_timestamp(line));
            index.as_array().unwrap().iter().map(line).collect()
        };
        for (uuid, saved) in listed {
            if self.events.get(&uuid).is_some_and(|held| misp::parse_saved_timestamp(held) >= saved) {
                continue;
            }
            let target =
                if self.reads_feed { format!("/feed/{uuid}.json") } else { format!("/events/view/{uuid}/{PULL}") };
            let event = self.get(bench, "GET", &target, Value::Null).await["Event"].take();
            let event = if self.reads_feed {
                event
            } else {
                misp::prepare_pulled_event(event).expect("an empty event is skipped")
            };
            assert_eq!(event["uuid"], uuid);
            match self.events.get_mut(&uuid) {
                Some(held) => assert!(misp::apply_edit(held, &event, Role::Sync)),
                None => drop(self.events.insert(uuid, misp::validate_and_sanitise_event(event, Role::Sync).unwrap())),
            }
        }
    }
}

impl Peer {
    /// Tags the event and each attribute, which updates their timestamps.
    fn tag_all(&mut self, bench: &Bench) {
        let now = json!(bench.alone.node.services.log.now().0.to_string());
        for event in self.events.values_mut() {
            event["timestamp"] = now.clone();
            event["Attribute"].as_array_mut().unwrap().iter_mut().for_each(|one| one["timestamp"] = now.clone());
        }
    }
}

impl Bench {
    fn withdraw(&self, event: &str) {
        let uuid = ObjectUuid::parse_hyphenated(event).unwrap();
        let order = LocalWithdrawalRequest { uuid, class: Class::Error, reason: "a test".into(), by: "user 1".into() };
        cresset_tasks::block_in_place(|| self.alone.node.services.withdrawals.withdraw(&order)).unwrap();
    }

    /// Pushes a version as MISP does, `seconds` after the first.
    async fn push_version(&self, key: &str, event: &Value, seconds: u64) {
        let mut event = misp::prepare_event_for_push(event.clone()).unwrap();
        event["timestamp"] = json!((FIRST + seconds).to_string());
        let target = if seconds == 0 { "/events/add".to_owned() } else { format!("/events/edit/{EVENT}") };
        let (parts, text) = self.ask(key, "POST", &format!("{target}/metadata:1"), &json!({ "Event": event })).await;
        assert_eq!(parts.status, StatusCode::OK, "{text}");
    }
}

/// The numbers of the attributes whose values a server has, in any state.
fn values_in(event: &Value) -> Vec<usize> {
    (0..4).filter(|number| event.to_string().contains(&value(*number))).collect()
}

fn tags_of(element: &Value) -> Vec<&str> {
    element["Tag"].as_array().into_iter().flatten().map(|tag| tag["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn connected_communities_is_lowered_once() {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &["publishes"]);
    bench.push_version(&key, &authored(), 0).await;
    for reads_feed in [false, true] {
        let held = Peer::new(&bench, AccountKind::Constituent, reads_feed).sync(&bench).await;
        assert_eq!((values_in(&held), &held["distribution"]), (vec![0, 1, 2, 3], &json!("1")));
    }

    // Distribution level 1 from a script is taken literally.
    let mut own = event(SECRET, SECRET_TITLE, "tlp:green");
    (own["distribution"], own["locked"]) = (json!("1"), json!(true));
    bench.ask(&key, "POST", "/events/add/metadata:1", &json!({ "Event": own })).await;
    let constituent = bench.account(AccountKind::Constituent, &[]);
    let (parts, _) = bench.ask(&constituent, "GET", &format!("/events/view/{SECRET}"), &Value::Null).await;
    assert_eq!(parts.status, StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_is_told_that_it_may_push_reports() {
    let bench = Bench::open().await;
    let answer =
        Peer::new(&bench, AccountKind::Organisation, false).get(&bench, "GET", "/eventReports/add", Value::Null).await;
    assert!(!answer["description"].as_str().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_restricted_deleted_or_omitted_later_leaves_a_server_that_pulls_or_reads_the_feed() {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &["publishes"]);
    let mut peers = [false, true].map(|reads_feed| Peer::new(&bench, AccountKind::Organisation, reads_feed));
    let mut event = authored();
    event["Attribute"][0]["Tag"] = json!([{ "name": "PAP:RED" }]);
    type Change = fn(&mut Value);
    let versions: [(Change, &[usize]); 6] = [
        (|_| (), &[0, 1, 2, 3]),
        (|event| event["Attribute"][1]["Tag"] = json!([{ "name": "tlp:red" }]), &[0, 2, 3]),
        (|event| event["Object"][0]["Attribute"] = json!([attribute(2)]), &[0, 2]),
        // MISP leaves the object out of its push.
        (|event| event["Object"][0]["distribution"] = json!("0"), &[0]),
        (|event| event["Object"][0]["distribution"] = json!("5"), &[0, 2]),
        (|event| event["Attribute"][0] = attribute(0), &[0, 2]),
    ];
    for (seconds, (change, expected)) in (0..).step_by(10).zip(versions) {
        change(&mut event);
        bench.push_version(&key, &event, seconds).await;
        for peer in &mut peers {
            let held = peer.sync(&bench).await;
            assert_eq!(values_in(&held), expected, "after {seconds} s, feed: {}: {held}", peer.reads_feed);
        }
    }
    let mut newcomer = Peer::new(&bench, AccountKind::Constituent, false);
    for held in [peers[0].sync(&bench).await, newcomer.sync(&bench).await] {
        assert!(!held.to_string().to_lowercase().contains("pap:red") && tags_of(&held) == ["tlp:green"], "{held}");
        assert_eq!(values_in(&held), [0, 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_the_reader_may_not_see_any_more_is_emptied_and_can_come_back() {
    let bench = Bench::open().await;
    let mut peers = [false, true].map(|reads_feed| Peer::new(&bench, AccountKind::Organisation, reads_feed));
    let mut event = authored();
    event["Object"][0]["distribution"] = json!("5");
    for (seconds, tag, is_served) in [(0, "tlp:green", true), (10, "tlp:red", false), (20, "tlp:amber", true)] {
        (event["timestamp"], event["Tag"]) = (json!((FIRST + seconds).to_string()), json!([{ "name": tag }]));
        bench.publish(event.clone()).await;
        for peer in &mut peers {
            let held = peer.sync(&bench).await;
            let expected = if is_served { (4, "Loader", vec![tag]) } else { (0, "deleted", Vec::new()) };
            assert_eq!((values_in(&held).len(), held["info"].as_str().unwrap(), tags_of(&held)), expected, "{held}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_tombstone_tells_of_what_the_reader_could_never_see() {
    let bench = Bench::open().await;
    let mut hidden = event(SECRET, SECRET_TITLE, "tlp:amber+strict");
    let mut visible = layered();
    for seconds in [0, 10] {
        for event in [&mut hidden, &mut visible] {
            event["timestamp"] = json!((FIRST + seconds).to_string());
            bench.publish(event.clone()).await;
        }
        visible["Attribute"].as_array_mut().unwrap().truncate(2);
    }
    for reads_feed in [false, true] {
        let mut peer = Peer::new(&bench, AccountKind::Constituent, reads_feed);
        let held = peer.sync(&bench).await;
        assert_eq!((&held["uuid"], held["Attribute"].as_array().unwrap().len()), (&json!(LAYERED), 1), "{held}");
        for target in [format!("/events/view/{SECRET}/{PULL}"), format!("/feed/{SECRET}.json")] {
            assert_eq!(bench.ask(&peer.key, "GET", &target, &Value::Null).await.0.status, StatusCode::NOT_FOUND);
        }
    }
}

/// MISP would overwrite its own sharing group of that UUID with the description.
#[tokio::test(flavor = "multi_thread")]
async fn a_sharing_group_that_the_hubs_are_not_in_is_not_described_to_a_server() {
    let bench = Bench::open().await;
    let mut event = authored();
    (event["distribution"], event["SharingGroup"]) = (json!("4"), json!({ "uuid": uuid(70), "name": "Private" }));
    bench.push_version(&bench.account(AccountKind::Organisation, &["publishes"]), &event, 0).await;
    let held = Peer::new(&bench, AccountKind::Organisation, false).sync(&bench).await;
    assert_eq!((&held["distribution"], held.get("SharingGroup")), (&json!("0"), None), "{held}");
}

/// Hubs of the first release made UUIDs of version 8.
#[tokio::test(flavor = "multi_thread")]
async fn a_protected_event_without_creator_and_with_uuids_that_misp_rejects_is_stored() {
    let bench = Bench::open().await;
    let mut event = authored();
    event["protected"] = json!(true);
    event.as_object_mut().unwrap().remove("Orgc");
    bench.publish(serde_json::from_str(&event.to_string().replace("-4a3d-", "-8a3d-")).unwrap()).await;
    for reads_feed in [true, false] {
        let mut peer = Peer::new(&bench, AccountKind::Organisation, reads_feed);
        let held = peer.sync(&bench).await;
        assert_eq!(values_in(&held), [0, 1, 2, 3]);
        // When offered back under its mapped UUID, the event is recognised.
        let key = bench.account(AccountKind::Organisation, &["publishes"]);
        let offer = json!([{ "Event": held }]);
        assert_eq!(bench.ask(&key, "POST", "/events/filterEventIdsForPush", &offer).await.1, "[]");

        let attribute = &held["Attribute"][0]["uuid"];
        let seen = json!([{ "uuid": uuid(80), "attribute_uuid": attribute, "date_sighting": "1790000005" }]);
        peer.get(&bench, "POST", &format!("/sightings/bulkSaveSightings/{}", held["uuid"].as_str().unwrap()), seen)
            .await;
        let asked = json!({ "returnFormat": "json", "last": 0, "includeUuid": true, "uuid": [held["uuid"]] });
        let seen = &peer.get(&bench, "POST", "/sightings/restSearch/event", asked).await["response"][0]["Sighting"];
        assert_eq!((&seen["event_uuid"], &seen["attribute_uuid"]), (&held["uuid"], attribute));
        assert!(misp::is_valid_uuid(&peer.get(&bench, "GET", "/servers/getVersion", Value::Null).await["uuid"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_taken_back_overrides_a_copy_that_was_tagged_on_the_server() {
    let bench = Bench::open().await;
    let mut peers = [false, true].map(|reads_feed| Peer::new(&bench, AccountKind::Organisation, reads_feed));
    let mut event = authored();
    let file = &mut event["Attribute"][0];
    (file["type"], file["category"], file["data"]) =
        (json!("attachment"), json!("External analysis"), json!("c2VjcmV0"));
    let servers = || {
        bench.features(&GatewayConfig::default()).misp.list_server_copies(&ObjectUuid::parse_hyphenated(EVENT).unwrap())
    };
    let states = || Vec::from_iter(servers().unwrap().into_iter().map(|copy| copy.state));
    for expected in [&[0, 1, 2, 3][..], &[0, 2, 3], &[]] {
        if expected.is_empty() {
            bench.withdraw(EVENT);
            assert_eq!(states(), ["pending", "pending"]);
        } else {
            bench.publish(event.clone()).await;
        }
        (event["timestamp"], event["Attribute"][1]["Tag"]) =
            (json!((FIRST + 10).to_string()), json!([{ "name": "tlp:red" }]));
        // Even after the change at the hub.
        bench.alone.pass(10);
        peers.iter_mut().for_each(|peer| peer.tag_all(&bench));
        bench.alone.pass(10);
        for peer in &mut peers {
            let held = peer.sync(&bench).await;
            assert_eq!(values_in(&held), expected, "feed: {}: {held}", peer.reads_feed);
            assert_eq!(held.to_string().contains("c2VjcmV0"), !expected.is_empty(), "{held}");
            bench.alone.pass(10);
            assert_eq!(peer.sync(&bench).await, held, "it is fetched once");
        }
    }
    assert_eq!(states(), ["emptied", "emptied"]);
    assert!(servers().unwrap()[0].detail.contains("proposals"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_under_embargo_arrives_when_that_ends() {
    let bench = Bench::open().await;
    let mut peers = [false, true].map(|reads_feed| Peer::new(&bench, AccountKind::Organisation, reads_feed));
    let end = cresset_hub::text::format_utc_time(bench.alone.node.services.log.now().0 + 600);
    let mut event = authored();
    event["Attribute"][1]["Tag"] = json!([{ "name": format!("cresset:not-before=\"{end}\"") }]);
    event["Attribute"][1]["Note"] = json!([{ "uuid": uuid(70), "note": "under embargo too" }]);
    bench.publish(event).await;
    for expected in [&[0, 2, 3][..], &[0, 1, 2, 3]] {
        for peer in &mut peers {
            assert_eq!(values_in(&peer.sync(&bench).await), expected);
            let notes = peer.get(&bench, "GET", "/analyst_data/index/Note", Value::Null).await;
            assert_eq!(notes.as_array().unwrap().len(), expected.len() - 3);
        }
        bench.alone.pass(600);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_note_arrives_with_its_replies_and_the_name_of_its_organisation() {
    let bench = Bench::open().await;
    let mut event = authored();
    event["Note"] = json!([{
        "uuid": uuid(70), "note": "words", "authors": "ann@cert.example",
        "Opinion": [{ "uuid": uuid(71), "opinion": "80" }], "Note": [{ "uuid": uuid(72), "note": "a reply" }],
    }]);
    bench.publish(event).await;
    let mut peer = Peer::new(&bench, AccountKind::Constituent, false);
    let note = peer.sync(&bench).await["Note"][0].take();
    assert_eq!((&note["authors"], &note["Opinion"][0]["object_uuid"]), (&json!("Author"), &json!(uuid(70))));
    let notes = peer.get(&bench, "GET", "/analyst_data/index/Note", Value::Null).await;
    assert_eq!((notes[0]["Note"].get("Note"), &notes[1]["Note"]["object_uuid"]), (None, &json!(uuid(70))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_sighting_reaches_a_reader_of_the_feed() {
    let bench = Bench::open().await;
    bench.publish(authored()).await;
    let mut peer = Peer::new(&bench, AccountKind::Organisation, true);
    peer.sync(&bench).await;
    peer.get(&bench, "POST", "/sightings/add", json!({ "uuid": uuid(0), "source": "our sensor" })).await;
    assert_eq!(misp::parse_saved_timestamp(&peer.sync(&bench).await), FIRST + 1);
    let file = peer.get(&bench, "GET", &format!("/feed/{EVENT}.json"), Value::Null).await;
    assert_eq!((&file["Sighting"][0]["attribute_uuid"], &file["Sighting"][0]["source"]), (&json!(uuid(0)), &json!("")));
}
