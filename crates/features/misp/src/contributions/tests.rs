//! Drafts in parts, through the real routes. Saving a draft whole gives it new chunks, so unchanged chunks prove a patch.

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::access::SearchTerm;
use cresset_hub::subject::{RemainderAction, SubjectEraseRequest, SubjectFindRequest};
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;
use serde_json::{Value, json};

use crate::MispGateway;
use crate::contributions::{ContributionEntry, ContributionQueue, Contributions, DraftLayout};

const EVENT: &str = "6a1c2d8e-0d3c-4a3d-9f5e-000000000001";
const SIZE: usize = 300;

fn uuid(number: usize) -> String {
    format!("5f1c2d8e-0d3c-4a3d-9f5e-{number:012}")
}

fn value(number: usize) -> String {
    format!("host{number}.example.org")
}

/// The comment makes [`SIZE`] attributes fill a chunk.
fn attribute(number: usize) -> Value {
    json!({ "uuid": uuid(number), "type": "domain", "value": value(number), "comment": "x".repeat(120) })
}

fn red(number: usize) -> Value {
    json!({ "type": "domain", "value": value(number), "Tag": [{ "name": "tlp:red" }] })
}

struct Hub {
    hub: TestGateway,
    misp: Arc<MispGateway>,
    contributions: Arc<Contributions>,
    author: String,
    colleague: String,
}

impl Hub {
    async fn with_event(published: bool) -> Self {
        let mut hub = TestGateway::start().await;
        let GatewayContext { hub: info, publisher, storage, .. } = hub.context.clone();
        let contributions = Arc::new(Contributions::new(info, publisher, storage.contribution_queue()));
        let misp = MispGateway::open(&hub.context, contributions.clone(), hub.directory(), None, Vec::new());
        let misp = Arc::new(misp.unwrap());
        hub.mount(misp.clone());
        let [author, colleague] = [(); 2].map(|()| hub.account(AccountKind::Person, &[TestPermission::Publishes]));
        let hub = Self { hub, misp, contributions, author, colleague };
        let event = json!({
            "uuid": EVENT, "info": "Large", "published": published, "distribution": "3", "Tag": [{ "name": "tlp:green" }],
            "Attribute": Vec::from_iter((0..SIZE).map(attribute)),
        });
        hub.post(&hub.author, "/events/add", event).await;
        hub
    }

    async fn post(&self, key: &str, target: &str, body: Value) -> Value {
        let response = self.hub.post(key, target, "application/json", body.to_string()).await;
        assert_eq!(response.status, StatusCode::OK, "{target}: {}", response.text());
        response.json()
    }

    async fn change(&self, route: &str, body: Value) -> Value {
        self.post(&self.author, &format!("/{route}/{EVENT}"), body).await
    }

    /// How many attributes with this value the colleague finds.
    async fn found(&self, number: usize) -> usize {
        let found = self.post(&self.colleague, "/attributes/restSearch", json!({ "value": value(number) })).await;
        found["response"]["Attribute"].as_array().unwrap().len()
    }

    async fn assert_values(&self, count: usize) {
        let event = self.hub.get(&self.colleague, &format!("/events/view/{EVENT}")).await.json();
        let values = event["Event"]["Attribute"].as_array().unwrap().iter().map(|it| it["value"].as_str().unwrap());
        assert_eq!(Vec::from_iter(values), Vec::from_iter((0..count).map(value)));
    }

    fn entry(&self) -> ContributionEntry {
        self.contributions
            .queue
            .list_entries_for_event(&ObjectUuid::parse_hyphenated(EVENT).unwrap())
            .unwrap()
            .remove(0)
    }

    fn layout(&self) -> DraftLayout {
        self.entry().contribution.layout.unwrap()
    }

    fn rows(&self) -> usize {
        self.hub.context.storage.contribution_queue().load_entries().unwrap().len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn additions_keep_the_stored_chunks_and_searches_read_only_their_matches() {
    let hub = Hub::with_event(false).await;
    let first = hub.layout().chunks[0];
    let added = hub.change("attributes/add", attribute(SIZE)).await;
    assert_eq!(added["Attribute"]["category"], "Network activity");
    hub.change("attributes/add", (SIZE + 1..2 * SIZE).map(attribute).collect()).await;
    hub.contributions.queue.drop_cached_index();
    assert_eq!((hub.layout().chunks[0], hub.layout().chunks.len(), hub.rows()), (first, 2, 4));
    for number in [0, SIZE, 2 * SIZE - 1] {
        let part = hub
            .contributions
            .load_draft_subset_for_terms(&hub.entry(), &[SearchTerm::Exact(value(number))])
            .unwrap()
            .unwrap();
        assert_eq!(part.view.units().len(), 3, "the event, its tag and one attribute");
        assert_eq!(hub.found(number).await, 1);
    }
    assert!(!hub.contributions.may_match(&hub.entry(), &[vec![SearchTerm::Exact(value(9_999))]]).unwrap());
    // A known UUID adds nothing.
    hub.change("attributes/add", attribute(7)).await;
    hub.assert_values(2 * SIZE).await;
    hub.change("events/delete", json!({})).await;
    assert_eq!(hub.rows(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn restrictions_reach_elements_in_other_chunks_and_later_additions() {
    let hub = Hub::with_event(false).await;
    hub.change("attributes/add", red(3)).await;
    assert_eq!((hub.found(3).await, hub.found(4).await), (0, 1));
    hub.change("attributes/add", json!({ "type": "hostname", "value": value(3) })).await;
    assert_eq!(hub.found(3).await, 0);

    let reference = json!({ "relationship_type": "targets", "referenced_uuid": uuid(SIZE) });
    hub.change("objects/add", json!({ "name": "file", "ObjectReference": [reference] })).await;
    let before = hub.layout();
    hub.post(&hub.colleague, &format!("/attributes/add/{EVENT}"), attribute(SIZE + 1)).await;
    assert_eq!(hub.layout(), before);
    assert_eq!(hub.found(3).await, 0, "adding does not make the colleague an author");
    hub.change("attributes/add", attribute(SIZE)).await;
    assert_ne!(hub.layout(), before, "the target is a victim");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_of_a_published_event_stores_only_its_additions() {
    let hub = Hub::with_event(true).await;
    hub.change("attributes/add", attribute(SIZE)).await;
    let object = json!({ "name": "domain-ip", "Attribute": [{ "type": "domain", "object_relation": "domain", "value": "Object.example.org" }] });
    let unique = format!("/objects/add/{EVENT}/breakOnDuplicate:1");
    hub.post(&hub.author, &unique, object.clone()).await;
    let again = hub.hub.post(&hub.author, &unique, "application/json", object.to_string()).await;
    assert_eq!(again.status, StatusCode::FORBIDDEN);
    assert!(hub.layout().base.is_some() && hub.entry().contribution.bytes < 1_000);
    assert!(
        hub.contributions.load_draft_subset_for_terms(&hub.entry(), &[SearchTerm::Exact(value(5))]).unwrap().is_some()
    );
    assert_eq!((hub.found(5).await, hub.found(SIZE).await), (1, 1));
    hub.change("events/publish", json!({})).await;
    hub.assert_values(SIZE + 1).await;

    // A draft without a value still hides the published version that has it.
    hub.post(&hub.author, &format!("/attributes/edit/{}", uuid(5)), json!({ "value": "other.example.org" })).await;
    assert_eq!(hub.found(5).await, 0);

    hub.change("attributes/add", red(9_999)).await;
    hub.change("events/publish", json!({})).await;
    assert_eq!(hub.rows(), 1);
    hub.change("attributes/add", attribute(9_999)).await;
    assert_eq!((hub.layout().base, hub.found(9_999).await), (None, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_destroys_the_chunks_and_index_that_had_the_value() {
    let hub = Hub::with_event(false).await;
    let parts = hub.entry().contribution.chunk_and_index_numbers();
    let subjects = hub.hub.context.subjects.with_gateways(vec![hub.misp.clone()]);
    let rest = RemainderAction::Republish;
    let find = SubjectFindRequest { value: value(3), rest: rest.clone(), from: None };
    let items = block_in_place(|| subjects.search_for_value(&find)).unwrap().items.into_iter().collect();
    let erase =
        SubjectEraseRequest { value: value(3), rest, reason: "request".into(), objects: Default::default(), items };
    block_in_place(|| subjects.erase_or_correct_value(&erase, 1_001)).unwrap();
    let stored = hub.hub.context.storage.contribution_queue();
    assert!(parts.len() == 2 && parts.iter().all(|part| stored.read_document(*part).unwrap().is_none()));
    assert_eq!((hub.found(3).await, hub.found(4).await), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_that_is_stored_whole_is_searched_and_its_next_edit_divides_it() {
    let hub = Hub::with_event(false).await;
    let document = hub.contributions.load_document(&hub.entry()).unwrap().unwrap();
    hub.contributions.save(hub.entry().contribution, document, None).unwrap();
    assert_eq!((hub.rows(), hub.found(3).await), (1, 1));
    hub.change("attributes/add", attribute(SIZE)).await;
    hub.assert_values(SIZE + 1).await;
    assert_eq!(hub.rows(), 3);

    // A crash can leave parts without an entry.
    let entry = hub.entry();
    let stored = hub.hub.context.storage.contribution_queue();
    stored.remove(&[entry.number]).unwrap();
    assert!(ContributionQueue::new(stored).list_entries_for_event(&entry.contribution.event).unwrap().is_empty());
    assert_eq!(hub.rows(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_with_an_unreadable_part_stays_until_it_is_deleted() {
    let hub = Hub::with_event(false).await;
    let entry = hub.entry();
    hub.hub
        .context
        .storage
        .contribution_queue()
        .remove(&[entry.contribution.chunk_and_index_numbers().pop_first().unwrap()])
        .unwrap();
    for route in ["edit", "publish"] {
        let refused = hub.hub.post(&hub.author, &format!("/events/{route}/{EVENT}"), "application/json", "{}").await;
        assert!(refused.text().contains("cannot be read"), "{}", refused.text());
    }
    assert_eq!(hub.entry(), entry);
    hub.change("events/delete", json!({})).await;
    assert_eq!(hub.rows(), 0);
}
