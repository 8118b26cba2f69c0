//! Keys that are fetched from the provider: rotation and failures.

use std::sync::Mutex;
use std::time::Duration;

use axum::extract::RawQuery;
use axum::http::StatusCode;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::oidc::keys::{FRESH_FOR, KEYS_BYTES_MAX, RETRY_INTERVAL, STALE_MAX};

/// A mock of the provider's server.
struct Online {
    server: TestServer,
    answer: Arc<Mutex<(StatusCode, String)>>,
}

impl Online {
    fn start(keys: &[&Provider]) -> Self {
        let answer = Arc::new(Mutex::new((StatusCode::OK, key_set(keys))));
        let next = answer.clone();
        let serve = async move || {
            let (status, body) = next.lock().unwrap().clone();
            // So that no connection outlives the server.
            (status, [("connection", "close")], body)
        };
        Self { server: TestServer::start(Router::new().route("/keys", get(serve))), answer }
    }

    fn answer(&self, status: StatusCode, body: String) {
        *self.answer.lock().unwrap() = (status, body);
    }

    fn tokens(&self) -> TokenVerifier {
        TokenVerifier::open(&config_for(&self.server, "/keys")).unwrap()
    }
}

fn config_for(server: &TestServer, path: &str) -> OidcConfig {
    let EgressSettings { ca, allow_list: AllowList(networks), .. } = server.egress();
    OidcConfig { keys_url: Some(format!("{}{path}", server.url())), ca, networks, ..settings() }
}

fn key_set(keys: &[&Provider]) -> String {
    json!({ "keys": keys.iter().map(|provider| &provider.published).collect::<Vec<_>>() }).to_string()
}

/// A provider whose key has this id.
fn named(name: &str) -> Provider {
    let mut provider = Provider::new(Algorithm::ES256);
    provider.published["kid"] = json!(name);
    provider
}

async fn is_accepted(tokens: &TokenVerifier, provider: &Provider) -> bool {
    let name = provider.published["kid"].as_str().unwrap();
    tokens.subject(&provider.token(&header(Algorithm::ES256, name), &claims())).await.is_ok()
}

#[tokio::test]
async fn key_rotation_is_followed() {
    let old = named("old");
    let new = named("new");
    let newest = named("newest");
    let online = Online::start(&[&old]);
    let tokens = online.tokens();
    assert!(is_accepted(&tokens, &old).await);

    online.answer(StatusCode::OK, key_set(&[&old, &new]));
    assert!(!is_accepted(&tokens, &new).await, "whoever names unknown keys makes the hub ask each time");
    tokens.key_cache.backdate_refresh_times(RETRY_INTERVAL);
    assert!(is_accepted(&tokens, &new).await && is_accepted(&tokens, &old).await);

    // A key is revoked, and no token with an unknown key id triggers a refresh.
    online.answer(StatusCode::OK, key_set(&[&new, &newest]));
    tokens.key_cache.backdate_refresh_times(RETRY_INTERVAL);
    assert!(is_accepted(&tokens, &old).await);
    tokens.key_cache.backdate_refresh_times(FRESH_FOR);
    assert!(!is_accepted(&tokens, &old).await && is_accepted(&tokens, &newest).await);
}

#[tokio::test]
async fn stale_keys_are_used_for_a_day_while_the_provider_is_down() {
    let provider = named("current");
    let online = Online::start(&[&provider]);
    let tokens = online.tokens();
    assert!(is_accepted(&tokens, &provider).await);
    drop(online);
    for (span, expected) in [(FRESH_FOR, true), (STALE_MAX - 2 * FRESH_FOR, true), (FRESH_FOR, false)] {
        tokens.key_cache.backdate_refresh_times(span);
        assert_eq!(is_accepted(&tokens, &provider).await, expected, "{span:?}");
    }
}

#[tokio::test]
async fn an_invalid_response_leaves_the_keys_unchanged() {
    let known = named("current");
    let other = named("other");
    let padded = json!({ "keys": [other.published], "x": "x".repeat(KEYS_BYTES_MAX) }).to_string();
    let mut for_encryption = other.published.clone();
    for_encryption["use"] = json!("enc");
    for (what, status, body) in [
        ("too large", StatusCode::OK, padded),
        ("a page for people", StatusCode::OK, "<html><title>Sign in</title></html>".to_owned()),
        ("a list", StatusCode::OK, json!([other.published]).to_string()),
        ("empty", StatusCode::OK, key_set(&[])),
        ("for encryption", StatusCode::OK, json!({ "keys": [for_encryption] }).to_string()),
        ("an error", StatusCode::INTERNAL_SERVER_ERROR, key_set(&[&other])),
        ("elsewhere", StatusCode::FOUND, key_set(&[&other])),
    ] {
        let online = Online::start(&[&known]);
        let tokens = online.tokens();
        assert!(is_accepted(&tokens, &known).await);
        online.answer(status, body);
        tokens.key_cache.backdate_refresh_times(FRESH_FOR + Duration::from_secs(1));
        assert!(!is_accepted(&tokens, &other).await && is_accepted(&tokens, &known).await, "{what}");
        assert!(!is_accepted(&online.tokens(), &other).await, "{what}");
    }
}

/// Entra ID serves an application's own signing keys only with `?appid=`.
#[tokio::test]
async fn the_query_of_keys_url_is_sent() {
    const QUERY: &str = "appid=6731de76&scope=a%2Fb/c";
    let provider = named("current");
    let keys = key_set(&[&provider]);
    let serve = async move |RawQuery(query): RawQuery| match query.as_deref() {
        Some(QUERY) => Ok(keys),
        _ => Err(StatusCode::BAD_REQUEST),
    };
    let server = TestServer::start(Router::new().route("/tenant/keys", get(serve)));
    let open = |path: &str| TokenVerifier::open(&config_for(&server, path)).unwrap();
    assert!(is_accepted(&open(&format!("/tenant/keys?{QUERY}")), &provider).await);

    let without = open("/tenant/keys");
    assert!(matches!(without.key_cache.fetch_keys().await, Err(OidcError::Status(StatusCode::BAD_REQUEST))));
    let token = provider.token(&header(Algorithm::ES256, "current"), &claims());
    assert_eq!(without.subject(&token).await, Err(TokenError::NoKeys));
}

#[tokio::test]
async fn keys_are_fetched_through_the_proxy() {
    let provider = named("current");
    let online = Online::start(&[&provider]);
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target = online.server.address;
    let config = OidcConfig {
        proxy: Some(format!("http://{}", proxy.local_addr().unwrap())),
        ..config_for(&online.server, "/keys")
    };
    // The proxy opens one tunnel, always to the mock provider.
    let (connected, mut requested) = tokio::sync::oneshot::channel();
    let tunnel = cresset_tasks::spawn(async move {
        let mut client = BufReader::new(proxy.accept().await.unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(client.read_line(&mut head).await.unwrap(), 0);
        }
        connected.send(head).unwrap();
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        copy_bidirectional(&mut client, &mut TcpStream::connect(target).await.unwrap()).await.ok();
    });
    assert!(is_accepted(&TokenVerifier::open(&config).unwrap(), &provider).await);
    assert!(requested.try_recv().unwrap().starts_with(&format!("CONNECT {target} ")));
    tunnel.abort();
}
