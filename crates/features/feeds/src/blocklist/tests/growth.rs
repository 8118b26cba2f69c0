use std::ops::Range;
use std::sync::Arc;

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestGateway;
use cresset_hub::access::GrowthLimit;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::SECONDS_PER_DAY;

use super::{GREEN, TEXT, attribute, event_of, uuid, withdraw};
use crate::blocklist::loader::GROWTH_LIMIT_MIN;
use crate::{BlockLists, FeedsGateway, GrowthAction};

/// The limit that most tests set, so that their events are small.
const LIMIT: usize = 10;

struct Bench {
    hub: TestGateway,
    lists: Arc<BlockLists>,
    key: String,
}

impl Bench {
    fn of(mut hub: TestGateway, key: String) -> Self {
        let feeds = Arc::new(FeedsGateway::new_with_scan_batch_size(&hub.context, super::PASS_STEP));
        hub.mount(feeds.clone());
        Self { hub, lists: feeds.block_lists.clone(), key }
    }

    /// A hub whose list is in use, with the values 0 to 19 in event 1.
    async fn in_use() -> Self {
        let hub = TestGateway::start().await;
        let key = hub.account_of("Grid", AccountKind::Constituent, &[]);
        let bench = Self::of(hub, key);
        bench.order(GrowthAction::Limit(Some(LIMIT)));
        bench.publish(1, 1, 0..20, GREEN).await;
        assert_eq!(bench.counts().await, (20, 0), "the first fill is not limited");
        bench
    }

    async fn restart(self) -> Self {
        let Self { hub, lists, key } = self;
        drop(lists);
        Self::of(hub.restart().await, key)
    }

    async fn publish(&self, number: u8, version: u64, values: Range<usize>, tags: &[&str]) {
        self.hub.hub.pass(2);
        let attributes = Vec::from_iter(values.map(|n| attribute("domain", &format!("host-{n}.example"))));
        self.hub.publish(MISP_MEDIA_TYPE, event_of(number, version, &attributes, tags)).await;
    }

    fn order(&self, order: GrowthAction) -> usize {
        self.lists.apply_decision("AT", order).unwrap().1
    }

    fn check(&self) {
        let request = Arc::new(());
        self.lists.preload_and_accept_aged_versions(Arc::downgrade(&request)).unwrap();
    }

    /// Returns the numbers of listed and of waiting values.
    async fn counts(&self) -> (usize, usize) {
        let list = self.hub.get(&self.key, TEXT).await;
        (list.text().lines().count(), list.header("x-waiting-count").parse().unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sudden_growth_waits_until_it_is_accepted_and_is_then_streamed() {
    let bench = Bench::in_use().await;
    bench.order(GrowthAction::Limit(None));
    let many = GROWTH_LIMIT_MIN + 1;
    bench.publish(2, 1, 100..100 + many, GREEN).await;
    bench.publish(3, 1, 20..21, GREEN).await;
    assert_eq!(bench.counts().await, (21, many), "a small event passes the large one");
    let zone = bench.hub.get(&bench.key, "/feeds/blocklist/rpz").await.text();
    assert!(zone.contains(&format!("grew suddenly: {many}.\n")), "{zone}");
    bench.check();
    assert_eq!(bench.lists.waiting_sources()[0].waiting_objects[0].uuid, uuid(2).hyphenated());
    let held = &bench.lists.list_held_back(true).unwrap()[&uuid(2)];
    assert!((held.has_value)("host-100.example") && !held.is_rejected);

    assert_eq!(bench.order(GrowthAction::Accept), many);
    assert!(bench.lists.waiting_sources().is_empty());
    let text = bench.hub.get(&bench.key, TEXT).await.text();
    assert!(text.lines().count() == 21 + many && text.lines().is_sorted_by(|one, other| one < other));
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_and_decisions_outlast_time_and_restarts() {
    let bench = Bench::in_use().await;
    bench.publish(2, 1, 100..106, GREEN).await;
    bench.publish(3, 1, 200..206, GREEN).await;
    bench.hub.hub.pass(2 * SECONDS_PER_DAY);
    bench.check();
    assert_eq!(bench.counts().await, (26, 6));
    assert_eq!(bench.order(GrowthAction::Reject), 6);
    assert!(bench.lists.apply_decision("AT", GrowthAction::Reject).is_err());
    bench.publish(4, 1, 300..311, GREEN).await;

    let bench = bench.restart().await;
    assert_eq!(bench.counts().await, (26, 11));
    assert_eq!(bench.order(GrowthAction::Accept), 11);
    let bench = bench.restart().await;
    assert_eq!(bench.counts().await, (37, 0));
    assert_eq!(bench.order(GrowthAction::AcceptRejected), 6);
    assert_eq!(bench.counts().await, (43, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn known_values_and_ordinary_days_are_no_growth() {
    let bench = Bench::in_use().await;
    bench.publish(1, 3, 0..25, GREEN).await;
    assert_eq!(bench.counts().await, (25, 0), "a new version adds only its new values");
    bench.hub.hub.pass(2 * SECONDS_PER_DAY);
    bench.check();
    bench.publish(2, 1, 0..34, GREEN).await;
    assert_eq!(bench.counts().await, (34, 0), "so does a list that repeats another");
    bench.hub.hub.pass(2 * SECONDS_PER_DAY);
    bench.check();
    withdraw(&bench.hub, 1);
    assert_eq!(bench.counts().await, (34, 0), "what was accepted is not judged again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_judged_without_the_accepted_objects_and_its_withdrawal_restores_the_digest() {
    let bench = Bench::in_use().await;
    let check = || {
        bench.check();
        let view = bench.lists.own_view.lock();
        (Vec::from_iter(view.list_unsettled().map(|part| part.table.object.uuid)), view.digest)
    };
    let (unsettled, digest) = check();
    assert!(unsettled.is_empty());

    bench.publish(2, 1, 20..25, GREEN).await;
    let (unsettled, grown) = check();
    assert!(unsettled == [uuid(2)] && grown != digest);
    bench.order(GrowthAction::Accept);
    assert_eq!(check(), (Vec::new(), grown));
    withdraw(&bench.hub, 2);
    assert_eq!(check(), (Vec::new(), digest));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_accepted_values_of_an_object_stay_while_a_later_version_waits() {
    let bench = Bench::in_use().await;
    bench.publish(1, 3, 5..50, GREEN).await;
    assert_eq!(bench.counts().await, (15, 30));
    bench.order(GrowthAction::Reject);
    assert_eq!(bench.counts().await, (15, 0));
    bench.publish(1, 5, 5..51, GREEN).await;
    assert_eq!(bench.counts().await, (15, 31), "a rejected version is no base");
    bench.publish(1, 7, 5..22, GREEN).await;
    assert_eq!(bench.counts().await, (17, 0), "a corrected version passes");
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_growth_changes_nothing_for_those_who_cannot_see_it() {
    let bench = Bench::in_use().await;
    bench.publish(2, 1, 100..110, &["tlp:amber", "PAP:GREEN"]).await;
    bench.publish(3, 1, 200..230, &["tlp:amber", "PAP:GREEN"]).await;
    bench.publish(4, 1, 20..25, GREEN).await;
    assert_eq!(bench.counts().await, (25, 0));
    assert_eq!(bench.lists.refresh_and_report_status().unwrap().sources[0].waiting, 35);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_does_not_let_a_waiting_object_pass() {
    let bench = Bench::in_use().await;
    bench.publish(2, 1, 100..106, GREEN).await;
    bench.publish(3, 1, 200..207, GREEN).await;
    assert_eq!(bench.counts().await, (26, 7));
    bench.publish(2, 3, 100..106, &["tlp:green", "PAP:GREEN", "phishing"]).await;
    assert_eq!(bench.counts().await, (26, 7));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_changes_of_an_object_that_never_rests_do_not_add_up() {
    let bench = Bench::in_use().await;
    for edition in 1..10 {
        bench.hub.hub.pass(SECONDS_PER_DAY * 3 / 4);
        bench.publish(1, 1 + 2 * edition as u64, 2 * edition..2 * edition + 20, GREEN).await;
        bench.check();
        assert_eq!(bench.counts().await, (20, 0), "edition {edition}");
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn repeated_values_do_not_raise_the_limit() {
        let bench = Bench::in_use().await;
        bench.order(GrowthAction::Limit(None));
        for number in [2, 3] {
            bench.publish(number, 1, 0..GROWTH_LIMIT_MIN + 1, GREEN).await;
        }
        bench.order(GrowthAction::Accept);
        assert_eq!(bench.lists.refresh_and_report_status().unwrap().sources[0].limit, GROWTH_LIMIT_MIN);
    }
}
