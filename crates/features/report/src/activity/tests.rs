use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::access::Extractor;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use serde_json::{Value, json};

use super::counts::ParticipationMetrics;
use super::tally::Tally;
use super::*;

const WAIT: Duration = Duration::from_secs(600);

struct Bench {
    hub: TestGateway,
    activity: Arc<ActivityTracker>,
    viewer: Principal,
}

impl Bench {
    async fn start() -> Self {
        let hub = TestGateway::start().await;
        hub.account(AccountKind::Person, &[TestPermission::Cleared]);
        let viewer = hub.context.accounts.snapshot().all().next().unwrap().principal();
        Self { activity: Arc::new(ActivityTracker::new(&hub.context)), hub, viewer }
    }

    async fn publish(&self, number: u8, creator: &str, tags: &[&str], attributes: Vec<Value>) {
        let event = json!({ "Event": {
            "uuid": uuid(number).hyphenated(), "info": "An event", "distribution": "3", "Attribute": attributes,
            "timestamp": self.hub.context.hub.now().0.to_string(),
            "Orgc": { "name": creator, "uuid": uuid(creator.len() as u8 + 100).hyphenated() },
            "Tag": tags.iter().map(|name| json!({ "name": name })).collect::<Vec<_>>(),
        }});
        self.hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    }

    async fn counted(&self) -> Arc<ActivitySnapshot> {
        let counted = self.activity.await_detailed_snapshot(self.viewer.clone(), WAIT).await.unwrap().unwrap();
        assert_eq!(self.days().await, counted.count_by_day(None, u64::MAX, counted.at.0));
        counted
    }

    async fn days(&self) -> Vec<DailyCount> {
        self.activity.daily.update_and_await_snapshot(self.viewer.clone(), WAIT).await.unwrap().unwrap().days.clone()
    }

    async fn contributor(&self, name: &str) -> ParticipationMetrics {
        self.counted().await.participation.contributors[&(self.hub.context.hub.id(), name.to_owned())].clone()
    }
}

fn uuid(number: u8) -> ObjectUuid {
    ObjectUuid([1, 2, 3, 4, 0, 0, 0x40, 0, 0x80, 0, 0, 0, 0, 0, 0, number])
}

fn domain(name: &str) -> Value {
    json!({ "type": "domain", "value": format!("{name}.evil.example"), "to_ids": true })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_reported_first_once_and_passes_on_with_a_withdrawal() {
    let bench = Bench::start().await;
    let mut seen = domain("one");
    seen["first_seen"] =
        jiff::Timestamp::from_second(bench.hub.context.hub.now().0 as i64 - 600).unwrap().to_string().into();
    bench.publish(1, "Grid", &["tlp:green", "misp-galaxy:sector=\"Electric\""], vec![seen, domain("two")]).await;
    bench.hub.hub.pass(8 * SECONDS_PER_DAY);
    bench.publish(2, "Hospital", &["tlp:clear"], vec![domain("TWO"), domain("three")]).await;
    let extractors = [Extractor::new::<extract::ActivityExtract>()];
    cresset_tasks::block_in_place(|| bench.hub.context.access.store_missing_extracts(&extractors)).unwrap();

    let grid = bench.contributor("Grid").await;
    let hospital = bench.contributor("Hospital").await;
    assert_eq!((grid.values, grid.first_reported, grid.with_context), (2, 2, 1));
    assert_eq!((hospital.values, hospital.first_reported, hospital.with_context), (2, 1, 0));
    assert_eq!((grid.sectors["energy"], grid.to_release.unwrap().median), (1, 600));
    let counted = bench.counted().await;
    let hub = &counted.participation.hubs[&bench.hub.context.hub.id()];
    assert_eq!(
        (hub.objects, hub.values, hub.count_active_weeks(), hub.contributors, hub.suggested_tier()),
        (2, 3, 2, 2, 1)
    );
    let days = bench.days().await;
    assert_eq!(days[1].day - days[0].day, 8);

    let order =
        LocalWithdrawalRequest { uuid: uuid(1), class: Class::Error, reason: "wrong".into(), by: "test".into() };
    cresset_tasks::block_in_place(|| bench.hub.context.withdrawals.withdraw(&order)).unwrap();
    let grid = bench.contributor("Grid").await;
    assert_eq!((grid.objects, grid.withdrawn, bench.contributor("Hospital").await.first_reported), (0, 1, 2));
    let counted = bench.counted().await;
    assert_eq!(
        (bench.days().await.len(), counted.participation.hubs[&bench.hub.context.hub.id()].suggested_tier()),
        (1, 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn red_and_exercises_count_for_nothing_even_for_the_cleared() {
    let bench = Bench::start().await;
    bench.publish(1, "Secret", &["tlp:red"], vec![domain("one")]).await;
    bench.publish(2, "Drill", &["tlp:green", "exercise:generic=\"comcheck\""], vec![domain("one")]).await;
    bench.hub.hub.pass(60);
    let mut red = domain("two");
    red["Tag"] = json!([{ "name": "tlp:red" }]);
    bench.publish(3, "Grid", &["tlp:green"], vec![domain("one"), red]).await;

    let counted = bench.counted().await;
    assert_eq!(bench.days().await.iter().map(|day| (day.objects, day.indicators)).collect::<Vec<_>>(), [(1, 1)]);
    assert_eq!(counted.participation.contributors.len(), 1);
    let grid = bench.contributor("Grid").await;
    assert_eq!((grid.values, grid.first_reported), (1, 1));
    assert!(bench.hub.context.access.read_access_log(0, 10).unwrap().is_empty(), "no read of TLP:RED is logged");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_tally_keeps_the_values_that_several_hubs_report() {
    let bench = Bench::start().await;
    bench.publish(1, "Grid", &["tlp:green"], ["common", "one", "two"].map(domain).to_vec()).await;
    let peer = bench.hub.peer("LU").await;
    let event = json!({ "Event": {
        "uuid": uuid(2).hyphenated(), "info": "Another", "distribution": "3", "Tag": [{ "name": "tlp:green" }],
        "timestamp": peer.hub.now().0.to_string(), "Attribute": [domain("common"), domain("three")],
    }});
    peer.publisher.publish(None, event.to_string().into_bytes(), Default::default()).await.unwrap();
    let alive = Arc::new(());
    let mut tally = ActivityTally::default();
    let reader = peer.access.reader(bench.viewer.clone(), OUTPUT, Arc::downgrade(&alive));
    let counted = cresset_tasks::block_in_place(|| {
        tally.update(&reader, &peer).unwrap();
        tally.drop_oldest_terms(2);
        bench.hub.hub.pass(SECONDS_PER_DAY);
        tally.update(&reader.with_current_policy(), &peer).unwrap().unwrap()
    });
    let facts = Vec::from_iter(counted.live.iter().map(|entry| &entry.stats));
    let keys: Vec<Vec<_>> = facts.iter().map(|stats| stats.visible_keys(None, 0).collect()).collect();
    assert!(keys[0].len() == 1 && keys[0] == keys[1] && facts.iter().all(|stats| stats.lacks_terms), "{keys:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_from_extracts_equal_counts_from_objects_under_each_policy() {
    let mut bench = Bench::start().await;
    bench.hub.publish_mixed_markings().await;
    let mut rounds = Vec::new();
    for _ in 0..2 {
        bench.activity = Arc::new(ActivityTracker::new(&bench.hub.context));
        let mut results = Vec::new();
        for policy in TestGateway::READ_POLICIES.into_iter().rev() {
            bench.hub.adopt_policy(policy);
            let counted = bench.counted().await;
            let facts = Vec::from_iter(counted.live.iter().map(|it| (it.stats.terms.clone(), it.stats.went_to_all)));
            let participation = &counted.participation;
            results.push((bench.days().await, facts, participation.hubs.clone(), participation.contributors.clone()));
        }
        rounds.push(results);
        let extractors = [Extractor::new::<extract::ActivityExtract>()];
        cresset_tasks::block_in_place(|| bench.hub.context.access.store_missing_extracts(&extractors)).unwrap();
    }
    assert_eq!(rounds[0], rounds[1]);
    assert_eq!((rounds[0][0].1.len(), rounds[0][1].1.len()), (6, 7));
}
