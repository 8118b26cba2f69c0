mod downloads;
mod judging;

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::header::{AUTHORIZATION, ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, Request, StatusCode};
use axum::routing::get;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::connector::{Connector, StepTrigger};
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_gateway::outbound::fixture::TestServer;
use cresset_gateway::{GatewayContext, HubFeature};
use cresset_hub::access::DefaultPap;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::intake::EDITION_RENEWAL_S;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishedObject;
use cresset_hub::startup::fixture::replicate_since;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_protocol::ids::{LeafIndex, ObjectUuid};
use cresset_tasks::block_in_place;
use parking_lot::Mutex;
use serde_json::json;
use tower::ServiceExt;

use super::ListConnector;
use crate::{BlockLists, FeedsGateway, GrowthAction};

struct Bench {
    hub: TestGateway,
    lists: Arc<BlockLists>,
    key: String,
}

fn values(numbers: Range<usize>) -> BTreeSet<String> {
    numbers.map(|number| format!("host-{number}.example")).collect()
}

fn list(numbers: Range<usize>) -> String {
    values(numbers).into_iter().map(|value| value + "\n").collect()
}

fn query() -> PublishQuery {
    let green = Some("green".to_owned());
    PublishQuery { feed: Some("c2".to_owned()), label: green.clone(), pap: green, ..PublishQuery::default() }
}

fn uuid_of(object: &PublishedObject) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&object.uuid).unwrap()
}

impl Bench {
    async fn start() -> Self {
        let mut hub = TestGateway::start().await;
        let feeds = Arc::new(FeedsGateway::new_with_scan_batch_size(&hub.context, 2));
        hub.mount(feeds.clone());
        let key = hub.account(AccountKind::Organisation, &[]);
        Self { hub, lists: feeds.block_lists.clone(), key }
    }

    async fn send(&self, text: String, query: PublishQuery) -> Result<PublishedObject, ServiceError> {
        self.hub.hub.pass(2);
        let mut response = self.hub.context.publisher.publish_file(Some(1_001), text.into_bytes(), query).await?;
        block_in_place(|| self.lists.prune_changed_feeds(&HashSet::new()))?;
        Ok(response.objects.remove(0))
    }

    async fn publish(&self, numbers: Range<usize>) -> PublishedObject {
        self.send(list(numbers), query()).await.unwrap()
    }

    /// The blocked values that were reported within a day.
    async fn blocked(&self) -> BTreeSet<String> {
        let response = self.hub.get(&self.key, "/feeds/blocklist/text?last=1d&min_score=70").await;
        response.text().lines().map(str::to_owned).collect()
    }

    fn stored_editions(&self, feed: &ObjectUuid) -> usize {
        self.hub
            .hub
            .services
            .catalog
            .load_version_history(feed)
            .unwrap()
            .iter()
            .filter(|it| it.data_key.is_some())
            .count()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edition_replaces_the_last_and_an_unchanged_one_is_only_renewed() {
    let bench = Bench::start().await;
    bench.publish(0..10).await;
    let change = bench.publish(2..13).await.feed.unwrap();
    assert_eq!((change.added, change.dropped, change.kept), (3, 2, 8));
    assert_eq!(bench.blocked().await, values(2..13));
    let returned = bench.publish(0..10).await;
    let repeated = bench.publish(0..10).await;
    assert_eq!(repeated.version, returned.version);
    assert!(repeated.hubs.is_empty(), "an unchanged edition is not planned");
    assert!(repeated.feed.unwrap().unchanged);

    bench.hub.hub.pass(4 * EDITION_RENEWAL_S);
    assert!(bench.blocked().await.is_empty());
    assert!(bench.publish(0..10).await.version > returned.version);
    assert_eq!(bench.blocked().await, values(0..10));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_off_edition_or_a_lost_label_needs_confirmation() {
    let bench = Bench::start().await;
    bench.send(format!("# TLP:GREEN\n{}", list(0..10)), query()).await.unwrap();
    for (text, label, reason) in [
        (list(0..4), Some("green"), "drops 6 of 10"),
        (list(0..8) + "host-8.ex", Some("green"), "middle of a line"),
        (list(0..10), Some("clear"), "states no label"),
        (list(0..10), None, "states no label"),
    ] {
        let error = bench.send(text, PublishQuery { label: label.map(str::to_owned), ..query() }).await.unwrap_err();
        assert!(error.message.contains(reason), "{error}");
    }
    assert_eq!(bench.blocked().await, values(0..10));
    bench.send(list(0..4), PublishQuery { confirm_edition: true, ..query() }).await.unwrap();
    assert_eq!(bench.blocked().await, values(0..4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawn_feed_continues_only_once_it_is_allowed() {
    let bench = Bench::start().await;
    let uuid = uuid_of(&bench.publish(0..10).await);
    let order = LocalWithdrawalRequest { uuid, class: Class::Error, reason: "wrong".into(), by: "an operator".into() };
    block_in_place(|| bench.hub.context.withdrawals.withdraw(&order)).unwrap();
    assert!(bench.send(list(1..11), query()).await.unwrap_err().message.contains("was withdrawn"));
    assert!(bench.hub.context.publisher.suppressions().allow_object(&uuid).unwrap());
    bench.publish(0..10).await;
    assert_eq!(bench.blocked().await, values(0..10));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edition_is_on_hold_once_and_a_later_one_overtakes_it() {
    let bench = Bench::start().await;
    for _ in 0..2 {
        bench.send(list(0..10), PublishQuery { hold_s: Some(600), ..query() }).await.unwrap();
    }
    assert_eq!(bench.hub.context.publisher.review().list_unsent().unwrap().len(), 1);
    bench.publish(1..11).await;
    assert!(bench.hub.context.publisher.review().list_unsent().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn old_editions_are_destroyed_except_under_a_legal_hold() {
    let bench = Bench::start().await;
    let uuid = uuid_of(&bench.publish(0..10).await);
    let withdrawals = &bench.hub.context.withdrawals;
    block_in_place(|| withdrawals.place_hold(uuid, "a court order")).unwrap();
    for first in 1..6 {
        bench.publish(first..first + 10).await;
    }
    assert_eq!(bench.stored_editions(&uuid), 6);
    block_in_place(|| withdrawals.release_hold(&uuid)).unwrap();
    bench.publish(6..16).await;
    assert_eq!(bench.stored_editions(&uuid), 2);
    bench.publish(0..16).await;
    assert_eq!(bench.blocked().await, values(0..16), "the values of destroyed editions may return");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_hub_blocks_exactly_the_last_edition_and_stores_few() {
    let bench = Bench::start().await;
    let origin = &bench.hub.hub.services;
    let peer = bench.hub.hub.start_peer("LU", origin.catalog.formats.clone()).await;
    let context = GatewayContext::new(&peer, bench.hub.context.accounts.clone(), DefaultPap::default());
    let feeds = Arc::new(FeedsGateway::new_with_scan_batch_size(&context, 2));
    let lists = feeds.block_lists.clone();
    let features: [Arc<dyn HubFeature>; 1] = [feeds];
    let router = cresset_gateway::build_api_router(&context, None, &features);
    lists.apply_decision("AT", GrowthAction::Limit(Some(3))).unwrap();

    // Each step is an edition and what is then blocked. The churn is far beyond the limit, but only the last edition grows.
    let churn = (0..16).map(|edition| 2 * edition..2 * edition + 40).map(|numbers| (numbers.clone(), numbers));
    let mut next_leaf = 0;
    for (edition, blocked) in churn.chain([(30..80, 30..40)]) {
        let object = bench.publish(edition).await;
        block_in_place(|| replicate_since(origin, &peer, next_leaf));
        // The record of a destruction names the edition's leaf.
        let end = object.views[0].leaf.index.unwrap() + 1;
        let entries = origin.store.logs.entries(&origin.log.id, next_leaf..end).unwrap();
        peer.store.logs.commit_mirror(&origin.log.id, LeafIndex(next_leaf), &entries, None, &[]).unwrap();
        next_leaf = end;
        block_in_place(|| lists.prune_changed_feeds(&HashSet::new())).unwrap();

        let request = Request::get("/feeds/blocklist/text").header(AUTHORIZATION, &bench.key);
        let response = router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(to_bytes(response.into_body(), usize::MAX).await.unwrap(), list(blocked));
        let versions = peer.catalog.load_version_history(&uuid_of(&object)).unwrap();
        assert!(versions.iter().filter(|version| version.data_key.is_some()).count() < 8);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nearly_the_same_list_waits_unless_it_is_a_feed() {
    let bench = Bench::start().await;
    for (numbers, waits) in [(0..40, false), (0..40, false), (2..42, true), (30..70, false)] {
        let object = bench.send(list(numbers), PublishQuery { feed: None, pap: None, ..query() }).await.unwrap();
        assert_eq!(object.causes == ["same-list"], waits);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_organisation_has_its_own_names() {
    let bench = Bench::start().await;
    let target = "/feeds/lists/c2?label=green&pap=green";
    bench.publish(0..4).await;
    for (organisation, numbers, kept) in [("Grid", 4..8, 0), ("Bank", 8..12, 0), ("Bank", 8..11, 3)] {
        let key = bench.hub.account_of(organisation, AccountKind::Organisation, &[TestPermission::Publishes]);
        let receipt = bench.hub.post(&key, target, "text/plain", list(numbers)).await.json();
        assert_eq!((&receipt["state"], &receipt["kept"]), (&json!("published"), &json!(kept)), "{receipt}");
    }
    let contributor = bench.hub.account_of("Clinic", AccountKind::Constituent, &[TestPermission::Contributes]);
    assert_eq!(bench.hub.post(&contributor, target, "text/plain", list(8..20)).await.status, StatusCode::FORBIDDEN);
    assert_eq!(bench.blocked().await, values(0..11));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connector_downloads_only_changes_and_fails_on_broken_ones() {
    let bench = Bench::start().await;
    // The status, the body, and the number of downloads.
    let page = Arc::new(Mutex::new((StatusCode::OK, list(0..10), 0)));
    let served = page.clone();
    let handler = move |headers: HeaderMap| {
        let mut page = served.lock();
        let tag = format!("\"{}\"", page.1.len());
        let is_known = headers.get(IF_NONE_MATCH).is_some_and(|known| *known == tag);
        page.2 += usize::from(!is_known);
        let (status, body) =
            if is_known { (StatusCode::NOT_MODIFIED, String::new()) } else { (page.0, page.1.clone()) };
        std::future::ready((status, [(ETAG, tag)], body))
    };
    let server = TestServer::start(Router::new().route("/c2.txt", get(handler)));
    let config = json!({
        "name": "c2", "url": format!("{}/c2.txt", server.url()), "label": "green", "pap": "green",
        "ca": server.egress().ca, "networks": ["127.0.0.0/8"],
    });
    let mut connector = ListConnector::new(&bench.hub.context, serde_json::from_value(config).unwrap());
    for (seconds, downloads) in [(0, 1_usize), (3_600, 1), (4 * EDITION_RENEWAL_S, 2)] {
        bench.hub.hub.pass(seconds);
        connector.run_sync_step(StepTrigger::Schedule).await.unwrap();
        assert_eq!(page.lock().2, downloads);
        assert_eq!(bench.blocked().await, values(0..10));
    }
    for (status, body) in [
        (StatusCode::OK, String::new()),
        (StatusCode::OK, "<html><body>Please sign in</body></html>".to_owned()),
        (StatusCode::OK, list(0..3)),
        (StatusCode::PARTIAL_CONTENT, list(0..9)),
    ] {
        *page.lock() = (status, body, 0);
        // The second request must not pass as "not modified".
        for _ in 0..2 {
            connector.run_sync_step(StepTrigger::Schedule).await.unwrap_err();
        }
        assert_eq!(bench.blocked().await, values(0..10));
    }
    *page.lock() = (StatusCode::OK, list(1..12), 0);
    connector.run_sync_step(StepTrigger::Schedule).await.unwrap();
    assert_eq!(bench.blocked().await, values(1..12));
}
