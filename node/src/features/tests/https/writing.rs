//! Drafts, contributions and new versions are visible only to their organisation until they are published.

use cresset_control::contributions::{PublishContribution, RefuseContribution};
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::publish::waiting;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_misp::contributions::{ContributionEntry, ContributionQueue, ContributionStatus};
use cresset_protocol::codec;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::queues::{Queue, QueueNumber};

use super::*;

const DRAFT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000301";
const UNKNOWN: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000399";
const ATTRIBUTE: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000302";

/// An event of which this organisation has an attribute for each layer.
fn draft() -> Value {
    let mut draft = layered();
    draft["uuid"] = json!(DRAFT);
    draft["published"] = json!(false);
    draft
}

impl Bench {
    /// The key of an account of another organisation.
    pub(super) fn stranger(&self, rights: &[&str]) -> String {
        self.add("Grid SOC", AccountKind::Constituent, rights, None).key.unwrap()
    }

    pub(super) async fn call(&self, key: &str, method: &str, target: &str, body: Value) -> (StatusCode, Value) {
        let (parts, text) = self.ask(key, method, target, &body).await;
        (parts.status, serde_json::from_str(&text).unwrap_or(Value::Null))
    }

    /// Sends a POST request, asserts success, and returns the response.
    pub(super) async fn done(&self, key: &str, target: &str, body: Value) -> Value {
        let (status, answer) = self.call(key, "POST", target, body).await;
        assert_eq!(status, StatusCode::OK, "{target}: {answer}");
        answer
    }

    async fn view(&self, key: &str) -> Option<Value> {
        let (status, mut answer) = self.call(key, "GET", &format!("/events/view/{DRAFT}"), Value::Null).await;
        (status == StatusCode::OK).then(|| answer["Event"].take())
    }
}

pub(super) fn values(event: &Value) -> Vec<&str> {
    event["Attribute"].as_array().unwrap().iter().map(|attribute| attribute["value"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_is_for_its_organisation_and_there_for_those_whom_policy_serves() {
    let bench = Bench::open().await;
    let writer = bench.account(AccountKind::Person, &["publishes", "need to know", "cleared"]);
    let colleague = bench.account(AccountKind::Person, &["contributes", "need to know"]);
    let server = bench.account(AccountKind::Organisation, &["need to know"]);
    let stranger = bench.stranger(&["contributes", "need to know"]);
    let added = bench.done(&writer, "/events/add", draft()).await;
    assert_eq!(
        (&added["Event"]["published"], &added["Event"]["Contribution"]["state"]),
        (&json!(false), &json!("draft"))
    );
    assert_eq!(values(&added["Event"]).len(), 4, "{added}");
    assert_eq!(values(&bench.view(&colleague).await.unwrap()), [value(0), value(1), value(2)]);
    assert!(bench.view(&stranger).await.is_none());

    let listed = async |key: &str, target: &str| {
        let (status, list) = bench.call(key, "GET", target, Value::Null).await;
        assert_eq!(status, StatusCode::OK, "{list}");
        list.as_array().unwrap().iter().filter(|line| line["uuid"] == DRAFT).count()
    };
    assert_eq!((listed(&colleague, "/events").await, listed(&stranger, "/events").await), (1, 0));
    // The requests of a pulling server.
    for target in ["/events/index/minimal:1", "/events/index/published:1"] {
        assert_eq!(listed(&server, target).await, 0, "{target}");
    }
    let pulled = format!("/events/view/{DRAFT}/deleted[]:0/deleted[]:1/excludeLocalTags:1");
    assert_eq!(bench.call(&server, "GET", &pulled, Value::Null).await.0, StatusCode::NOT_FOUND);
}

/// Every request that modifies an event or an attribute.
fn changes(event: &str, attribute: &str) -> Vec<(String, Value)> {
    vec![
        (format!("/events/edit/{event}"), json!({ "info": "mine" })),
        (format!("/events/edit/{event}/metadata:1"), json!({ "Event": { "uuid": event, "info": "mine" } })),
        (format!("/events/publish/{event}"), Value::Null),
        (format!("/events/unpublish/{event}"), Value::Null),
        (format!("/events/delete/{event}"), Value::Null),
        (format!("/attributes/add/{event}"), json!({ "type": "domain", "value": "mine.example" })),
        (format!("/objects/add/{event}"), json!({ "name": "file", "Attribute": [] })),
        (format!("/attributes/edit/{attribute}"), json!({ "value": "mine.example" })),
        (format!("/attributes/delete/{attribute}"), Value::Null),
        ("/tags/attachTagToObject".to_owned(), json!({ "uuid": event, "tag": "tlp:clear" })),
        ("/tags/attachTagToObject".to_owned(), json!({ "uuid": attribute, "tag": "tlp:clear" })),
        ("/tags/removeTagFromObject".to_owned(), json!({ "uuid": attribute, "tag": "tlp:amber" })),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_goes_from_draft_to_draft_and_others_see_what_is_published() {
    let bench = Bench::open().await;
    let writer = bench.account(AccountKind::Person, &["publishes", "need to know"]);
    let reader = bench.stranger(&[]);
    let mut event = event(DRAFT, "First", "tlp:green");
    event["published"] = json!(false);
    event["Attribute"] =
        json!([{ "uuid": ATTRIBUTE, "type": "domain", "category": "Network activity", "value": "a.example" }]);
    bench.done(&writer, "/events/add", event).await;
    bench.done(&writer, &format!("/events/edit/{DRAFT}"), json!({ "info": "Second" })).await;
    let added = bench
        .done(&writer, &format!("/attributes/add/{DRAFT}"), json!({ "type": "url", "value": "https://b.example/" }))
        .await;
    let url = added["Attribute"]["uuid"].as_str().unwrap().to_owned();
    let object = json!({ "name": "file", "Attribute": [{ "type": "md5", "object_relation": "md5", "value": "c" }] });
    bench.done(&writer, &format!("/objects/add/{DRAFT}"), object).await;
    let number = added["Attribute"]["id"].as_str().unwrap();
    bench.done(&writer, &format!("/attributes/edit/{number}"), json!({ "comment": "panel" })).await;
    bench.done(&writer, "/tags/attachTagToObject", json!({ "uuid": url, "tag": "x" })).await;
    let tagged = bench.view(&writer).await.unwrap();
    assert_eq!((&tagged["info"], &tagged["attribute_count"]), (&json!("Second"), &json!("3")));
    assert_eq!(
        (&tagged["Attribute"][1]["comment"], &tagged["Attribute"][1]["Tag"][0]["name"]),
        (&json!("panel"), &json!("x"))
    );
    bench.done(&writer, "/tags/removeTagFromObject", json!({ "uuid": url, "tag": "x" })).await;
    let untagged = bench.view(&writer).await.unwrap()["Attribute"][1].take();
    assert!(untagged["Tag"].as_array().is_none_or(Vec::is_empty), "{untagged}");
    assert!(bench.view(&reader).await.is_none());

    let published = bench.done(&writer, &format!("/events/publish/{DRAFT}"), Value::Null).await;
    assert_eq!(published["Release"]["to"], json!(["EE", "LU"]), "{published}");
    assert_eq!(values(&bench.view(&reader).await.unwrap()), ["a.example", "https://b.example/"]);
    assert_eq!(bench.view(&writer).await.unwrap()["published"], true);

    // An addition stays in the draft of the next version, but a deletion applies at once.
    bench.done(&writer, &format!("/attributes/add/{DRAFT}"), json!({ "type": "domain", "value": "c.example" })).await;
    bench.done(&writer, &format!("/attributes/delete/{ATTRIBUTE}"), json!({})).await;
    assert_eq!(values(&bench.view(&writer).await.unwrap()), ["https://b.example/", "c.example"]);
    assert_eq!(values(&bench.view(&reader).await.unwrap()), ["https://b.example/"]);
    let third =
        bench.done(&writer, &format!("/events/edit/{DRAFT}"), json!({ "info": "Third", "published": true })).await;
    assert_eq!((&third["Event"]["published"], &third["Event"]["info"]), (&json!(true), &json!("Third")));
    assert_eq!(bench.view(&reader).await.unwrap()["info"], "Third");
    let unpublished = bench.done(&writer, &format!("/events/unpublish/{DRAFT}"), Value::Null).await;
    assert!(unpublished["message"].as_str().unwrap().contains("Every hub stops serving it"), "{unpublished}");
    assert_eq!(bench.view(&writer).await.unwrap()["published"], false);
    assert!(bench.view(&reader).await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_delays_neither_a_restriction_nor_a_deletion() {
    let changes = [
        ("/tags/attachTagToObject".to_owned(), json!({ "uuid": DRAFT, "tag": "tlp:red" })),
        (format!("/events/edit/{DRAFT}"), json!({ "distribution": "0" })),
        (format!("/events/delete/{DRAFT}"), Value::Null),
    ];
    for (target, change) in changes {
        let bench = Bench::open().await;
        let writer = bench.account(AccountKind::Person, &["publishes"]);
        let reader = bench.stranger(&[]);
        bench.done(&writer, "/events/add", event(DRAFT, "Beacons", "tlp:green")).await;
        let addition = json!({ "type": "domain", "value": "added.example" });
        bench.done(&writer, &format!("/attributes/add/{DRAFT}"), addition).await;
        assert!(!values(&bench.view(&reader).await.unwrap()).contains(&"added.example"));

        bench.done(&writer, &target, change).await;
        assert!(bench.view(&reader).await.is_none(), "{target}");
        let keeps_addition = bench.view(&writer).await.is_some_and(|draft| values(&draft).contains(&"added.example"));
        assert_eq!(keeps_addition, !target.contains("delete"), "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_publishes_or_refuses_what_a_constituent_hands_in() {
    let bench = Bench::open().await;
    let hub = &bench.alone.node.control;
    let constituent = bench.stranger(&["contributes", "need to know"]);
    let reader = bench.account(AccountKind::Person, &["need to know"]);
    let waiting = || hub.submissions.list_contributions(&bench.accounts).unwrap().contributions;
    let added = bench.done(&constituent, "/events/add", event(DRAFT, "From the grid", "tlp:green")).await;
    assert_eq!(added["Event"]["Contribution"]["state"], "submitted", "{added}");
    let first = waiting().remove(0);
    assert_eq!((first.title.as_str(), first.organisation.as_str()), ("From the grid", "Grid SOC"));
    assert!(bench.view(&reader).await.is_none());

    let refuse = RefuseContribution { id: first.id, reason: "say since when".into() };
    hub.submissions.refuse_contribution(&bench.accounts, OPERATOR, refuse).unwrap();
    let refused = bench.view(&constituent).await.unwrap()["Contribution"].take();
    assert_eq!((&refused["state"], &refused["reason"]), (&json!("refused"), &json!("say since when")));
    assert!(waiting().is_empty());

    let changed = json!({ "info": "From the grid, since Monday", "published": true });
    bench.done(&constituent, &format!("/events/edit/{DRAFT}"), changed).await;
    let second = waiting().remove(0);
    let order = |id: u64| PublishContribution { id, group: None, to: None, dry_run: false };
    // An edit changes the contribution's id, so an operator can publish only the text that they reviewed.
    assert_eq!(
        hub.submissions.publish_contribution(OPERATOR, order(first.id)).await.unwrap_err().kind,
        cresset_hub::error::ErrorKind::NotFound
    );
    let shown = hub.submissions.load_contribution(&bench.accounts, second.id).unwrap();
    assert!(shown.native.contains("since Monday") && !shown.units.is_empty());
    let published = hub.submissions.publish_contribution(OPERATOR, order(second.id)).await.unwrap();
    assert!(!published.objects[0].views.is_empty(), "{published:?}");
    assert_eq!(bench.view(&reader).await.unwrap()["Orgc"]["name"], "Grid SOC");
    assert_eq!(bench.view(&constituent).await.unwrap()["published"], true);
    assert!(waiting().is_empty());
    // The owner survives a restart.
    let uuid = cresset_protocol::ids::ObjectUuid::parse_hyphenated(DRAFT).unwrap();
    let store = &bench.alone.node.services.store;
    let known = ContributionQueue::new(GatewayStorage::new(store.clone()).contribution_queue())
        .list_entries_for_event(&uuid)
        .unwrap()
        .remove(0);
    assert_eq!(
        (known.contribution.state, known.contribution.title.as_str()),
        (ContributionStatus::Published, "From the grid, since Monday")
    );
}

/// Policy hides the event from constituents, but its author can still read it.
#[tokio::test(flavor = "multi_thread")]
async fn an_author_sees_what_policy_shows_to_others_only() {
    let bench = Bench::open().await;
    let author = bench.stranger(&["contributes"]);
    let colleague = bench.stranger(&["contributes"]);
    let added = bench.done(&author, "/events/add", event(DRAFT, SECRET_TITLE, "tlp:amber+strict")).await;
    assert_eq!(
        (&added["Event"]["Contribution"]["state"], &added["Event"]["info"]),
        (&json!("submitted"), &json!(SECRET_TITLE))
    );
    assert!(bench.view(&colleague).await.is_none());
    assert_eq!(bench.call(&colleague, "GET", "/events", Value::Null).await.1, json!([]));
    assert_eq!(bench.call(&author, "GET", "/events", Value::Null).await.1[0]["info"], SECRET_TITLE);
    let relabelled =
        json!({ "info": "x", "Tag": [{ "name": "tlp:amber+strict", "deleted": true }, { "name": "tlp:green" }] });
    assert_eq!(bench.done(&author, &format!("/events/edit/{DRAFT}"), relabelled).await["Event"]["info"], "x");
    assert!(bench.view(&colleague).await.is_some());
    bench.done(&author, &format!("/events/delete/{DRAFT}"), Value::Null).await;
    assert!(bench.view(&author).await.is_none());
}

/// A MISP server offers, adds, and sends the next version of what it pushed.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_pushes_new_events_and_newer_versions_of_its_own() {
    let bench = Bench::open().await;
    let server = bench.account(AccountKind::Organisation, &["publishes"]);
    let push = async |target: &str, event: &Value| {
        let request = Request::post(target).header("authorization", &server).header("user-agent", "MISP 2.5.1");
        let request = request.body(Body::from(json!({ "Event": event }).to_string())).unwrap();
        let response = bench.router.clone().oneshot(request).await.unwrap();
        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), 1 << 24).await.unwrap();
        (status, serde_json::from_slice::<Value>(&body).unwrap())
    };
    let mut event = event(DRAFT, "Pushed", "tlp:green");
    event["Orgc"] = json!({ "name": "Somebody else", "uuid": UNKNOWN });
    event["Attribute"] = json!([{ "uuid": ATTRIBUTE, "timestamp": "1790000000", "type": "domain", "category": "Network activity", "value": "a.example" }]);
    let offer = |time: &str| json!([{ "Event": { "uuid": DRAFT, "timestamp": time } }]);
    let wanted = async |time: &str| bench.done(&server, "/events/filterEventIdsForPush", offer(time)).await;
    assert_eq!(wanted("1790000000").await, json!([DRAFT]));
    let (status, added) = push("/events/add/metadata:1", &event).await;
    assert_eq!((status, &added["Event"]["Orgc"]["name"]), (StatusCode::OK, &json!("Somebody else")), "{added}");
    assert!(added["Event"]["Attribute"].is_null());
    assert_eq!(wanted("1790000000").await, json!([]));

    let edit = format!("/events/edit/{DRAFT}/metadata:1");
    let (status, refused) = push(&edit, &event).await;
    assert_eq!(
        (status, refused["errors"].as_str().unwrap().contains("not newer")),
        (StatusCode::FORBIDDEN, true),
        "{refused}"
    );
    event["timestamp"] = json!("1790000100");
    event["Attribute"][0]["timestamp"] = json!("1790000100");
    event["Attribute"][0]["deleted"] = json!(true);
    assert_eq!(wanted("1790000100").await, json!([DRAFT]));
    assert_eq!(push(&edit, &event).await.0, StatusCode::OK);
    assert_eq!(wanted("1790000100").await, json!([]));
    // A server would reject an event with only deleted attributes, and so keep the attribute.
    let pulled = format!("/events/view/{DRAFT}/deleted[]:0/deleted[]:1/excludeLocalTags:1");
    let pulled = bench.call(&server, "GET", &pulled, Value::Null).await.1;
    assert_eq!(values(&pulled["Event"]), ["a.example", "All that was shared here until 2026-09-21 was deleted."]);
    let event = bench.view(&server).await.unwrap();
    assert_eq!(
        (&event["timestamp"], values(&event).len(), &event["published"]),
        (&json!("1790000100"), 0, &json!(true))
    );
}

impl Bench {
    /// The draft's entries in the contribution queue.
    fn known(&self) -> Vec<ContributionEntry> {
        self.alone.node.contributions.queue.list_entries_for_event(&uuid_of(DRAFT)).unwrap()
    }

    /// Titles of the published versions.
    fn out(&self) -> Vec<String> {
        let versions = self.alone.node.services.store.objects.object_versions(&uuid_of(DRAFT)).unwrap();
        versions.into_iter().map(|record| record.title).collect()
    }

    fn holds(&self) -> Vec<QueueNumber> {
        self.alone
            .node
            .services
            .publisher
            .review()
            .list_unsent()
            .unwrap()
            .into_iter()
            .map(|(number, _)| number)
            .collect()
    }
}

fn uuid_of(text: &str) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(text).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_disabled_account_has_on_hold_waits_for_a_person() {
    let bench = Bench::configured(|config| config.publish.hold = 600).await;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    let added = bench.done(&writer, "/events/add", event(DRAFT, "Forged", "tlp:green")).await;
    assert_eq!(added["Release"]["waits_for"], json!(["hold"]), "{added}");

    let now = bench.alone.node.services.log.now();
    for account in bench.accounts.snapshot().all() {
        bench.accounts.update_account(&account.id, |account| account.disabled = Some(now)).unwrap();
    }
    bench.alone.pass(601);
    let publisher = &bench.alone.node.services.publisher;
    cresset_tasks::block_in_place(|| waiting::release_due(publisher)).unwrap();

    let (_, waiting) = publisher.review().find_unsent(&uuid_of(DRAFT)).unwrap().unwrap();
    assert!(waiting.stop_reason().unwrap().contains("disabled") && bench.out().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_its_author_corrects_while_it_is_on_hold_does_not_go_out() {
    let bench = Bench::configured(|config| config.publish.hold = 600).await;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    let added = bench.done(&writer, "/events/add", event(DRAFT, "Names a victim", "tlp:green")).await;
    assert_eq!(added["Event"]["Contribution"]["state"], "on-hold", "{added}");
    let edit = format!("/events/edit/{DRAFT}");
    let corrected = bench.done(&writer, &edit, json!({ "info": "Names nobody", "published": true })).await;
    assert_eq!((&corrected["Event"]["Contribution"]["state"], bench.holds().len()), (&json!("on-hold"), 1));
    bench.done(&writer, &format!("/events/unpublish/{DRAFT}"), Value::Null).await;
    assert_eq!(bench.view(&writer).await.unwrap()["Contribution"]["state"], "draft");
    assert!(bench.holds().is_empty());
    bench.done(&writer, &format!("/events/publish/{DRAFT}"), Value::Null).await;
    bench.done(&writer, &format!("/events/delete/{DRAFT}"), Value::Null).await;
    assert!(bench.holds().is_empty() && bench.view(&writer).await.is_none());
    bench.alone.pass(601);
    waiting::release_due(&bench.alone.node.services.publisher).unwrap();
    assert!(bench.out().is_empty());
}

/// An event is held for a value on a warning list. If an operator cancels the publish, the author gets the draft back.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_held_for_a_listed_value_keeps_its_document() {
    let folder = tempfile::tempdir().unwrap();
    let list =
        json!({ "name": "Resolvers", "type": "cidr", "list": ["8.8.8.0/24"], "matching_attributes": ["ip-dst"] });
    std::fs::write(folder.path().join("resolvers.json"), list.to_string()).unwrap();
    let bench = Bench::configured(|config| {
        config.publish.warninglists = Some(folder.path().to_owned());
        config.publish.hold_listed = 3_600;
    });
    let bench = bench.await;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    let mut event = event(DRAFT, "Beacons", "tlp:green");
    event["Attribute"] =
        json!([{ "uuid": ATTRIBUTE, "type": "ip-dst", "category": "Network activity", "value": "8.8.8.8" }]);
    let added = bench.done(&writer, "/events/add", event).await;
    assert_eq!(added["Event"]["Contribution"]["state"], "on-hold", "{added}");
    bench.alone.node.services.publisher.reject_waiting(&[bench.holds()[0]]).unwrap();
    assert_eq!(values(&bench.view(&writer).await.unwrap()), ["8.8.8.8"]);
    bench.done(&writer, &format!("/attributes/delete/{ATTRIBUTE}"), json!({})).await;
    bench.done(&writer, &format!("/events/publish/{DRAFT}"), Value::Null).await;
    assert_eq!(bench.out(), ["Beacons"]);
}

/// Listings work on copies of entries, which can become stale while authors keep editing.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_of_an_entry_destroys_no_new_draft() {
    let bench = Bench::configured(|config| config.publish.hold = 600).await;
    let parts = &bench.alone.node.services;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    bench.done(&writer, "/events/add", event(DRAFT, "First", "tlp:green")).await;
    let copy = bench.known().remove(0);
    bench.alone.pass(601);
    waiting::release_due(&parts.publisher).unwrap();
    assert_eq!(bench.out(), ["First"]);
    bench.done(&writer, &format!("/events/edit/{DRAFT}"), json!({ "info": "Second" })).await;
    let settled = bench.alone.node.contributions.refresh_hold_status(copy).unwrap().unwrap();
    assert_eq!(
        (&settled.contribution.state, settled.contribution.title.as_str()),
        (&ContributionStatus::Draft, "Second")
    );
    assert_eq!(bench.view(&writer).await.unwrap()["info"], "Second");
}

/// Backups do not contain the keys of drafts.
#[tokio::test(flavor = "multi_thread")]
async fn a_draft_that_came_back_without_its_document_locks_no_event() {
    let bench = Bench::open().await;
    let store = &bench.alone.node.services.store;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    let lose_document = || {
        let known = bench.known().remove(0);
        store.queues.close_entry(Queue::Contribution, known.number, &codec::encode(&known.contribution)).unwrap();
    };
    let mut event = event(DRAFT, "First", "tlp:green");
    event["published"] = json!(false);
    bench.done(&writer, "/events/add", event.clone()).await;
    lose_document();
    assert!(bench.view(&writer).await.is_none());
    event["published"] = json!(true);
    bench.done(&writer, "/events/add", event).await;
    let edit = format!("/events/edit/{DRAFT}");
    bench.done(&writer, &edit, json!({ "info": "Lost" })).await;
    lose_document();
    bench.done(&writer, &edit, json!({ "info": "Second", "published": true })).await;
    assert_eq!(bench.out(), ["First", "Second"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_after_publishing_leaves_no_event_without_an_owner() {
    let bench = Bench::open().await;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    let mut second = event(DRAFT, "Second", "tlp:green");
    second["published"] = json!(false);
    bench.done(&writer, "/events/add", second.clone()).await;
    let draft = bench.known().remove(0).contribution;
    // Releasing an unused claim restores the previous state.
    let before = bench.alone.node.contributions.claim_ownership(&draft).unwrap();
    bench.alone.node.contributions.revert_claim(&draft, before).unwrap();
    assert_eq!(bench.known()[0].contribution, draft);
    bench.alone.node.contributions.claim_ownership(&draft).unwrap();
    bench.publish(second).await;
    assert_eq!(bench.view(&writer).await.unwrap()["published"], true);
    bench.done(&writer, &format!("/events/edit/{DRAFT}"), json!({ "info": "Third", "published": true })).await;
    assert_eq!(bench.out(), ["Second", "Third"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_of_an_earlier_release_keep_their_owner() {
    let bench = Bench::open().await;
    let node = &bench.alone.node;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    bench.done(&writer, "/events/add", event(DRAFT, "First", "tlp:green")).await;
    let uuid = bench.known()[0].contribution.event;
    let owner = || node.services.catalog.find_owner(&uuid).unwrap();
    let registered = owner();
    // Release 0.2.0 wrote neither row.
    for row in [&format!("submission-owner/{DRAFT}"), "misp/owners-registered"] {
        node.services.store.cursors.remove_cursor(row).unwrap();
    }
    assert_ne!(owner(), registered);
    node.contributions.migrate_legacy_owners(&GatewayStorage::from_hub(&node.services)).unwrap();
    assert_eq!(owner(), registered);
    bench.done(&writer, &format!("/events/edit/{DRAFT}"), json!({ "info": "Second", "published": true })).await;
    assert_eq!(bench.out(), ["First", "Second"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contribution_leaves_the_room_when_it_is_edited_deleted_or_withdrawn() {
    let bench = Bench::open().await;
    let node = &bench.alone.node;
    let author = bench.stranger(&["contributes", "need to know"]);
    let waiting = || node.control.submissions.list_contributions(&bench.accounts).unwrap().contributions;
    let state = async || bench.view(&author).await.unwrap()["Contribution"]["state"].take();
    let publish = format!("/events/publish/{DRAFT}");

    bench.done(&author, "/events/add", event(DRAFT, "First", "tlp:green")).await;
    assert!(node.control.reviews.find_case(waiting()[0].id).is_err(), "`review reject` would tell its author nothing");
    bench.done(&author, &format!("/attributes/add/{DRAFT}"), json!({ "type": "domain", "value": "a.example" })).await;
    assert_eq!((waiting().len(), state().await), (0, json!("draft")));

    bench.done(&author, &publish, Value::Null).await;
    assert_eq!((waiting().len(), state().await), (1, json!("submitted")));
    bench.done(&author, &format!("/events/delete/{DRAFT}"), Value::Null).await;
    assert!(waiting().is_empty());

    bench.done(&author, "/events/add", event(DRAFT, "First", "tlp:green")).await;
    let order = PublishContribution { id: waiting()[0].id, group: None, to: None, dry_run: false };
    node.control.submissions.publish_contribution(OPERATOR, order).await.unwrap();
    bench.done(&author, &format!("/events/edit/{DRAFT}"), json!({ "info": "Second", "published": true })).await;
    assert_eq!(waiting().len(), 1);

    let request =
        LocalWithdrawalRequest { uuid: uuid_of(DRAFT), class: Class::Error, reason: "wrong".into(), by: "test".into() };
    cresset_tasks::block_in_place(|| node.services.withdrawals.withdraw(&request)).unwrap();
    assert_eq!((waiting().len(), state().await), (0, json!("draft")));
}

/// A constituent may learn a national event's UUID before the hub has the event.
#[tokio::test(flavor = "multi_thread")]
async fn a_draft_reserves_nothing_against_other_organisations() {
    let bench = Bench::open().await;
    let owner = bench.account(AccountKind::Organisation, &["publishes"]);
    let squatter = bench.stranger(&["contributes"]);
    let hub = &bench.alone.node.control;
    let squat = |uuid: &str| {
        let tags = json!([{ "name": "tlp:green" }]);
        json!({ "uuid": uuid, "timestamp": "7", "info": "Mine", "published": false, "Tag": tags })
    };
    for (key, uuid) in [(&squatter, DRAFT), (&squatter, SECRET), (&owner, SECRET)] {
        bench.done(key, "/events/add", squat(uuid)).await;
    }
    bench.done(&owner, "/events/add", event(DRAFT, "Official", "tlp:green")).await;
    // The event is hidden from both authors, and their drafts must not reveal it.
    bench.publish(event(SECRET, SECRET_TITLE, "tlp:red")).await;
    for author in [&squatter, &owner] {
        let handed_in = bench.done(author, &format!("/events/publish/{SECRET}"), Value::Null).await;
        assert!(handed_in["message"].as_str().unwrap().starts_with("Event submitted"), "{handed_in}");
        let waiting = hub.submissions.list_contributions(&bench.accounts).unwrap().contributions.remove(0);
        assert!(waiting.taken, "{waiting:?}");
        let order = PublishContribution { id: waiting.id, group: None, to: None, dry_run: false };
        let refused = hub.submissions.publish_contribution(OPERATOR, order).await.unwrap_err();
        assert!(refused.message.contains("somebody else publishes"), "{refused}");
        let deleted = bench.done(author, &format!("/events/delete/{SECRET}"), Value::Null).await;
        assert_eq!(deleted["message"], "Event deleted.");
    }
    bench.done(&owner, &format!("/events/edit/{DRAFT}"), json!({ "info": "Second", "published": true })).await;
    assert_eq!(bench.out(), ["Official", "Second"]);
}

/// If two organisations use the same UUID, the published event takes precedence for those who can see it.
#[tokio::test(flavor = "multi_thread")]
async fn an_event_of_others_stands_in_the_place_of_a_draft() {
    let bench = Bench::open().await;
    let owner = bench.account(AccountKind::Organisation, &["publishes"]);
    let author = bench.stranger(&["contributes", "need to know"]);
    let colleague = bench.stranger(&["contributes"]);
    let mut mine = event(DRAFT, "Mine", "tlp:amber");
    let attribute = json!({ "type": "domain", "value": "a.example" });
    mine["published"] = json!(false);
    mine["Attribute"] = json!([{ "uuid": ATTRIBUTE, "type": "domain", "category": "Other", "value": "mine.example" }]);
    bench.done(&author, "/events/add", mine).await;
    bench.done(&owner, "/events/add", event(DRAFT, "Official", "tlp:green")).await;

    let seen = bench.view(&author).await.unwrap();
    let own = &seen["Contribution"];
    assert_eq!(
        (&seen["info"], &seen["published"], &own["state"]),
        (&json!("Official"), &json!(true), &json!("overtaken"))
    );
    assert!(own["reason"].as_str().unwrap().contains("another UUID"), "{own}");
    // Nothing of their work is lost.
    assert_eq!((&own["Event"]["info"], values(&own["Event"])), (&json!("Mine"), vec!["mine.example"]));
    let listed = bench.call(&author, "GET", "/events", Value::Null).await.1;
    let [line] = listed.as_array().unwrap().as_slice() else { panic!("{listed}") };
    assert_eq!((&line["info"], &line["Contribution"]["state"]), (&json!("Official"), &json!("overtaken")));
    // The draft is not mentioned to accounts that cannot see it.
    assert!(bench.view(&colleague).await.unwrap()["Contribution"].is_null());
    let listed = bench.call(&colleague, "GET", "/events", Value::Null).await.1;
    assert!(listed[0]["info"] == "Official" && listed[0]["Contribution"].is_null(), "{listed}");

    for (target, body) in [
        (format!("/events/edit/{DRAFT}"), json!({ "info": "Mine still" })),
        (format!("/events/publish/{DRAFT}"), Value::Null),
        (format!("/attributes/add/{DRAFT}"), attribute),
    ] {
        let (status, refused) = bench.call(&author, "POST", &target, body).await;
        assert!(
            status == StatusCode::FORBIDDEN && refused["message"].as_str().unwrap().contains("another UUID"),
            "{refused}"
        );
    }
    let offer = json!([{ "Event": { "uuid": DRAFT, "timestamp": "99999999999" } }]);
    assert_eq!(bench.done(&author, "/events/filterEventIdsForPush", offer).await, json!([]));
    // A tag becomes a local tag on the published event.
    let tag = json!({ "uuid": DRAFT, "tag": "case:7" });
    assert!(
        bench.done(&author, "/tags/attachTagToObject", tag).await["message"].as_str().unwrap().starts_with("Local")
    );
    bench.done(&author, &format!("/events/delete/{DRAFT}"), Value::Null).await;
    let seen = bench.view(&author).await.unwrap();
    assert_eq!((&seen["info"], &seen["Contribution"]), (&json!("Official"), &Value::Null));
}

/// Whoever knows a UUID from elsewhere must not find out that this hub has the event.
#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_event_keeps_nobody_from_its_uuid() {
    let bench = Bench::open().await;
    bench.publish(event(SECRET, SECRET_TITLE, "tlp:red")).await;
    let contributor = bench.stranger(&["contributes", "need to know"]);
    let publisher = bench.account(AccountKind::Organisation, &["publishes"]);
    let told = async |key: &str, uuid: &str, is_published: bool| {
        let mut event = event(uuid, "Mine", "tlp:green");
        event["published"] = json!(is_published);
        let (added, text) = bench.ask(key, "POST", "/events/add", &event).await;
        let seen = bench.ask(key, "GET", &format!("/events/view/{uuid}"), &Value::Null).await.1;
        let listed = bench.ask(key, "GET", "/events", &Value::Null).await.1;
        let deleted = bench.ask(key, "POST", &format!("/events/delete/{uuid}"), &Value::Null).await.1;
        let id = cresset_interop::misp::served::number_of(&uuid_of(uuid)).to_string();
        let told =
            [text, seen, listed, deleted].map(|text| without_moments(&text.replace(uuid, "UUID").replace(&id, "ID")));
        (added.status, told)
    };
    for (key, is_published) in [(&contributor, false), (&contributor, true), (&publisher, false)] {
        let (status, hidden) = told(key, SECRET, is_published).await;
        assert_eq!((status, &hidden), (StatusCode::OK, &told(key, UNKNOWN, is_published).await.1));
    }
    // The event cannot be published. The author learns only that an operator decides; the operator sees why.
    let added = bench.done(&publisher, "/events/add", event(SECRET, "Mine", "tlp:green")).await;
    assert_eq!(
        (&added["Event"]["info"], &added["Event"]["Contribution"]["state"]),
        (&json!("Mine"), &json!("submitted"))
    );
    let waiting = bench.alone.node.control.submissions.list_contributions(&bench.accounts).unwrap().contributions;
    assert!(waiting.len() == 1 && waiting[0].taken, "{waiting:?}");
}

/// A response with its timestamps removed.
fn without_moments(text: &str) -> String {
    fn clear(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.remove("since");
                fields.values_mut().for_each(clear);
            }
            Value::Array(members) => members.iter_mut().for_each(clear),
            _ => {}
        }
    }
    let mut answer = serde_json::from_str(text).unwrap();
    clear(&mut answer);
    answer.to_string()
}

/// Otherwise a server could find a hidden event's timestamp by binary search.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_caller_does_not_see_is_wanted_whatever_its_time() {
    let bench = Bench::open().await;
    let writer = bench.account(AccountKind::Person, &["publishes", "need to know", "cleared"]);
    let colleague = bench.account(AccountKind::Organisation, &["contributes"]);
    let mut event = event(DRAFT, "Between two", "tlp:red");
    event["published"] = json!(false);
    bench.done(&writer, "/events/add", event).await;
    for time in ["1", "99999999999"] {
        let offer = json!([{ "Event": { "uuid": DRAFT, "timestamp": time } }]);
        assert_eq!(bench.done(&colleague, "/events/filterEventIdsForPush", offer).await, json!([DRAFT]));
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn nobody_changes_what_is_not_theirs_nor_hears_that_it_is_there() {
        let bench = Bench::open().await;
        let writer = bench.account(AccountKind::Person, &["publishes", "need to know", "cleared"]);
        let reader = bench.account(AccountKind::Person, &["need to know"]);
        let stranger = bench.stranger(&["contributes", "need to know"]);
        bench.done(&writer, "/events/add", draft()).await;
        // An operator published this event: no account owns it, and the other organisation cannot see it.
        bench.publish(event(SECRET, SECRET_TITLE, "tlp:amber+strict")).await;
        for hidden in [DRAFT, SECRET] {
            for ((target, body), (nowhere, nothing)) in
                changes(hidden, &uuid(1)).into_iter().zip(changes(UNKNOWN, UNKNOWN))
            {
                let (status, refused) = bench.call(&stranger, "POST", &target, body.clone()).await;
                let expected = bench.call(&stranger, "POST", &nowhere, nothing).await;
                assert_eq!((status, &refused["message"]), (expected.0, &expected.1["message"]), "{target}");
                assert_eq!(status, StatusCode::NOT_FOUND, "{target}: {refused}");
                if hidden == DRAFT {
                    let (status, refused) = bench.call(&reader, "POST", &target, body).await;
                    assert_eq!(status, StatusCode::FORBIDDEN, "{target}: {refused}");
                }
            }
        }
        let offers = json!([DRAFT, SECRET, UNKNOWN].map(|uuid| json!({ "Event": { "uuid": uuid, "timestamp": "1" } })));
        assert_eq!(
            bench.done(&stranger, "/events/filterEventIdsForPush", offers).await,
            json!([DRAFT, SECRET, UNKNOWN])
        );
        // Editing a visible event fails explicitly, because only its owner may change it.
        bench.publish(layered()).await;
        let (status, refused) =
            bench.call(&stranger, "POST", &format!("/events/edit/{LAYERED}"), json!({ "info": "mine" })).await;
        assert_eq!(status, StatusCode::FORBIDDEN, "{refused}");
        assert!(refused["message"].as_str().unwrap().contains("submitted this event"), "{refused}");
        assert_eq!(values(&bench.view(&writer).await.unwrap()).len(), 4);
    }
}
