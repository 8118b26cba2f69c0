//! A poll that is interrupted continues without skipping anything.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use cresset_gateway::HubFeature;
use cresset_gateway::outbound::fixture::TestServer;
use tokio_util::sync::CancellationToken;

use super::polling::{page, poll, scripted, source, time};
use super::*;
use crate::client::SourceConfig;

fn throttled(seconds: &'static str) -> Response {
    (StatusCode::TOO_MANY_REQUESTS, [("retry-after", seconds)]).into_response()
}

/// Behaves like the server of ATT&CK: pages are in the order of insertion, `next` counts pages, and `added_after` and the date headers
/// go by `created`. The first of its six objects are the latest. It answers as many requests as `allowed` says.
fn by_created(allowed: Arc<AtomicUsize>) -> TestServer {
    let answer = move |Query(query): Query<HashMap<String, String>>| async move {
        if allowed.load(Ordering::SeqCst) == 0 {
            return throttled("600");
        }
        allowed.fetch_sub(1, Ordering::SeqCst);
        let is_later = |second: &u8| query.get("added_after").is_none_or(|after| time(*second) > *after);
        let seconds: Vec<u8> = (1..=6).rev().filter(is_later).collect();
        let number: usize = query.get("next").map_or(0, |next| next.parse().unwrap());
        let Some(chunk) = seconds.chunks(2).nth(number) else { return "{}".into_response() };
        let next = (seconds.len() > 2 * number + 2).then(|| (number + 1).to_string());
        let objects = green(chunk.iter().map(|second| usize::from(*second)));
        page(&objects, [chunk[chunk.len() - 1], chunk[0]], next.is_some(), next.as_deref())
    };
    TestServer::start(Router::new().route("/feed/objects/", axum::routing::get(answer)))
}

async fn served(bench: &Bench) -> Vec<String> {
    let mut served = bench.indicators(&bench.reader, "").await;
    served.sort();
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limit_skips_nothing_at_a_server_that_filters_by_created() {
    let bench = Bench::start().await;
    let allowed = Arc::<AtomicUsize>::default();
    let server = by_created(allowed.clone());
    let gateway = TaxiiGateway::new(&bench.hub.context, &[source(&server, "/feed")]);
    for is_last in [false, false, true] {
        allowed.store(1, Ordering::SeqCst);
        let state = gateway.pollers()[0].poll(false).await.unwrap().state;
        assert_eq!(state.error.is_some_and(|error| error.to_string().contains("429")), !is_last);
        assert_eq!((state.added, state.added_after), if is_last { (6, Some(time(6))) } else { (0, None) });
        bench.hub.hub.pass(3_600);
    }
    assert_eq!(served(&bench).await, ids(1..=6));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_next_survives_a_restart_and_an_expired_one_is_dropped() {
    for is_expired in [false, true] {
        let bench = Bench::start().await;
        let first = || page(&green([1]), [9, 9], true, Some("a"));
        let second = || page(&green([2]), [5, 5], true, Some("b"));
        let failure = || StatusCode::BAD_GATEWAY.into_response();
        let mut responses = vec![failure(), first(), second(), failure()];
        if is_expired {
            responses.extend([StatusCode::BAD_REQUEST.into_response(), first(), second()]);
        }
        responses.push(page(&green([3]), [1, 1], false, None));
        let (server, asked) = scripted(responses);
        let source = source(&server, "/feed");
        poll(&bench, &source, false).await;
        // After an hour of failures, an incomplete batch is stored.
        bench.hub.hub.pass(3_600);
        let state = poll(&bench, &source, false).await;
        assert!(state.added == 2 && state.added_after.is_none() && state.resume.is_some(), "{state:?}");

        let state = poll(&bench, &source, false).await;
        assert_eq!((state.error, state.added_after, state.resume.is_some()), (None, Some(time(9)), false));
        let expected: &[&str] = if is_expired { &["- b", "- -", "- a", "- b"] } else { &["- b"] };
        assert_eq!(asked.lock()[4..], *expected);
        assert_eq!(served(&bench).await, ids(1..=3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_token_is_repeated_only_after_a_refusal() {
    let bench = Bench::start().await;
    let first = || page(&green([1]), [1, 1], true, Some("session"));
    let (server, asked) = scripted(vec![
        first(),
        // The session may have moved past the page that got lost.
        StatusCode::GATEWAY_TIMEOUT.into_response(),
        first(),
        throttled("0"),
        page(&green([2]), [2, 2], false, None),
    ]);
    let gateway = TaxiiGateway::new(&bench.hub.context, &[source(&server, "/feed")]);
    assert!(gateway.pollers()[0].poll(false).await.unwrap().state.error.is_some());
    assert_eq!(gateway.pollers()[0].poll(false).await.unwrap().state.added, 2);
    assert_eq!(*asked.lock(), ["- -", "- session", "- -", "- session", "- session"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_next_the_last_time_of_a_page_is_asked_for_again() {
    let bench = Bench::start().await;
    let pages = [page(&green([1, 2]), [1, 2], true, None), page(&green([2, 3]), [2, 2], false, None)];
    let (server, asked) = scripted(pages.into());
    let state = poll(&bench, &source(&server, "/feed"), false).await;
    assert_eq!((state.added, state.added_after), (3, Some(time(2))));
    assert_eq!(*asked.lock(), ["- -", "2026-03-01T12:00:01.999999Z -"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_server_is_reported_and_nothing_is_lost() {
    let bench = Bench::start().await;
    let mut server = by_created(Arc::new(AtomicUsize::new(usize::MAX)));
    server.stop().await;
    let source = SourceConfig { every: 1, ..source(&server, "/feed") };
    let gateway = Arc::new(TaxiiGateway::new(&bench.hub.context, &[source]));
    let stop = CancellationToken::new();
    let running = cresset_tasks::spawn(gateway.clone().run_background_work(stop.clone()));
    let health = || gateway.connector_statuses().remove(0);
    let outage = async {
        while health().error.is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!((health().kind, health().last_success), ("taxii".to_owned(), None));
        server.resume();
        while health().error.is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), outage).await.unwrap();
    assert_eq!(served(&bench).await, ids(1..=6));
    stop.cancel();
    running.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_next_is_not_used() {
    let bench = Bench::start().await;
    let first = page(&green([1]), [1, 1], true, Some("1"));
    let (server, asked) = scripted(vec![first, throttled("600"), throttled("600"), throttled("600")]);
    let gateway = TaxiiGateway::new(&bench.hub.context, &[source(&server, "/feed")]);
    for hours in [0, 24, 2] {
        bench.hub.hub.pass(hours * 3_600);
        gateway.pollers()[0].poll(false).await.unwrap();
    }
    assert_eq!(*asked.lock(), ["- -", "- 1", "- 1", "- -"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_one_time_without_next_shows_in_the_health() {
    let bench = Bench::start().await;
    let (server, _) = scripted(vec![page(&green([1, 2]), [1, 1], true, None), page(&green([4]), [2, 2], false, None)]);
    let gateway = TaxiiGateway::new(&bench.hub.context, &[source(&server, "/feed")]);
    assert_eq!(gateway.pollers()[0].poll(false).await.unwrap().state.added, 3);
    assert!(gateway.connector_statuses().remove(0).error.unwrap().to_string().contains("may be missing"));
}
