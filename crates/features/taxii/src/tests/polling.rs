//! Tests the client against mock servers.

use std::collections::{HashMap, VecDeque};

use axum::Router;
use axum::extract::Query;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use cresset_gateway::outbound::fixture::TestServer;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use parking_lot::Mutex;

use super::endings::{attribute, publish_event};
use super::*;
use crate::ADDED_FIRST;
use crate::client::{PollState, SourceConfig};

pub(super) fn source(server: &TestServer, path: &str) -> SourceConfig {
    let egress = server.egress();
    SourceConfig {
        name: "partner".into(),
        url: format!("{}{path}/", server.url()),
        user: None,
        key_file: None,
        label: None,
        to: Vec::new(),
        groups: Vec::new(),
        retention: None,
        ca: egress.ca,
        certificate: egress.certificate,
        key: egress.key,
        networks: egress.allow_list,
        proxy: None,
        every: 0,
    }
}

/// Polls with a new gateway, as after a restart.
pub(super) async fn poll(bench: &Bench, source: &SourceConfig, from_start: bool) -> PollState {
    let gateway = TaxiiGateway::new(&bench.hub.context, std::slice::from_ref(source));
    gateway.pollers()[0].poll(from_start).await.unwrap().state
}

/// A server that returns the prepared responses in order, and records each request's `added_after` and `next`.
pub(super) fn scripted(responses: Vec<Response>) -> (TestServer, Arc<Mutex<Vec<String>>>) {
    let responses = Arc::new(Mutex::new(VecDeque::from(responses)));
    let asked = Arc::<Mutex<Vec<String>>>::default();
    let log = asked.clone();
    let answer = move |Query(query): Query<HashMap<String, String>>| async move {
        log.lock().push(["added_after", "next"].map(|name| query.get(name).map_or("-", String::as_str)).join(" "));
        responses.lock().pop_front().unwrap()
    };
    (TestServer::start(Router::new().route("/feed/objects/", axum::routing::get(answer))), asked)
}

pub(super) fn time(second: u8) -> String {
    format!("2026-03-01T12:00:{second:02}.000000Z")
}

pub(super) fn page(objects: &[Value], [first, last]: [u8; 2], more: bool, next: Option<&str>) -> Response {
    let mut headers = HeaderMap::new();
    headers.insert(ADDED_FIRST, time(first).parse().unwrap());
    headers.insert(ADDED_LAST, time(last).parse().unwrap());
    (headers, json!({ "more": more, "next": next, "objects": objects }).to_string()).into_response()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_polls_another_hub() {
    let (there, here) = tokio::join!(Bench::start(), Bench::start());
    let context = &there.hub.context;
    let server = TestServer::start(cresset_gateway::build_api_router(
        context,
        None,
        &[Arc::new(TaxiiGateway::new(context, &[]))],
    ));
    let key_file = here.hub.directory().join("partner.key");
    let source = SourceConfig { user: Some("hub".into()), key_file: Some(key_file.clone()), ..source(&server, ALL) };
    there.add(&[indicator(1, GREEN), indicator(2, AMBER)]).await;

    assert!(poll(&here, &source, false).await.error.unwrap().to_string().contains("partner.key"));
    std::fs::write(&key_file, "wrong\n").unwrap();
    assert!(poll(&here, &source, false).await.error.unwrap().to_string().contains("401"));
    std::fs::write(&key_file, format!("{}\n", there.reader)).unwrap();
    assert_eq!(poll(&here, &source, false).await.error, None);
    there.add(&green([3])).await;
    let state = poll(&here, &source, false).await;
    assert!(state.added_after >= Some(there.latest(&there.reader).await), "{state:?}");
    assert_eq!(poll(&here, &source, true).await.added, state.added);
    assert_eq!(here.indicators(&here.writer, "").await, ids([1, 3]));

    // An ending replaces the value, and a return brings it back.
    let request = Arc::new(());
    let account = here.hub.context.accounts.snapshot().all().next().unwrap().principal();
    let reader = here.hub.context.access.reader(account, crate::read::OUTPUT, Arc::downgrade(&request));
    for (version, number) in [(1, 4), (2, 5), (3, 4)] {
        publish_event(&there, version, &[attribute(number, true, "PAP:GREEN")]).await;
        let state = poll(&here, &source, false).await;
        assert_eq!((state.error, state.rejections), (None, Vec::new()));

        let latest = here.get(&here.reader, "objects/").await.to_string();
        assert_eq!(latest.contains("beacon4"), number == 4, "{latest}");

        let mut domains = 0;
        for handle in reader.scan_candidates(&Default::default()) {
            let Some(opened) = reader.open(&handle.unwrap()).unwrap() else { continue };
            domains +=
                opened.view().units().of_kind(UnitKind::Attribute).filter(|unit| unit.type_name == "domain").count();
        }
        assert_eq!(domains, 3, "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_poll_misses_nothing_even_if_objects_share_a_time() {
    let bench = Bench::start().await;
    let mut objects = green(0..6);
    objects.iter_mut().for_each(|object| drop(object.as_object_mut().unwrap().remove("object_marking_refs")));
    objects[4]["created"] = "yesterday".into();
    let (server, asked) = scripted(vec![
        StatusCode::SERVICE_UNAVAILABLE.into_response(),
        page(&objects[..2], [1, 2], true, Some("same")),
        page(&objects[2..3], [2, 2], true, Some("same")),
        (StatusCode::SERVICE_UNAVAILABLE, r#"{"title": "Maintenance"}"#).into_response(),
        page(&objects[1..4], [2, 2], true, None),
        page(&objects[4..], [3, 4], false, None),
    ]);
    let source = SourceConfig { label: Some(Tlp::Green), ..source(&server, "/feed") };
    poll(&bench, &source, false).await;
    bench.hub.hub.pass(3_600);
    let state = poll(&bench, &source, false).await;
    assert!(state.error.as_ref().unwrap().to_string().contains("Maintenance"), "{state:?}");
    let state = poll(&bench, &source, false).await;
    assert_eq!((state.error, state.added_after), (None, Some(time(4))));
    assert_eq!((state.added, state.known, state.rejected), (5, 2, 1));
    assert!(state.rejections[0].contains(&format!("{} may be missing", time(2))), "{:?}", state.rejections);
    assert!(state.rejections[1].starts_with(&id(4)), "{:?}", state.rejections);
    assert_eq!(*asked.lock(), ["- -", "- -", "- same", "- same", "- -", &format!("{} -", time(2))]);
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([0, 1, 2, 3, 5]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_ends_with_the_cause_if_the_server_misbehaves() {
    let bench = Bench::start().await;
    let again = || page(&green([1]), [1, 1], true, Some("same"));
    let (server, asked) =
        scripted(vec![again(), again(), "<html>".into_response(), r#"{"more": true}"#.into_response()]);
    let source = source(&server, "/feed");
    for cause in ["same page", "invalid envelope", "neither `next`"] {
        let state = poll(&bench, &source, false).await;
        assert!(state.error.as_ref().unwrap().to_string().contains(cause) && state.added_after.is_none(), "{state:?}");
    }
    let unlisted = SourceConfig { networks: Default::default(), ..source };
    assert!(poll(&bench, &unlisted, false).await.error.unwrap().to_string().contains("not on the public internet"));
    assert_eq!(asked.lock().len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_restricts_its_contents_on_an_earlier_page() {
    let bench = Bench::start().await;
    let pages = [page(&[1, 2].map(unmarked), [1, 1], true, Some("2")), page(&[red_report(1)], [2, 2], false, None)];
    let (server, _) = scripted(pages.into());
    let source = SourceConfig { label: Some(Tlp::Green), ..source(&server, "/feed") };
    assert_eq!(poll(&bench, &source, false).await.added, 3);
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_that_fails_on_a_later_page_publishes_nothing_that_this_may_restrict() {
    let bench = Bench::start().await;
    let first = || page(&[1, 2].map(unmarked), [1, 1], true, Some("2"));
    let failure = StatusCode::SERVICE_UNAVAILABLE.into_response();
    let (server, _) = scripted(vec![first(), failure, first(), page(&[red_report(1)], [2, 2], false, None)]);
    let source = SourceConfig { label: Some(Tlp::Green), ..source(&server, "/feed") };
    let state = poll(&bench, &source, false).await;
    assert!(state.added == 0 && state.added_after.is_none() && state.failing_since.is_some(), "{state:?}");
    let state = poll(&bench, &source, false).await;
    assert_eq!((state.added, state.failing_since), (3, None));
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_poll_restricts_an_earlier_one_and_uses_its_definitions() {
    let bench = Bench::start().await;
    let terms = "marking-definition--8e2e2d2b-17d4-4cbf-938f-000000000007";
    let definition = json!({
        "type": "marking-definition", "spec_version": "2.1", "id": terms, "created": day(1),
        "definition_type": "statement", "definition": { "statement": "Copyright Ferry Labs" },
    });
    let first = page(&[definition, unmarked(1), unmarked(2)], [1, 1], false, None);
    let (server, _) = scripted(vec![first, page(&[red_report(1), indicator(3, terms)], [2, 2], false, None)]);
    let source = SourceConfig { label: Some(Tlp::Green), ..source(&server, "/feed") };
    poll(&bench, &source, false).await;
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([1, 2]));
    let bench = bench.restart().await;
    poll(&bench, &source, false).await;
    let mut served = bench.indicators(&bench.reader, "").await;
    served.sort();
    assert_eq!(served, ids([2, 3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn next_may_be_a_number_and_an_empty_page_may_have_nulls() {
    let bench = Bench::start().await;
    let (server, asked) = scripted(vec![
        json!({ "more": true, "next": 1, "objects": green([1]) }).to_string().into_response(),
        json!({ "more": "true", "next": 2, "objects": null }).to_string().into_response(),
        json!({ "more": null, "next": null, "objects": green([2]) }).to_string().into_response(),
        StatusCode::NO_CONTENT.into_response(),
    ]);
    for _ in 0..2 {
        let state = poll(&bench, &source(&server, "/feed"), false).await;
        assert_eq!((state.error, state.added), (None, 2));
    }
    assert_eq!(*asked.lock(), ["- -", "- 1", "- 2", "- -"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_source_is_polled_with_a_client_certificate() {
    let bench = Bench::start().await;
    let objects = axum::routing::get(|| async { page(&green([1]), [1, 1], false, None) });
    let server = TestServer::start_closed(Router::new().route("/feed/objects/", objects));
    let source = source(&server, "/feed");
    let state = poll(&bench, &SourceConfig { certificate: None, key: None, ..source.clone() }, false).await;
    assert!(state.error.is_some() && state.added == 0, "{state:?}");
    let state = poll(&bench, &source, false).await;
    assert_eq!((state.error, state.added), (None, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_polled_revocation_serves_nothing_else_of_its_batch_again() {
    let bench = Bench::start().await;
    let mut revoked = version(7, 2, GREEN);
    revoked["revoked"] = true.into();
    let (server, _) = scripted(vec![page(&green(0..200), [1, 1], false, None), page(&[revoked], [2, 2], false, None)]);
    let source = source(&server, "/feed");
    assert_eq!(poll(&bench, &source, false).await.added, 200);
    let since = format!("added_after={}", bench.latest(&bench.reader).await);
    assert_eq!(poll(&bench, &source, false).await.added, 201);
    assert_eq!(bench.indicators(&bench.reader, &since).await, ids([7]));
    assert_eq!(bench.indicators(&bench.reader, "match[revoked]=false").await.len(), 199);
}
