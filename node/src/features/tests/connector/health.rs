//! What a connector reports about itself, and what it does when single events fail.

use std::time::Duration;

use cresset_gateway::HubFeature;
use cresset_misp::connector::{SyncEntry, SyncOutcome, SyncState};
use tokio_util::sync::CancellationToken;

use super::*;

fn green(number: u8) -> String {
    event(number, "tlp:green").to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_fails_alone_shows_in_the_health_until_it_arrives() {
    let bench = Bench::open(MispSourceKind::Feed).await;
    bench.list(1, 1_790_000_000, DOWN);
    bench.list(2, 1_790_000_000, &green(2));
    assert_eq!(bench.exchange(SyncDirection::Pull).await[&uuid(2)], "published");
    let health = bench.connector.health();
    assert_eq!((health.kind.as_str(), health.backlog, health.failing_since), ("feed", 1, None));
    assert!(health.error.unwrap().message.starts_with("1 event could not be transferred"));

    bench.list(1, 1_790_000_000, &green(1));
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(1), "published".to_owned())].into());
    // Pushing to a feed is a usage error, and does not affect the feed's health.
    assert!(bench.connector.sync_with_retries(SyncDirection::Push).await.error.is_some());
    let health = bench.connector.health();
    assert_eq!((health.backlog, health.error), (0, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_reaches_a_feed_after_its_manifest_is_not_lost() {
    let bench = Bench::open(MispSourceKind::Feed).await;
    bench.content().list.push((uuid(1), 1_790_000_000, AT_HOME));
    bench.list(2, 1_790_000_000, "{\"Event\":");
    let expected = [(uuid(1), "gone".to_owned()), (uuid(2), "unreadable".to_owned())];
    assert_eq!(bench.exchange(SyncDirection::Pull).await, expected.into());
    (1..=2).for_each(|number| bench.list(number, 1_790_000_000, &green(number)));
    let expected = [1, 2].map(|number| (uuid(number), "published".to_owned()));
    assert_eq!(bench.exchange(SyncDirection::Pull).await, expected.into());
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_always_fail_hold_up_no_late_file() {
    let bench = Bench::open(MispSourceKind::Feed).await;
    bench.content().list.push((uuid(1), 1_790_000_000, AT_HOME));
    (2..=4).for_each(|number| bench.list(number, 1_790_000_000, DOWN));
    assert_eq!(bench.connector.sync_with_retries(SyncDirection::Pull).await.outcomes.get("gone"), Some(&1));
    bench.list(1, 1_790_000_000, &green(1));
    assert_eq!(bench.connector.sync_with_retries(SyncDirection::Pull).await.outcomes.get("published"), Some(&1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_line_of_a_manifest_fails_alone() {
    let bench = Bench::open(MispSourceKind::Feed).await;
    let manifest = json!({ uuid(1): { "timestamp": "1790000000" }, uuid(2): null, "generator": "a script" });
    let routes = Router::new()
        .route("/good/manifest.json", get(move || async move { Json(manifest) }))
        .route("/bad/manifest.json", get(|| async { Json(json!({ "error": "over quota" })) }));
    let server = TestServer::start(routes);
    let feed = |folder: &str| {
        let url = format!("{}/{folder}", server.url());
        bench.reopen(ConnectorConfig { url, egress: server.egress(), ..bench.config.clone() })
    };
    assert_eq!(feed("good").test_connection().await.version, "a feed of 1 events");
    assert!(feed("bad").test_connection().await.error.unwrap().contains("manifest.json"));
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_after_ends_a_run_at_once_and_loses_nothing() {
    let bench = Bench::open(MispSourceKind::Server).await;
    (1..=3).for_each(|number| bench.list(number, 1_790_000_000, BUSY));
    let run = bench.connector.sync_with_retries(SyncDirection::Pull).await;
    assert_eq!((run.retry_after, bench.content().viewed.len()), (Some(Duration::from_secs(120)), 1));
    // An empty push does not clear the failure.
    assert!(bench.exchange(SyncDirection::Push).await.is_empty());
    let health = bench.connector.health();
    assert!(
        health.backlog == 3 && health.error.as_ref().is_some_and(|error| error.message.contains("429")),
        "{health:?}"
    );

    (1..=3).for_each(|number| bench.list(number, 1_790_000_000, &green(number)));
    assert_eq!(
        bench.connector.sync_with_retries(SyncDirection::Pull).await.outcomes,
        [("published".to_owned(), 3)].into()
    );
    assert_eq!(bench.connector.health().error, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_cannot_be_pulled_hold_up_no_push() {
    let bench = Bench::open(MispSourceKind::Server).await;
    (2..=4).for_each(|number| bench.list(number, 1_790_000_000, DOWN));
    bench.publish(&event(1, "tlp:green")).await;
    let misp = open_features(&bench.alone, bench.folder.path(), bench.config.clone()).misp;
    let stop = CancellationToken::new();
    let running = cresset_tasks::spawn(misp.clone().run_background_work(stop.clone()));
    let pushed = async {
        while misp.connector_statuses()[0].failing_since.is_none() || bench.content().taken.is_empty() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(300), pushed).await.unwrap();
    stop.cancel();
    running.await.unwrap();
    assert_eq!(bench.content().taken[0]["Event"]["uuid"], uuid(1));
    assert!(misp.connector_statuses()[0].error.as_ref().unwrap().message.contains("500"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_without_room_shows_in_the_health_and_is_listed_again() {
    let bench = Bench::open(MispSourceKind::Server).await;
    // The last byte of a UUID chooses its shard of the state, which holds 2,000 events.
    let known: Vec<String> = (0..2_000).map(|number| format!("{number:08x}-0d3c-4a3d-9f5e-000000001001")).collect();
    let storage = open_features(&bench.alone, bench.folder.path(), bench.config.clone()).context.storage.clone();
    let entry = SyncEntry::new(1_790_000_000, SyncOutcome::Unchanged, "");
    let entries = known.iter().map(|event| (ObjectUuid::parse_hyphenated(event).unwrap(), entry.clone())).collect();
    SyncState::open(SyncState::open_connector_store(&storage, "national"), "national")
        .unwrap()
        .record_outcomes(entries)
        .unwrap();
    bench.content().list.extend(known.into_iter().map(|event| (event, 1_790_000_000, AT_HOME)));
    (1..=2).for_each(|number| bench.list(number, 1_790_000_000, &green(number)));
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(2), "published".to_owned())].into());

    // After a restart, only a new listing can tell that an event is missing.
    let restarted = bench.reopen(bench.config.clone());
    assert_eq!(restarted.sync_with_retries(SyncDirection::Pull).await.error, None);
    for health in [bench.connector.health(), restarted.health()] {
        assert_eq!((health.backlog, health.failing_since), (1, None));
        assert!(health.error.unwrap().message.starts_with("no room for 1 of the listed events"));
    }
    bench.content().list.retain(|(event, _, _)| *event != uuid(1));
    assert_eq!(restarted.sync_with_retries(SyncDirection::Pull).await.error, None);
    assert_eq!(restarted.health().error, None);
}
