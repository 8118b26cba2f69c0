//! Connector tests with a single hub and a mock MISP server.

mod context;
mod health;
mod missing;
mod retraction;
mod sightings;
mod verify;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex as StdMutex};

use axum::body::Bytes;
use axum::extract::{Path, Request, State};
use axum::http::header::{ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_gateway::accounts::Accounts;
use cresset_gateway::outbound::fixture::TestServer;
use cresset_gateway::outbound::{AllowList, EgressSettings};
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::waiting;
use cresset_hub::startup::HubServices;
use cresset_hub::startup::fixture::settled_counters;
use cresset_misp::connector::{ConnectorConfig, MispConnector, MispSourceKind, SyncDirection};
use cresset_protocol::domain;
use cresset_protocol::ids::{
    Binding, Commitment, LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds,
};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_provenance::ProcessedLeaf;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_test_support::misp::{self, Role};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use crate::features::Features;
use crate::startup::fixture::TestNode;

const AT_HOME: &str = "5f1c2d8e-0d3c-4a3d-9f5e-0000000000aa";
/// Content of an event for which the server fails.
const DOWN: &str = "down";
/// Content of an event for which the server asks for a pause.
const BUSY: &str = "busy";
const ELSEWHERE: &str = "5f1c2d8e-0d3c-4a3d-9f5e-0000000000bb";

fn uuid(number: u8) -> String {
    format!("5f1c2d8e-0d3c-4a3d-9f5e-0000000010{number:02x}")
}

fn event(number: u8, tag: &str) -> Value {
    json!({ "Event": {
        "uuid": uuid(number), "info": "x", "timestamp": "1790000000", "published": true, "distribution": "3",
        "Orgc": { "name": "CERT", "uuid": AT_HOME }, "Tag": [{ "name": tag }],
    }})
}

/// The mock server's data, behaviour and recorded requests.
#[derive(Default)]
struct MockServerState {
    /// The event index: UUID, version, creator.
    list: Vec<(String, u64, &'static str)>,
    /// Responses for `events/view` and for feed files.
    events: BTreeMap<String, String>,
    taken: Vec<Value>,
    viewed: Vec<String>,
    /// Whether the server claims to have every offered event.
    knows_all: bool,
    /// If set, the status with which the server rejects every upload.
    refuses: Option<StatusCode>,
    /// Whether the server acknowledges edits without applying them.
    keeps_all: bool,
    /// Whether the key may delete events.
    deletes: bool,
    /// The role of the hub's user.
    role: Role,
    /// Number of edits received.
    edits: usize,
    /// Sightings in the response format of `sightings/restSearch`.
    sightings: Vec<Value>,
    /// Whether it answers with an error after it has stored a new event.
    fails_after_storing: bool,
    clusters: Vec<Value>,
    proposals: Vec<Value>,
    /// The clusters, analyst data and proposals that it was given, each with its path.
    context: Vec<(String, Value)>,
}

type Shared = Arc<StdMutex<MockServerState>>;

fn routes(content: Shared) -> Router {
    let organisations = || async {
        let line = |uuid: &str, local: bool| json!({ "Organisation": { "name": "x", "uuid": uuid, "local": local } });
        Json(json!([line(AT_HOME, true), line(ELSEWHERE, false)]))
    };
    let take = |State(content): State<Shared>, Json(event): Json<Value>| async move {
        let mut content = content.lock().unwrap();
        if let Some(status) = content.refuses {
            return status.into_response();
        }
        content.taken.push(event.clone());
        let uuid = event["Event"]["uuid"].as_str().unwrap().to_owned();
        match misp::validate_and_sanitise_event(event["Event"].clone(), content.role) {
            Ok(stored) => drop(content.events.insert(uuid, json!({ "Event": stored }).to_string())),
            Err(errors) => return (StatusCode::FORBIDDEN, Json(json!({ "errors": errors }))).into_response(),
        }
        if content.fails_after_storing { StatusCode::NOT_FOUND.into_response() } else { Json(event).into_response() }
    };
    let edit = |State(content): State<Shared>, Path(path): Path<Vec<(String, String)>>, Json(given): Json<Value>| async move {
        let mut content = content.lock().unwrap();
        content.edits += 1;
        if let Some(status) = content.refuses {
            return (status, Json(json!({ "message": "You do not have permission to do that." }))).into_response();
        }
        let keeps_all = content.keeps_all;
        let role = content.role;
        let event = content.events.get_mut(&path[0].1).unwrap();
        let mut held: Value = serde_json::from_str(event).unwrap();
        if !keeps_all {
            misp::apply_edit(&mut held["Event"], &given["Event"], role);
        }
        *event = held.to_string();
        Json(held).into_response()
    };
    let delete = |State(content): State<Shared>, Path(event): Path<String>| async move {
        let mut content = content.lock().unwrap();
        if !content.deletes {
            return StatusCode::FORBIDDEN;
        }
        content.events.remove(&event);
        StatusCode::OK
    };
    let reported = |State(content): State<Shared>, Json(asked): Json<Value>| async move {
        let of_event = |line: &&Value| line["Sighting"]["event_uuid"] == asked["uuid"][0];
        let content = content.lock().unwrap();
        Json(json!({ "response": content.sightings.iter().filter(of_event).collect::<Vec<_>>() }))
    };
    let known = |State(content): State<Shared>, Json(offered): Json<Vec<Value>>| async move {
        let content = content.lock().unwrap();
        let known =
            offered.into_iter().filter(|uuid| content.sightings.iter().any(|line| line["Sighting"]["uuid"] == *uuid));
        Json(known.collect::<Vec<_>>())
    };
    let hear = |State(content): State<Shared>, Path(event): Path<String>, Json(given): Json<Vec<Value>>| async move {
        let mut content = content.lock().unwrap();
        for mut sighting in given {
            sighting["event_uuid"] = json!(event);
            content.sightings.push(json!({ "Sighting": sighting }));
        }
        Json(json!({ "saved": true }))
    };
    let wanted = |State(content): State<Shared>, Json(offers): Json<Vec<Value>>| async move {
        let new = offers.iter().filter(|_| !content.lock().unwrap().knows_all);
        Json(new.map(|offer| offer["Event"]["uuid"].clone()).collect::<Vec<_>>())
    };
    let user = |State(content): State<Shared>| async move {
        let edits_tags = content.lock().unwrap().role == Role::Sync;
        Json(json!({ "Organisation": { "id": "2", "uuid": context::HUB_ORGANISATION }, "Role": {
            "perm_add": true, "perm_modify": true, "perm_publish": true, "perm_tagger": true, "perm_tag_editor": edits_tags,
        }}))
    };
    let version = || async {
        Json(json!({
            "version": "2.5.1", "perm_sync": true, "perm_sighting": true, "perm_galaxy_editor": true, "perm_analyst_data": true,
        }))
    };
    context::routes()
        .route("/users/view/me", get(user))
        .route("/servers/getVersion", get(version))
        .route("/organisations/index/{*named}", get(organisations))
        .route("/events/index", post(index))
        .route("/events/view/{event}", any(view))
        .route("/events/view/{event}/{*named}", any(view))
        .route("/events/filterEventIdsForPush", post(wanted))
        .route("/events/add/{*named}", post(take))
        .route("/events/edit/{event}/{*named}", post(edit))
        .route("/events/delete/{event}", post(delete))
        .route("/sightings/restSearch/event", post(reported))
        .route("/sightings/filterSightingUuidsForPush/{event}", post(known))
        .route("/sightings/bulkSaveSightings/{event}", post(hear))
        .route("/manifest.json", get(manifest))
        .route("/{event}", get(view))
        .with_state(content)
}

async fn index(State(content): State<Shared>, headers: HeaderMap) -> Response {
    let content = content.lock().unwrap();
    let line = |(uuid, saved, creator): &(String, u64, &str)| {
        let sighted = content.sightings.iter().filter(|line| line["Sighting"]["event_uuid"] == **uuid).count();
        json!({
            "uuid": uuid, "timestamp": saved.to_string(), "published": true, "orgc_uuid": creator,
            "sighting_timestamp": sighted.to_string(),
        })
    };
    let list = json!(content.list.iter().map(line).collect::<Vec<_>>()).to_string();
    let etag = format!("\"{}\"", HEXLOWER.encode(&domain::NATIVE.digest(&[list.as_bytes()])));
    if headers.get(IF_NONE_MATCH).is_some_and(|known| *known == *etag) {
        return StatusCode::NOT_MODIFIED.into_response();
    }
    ([(ETAG, etag)], list).into_response()
}

async fn manifest(State(content): State<Shared>) -> Json<Value> {
    let content = content.lock().unwrap();
    Json(content.list.iter().map(|(uuid, saved, _)| (uuid.clone(), json!({ "timestamp": saved }))).collect())
}

async fn view(State(content): State<Shared>, Path(path): Path<Vec<(String, String)>>, request: Request) -> Response {
    let uuid = path[0].1.trim_end_matches(".json").to_owned();
    let mut content = content.lock().unwrap();
    if request.method() == Method::GET {
        content.viewed.push(uuid.clone());
    }
    match content.events.get(&uuid) {
        Some(event) if event == DOWN => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        Some(event) if event == BUSY => (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "120")]).into_response(),
        Some(event) => Bytes::from(event.clone()).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

/// A hub with one connector.
struct Bench {
    alone: TestNode,
    _server: TestServer,
    content: Shared,
    connector: Arc<MispConnector>,
    config: ConnectorConfig,
    folder: tempfile::TempDir,
}

fn open_connector(alone: &TestNode, directory: &std::path::Path, config: ConnectorConfig) -> Arc<MispConnector> {
    let name = config.name.clone();
    open_features(alone, directory, config).misp.connectors().find(&name).unwrap().clone()
}

fn open_features(alone: &TestNode, directory: &std::path::Path, config: ConnectorConfig) -> Features {
    let accounts = Arc::new(Accounts::open(directory).unwrap());
    Features::open(&alone.node, accounts, directory, &alone.node_config, vec![config]).unwrap()
}

impl Bench {
    async fn open(kind: MispSourceKind) -> Self {
        Self::with_hold(kind, 0).await
    }

    async fn with_hold(kind: MispSourceKind, hold: u64) -> Self {
        let alone = TestNode::start(|config| config.publish.hold = hold).await;
        let folder = tempfile::tempdir().unwrap();

        let content = Shared::default();
        let server = TestServer::start(routes(content.clone()));
        let key = folder.path().join("key");
        std::fs::write(&key, "secret\n").unwrap();
        let config = ConnectorConfig {
            kind,
            name: "national".into(),
            id: "national".into(),
            url: server.url(),
            key_file: Some(key),
            egress: server.egress(),
            pull: true,
            push: true,
            withdraw: true,
            every: 1,
            organisations: Vec::new(),
            formats: Vec::new(),
            terms: cresset_hub::publish::request::PublishQuery {
                source: Some("misp:national".into()),
                ..Default::default()
            },
        };
        let connector = open_connector(&alone, folder.path(), config.clone());
        Self { alone, _server: server, content, connector, config, folder }
    }

    /// A connector with nothing in memory, as after a restart.
    fn reopen(&self, config: ConnectorConfig) -> Arc<MispConnector> {
        open_connector(&self.alone, self.folder.path(), config)
    }

    fn content(&self) -> std::sync::MutexGuard<'_, MockServerState> {
        self.content.lock().unwrap()
    }

    /// Adds or replaces an event of the server's own organisation.
    fn list(&self, number: u8, saved: u64, text: &str) {
        let mut content = self.content();
        content.list.retain(|(listed, _, _)| *listed != uuid(number));
        content.list.push((uuid(number), saved, AT_HOME));
        content.events.insert(uuid(number), text.replace("1790000000", &saved.to_string()));
    }

    /// Publishes an event directly at the hub.
    async fn publish(&self, event: &Value) {
        let query = PublishQuery { to: Some("LU".into()), ..PublishQuery::default() };
        self.alone
            .node
            .control
            .publishing
            .publish(Caller { uid: None }, event.to_string().into_bytes(), query)
            .await
            .unwrap();
    }

    /// Runs one sync, and returns the outcome of each event by UUID.
    async fn exchange(&self, direction: SyncDirection) -> BTreeMap<String, String> {
        let run = self.connector.sync_with_retries(direction).await;
        assert_eq!(run.error, None, "{run:?}");
        run.events.into_iter().map(|event| (event.uuid, event.outcome)).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_at_home_there_is_published_once_and_the_rest_has_its_reason() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let events = [
        (1, event(1, "tlp:green").to_string(), "published"),
        (2, event(2, "tlp:amber+strict").to_string(), "refused"),
        (3, event(3, "x").to_string(), "refused"),
        (4, "{".to_owned(), "unreadable"),
        (5, event(6, "tlp:green").to_string(), "unreadable"),
        (7, event(7, "tlp:green").to_string().replace("true", "false"), "gone"),
    ];
    for (number, text, _) in &events {
        bench.content().events.insert(uuid(*number), text.clone());
        bench.content().list.push((uuid(*number), 1_790_000_000, AT_HOME));
    }
    bench.content().events.insert(uuid(8), event(8, "tlp:green").to_string());
    // An event of another organisation, a listed but missing event, and an invalid UUID.
    let others = [(uuid(8), ELSEWHERE), (uuid(9), AT_HOME), ("../../etc".to_owned(), AT_HOME)];
    bench.content().list.extend(others.map(|(uuid, creator)| (uuid, 1, creator)));
    let mut expected: BTreeMap<_, _> =
        events.iter().map(|(number, _, outcome)| (uuid(*number), (*outcome).to_owned())).collect();
    expected.insert(uuid(9), "gone".to_owned());
    assert_eq!(bench.exchange(SyncDirection::Pull).await, expected);

    let viewed = std::mem::take(&mut bench.content().viewed);
    assert!(!viewed.contains(&uuid(8)) && viewed.len() == 7, "{viewed:?}");
    assert!(bench.exchange(SyncDirection::Pull).await.is_empty() && bench.content().viewed.is_empty());

    // Only the changed event is pulled.
    bench.content().events.insert(uuid(1), event(1, "tlp:green").to_string().replace("1790000000", "1790000001"));
    bench.content().list[0].1 += 1;
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(1), "published".to_owned())].into());
    let status = bench.connector.load_status().unwrap();
    assert_eq!((status.outcomes["published"], status.outcomes["refused"], status.events.len()), (1, 2, 4));
    // Pulled events are not pushed back.
    assert!(bench.exchange(SyncDirection::Push).await.is_empty());
}

/// MISP fails to serve events that are too large. One such event must not block all others.
#[tokio::test(flavor = "multi_thread")]
async fn one_event_that_cannot_be_had_stops_no_other() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.list(1, 1_790_000_000, DOWN);
    bench.list(2, 1_790_000_000, &event(2, "tlp:green").to_string());
    let run = bench.connector.sync_with_retries(SyncDirection::Pull).await;
    assert_eq!((run.error, run.outcomes["published"], run.outcomes["waiting"]), (None, 1, 1));
    assert!(run.events[0].detail.contains("500"), "{:?}", run.events);
    // Three consecutive failures end the run; the next run tries those events last.
    (3..=6).for_each(|number| bench.list(number, 1_790_000_000, DOWN));
    let run = bench.connector.sync_with_retries(SyncDirection::Pull).await;
    assert!(run.error.is_some_and(|error| error.contains("500")));
    bench.list(6, 1_790_000_000, &event(6, "tlp:green").to_string());
    bench.content().viewed.clear();
    assert_eq!(bench.connector.sync_with_retries(SyncDirection::Pull).await.outcomes["published"], 1);
    assert_eq!(bench.content().viewed[0], uuid(6));
}

/// Once listed, pending events are processed without listing again, even after a restart.
#[tokio::test(flavor = "multi_thread")]
async fn an_exchange_goes_on_where_it_ended() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.list(2, 1_790_000_000, DOWN);
    assert_eq!(
        bench.connector.sync_with_retries(SyncDirection::Pull).await.outcomes,
        [("waiting".to_owned(), 1)].into()
    );
    bench.content().events.insert(uuid(2), event(2, "tlp:green").to_string());
    let restarted = bench.reopen(bench.config.clone());
    let run = restarted.sync_with_retries(SyncDirection::Pull).await;
    assert_eq!((run.error, run.outcomes), (None, [("published".to_owned(), 1)].into()));
}

/// If the server's clock is ahead, the same event must not be republished on every sync.
#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_is_ahead_makes_no_storm_of_versions() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let ahead = 99_999_999_999;
    let text = event(1, "tlp:green").to_string().replace("1790000000", &ahead.to_string());
    bench.content().events.insert(uuid(1), text);
    bench.content().list.push((uuid(1), ahead, AT_HOME));
    assert_eq!(bench.exchange(SyncDirection::Pull).await.len(), 1);
    bench.alone.pass(5);
    // Something else changes the list.
    bench.content().list.push((uuid(2), 1, ELSEWHERE));
    assert!(bench.exchange(SyncDirection::Pull).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_given_is_given_once_and_never_taken_back() {
    let bench = Bench::open(MispSourceKind::Server).await;
    for (number, tag) in [(1, "tlp:green"), (2, "tlp:red")] {
        let query = PublishQuery { to: Some("LU".into()), ..PublishQuery::default() };
        let native = event(number, tag).to_string().into_bytes();
        bench.alone.node.control.publishing.publish(Caller { uid: None }, native, query).await.unwrap();
    }
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "given".to_owned())].into());
    assert!(bench.exchange(SyncDirection::Push).await.is_empty());
    bench.content().viewed.clear();
    let taken = bench.content().taken.clone();
    // The pushed event matches what a pulling server would store.
    let given = &taken[0]["Event"];
    assert_eq!((taken.len(), &given["distribution"], &given["locked"]), (1, &json!("1"), &json!(true)));

    // The event is not pulled back, even if the server lists a newer version under a local creator.
    bench.content().list.push((uuid(1), 1_790_000_009, AT_HOME));
    bench.content().events.insert(uuid(1), event(1, "tlp:green").to_string());
    assert!(bench.exchange(SyncDirection::Pull).await.is_empty() && bench.content().viewed.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_is_published_as_its_labels_allow() {
    let bench = Bench::open(MispSourceKind::Feed).await;
    for (number, tag) in [(1, "tlp:white"), (2, "x")] {
        bench.content().events.insert(uuid(number), event(number, tag).to_string());
        bench.content().list.push((uuid(number), 1_790_000_000, ELSEWHERE));
    }
    bench.content().list.push(("../../events/index".to_owned(), 1, ELSEWHERE));
    let expected = [(uuid(1), "published".to_owned()), (uuid(2), "refused".to_owned())].into();
    assert_eq!(bench.exchange(SyncDirection::Pull).await, expected);
    assert_eq!(
        bench.connector.sync_with_retries(SyncDirection::Push).await.error.as_deref(),
        Some("cannot push to a feed")
    );
    assert_eq!(bench.connector.test_connection().await.version, "a feed of 2 events");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_away_costs_nothing_but_time() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.content().events.insert(uuid(1), event(1, "tlp:green").to_string());
    bench.content().list.push((uuid(1), 1_790_000_000, AT_HOME));
    let closed = ConnectorConfig {
        egress: EgressSettings { allow_list: AllowList::default(), ..bench.config.egress.clone() },
        ..bench.config.clone()
    };
    let run = bench.reopen(closed).sync_with_retries(SyncDirection::Pull).await;
    assert!(run.error.unwrap().contains("not on the public internet") && run.hint.unwrap().contains("`networks`"));
    assert_eq!(bench.exchange(SyncDirection::Pull).await.len(), 1);
}

/// Knowing a public event's UUID must not let a feed or server replace that event.
#[tokio::test(flavor = "multi_thread")]
async fn nobody_replaces_what_others_published_through_this_hub() {
    for kind in [MispSourceKind::Server, MispSourceKind::Feed] {
        let bench = Bench::open(kind).await;
        bench.publish(&event(1, "tlp:green")).await;
        bench.list(1, 1_790_000_009, &event(1, "tlp:clear").to_string());
        assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(1), "not-ours".to_owned())].into());
        assert!(bench.content().viewed.is_empty());
    }
    // A server also gains no ownership by claiming to have an offered event.
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.publish(&event(1, "tlp:green")).await;
    bench.content().knows_all = true;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "known".to_owned())].into());
    bench.list(1, 1_790_000_009, &event(1, "tlp:clear").to_string());
    assert!(bench.exchange(SyncDirection::Pull).await.is_empty() && bench.content().viewed.is_empty());
}

/// Another hub's object with the UUID of a national event is held for review, and does not claim the UUID.
#[tokio::test(flavor = "multi_thread")]
async fn a_strangers_copy_blocks_no_event() {
    let bench = Bench::open(MispSourceKind::Server).await;
    hold_copy(&bench.alone.node.services, &uuid(1));
    bench.list(1, 1_790_000_000, &event(1, "tlp:green").to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(1), "published".to_owned())].into());
}

/// Stores an object from Estonia as held for review.
fn hold_copy(services: &HubServices, uuid: &str) {
    let log = LogId([1; 32]);
    services.store.logs.register_log(&log, "ee.example/prov/1", b"manifest").unwrap();
    let leaf = Leaf {
        kind: LeafKind::Private,
        flags: LeafFlags::default(),
        time: UnixSeconds(1),
        commitment: Commitment([1; 32]),
        binding: Binding([1; 32]),
    };
    services.store.logs.commit_mirror(&log, LeafIndex(0), &[Entry::bare(leaf)], None, &[]).unwrap();
    let uuid = ObjectUuid::parse_hyphenated(uuid).unwrap();
    let record = ObjectRecord {
        object: ObjectRef { uuid, version: ObjectVersion(1), log, index: LeafIndex(0) },
        origin: services.log.membership.snapshot().roster.find("EE").unwrap().id,
        standing: ObjectStatus::Held,
        stored: services.log.now(),
        object_root: ObjectRoot([1; 32]),
        header: None,
        format: "misp".into(),
        title: String::new(),
        marking: Vec::new(),
        units: 1,
        data_key: None,
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    };
    let object = NewObject { record, payload: zeroize::Zeroizing::new(vec![0]).into(), observables: Vec::new() };
    services
        .store
        .receive(vec![ProcessedLeaf { object: Some(object), ..ProcessedLeaf::nothing(log, LeafIndex(0)) }])
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_is_looked_at_again_when_its_reason_may_have_gone() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.list(1, 1_790_000_000, "{");
    bench.list(2, 1_790_000_000, &event(2, "x").to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await.len(), 2);
    assert!(bench.exchange(SyncDirection::Pull).await.is_empty());
    // Change the roster, as adding a member would.
    let hub = &bench.alone.node.control;
    let body = bench.alone.node.services.log.membership.snapshot().roster.body().clone();
    hub.rosters.import_roster_suspension_or_policy(bench.alone.roster_after(&body)).await.unwrap();
    assert_eq!(bench.exchange(SyncDirection::Pull).await.len(), 2);
}

/// If the hub was down when the hold ended, the event is held again, unless an operator cancelled it.
#[tokio::test(flavor = "multi_thread")]
async fn what_was_on_hold_for_too_long_is_published_anew() {
    let bench = Bench::with_hold(MispSourceKind::Server, 60).await;
    let services = &bench.alone.node.services;
    (1..=2).for_each(|number| bench.list(number, 1_790_000_000, &event(number, "tlp:green").to_string()));
    let on_hold = |number| (uuid(number), "on-hold".to_owned());
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [on_hold(1), on_hold(2)].into());
    let (number, held) = services.publisher.review().list_unsent().unwrap().remove(0);
    services.publisher.reject_waiting(&[number]).unwrap();
    let kept = if held.uuid.hyphenated() == uuid(1) { 2 } else { 1 };
    bench.alone.pass(4_000);
    waiting::release_due(&services.publisher).unwrap();
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [on_hold(kept)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_in_a_hurry_gets_the_event_another_time_without_notes_of_the_house() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let mut noted = event(1, "tlp:green");
    noted["Event"]["Tag"].as_array_mut().unwrap().push(json!({ "name": "case:4711-insider", "local": true }));
    bench.publish(&noted).await;
    for status in [StatusCode::TOO_MANY_REQUESTS, StatusCode::BAD_GATEWAY] {
        bench.content().refuses = Some(status);
        assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "failed".to_owned())].into());
    }
    bench.content().refuses = None;
    assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(1), "given".to_owned())].into());
    let given = bench.content().taken[0].to_string();
    assert!(given.contains("tlp:green") && !given.contains("case:4711"), "{given}");
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_push_looks_only_at_events_that_changed() {
        let bench = Bench::open(MispSourceKind::Server).await;
        for number in 1..=8 {
            bench.publish(&event(number, "tlp:green")).await;
        }
        assert_eq!(bench.exchange(SyncDirection::Push).await.len(), 8);
        // This round confirms the work of the first.
        assert!(bench.exchange(SyncDirection::Push).await.is_empty());
        let counters = || bench.alone.node.services.catalog.counters();
        let before = settled_counters(&bench.alone.node.services.catalog).await;
        assert!(bench.exchange(SyncDirection::Push).await.is_empty());
        assert_eq!(counters(), before);
        bench.publish(&event(9, "tlp:green")).await;
        let before = settled_counters(&bench.alone.node.services.catalog).await;
        assert_eq!(bench.exchange(SyncDirection::Push).await, [(uuid(9), "given".to_owned())].into());
        // The new event is opened again for its clusters, and the index is asked for notes on it.
        let cost = (counters().rows_read - before.rows_read, counters().objects_opened - before.objects_opened);
        assert!(matches!(cost, (..=7, 2)), "{cost:?}");
    }
}
