//! Keys that the provider serves: what the hub does when they change, and when no good answer comes.

use std::sync::Mutex;
use std::time::Duration;

use axum::http::StatusCode;

use super::super::keyring::{COUNT_FOR, FRESH_FOR, KEYS_BYTES_MAX, PAUSE};
use super::*;

/// A provider's server, which answers as it is told.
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
            // So that nothing goes on when the server is away.
            (status, [("connection", "close")], body)
        };
        Self { server: TestServer::start(Router::new().route("/keys", get(serve))), answer }
    }

    fn answer(&self, status: StatusCode, body: String) {
        *self.answer.lock().unwrap() = (status, body);
    }

    fn tokens(&self) -> Tokens {
        let Way { ca, reach: Reach(networks), .. } = self.server.way();
        let keys_url = Some(format!("{}/keys", self.server.url()));
        Tokens::open(&config::Oidc { keys_url, ca, networks, ..settings() }).unwrap()
    }
}

fn key_set(keys: &[&Provider]) -> String {
    json!({ "keys": keys.iter().map(|provider| &provider.published).collect::<Vec<_>>() }).to_string()
}

/// A provider whose key has a name.
fn named(name: &str) -> Provider {
    let mut provider = Provider::new(Algorithm::ES256);
    provider.published["kid"] = json!(name);
    provider
}

async fn counts(tokens: &Tokens, provider: &Provider) -> bool {
    let name = provider.published["kid"].as_str().unwrap();
    tokens.subject(&provider.token(&header(Algorithm::ES256, name), &claims())).await.is_some()
}

#[tokio::test]
async fn keys_follow_the_provider() {
    let (old, new, newest) = (named("old"), named("new"), named("newest"));
    let online = Online::start(&[&old]);
    let tokens = online.tokens();
    assert!(counts(&tokens, &old).await);

    online.answer(StatusCode::OK, key_set(&[&old, &new]));
    assert!(!counts(&tokens, &new).await, "whoever names unknown keys makes the hub ask each time");
    tokens.keyring.pass(PAUSE);
    assert!(counts(&tokens, &new).await && counts(&tokens, &old).await);

    // Nobody names a key that is new, and one was taken back.
    online.answer(StatusCode::OK, key_set(&[&new, &newest]));
    tokens.keyring.pass(PAUSE);
    assert!(counts(&tokens, &old).await);
    tokens.keyring.pass(FRESH_FOR);
    assert!(!counts(&tokens, &old).await && counts(&tokens, &newest).await);
}

#[tokio::test]
async fn keys_count_for_a_day_while_the_provider_is_away() {
    let provider = named("current");
    let online = Online::start(&[&provider]);
    let tokens = online.tokens();
    assert!(counts(&tokens, &provider).await);
    drop(online);
    for (span, expected) in [(FRESH_FOR, true), (COUNT_FOR - 2 * FRESH_FOR, true), (FRESH_FOR, false)] {
        tokens.keyring.pass(span);
        assert_eq!(counts(&tokens, &provider).await, expected, "{span:?}");
    }
}

#[tokio::test]
async fn an_answer_that_is_no_key_set_takes_no_key_away_and_brings_none() {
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
        assert!(counts(&tokens, &known).await);
        online.answer(status, body);
        tokens.keyring.pass(FRESH_FOR + Duration::from_secs(1));
        assert!(!counts(&tokens, &other).await && counts(&tokens, &known).await, "{what}");
        assert!(!counts(&online.tokens(), &other).await, "{what}");
    }
}
