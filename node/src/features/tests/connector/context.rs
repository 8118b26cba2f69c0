//! Custom clusters, notes and proposals through a connector, and other formats as events.

use cresset_gateway::config::EventFormat;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::stix::STIX_MEDIA_TYPE;

use super::*;

const BUNDLE: &str = include_str!("../../../../../testnet/samples/stix-bundle.json");
const BUNDLE_UUID: &str = "5f1c7a20-3b6e-4c1d-9a52-7d0e8b4c0000";
/// The organisation of the hub's user on the server.
pub(super) const HUB_ORGANISATION: &str = "5f1c2d8e-0d3c-4a3d-9f5e-0000000000cc";

/// MISP's routes for clusters, analyst data and proposals.
pub(super) fn routes() -> Router<Shared> {
    let keep = |State(content): State<Shared>, uri: axum::http::Uri, Json(body): Json<Value>| async move {
        content.lock().unwrap().context.push((uri.path().to_owned(), body));
        Json(json!({ "success": true }))
    };
    let cluster = |State(content): State<Shared>, Path(uuid): Path<String>| async move {
        let found = content.lock().unwrap().clusters.iter().find(|cluster| cluster["uuid"] == uuid).cloned();
        found.map(|cluster| Json(json!({ "GalaxyCluster": cluster }))).ok_or(StatusCode::NOT_FOUND)
    };
    let proposals = |State(content): State<Shared>| async move {
        Json(Vec::from_iter(content.lock().unwrap().proposals.iter().map(|one| json!({ "ShadowAttribute": one }))))
    };
    let delete = |State(content): State<Shared>, Path(attribute): Path<String>| async move {
        for text in content.lock().unwrap().events.values_mut() {
            let mut held: Value = serde_json::from_str(text).unwrap();
            held["Event"]["Attribute"].as_array_mut().unwrap().retain(|known| known["uuid"] != attribute);
            (held["Event"]["timestamp"], held["Event"]["published"]) = (json!("9000000000"), json!(false));
            *text = held.to_string();
        }
    };
    Router::new()
        .route("/galaxies/pushCluster", post(keep))
        .route("/analyst_data/pushAnalystData", post(keep))
        .route("/events/pushProposals/{event}", post(keep))
        .route("/analyst_data/filterAnalystDataForPush", post(async |offered: Json<Value>| offered))
        .route("/galaxy_clusters/view/{cluster}", get(cluster))
        .route("/shadow_attributes/index/{*filter}", get(proposals))
        .route("/attributes/delete/{attribute}/1", post(delete))
}

fn attribute(number: u8, value: &str) -> Value {
    json!({ "uuid": uuid(number), "timestamp": "1790000000", "type": "domain", "category": "Network activity", "value": value })
}

fn cluster(number: u8, relations: Value) -> Value {
    json!({
        "uuid": uuid(number), "type": "actor", "value": format!("Actor {number}"), "version": "7", "default": false, "published": true,
        "tag_name": format!("misp-galaxy:actor=\"{}\"", uuid(number)), "distribution": "2", "GalaxyClusterRelation": relations,
        "Galaxy": { "uuid": uuid(0x60), "name": "Actors", "type": "actor" },
    })
}

impl Bench {
    fn withdraw(&self, event: &str, class: Class) {
        let order = LocalWithdrawalRequest {
            uuid: ObjectUuid::parse_hyphenated(event).unwrap(),
            class,
            reason: "a test".into(),
            by: "user 1".into(),
        };
        cresset_tasks::block_in_place(|| self.alone.node.services.withdrawals.withdraw(&order)).unwrap();
    }

    async fn publish_bundle(&self, text: &str) {
        let query = PublishQuery { media_type: Some(STIX_MEDIA_TYPE.into()), ..PublishQuery::default() };
        self.alone.node.control.publishing.publish(Caller { uid: None }, text.into(), query).await.unwrap();
    }

    /// A second connector to the same server, with no sync state.
    fn second(&self, formats: &[EventFormat]) -> Arc<MispConnector> {
        self.reopen(ConnectorConfig { id: "second".into(), formats: formats.into(), ..self.config.clone() })
    }

    /// The bodies of the requests to paths that contain a word.
    fn context(&self, word: &str) -> Vec<Value> {
        self.content().context.iter().filter(|(path, _)| path.contains(word)).map(|(_, body)| body.clone()).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn other_formats_are_pushed_updated_and_taken_back_where_they_are_chosen() {
    let mut bench = Bench::open(MispSourceKind::Server).await;
    bench.publish_bundle(BUNDLE).await;
    assert!(bench.exchange(SyncDirection::Push).await.is_empty());
    bench.connector = bench.second(&[EventFormat::Stix]);
    let outcome = |code: &str| BTreeMap::from([(BUNDLE_UUID.to_owned(), code.to_owned())]);
    let held = || bench.content().events[BUNDLE_UUID].clone();
    assert_eq!(bench.exchange(SyncDirection::Push).await, outcome("given"));
    assert!(held().contains("198.51.100.73") && held().contains("tlp:green") && !held().contains("red-canary"));

    bench.publish_bundle(&BUNDLE.replace("198.51.100.73", "198.51.100.99")).await;
    assert_eq!(bench.exchange(SyncDirection::Push).await, outcome("given"));
    assert!(held().contains("198.51.100.99") && !held().contains("198.51.100.73"), "{}", held());
    let copy = held();
    bench.withdraw(BUNDLE_UUID, Class::Error);
    assert_eq!(bench.exchange(SyncDirection::Push).await, outcome("taken-back"));
    assert!(!held().contains("198.51.100.99") && !held().contains("ferry"), "{}", held());

    // Another hub, which never got the bundle, finds the copy among the events of its server's own organisations.
    let other = Bench::open(MispSourceKind::Server).await;
    other.content().events.insert(BUNDLE_UUID.into(), copy.replace("cresset:converted-from", "edited"));
    other.content().list.push((BUNDLE_UUID.into(), 1_790_000_000, AT_HOME));
    assert_eq!(other.exchange(SyncDirection::Pull).await, outcome("not-ours"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_under_embargo_is_pushed_when_that_ends() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let end = cresset_hub::text::format_utc_time(bench.alone.node.services.log.now().0 + 600);
    let mut event = event(1, "tlp:green");
    event["Event"]["Attribute"] =
        json!([attribute(0x50, "open.example.org"), attribute(0x51, "embargoed.example.org")]);
    event["Event"]["Attribute"][1]["Tag"] = json!([{ "name": format!("cresset:not-before=\"{end}\"") }]);
    bench.publish(&event).await;
    for is_over in [false, true] {
        assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "given".to_owned())].into());
        assert_eq!(bench.content().events[&uuid(1)].contains("embargoed.example"), is_over);
        bench.alone.pass(600);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_the_server_stored_and_refused_is_taken_back() {
    let bench = Bench::open(MispSourceKind::Server).await;
    (bench.content().deletes, bench.content().fails_after_storing) = (true, true);
    bench.publish(&event(1, "tlp:green")).await;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "incomplete".to_owned())].into());
    bench.withdraw(&uuid(1), Class::PersonalData);
    assert_eq!(bench.exchange(SyncDirection::Update).await, [(uuid(1), "taken-back".to_owned())].into());
    assert!(bench.content().events.is_empty());

    // Release 0.2.0 noted such an event as declined.
    bench.content().refuses = Some(StatusCode::NOT_FOUND);
    bench.publish(&event(2, "tlp:green")).await;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(2), "declined".to_owned())].into());
    bench.content().events.insert(uuid(2), event(2, "tlp:green").to_string());
    bench.withdraw(&uuid(2), Class::PersonalData);
    for _ in 0..2 {
        assert_eq!(bench.exchange(SyncDirection::Update).await, [(uuid(2), "still-there".to_owned())].into());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_notes_and_proposals_travel_in_both_directions() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let relation = |number, level| json!({ "referenced_galaxy_cluster_uuid": uuid(number), "distribution": level });
    let mut tagged = cluster(0x61, json!([relation(0x62, "2"), relation(0x63, "0")]));
    tagged["Note"] = json!([{ "uuid": uuid(0x70), "note": "on the cluster", "distribution": "2" }]);
    let mut event = event(1, "tlp:green");
    event["Event"]["Tag"] = json!([{ "name": "tlp:green" }, { "name": tagged["tag_name"] }]);
    event["Event"]["Note"] = json!([{
        "uuid": uuid(0x71), "note": "on the event", "distribution": "2",
        "Opinion": [{ "uuid": uuid(0x72), "opinion": "80", "distribution": "2" }],
        "Note": [{ "uuid": uuid(0x73), "note": "a reply", "distribution": "2" }],
    }]);
    let proposal = |number, organisation| {
        let mut proposal = attribute(number, &format!("proposed{number}.example.org"));
        proposal["timestamp"] = json!(bench.alone.node.services.log.now().0.to_string());
        (proposal["event_uuid"], proposal["Org"]) =
            (json!(uuid(1)), json!({ "name": "Proposer", "uuid": organisation }));
        proposal
    };
    bench.content().clusters = vec![tagged, cluster(0x62, json!([])), cluster(0x63, json!([]))];
    bench.content().proposals = vec![proposal(80, AT_HOME), proposal(81, ELSEWHERE)];
    bench.list(1, 1_790_000_000, &event.to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(1), "published".to_owned())].into());
    // The server has all of it.
    assert!(bench.exchange(SyncDirection::Push).await.is_empty() && bench.content().context.is_empty());

    *bench.content() = MockServerState::default();
    let second = bench.second(&[]);
    for _ in 0..2 {
        assert_eq!(second.sync_with_retries(SyncDirection::Push).await.error, None);
    }
    let values =
        |word, pointer| Vec::from_iter(bench.context(word).iter().filter_map(|body| body.pointer(pointer).cloned()));
    assert_eq!(values("pushCluster", "/0/GalaxyCluster/value"), ["Actor 98", "Actor 97"]);
    assert_eq!(values("pushCluster", "/0/GalaxyCluster/distribution"), ["1", "1"]);
    assert_eq!(values("pushAnalystData", "/Note/note"), ["on the cluster", "on the event", "a reply"]);
    assert_eq!(values("pushAnalystData", "/Note/object_type"), ["GalaxyCluster", "Event", "Note"]);
    let [proposals] = bench.context("pushProposals").try_into().unwrap();
    assert_eq!((proposals.as_array().unwrap().len(), &proposals[0]["value"]), (1, &json!("proposed80.example.org")));
    let note = bench.content().taken[0]["Event"]["Note"][0].clone();
    assert_eq!((&note["authors"], &note["Opinion"][0]["opinion"]), (&json!("CERT"), &json!("80")));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_and_proposals_go_with_their_attributes() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let mut event = event(1, "tlp:green");
    let mut file = attribute(0x51, "notes.txt");
    (file["type"], file["category"], file["data"]) =
        (json!("attachment"), json!("External analysis"), json!("c2VjcmV0"));
    event["Event"]["Attribute"] = json!([attribute(0x50, "secret.example.org"), file]);
    bench.publish(&event).await;
    bench.exchange(SyncDirection::Push).await;
    let mut held: Value = serde_json::from_str(&bench.content().events[&uuid(1)]).unwrap();
    assert_eq!(held["Event"]["Attribute"][1]["data"], "c2VjcmV0");
    held["Event"]["Attribute"][0]["ShadowAttribute"] = json!([{ "id": "3", "value": "secret.example.org" }]);
    bench.content().events.insert(uuid(1), held.to_string());
    bench.withdraw(&uuid(1), Class::Error);
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "taken-back".to_owned())].into());
    let held = bench.content().events[&uuid(1)].clone();
    assert!(!held.contains("secret") && !held.contains("c2VjcmV0") && held.contains("\"published\":true"), "{held}");
}
