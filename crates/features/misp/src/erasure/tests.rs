//! Withdrawal, erasure and requests of data subjects, through the real routes and with the background tasks running.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission, TestResponse};
use cresset_gateway::{GatewayContext, HubFeature};
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::review;
use cresset_hub::subject::{
    DataSubjectService, ErasureReport, RemainderAction, SubjectEraseRequest, SubjectFindRequest, SubjectSearchResults,
};
use cresset_hub::withdrawal::DestructionScope;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::{LeafIndex, ObjectUuid};
use cresset_tasks::block_in_place;
use cresset_test_support::misp::{self, Role};
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::MispGateway;
use crate::contributions::Contributions;

const CANARY: &str = "Zoë Canary";
const FIRST: u64 = 1_780_000_000;

fn uuid(number: u8) -> String {
    format!("5f1c2d8e-0d3c-4a3d-9f5e-0000000001{number:02}")
}

fn id(number: u8) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&uuid(number)).unwrap()
}

/// The canary is in the title, a comment, a value inside an object, and a tag.
fn event(number: u8) -> Value {
    let attribute = |at: u8, kind: &str, value: &str| json!({ "uuid": uuid(number + at), "timestamp": FIRST.to_string(), "type": kind, "category": "Network activity", "value": value });
    let mut commented = attribute(1, "domain", "kept.example.org");
    commented["comment"] = format!("registered by {CANARY} in May").into();
    json!({
        "uuid": uuid(number), "info": format!("Lure sent by {CANARY}"), "timestamp": FIRST.to_string(), "published": true,
        "distribution": "3", "Tag": [{ "name": "tlp:green" }, { "name": format!("actor:{CANARY}") }], "Attribute": [commented],
        "Object": [{
            "uuid": uuid(number + 2), "timestamp": FIRST.to_string(), "name": "annotation",
            "Attribute": [attribute(3, "text", CANARY), attribute(4, "domain", "also.example.org")],
        }],
    })
}

struct Hub {
    hub: TestGateway,
    misp: Arc<MispGateway>,
    writer: String,
    reader: String,
    _running: DropGuard,
}

impl Hub {
    async fn start() -> Self {
        let mut hub = TestGateway::start().await;
        let GatewayContext { hub: info, publisher, storage, .. } = hub.context.clone();
        let contributions = Arc::new(Contributions::new(info, publisher, storage.contribution_queue()));
        let misp = Arc::new(MispGateway::open(&hub.context, contributions, hub.directory(), None, Vec::new()).unwrap());
        hub.mount(misp.clone());
        let stop = CancellationToken::new();
        cresset_tasks::spawn(misp.clone().run_background_work(stop.clone()));
        let writer = hub.account(AccountKind::Person, &[TestPermission::Publishes, TestPermission::NeedToKnow]);
        let reader = hub.account_of(
            "CERT Beta",
            AccountKind::Organisation,
            &[TestPermission::Publishes, TestPermission::NeedToKnow],
        );
        Self { hub, misp, writer, reader, _running: stop.drop_guard() }
    }

    async fn post(&self, key: &str, target: &str, body: Value) -> TestResponse {
        self.hub.post(key, target, "application/json", body.to_string()).await
    }

    async fn done(&self, key: &str, target: &str, body: Value) -> Value {
        let reply = self.post(key, target, body).await;
        assert_eq!(reply.status, StatusCode::OK, "{target}: {}", reply.text());
        reply.json()
    }

    async fn view(&self, key: &str, number: u8) -> Option<String> {
        let reply = self.hub.get(key, &format!("/events/view/{}", uuid(number))).await;
        (reply.status == StatusCode::OK).then(|| reply.json().to_string())
    }

    /// Pulls the one event as a MISP server does, by MISP's own rules.
    async fn pull(&self, key: &str, held: &mut Option<Value>) -> String {
        let index = self.done(key, "/events/index", json!({ "minimal": 1, "published": 1 })).await;
        let is_newer = |line: &&Value| {
            held.as_ref().is_none_or(|held| misp::parse_saved_timestamp(held) < misp::parse_saved_timestamp(line))
        };
        if let Some(line) = index.as_array().unwrap().iter().find(is_newer) {
            let target =
                format!("/events/view/{}/deleted[]:0/deleted[]:1/excludeLocalTags:1", line["uuid"].as_str().unwrap());
            let event = misp::prepare_pulled_event(self.hub.get(key, &target).await.json()["Event"].take()).unwrap();
            match held {
                Some(held) => assert!(misp::apply_edit(held, &event, Role::Sync)),
                None => *held = Some(misp::validate_and_sanitise_event(event, Role::Sync).unwrap()),
            }
        }
        // A server keeps the tags of a withdrawn version.
        let mut shown = held.clone().unwrap_or_default();
        shown["Tag"].take();
        shown.to_string()
    }

    /// Every response that could show an event, to its author and to a server.
    async fn responses(&self) -> String {
        let mut all = String::new();
        let view = format!("/events/view/{}", uuid(10));
        let file = format!("/feed/{}.json", uuid(10));
        let pull = format!("{view}/deleted[]:0/deleted[]:1/excludeLocalTags:1");
        let lists = ["/events/index", "/events/index/minimal:1/published:1", "/feed/manifest.json", "/tags"];
        let searches = ["/events/restSearch", "/attributes/restSearch", "/shadow_attributes/index/all:1"];
        for key in [&self.writer, &self.reader] {
            for target in lists.into_iter().chain(searches).chain([view.as_str(), &file, &pull]) {
                all += &self.hub.get(key, target).await.text();
            }
        }
        all
    }

    fn subjects(&self) -> DataSubjectService {
        self.hub.context.subjects.with_gateways(vec![self.misp.clone()])
    }
}

fn find(subjects: &DataSubjectService, rest: &RemainderAction) -> SubjectSearchResults {
    let mut objects = Vec::new();
    let mut from = None;
    loop {
        let request = SubjectFindRequest { value: CANARY.to_uppercase(), rest: rest.clone(), from };
        let step = block_in_place(|| subjects.search_for_value(&request)).unwrap();
        objects.extend(step.objects);
        if step.next.is_none() {
            return SubjectSearchResults { objects, ..step };
        }
        from = step.next;
    }
}

fn erase(subjects: &DataSubjectService, rest: RemainderAction) -> ErasureReport {
    let found = find(subjects, &rest);
    let objects = found.objects.into_iter().map(|one| one.uuid).collect();
    let items = found.items.into_iter().collect();
    let request = SubjectEraseRequest { value: CANARY.into(), rest, reason: "request 7".into(), objects, items };
    block_in_place(|| subjects.erase_or_correct_value(&request, 1_001)).unwrap()
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.expect("it does not happen");
}

#[tokio::test(flavor = "multi_thread")]
async fn unpublish_and_delete_withdraw_and_a_pulling_server_follows() {
    let hub = Hub::start().await;
    let writer = &hub.writer;
    let reader = &hub.reader;
    let mut held = None;
    let at = |act: &str| format!("/events/{act}/{}", uuid(10));
    hub.done(writer, "/events/add", event(10)).await;
    assert!(hub.pull(reader, &mut held).await.contains("also.example"));
    let etag = hub.hub.get(reader, "/feed/manifest.json").await.header("etag").to_owned();

    hub.done(writer, &at("unpublish"), json!({})).await;
    assert!(hub.view(reader, 10).await.is_none() && hub.view(writer, 10).await.is_some());
    assert_ne!(hub.hub.get(reader, "/feed/manifest.json").await.header("etag"), etag);
    let emptied = hub.pull(reader, &mut held).await;
    assert!(!emptied.contains("example.org") && !emptied.contains(CANARY), "{emptied}");
    // An account that never fetched the event gets no tombstone.
    let newcomer = hub.hub.account(AccountKind::Constituent, &[]);
    assert_eq!(hub.hub.get(&newcomer, "/feed/manifest.json").await.text(), "{}");
    assert_eq!(hub.hub.get(&newcomer, &format!("/feed/{}.json", uuid(10))).await.status, StatusCode::NOT_FOUND);

    hub.done(writer, &at("publish"), json!({})).await;
    let again = hub.pull(reader, &mut held).await;
    assert!(again.contains("kept.example") && again.contains("also.example"), "{again}");

    assert_eq!(hub.post(reader, &at("delete"), json!({})).await.status, StatusCode::FORBIDDEN);
    hub.done(writer, &at("delete"), json!({})).await;
    assert!(!hub.responses().await.contains("Canary") && !hub.pull(reader, &mut held).await.contains("example.org"));

    // The same version stays withdrawn; a corrected one is shared.
    let mut corrected = event(10);
    assert_eq!(hub.post(writer, "/events/add", corrected.clone()).await.status, StatusCode::FORBIDDEN);
    hub.hub.hub.pass(5);
    corrected["timestamp"] = hub.hub.context.hub.now().0.to_string().into();
    hub.done(writer, "/events/add", corrected).await;
    assert!(hub.view(reader, 10).await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_of_a_destroyed_event_is_left() {
    let hub = Hub::start().await;
    let writer = &hub.writer;
    let reader = &hub.reader;
    let mut held = None;
    let mut event = event(10);
    // Opens a review case.
    let unknown =
        json!({ "uuid": uuid(19), "type": "email-dst", "category": "Payload delivery", "value": "zoe@mail.test.at" });
    event["Attribute"].as_array_mut().unwrap().push(unknown);
    hub.done(writer, "/events/add", event).await;
    hub.pull(reader, &mut held).await;
    hub.done(reader, "/tags/attachTagToObject", json!({ "uuid": uuid(10), "tag": CANARY, "local": 1 })).await;
    hub.done(reader, "/sightings/add", json!({ "uuid": uuid(11), "source": CANARY })).await;
    hub.done(reader, &format!("/shadowAttributes/edit/{}", uuid(11)), json!({ "comment": CANARY })).await;
    hub.done(writer, &format!("/events/edit/{}", uuid(10)), json!({ "analysis": "1" })).await;
    let subjects = hub.subjects();
    let found = find(&subjects, &RemainderAction::Withdraw);
    let kinds: Vec<_> = found.items.iter().map(|item| item.kind.as_str()).collect();
    assert_eq!(kinds, ["review case", "sighting", "contribution", "local tag of organisation"]);
    assert_eq!(found.objects.len(), 2);

    let order = |class: &str| json!({ "uuid": uuid(10), "class": class, "reason": "complaint" });
    let viewer = hub.hub.account(AccountKind::Person, &[]);
    for (key, class, status) in [(reader, "error", 404), (&viewer, "error", 403), (writer, "whim", 400)] {
        assert_eq!(hub.post(key, "/withdrawals", order(class)).await.status, status);
    }
    assert!(hub.view(reader, 10).await.is_some());
    assert_eq!(hub.done(writer, "/withdrawals", order("personal-data")).await["hubs"].as_array().unwrap().len(), 2);
    block_in_place(|| hub.hub.context.withdrawals.confirm_and_destroy(DestructionScope::Object(id(10)))).unwrap();

    let is_gone = |found: SubjectSearchResults| found.objects.is_empty() && found.items.is_empty();
    until(|| is_gone(find(&subjects, &RemainderAction::Withdraw)) && hub.hub.files_containing("Canary").is_empty())
        .await;
    assert!(!hub.responses().await.contains("Canary"));
    assert!(review::load_cases(&hub.hub.hub.services.review).unwrap().is_empty());
    // The server's tombstones are built from the stored outline.
    let emptied = hub.pull(reader, &mut held).await;
    assert!(!emptied.contains("example.org") && !emptied.contains(CANARY), "{emptied}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_is_erased_and_the_rest_is_published_again() {
    let hub = Hub::start().await;
    let subjects = hub.subjects();
    let mut held = None;
    hub.done(&hub.writer, "/events/add", event(10)).await;
    hub.pull(&hub.reader, &mut held).await;
    // Only LU gets this one, and only its first version has the value.
    let amber = event(20).to_string().replace("tlp:green", "tlp:amber");
    hub.hub.publish(MISP_MEDIA_TYPE, amber.clone()).await;
    hub.hub.publish(MISP_MEDIA_TYPE, amber.replace(CANARY, "Zoë Canaryson").replace("1780000000", "1780000009")).await;
    let on_hold = PublishQuery { hold_s: Some(600), ..PublishQuery::default() };
    hub.hub.publish_with(event(30).to_string(), on_hold).await.unwrap();

    let found = find(&subjects, &RemainderAction::Republish);
    let summary = |number: usize| {
        let object = &found.objects[number];
        (object.served, object.versions.len(), object.hubs.len(), object.accounts.len(), object.obstacle.clone())
    };
    assert_eq!([summary(0), summary(1)], [(true, 1, 2, 1, None), (false, 1, 1, 0, None)]);
    assert!(!serde_json::to_string(&found).unwrap().contains("Canary"));
    let objects = vec![uuid(10)];
    let items = Default::default();
    let careless = SubjectEraseRequest {
        value: CANARY.into(),
        rest: RemainderAction::Withdraw,
        reason: format!("for {CANARY}"),
        objects,
        items,
    };
    assert!(block_in_place(|| subjects.erase_or_correct_value(&careless, 1_001)).is_err());

    let done = erase(&subjects, RemainderAction::Republish);
    assert_eq!(done.objects[0].republished, Some((uuid(10), FIRST + 2)));
    assert!(hub.hub.context.publisher.review().list_unsent().unwrap().is_empty());
    let found = find(&subjects, &RemainderAction::Withdraw);
    assert!(found.objects.is_empty() && found.items.is_empty(), "{found:?}");
    assert!(hub.view(&hub.writer, 20).await.unwrap().contains("Canaryson"));
    for shown in [hub.view(&hub.reader, 10).await.unwrap(), hub.pull(&hub.reader, &mut held).await] {
        assert!(shown.contains("registered by [erased] in May") && shown.contains("also.example"), "{shown}");
        // The title of the related event names somebody else.
        assert!(!shown.replace("Zoë Canaryson", "").contains(CANARY), "{shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_corrected_unless_that_would_release_more() {
    let hub = Hub::start().await;
    let subjects = hub.subjects();
    hub.hub.publish(MISP_MEDIA_TYPE, event(10).to_string()).await;
    let done = erase(&subjects, RemainderAction::Replace("Zoë \"Z\" Finch".into()));
    assert_eq!(done.objects[0].destroyed, [FIRST].into());
    let shown = hub.view(&hub.reader, 10).await.unwrap();
    assert!(shown.contains(r#""value":"Zoë \"Z\" Finch""#) && !shown.contains(CANARY), "{shown}");

    // Without its label, the attribute would be TLP:GREEN.
    let mut red = event(20);
    red["Attribute"][0]["Tag"] = json!([{ "name": "tlp:red" }]);
    hub.hub.publish(MISP_MEDIA_TYPE, red.to_string().replace(CANARY, "nobody")).await;
    let objects = vec![uuid(20)];
    let items = Default::default();
    let request = SubjectEraseRequest {
        value: "tlp:red".into(),
        rest: RemainderAction::Replace("x".into()),
        reason: "y".into(),
        objects,
        items,
    };
    let done = block_in_place(|| subjects.erase_or_correct_value(&request, 1_001)).unwrap().objects.remove(0);
    assert!(
        done.obstacle.is_some_and(|why| why.contains("more widely")) && !done.withdrawn && done.destroyed.is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_erases_and_expires_what_it_received() {
    let hub = Hub::start().await;
    hub.hub.publish(MISP_MEDIA_TYPE, event(10).to_string()).await;
    let expiring = PublishQuery { retention: Some("1h".into()), ..PublishQuery::default() };
    hub.hub.publish_with(event(20).to_string().replace(CANARY, "nobody"), expiring).await.unwrap();
    let peer = hub.hub.peer("LU").await;
    // A statement of destruction names the owner's leaf.
    let owner = &hub.hub.hub.services.log;
    let entries = owner.store().logs.entries(&owner.id, 0..u64::MAX).unwrap();
    peer.publisher.log().store().logs.commit_mirror(&owner.id, LeafIndex(0), &entries, None, &[]).unwrap();
    let is_kept =
        |number| peer.publisher.log().store().catalog.object_records(&id(number)).unwrap()[0].data_key.is_some();
    let subjects = peer.subjects.clone();

    assert!(
        erase(&subjects, RemainderAction::Replace("Zoë Finch".into())).objects[0].destroyed.is_empty() && is_kept(10)
    );
    let done = erase(&subjects, RemainderAction::Republish).objects.remove(0);
    assert!(!done.withdrawn && done.republished.is_none() && !is_kept(10) && is_kept(20));
    hub.hub.hub.pass(3_600);
    assert!(hub.view(&hub.reader, 20).await.is_none());
    until(|| !is_kept(20)).await;
}
