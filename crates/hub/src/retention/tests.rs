//! Tests the retention task in a test hub with a manual clock.

use cresset_protocol::ids::SECONDS_PER_DAY;
use serde_json::{Value, json};

use super::*;
use crate::catalog::CurrentVersion;
use crate::config::RetentionPeriod;
use crate::publish::request::PublishQuery;
use crate::publish::versions::history::PublishedVersion;
use crate::publish::waiting;
use crate::startup::fixture::TestHub;
use crate::tables::Table;
use crate::text::format_utc_time;

fn uuid(number: u8) -> ObjectUuid {
    ObjectUuid([number; 16])
}

fn event(number: u8, version: u64, tag: &str) -> Value {
    let attribute = |at: u8| json!({ "uuid": uuid(100 + at).hyphenated(), "type": "domain", "value": format!("host{at}.example.org") });
    json!({
        "uuid": uuid(number).hyphenated(), "info": "x", "timestamp": version.to_string(),
        "Tag": [{ "name": "tlp:green" }, { "name": tag }], "Attribute": [attribute(0), attribute(1)],
    })
}

async fn publish(hub: &TestHub, event: &Value, query: PublishQuery) -> Result<(), ServiceError> {
    hub.services.publisher.publish(None, json!({ "Event": event }).to_string().into_bytes(), query).await.map(drop)
}

fn records(hub: &TestHub, number: u8) -> Vec<ObjectRecord> {
    hub.services.log.store.catalog.object_records(&uuid(number)).unwrap()
}

fn is_destroyed(hub: &TestHub, number: u8) -> bool {
    records(hub, number).iter().all(|record| record.data_key.is_none())
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.expect("it does not happen");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publisher_sets_the_time_by_option_tag_or_class() {
    let hub = TestHub::start(|config| {
        config.publish.retention = [("short".to_owned(), RetentionPeriod(SECONDS_PER_DAY))].into()
    })
    .await;
    let now = hub.services.log.now().0;
    let with_class = |class: &str| PublishQuery { retention: Some(class.to_owned()), ..PublishQuery::default() };
    let with_time = |time: String| PublishQuery { destroy_by: Some(time), ..PublishQuery::default() };
    publish(&hub, &event(1, 10, "x"), with_time(format_utc_time(now + 500))).await.unwrap();
    publish(&hub, &event(2, 10, "x"), with_class("3d")).await.unwrap();
    publish(&hub, &event(3, 10, "Cresset:Retention=\"Short\""), with_class("3d")).await.unwrap();
    publish(&hub, &event(4, 10, "x"), PublishQuery { hold_s: Some(60), ..with_class("short") }).await.unwrap();

    // Neither the hold window nor a second release starts the period again.
    hub.pass(60);
    cresset_tasks::block_in_place(|| waiting::release_due(&hub.services.publisher)).unwrap();
    publish(&hub, &event(2, 10, "x"), PublishQuery { to: Some("LU".into()), ..with_class("3d") }).await.unwrap();
    for (number, seconds) in [(1, 500), (2, 3 * SECONDS_PER_DAY), (3, SECONDS_PER_DAY), (4, SECONDS_PER_DAY)] {
        let times: BTreeSet<_> = records(&hub, number).iter().map(|record| record.retain_until).collect();
        assert_eq!(times, [Some(UnixSeconds(now + seconds))].into(), "{number}");
    }

    let mut on_attribute = event(5, 10, "x");
    on_attribute["Attribute"][0]["Tag"] = json!([{ "name": "cresset:retention=\"short\"" }]);
    for (event, query, words) in [
        (event(5, 10, "cresset:retention=\"long\""), PublishQuery::default(), "use short, or a period"),
        (event(5, 10, "x"), with_class("6m"), "unknown retention class"),
        (event(5, 10, "x"), with_time("2001-01-01".into()), "has passed"),
        (event(5, 10, "x"), with_time("soon".into()), "invalid destroy-by"),
        (on_attribute, PublishQuery::default(), "whole object"),
    ] {
        let error = publish(&hub, &event, query).await.unwrap_err();
        assert!(error.message.contains(words) && records(&hub, 5).is_empty(), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_expires_is_destroyed_also_after_a_restart_and_the_rest_stays() {
    let hub = TestHub::start(|_| ()).await;
    let soon = format!("cresset:destroy-by=\"{}\"", format_utc_time(hub.services.log.now().0 + 100));
    let mut partly = event(3, 10, "x");
    partly["Attribute"][0]["Tag"] = json!([{ "name": soon }]);
    // The first event gets its date only in its second version.
    for event in [event(1, 10, "x"), event(1, 20, &soon), event(2, 10, "cresset:retention=\"1d\""), partly] {
        publish(&hub, &event, PublishQuery::default()).await.unwrap();
    }
    let scheduled = |hub: &TestHub| Table::ExpirySchedule.open(&hub.services.log.store).list_names("").unwrap().len();
    until(|| scheduled(&hub) == 3).await;
    assert!(!is_destroyed(&hub, 1));

    let hub = hub.restart().await;
    // Nothing is released in the first minutes after a start without peers.
    hub.pass(3_600);
    until(|| scheduled(&hub) == 1).await;
    assert!(is_destroyed(&hub, 1) && !is_destroyed(&hub, 2));
    assert!(matches!(hub.services.catalog.current_version(&uuid(1)).unwrap(), CurrentVersion::Withdrawn(_)));
    let kept: Vec<_> = records(&hub, 3).iter().map(|one| (one.object.version.0, one.data_key.is_some())).collect();
    assert_eq!(kept, [(10, false), (12, true)]);
    let rest = PublishedVersion::load_newest(&hub.services.publisher, &uuid(3)).unwrap().units;
    let rest = format!("{:?}", rest.iter().map(|unit| unit.into_owned()).collect::<Vec<_>>());
    assert!(rest.contains("host1") && !rest.contains("host0") && !rest.contains("destroy-by"), "{rest}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_legal_hold_delays_destruction_but_not_the_end_of_serving() {
    let hub = TestHub::start(|_| ()).await;
    publish(&hub, &event(1, 10, "cresset:retention=\"1h\""), PublishQuery::default()).await.unwrap();
    let withdrawals = &hub.services.withdrawals;
    cresset_tasks::block_in_place(|| withdrawals.place_hold(uuid(1), "a court order")).unwrap();
    hub.pass(3_600);
    let is_postponed = || {
        let due = Table::ExpirySchedule.open(&hub.services.log.store).list_names("").unwrap();
        due.len() == 1 && parse_schedule_key(&due[0]).unwrap().0 > hub.services.log.now()
    };
    until(is_postponed).await;
    assert!(hub.services.catalog.current_version(&uuid(1)).unwrap().live().is_none() && !is_destroyed(&hub, 1));
    cresset_tasks::block_in_place(|| withdrawals.release_hold(&uuid(1))).unwrap();
    hub.pass(RETRY_S);
    until(|| is_destroyed(&hub, 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_jump_destroys_nothing_until_it_has_lasted_a_day() {
    let hub = TestHub::start(|_| ()).await;
    publish(&hub, &event(1, 10, "cresset:retention=\"30d\""), PublishQuery::default()).await.unwrap();
    let retention = RetentionService::new(hub.services.publisher.clone(), hub.services.withdrawals.clone());

    hub.shift_wall_clock(40 * SECONDS_PER_DAY.cast_signed());
    while cresset_tasks::block_in_place(|| retention.schedule_and_destroy_due()).unwrap() {}
    assert!(!is_destroyed(&hub, 1));

    hub.pass(SECONDS_PER_DAY);
    until(|| is_destroyed(&hub, 1)).await;
}
