//! What a list server sees of the connector, and what the operator sees of the server.

use std::time::Duration;

use axum::http::Uri;
use axum::http::header::{LAST_MODIFIED, LOCATION};
use cresset_interop::KnownFeeds;

use super::*;
use crate::ListSourceConfig;

const KEY: &str = "0123456789abcdef-key";

/// A server that answers `/final` with a list, and everything else as it is told.
struct ListServer {
    server: TestServer,
    /// The status, and the body or the target of a redirect.
    answer: Arc<Mutex<(StatusCode, String)>>,
    /// The target of each request, and whether it had `Authorization`.
    requests: Arc<Mutex<Vec<(String, bool)>>>,
}

impl ListServer {
    fn start() -> Self {
        let answer = Arc::new(Mutex::new((StatusCode::FORBIDDEN, String::new())));
        let requests = Arc::<Mutex<Vec<_>>>::default();
        let (served, seen) = (answer.clone(), requests.clone());
        let handler = move |uri: Uri, headers: HeaderMap| {
            seen.lock().push((uri.to_string(), headers.contains_key(AUTHORIZATION)));
            let (status, text) =
                if uri.path() == "/final" { (StatusCode::OK, list(0..4)) } else { served.lock().clone() };
            let location = if status.is_redirection() { text.clone() } else { String::new() };
            std::future::ready((status, [(LOCATION, location)], text))
        };
        Self { server: TestServer::start(Router::new().fallback(handler)), answer, requests }
    }

    /// A connector with a key, which also accepts the certificate of `mirror`.
    fn connect(&self, bench: &Bench, path: &str, every: &str, mirror: &Self) -> ListConnector {
        let certificates = [self, mirror].map(|it| it.server.egress().ca.unwrap());
        let ca = certificates[0].with_file_name("both.pem");
        let key_file = ca.with_file_name("key");
        std::fs::write(&ca, certificates.map(|file| std::fs::read(file).unwrap()).concat()).unwrap();
        std::fs::write(&key_file, KEY).unwrap();
        let config = json!({
            "name": "c2", "url": format!("{}{path}", self.server.url()), "label": "green", "pap": "green",
            "every": every, "key_file": key_file, "ca": ca, "networks": ["127.0.0.1"],
        });
        ListConnector::new(&bench.hub.context, serde_json::from_value(config).unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_are_followed_and_the_key_stays_with_its_server() {
    let bench = Bench::start().await;
    let source = ListServer::start();
    let mirror = ListServer::start();
    let elsewhere = mirror.server.url();
    for (path, has_header) in [("/list", true), ("/{key}/list?k={key}", false)] {
        for target in ["/final".to_owned(), format!("{elsewhere}/final?Signature=s3")] {
            *source.answer.lock() = (StatusCode::FOUND, target);
            source.connect(&bench, path, "1h", &mirror).run_sync_step(StepTrigger::Schedule).await.unwrap();
            assert_eq!(source.requests.lock().drain(..).next(), Some((path.replace("{key}", KEY), has_header)));
        }
    }
    assert_eq!(bench.blocked().await, values(0..4));

    // On loopback, but outside `networks`.
    let internal = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
    for (target, reason) in [
        (format!("{elsewhere}/{KEY}/list"), "would pass the key on"),
        (format!("{elsewhere}/{{key}}?Signature=s3"), "403"),
        (format!("http://{}/final?Signature=s3", mirror.server.address), "without HTTPS"),
        (format!("https://{}/final", internal.local_addr().unwrap()), "not on the public internet"),
        ("list".to_owned(), "more than 5 times"),
    ] {
        *source.answer.lock() = (StatusCode::FOUND, target);
        let mut connector = source.connect(&bench, "/{key}/list", "1h", &mirror);
        let failure = connector.run_sync_step(StepTrigger::Schedule).await.unwrap_err().to_string();
        assert!(failure.contains(reason) && !failure.contains(KEY) && !failure.contains("s3"), "{failure}");
    }
    assert!(mirror.requests.lock().iter().all(|(target, has_header)| !target.contains(KEY) && !has_header));
}

#[tokio::test(flavor = "multi_thread")]
async fn any_response_is_followed_by_a_pause() {
    let bench = Bench::start().await;
    let source = ListServer::start();
    for (status, every, pause_s) in
        [(StatusCode::FORBIDDEN, "1h", 300), (StatusCode::OK, "1h", 300), (StatusCode::TOO_MANY_REQUESTS, "2m", 120)]
    {
        *source.answer.lock() = (status, format!("wrong,{KEY}\na.example,b.example\n"));
        let mut connector = source.connect(&bench, "/{key}", every, &source);
        let failure = connector.run_sync_step(StepTrigger::Schedule).await.unwrap_err();
        assert!(!failure.to_string().contains(KEY), "{failure}");
        let pause = Duration::from_secs(pause_s);
        assert!((pause / 2..=pause).contains(&connector.handle.time_until_next_step()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_reports_a_feed_that_lists_nothing() {
    let bench = Bench::start().await;
    let source = ListServer::start();
    let mut connector = source.connect(&bench, "/list", "1h", &source);
    *source.answer.lock() =
        (StatusCode::OK, "ip,count,asn\n203.0.113.1,7,64500\n203.0.113.2,7,64500\n203.0.113,7,1\n".into());
    for _ in 0..2 {
        connector.run_sync_step(StepTrigger::Schedule).await.unwrap();
        let problem = connector.handle.status().error.unwrap().message;
        assert!(problem.contains("lists nothing") && problem.contains("2 held, 1 ignored"), "{problem}");
    }

    *source.answer.lock() = (StatusCode::OK, list(0..4));
    connector.run_sync_step(StepTrigger::Schedule).await.unwrap();
    let status = connector.handle.status();
    assert_eq!((status.error, status.feed.unwrap().blockable), (None, 4));
}

/// A connector without a key for `server`.
fn connect_as(name: &str, every: &str, bench: &Bench, server: &TestServer) -> ListConnector {
    let config = json!({
        "name": name, "url": format!("{}/list", server.url()), "label": "green", "pap": "green",
        "every": every, "ca": server.egress().ca, "networks": ["127.0.0.1"],
    });
    ListConnector::new(&bench.hub.context, serde_json::from_value(config).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_feed_waits_its_interval_or_an_hour_after_any_response() {
    let bench = Bench::start().await;
    let source = ListServer::start();
    for (status, every, pause_s) in
        [(StatusCode::GONE, "24h", 3_600), (StatusCode::OK, "24h", 3_600), (StatusCode::BAD_GATEWAY, "30m", 1_800)]
    {
        *source.answer.lock() = (status, "<html>Moved</html>".to_owned());
        let mut connector = connect_as("spamhaus-drop", every, &bench, &source.server);
        connector.run_sync_step(StepTrigger::Schedule).await.unwrap_err();
        let pause = Duration::from_secs(pause_s);
        assert!((pause / 2..=pause).contains(&connector.handle.time_until_next_step()), "{status}");
    }

    let renamed = json!({ "name": "drop", "url": "https://www.spamhaus.org/drop/drop.txt" });
    assert!(serde_json::from_value::<ListSourceConfig>(renamed).unwrap().is_known_feed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_feed_without_its_key_says_so_and_does_not_stop_the_hub() {
    let bench = Bench::start().await;
    let source = ListServer::start();
    let parse = |section| serde_json::from_value::<ListSourceConfig>(section).unwrap();
    for name in ["urlhaus", "threatfox", "malwarebazaar", "phishtank"] {
        let mut config = parse(json!({ "name": name, "label": "green" }));
        config.apply_known_feed(KnownFeeds::current(), false).unwrap();
        ListSourceConfig::check_all(std::slice::from_ref(&config)).unwrap();

        // No test may reach the provider, even if the check for the key breaks.
        config.url = format!("{}/{}", source.server.url(), config.url.splitn(4, '/').last().unwrap());
        let mut connector = ListConnector::new(&bench.hub.context, config);
        let failure = connector.run_sync_step(StepTrigger::Schedule).await.unwrap_err().to_string();
        assert!(failure.contains("needs a key") && failure.contains("`key_file`"), "{failure}");
    }

    let own = parse(json!({ "name": "c2", "url": "https://lists.example/{key}" }));
    assert!(ListSourceConfig::check_all(&[own]).unwrap_err().contains("`key_file`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_reports_a_list_that_has_not_changed_for_90_days() {
    let bench = Bench::start().await;
    let modified = Arc::new(Mutex::new(String::new()));
    let served = modified.clone();
    let handler = move || std::future::ready(([(LAST_MODIFIED, served.lock().clone())], list(0..4)));
    let server = TestServer::start(Router::new().route("/list", get(handler)));
    let mut connector = connect_as("c2", "1h", &bench, &server);

    let now = jiff::Timestamp::from_second(bench.hub.context.hub.now().0 as i64).unwrap();
    let days_ago =
        |days: i64| (now - jiff::SignedDuration::from_hours(24 * days)).strftime("%a, %d %b %Y %T GMT").to_string();
    for (date, expected) in [
        (days_ago(89), None),
        (days_ago(90), Some("the list has not changed for 90 days")),
        (days_ago(-200), None),
        (days_ago(1_900), Some("the list has not changed for 1900 days")),
        ("long ago".to_owned(), None),
    ] {
        *modified.lock() = date;
        connector.run_sync_step(StepTrigger::Schedule).await.unwrap();
        assert_eq!(connector.handle.status().error.map(|problem| problem.message).as_deref(), expected);
    }
    assert_eq!(bench.blocked().await, values(0..4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hacked_host_is_shared_for_blocking() {
    let bench = Bench::start().await;
    let query = PublishQuery { columns: Some("is_compromised=compromised".to_owned()), ..query() };
    bench.send("domain,is_compromised\nhost-0.example,True\nhost-1.example,False\n".to_owned(), query).await.unwrap();
    assert_eq!(bench.blocked().await, values(0..2));
}
