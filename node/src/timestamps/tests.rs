use axum::Router;
use axum::body::Bytes;
use axum::routing::post;
use cresset_test_support::timestamps::{OpensslAuthority, RSA};
use parking_lot::Mutex;

use super::*;
use crate::startup::fixture::TestNode;

fn config(url: &str, networks: &str) -> TimestampConfig {
    toml::from_str(&format!("url = {url:?}\nevery = \"1s\"\nnetworks = [{networks}]")).unwrap()
}

/// The behaviour of the mock authority.
#[derive(Clone)]
enum Behaviour {
    Away,
    Repeats(Vec<u8>),
    Stamps,
}

async fn serve(openssl: OpensslAuthority, behaviour: Arc<Mutex<Behaviour>>) -> String {
    let answer = move |query: Bytes| {
        let answer = match &*behaviour.lock() {
            Behaviour::Away => Err(StatusCode::SERVICE_UNAVAILABLE),
            Behaviour::Repeats(response) => Ok(response.clone()),
            Behaviour::Stamps => Ok(openssl.respond(&query)),
        };
        std::future::ready(answer)
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/tsr", listener.local_addr().unwrap());
    cresset_tasks::spawn(axum::serve(listener, Router::new().route("/tsr", post(answer))).into_future());
    url
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.expect(what);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authority_that_is_away_shows_in_the_metrics_and_its_later_token_is_exported() {
    let directory = tempfile::tempdir().unwrap();
    let Some(openssl) = OpensslAuthority::create(&directory.path().join("tsa"), RSA) else { return };
    let behaviour = Arc::new(Mutex::new(Behaviour::Away));
    let url = serve(openssl.clone(), behaviour.clone()).await;
    assert!(matches!(config(&url, "").build_client(), Err(OutboundError::Blocked(_))));
    let authority = || config(&url, "\"127.0.0.1/32\"").build_client().unwrap();

    let hub = TestNode::start(|_| {}).await;
    let log = &hub.node.services.log;
    let control = &hub.node.control;
    let stored = || list_timestamp_paths(log.store(), &log.id, 0..=u64::MAX).unwrap();
    let metrics = || crate::monitoring::render(&control.status.collect_metrics()).unwrap();
    until("a checkpoint", || log.store().logs.head(&log.id).unwrap().is_some()).await;

    let other = Checkpoint {
        origin: log.origin.clone(),
        size: cresset_protocol::ids::TreeSize(1),
        root: cresset_protocol::ids::NodeHash([0; 32]),
    };
    *behaviour.lock() = Behaviour::Repeats(openssl.respond(&cresset_timestamp::encode_request(&other, 1).unwrap()));
    assert!(matches!(
        authority().timestamp_newest_checkpoint(log, log.store()).await,
        Err(StampError::Response(TimestampError::OtherData))
    ));

    *behaviour.lock() = Behaviour::Away;
    let timestamper =
        Arc::new(Timestamper::new(authority(), log.clone(), log.store().clone(), control.status.timestamps.clone()));
    let stop = CancellationToken::new();
    let task = cresset_tasks::spawn(timestamper.clone().run_background_work(stop.clone()));
    until("the target's error", || {
        timestamper.connector_statuses()[0].error.as_ref().is_some_and(|it| it.message.contains("503"))
    })
    .await;
    until("the failure", || metrics().contains("\ncresset_time_stamps_failing 1\n")).await;
    assert!(stored().is_empty() && metrics().contains("\ncresset_last_time_stamp_timestamp_seconds 0\n"));

    *behaviour.lock() = Behaviour::Stamps;
    until("a token", || !metrics().contains("\ncresset_last_time_stamp_timestamp_seconds 0\n")).await;
    until("the recovery", || timestamper.connector_statuses()[0].error.is_none()).await;
    stop.cancel();
    task.await.unwrap();
    assert!(metrics().contains("\ncresset_time_stamps_failing 0\n"));

    let bundle = directory.path().join("bundle");
    let request =
        cresset_control::export::types::ExportRequest { directory: bundle.display().to_string(), ..Default::default() };
    control.export.export_bundle(request).await.unwrap();
    let path = stored().remove(0);
    let (_, size) = cresset_timestamp::parse_response_path(&path).unwrap();
    let note = std::fs::read_to_string(bundle.join(format!("logs/{}/checkpoints/{:015}", log.id, size.0))).unwrap();
    let text: String = note.split_inclusive('\n').take(3).collect();
    assert!(openssl.is_valid_response(&std::fs::read(bundle.join(path)).unwrap(), text.as_bytes()));
}
