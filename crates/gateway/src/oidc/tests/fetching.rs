//! Keys that are fetched from the provider: rotation and failures.

use std::sync::Mutex;
use std::time::Duration;

use axum::http::StatusCode;

use super::super::key_cache::{FRESH_FOR, KEYS_BYTES_MAX, RETRY_INTERVAL, STALE_MAX};
use super::*;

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
        let Egress { ca, allow_list: AllowList(networks), .. } = self.server.egress();
        let keys_url = Some(format!("{}/keys", self.server.url()));
        TokenVerifier::open(&OidcConfig { keys_url, ca, networks, ..settings() }).unwrap()
    }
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
    tokens.subject(&provider.token(&header(Algorithm::ES256, name), &claims())).await.is_some()
}

#[tokio::test]
async fn key_rotation_is_followed() {
    let (old, new, newest) = (named("old"), named("new"), named("newest"));
    let online = Online::start(&[&old]);
    let tokens = online.tokens();
    assert!(is_accepted(&tokens, &old).await);

    online.answer(StatusCode::OK, key_set(&[&old, &new]));
    assert!(!is_accepted(&tokens, &new).await, "whoever names unknown keys makes the hub ask each time");
    tokens.key_cache.advance(RETRY_INTERVAL);
    assert!(is_accepted(&tokens, &new).await && is_accepted(&tokens, &old).await);

    // No token names a new key, and one was revoked.
    online.answer(StatusCode::OK, key_set(&[&new, &newest]));
    tokens.key_cache.advance(RETRY_INTERVAL);
    assert!(is_accepted(&tokens, &old).await);
    tokens.key_cache.advance(FRESH_FOR);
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
        tokens.key_cache.advance(span);
        assert_eq!(is_accepted(&tokens, &provider).await, expected, "{span:?}");
    }
}

#[tokio::test]
async fn an_invalid_response_leaves_the_keys_unchanged() {
    let (known, other) = (named("current"), named("other"));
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
        tokens.key_cache.advance(FRESH_FOR + Duration::from_secs(1));
        assert!(!is_accepted(&tokens, &other).await && is_accepted(&tokens, &known).await, "{what}");
        assert!(!is_accepted(&online.tokens(), &other).await, "{what}");
    }
}
