//! One test for each way in which a token can be invalid.

mod fetching;

use std::future::ready;

use axum::Router;
use axum::routing::get;
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, get_current_timestamp};
use serde_json::json;
use tokio::sync::Notify;

use super::fixture::*;
use super::*;
use crate::outbound::AllowList;
use crate::outbound::fixture::TestServer;

impl TokenVerifier {
    async fn subject(&self, token: &str) -> Result<String, TokenError> {
        self.verify_access_token(token).await.map(|token| token.subject)
    }
}

fn without(name: &str) -> Value {
    let mut claims = claims();
    claims.as_object_mut().unwrap().remove(name);
    claims
}

fn with(name: &str, value: Value) -> Value {
    let mut claims = claims();
    claims[name] = value;
    claims
}

#[tokio::test]
async fn a_valid_token_gives_its_subject() {
    for algorithm in [Algorithm::ES256, Algorithm::ES384] {
        let provider = Provider::new(algorithm);
        let (tokens, _folder) = hub(&[&provider.published]);
        let tokens = tokens.unwrap();
        let subject = tokens.subject(&provider.token(&header(algorithm, "current"), &claims())).await;
        assert_eq!(subject.as_deref(), Ok(SUBJECT));
        // A single key needs no id.
        assert!(tokens.subject(&provider.token(&Header::new(algorithm), &claims())).await.is_ok());
    }
}

#[tokio::test]
async fn invalid_claims_are_rejected_with_their_reason() {
    let provider = Provider::new(Algorithm::ES256);
    let (tokens, _folder) = hub(&[&provider.published]);
    let tokens = tokens.unwrap();
    let now = get_current_timestamp();
    let wrong = [
        ("ended", TokenError::Expired, with("exp", json!(now - 60))),
        ("without an end", TokenError::Expired, without("exp")),
        ("with an end that is no number", TokenError::Expired, with("exp", json!("never"))),
        ("not yet good", TokenError::NotYetValid, with("nbf", json!(now + 60))),
        ("for somebody else", TokenError::Audience, with("aud", json!("another program"))),
        ("for nobody", TokenError::Audience, without("aud")),
        ("of another issuer", TokenError::Issuer, with("iss", json!("https://login.elsewhere.example"))),
        ("of nobody", TokenError::Issuer, without("iss")),
        ("without a subject", TokenError::NoSubject, without("sub")),
        ("with a subject that is no text", TokenError::Malformed, with("sub", json!(["analyst-7"]))),
        ("too long", TokenError::TooLong, with("padding", json!("x".repeat(TOKEN_BYTES_MAX)))),
    ];
    for (what, reason, claims) in wrong {
        let token = provider.token(&header(Algorithm::ES256, "current"), &claims);
        assert_eq!(tokens.subject(&token).await, Err(reason), "a token {what}");
    }
}

#[tokio::test]
async fn an_unverified_address_identifies_nobody() {
    const ADDRESS: &str = "duty@cert.example";
    let provider = Provider::new(Algorithm::ES256);
    let (tokens, _folder) = hub(&[&provider.published]);
    let mut tokens = tokens.unwrap();
    let token = |verified: Option<Value>| {
        let mut claims = with("email", json!(ADDRESS));
        claims["preferred_username"] = json!(ADDRESS);
        claims["nonce"] = json!("n");
        if let Some(verified) = verified {
            claims["email_verified"] = verified;
        }
        provider.token(&header(Algorithm::ES256, "current"), &claims)
    };
    assert_eq!(tokens.subject(&token(Some(json!(false)))).await.as_deref(), Ok(SUBJECT));
    for claim in ["email", "preferred_username"] {
        tokens.settings.claim = claim.into();
        for flag in [json!(false), json!("false"), json!("False"), json!(0), json!(null)] {
            let token = token(Some(flag));
            assert_eq!(tokens.subject(&token).await, Err(TokenError::Unverified("email_verified")));
            assert!(
                tokens
                    .verify_id_token(&token, "n", ready(Ok(Map::new())))
                    .await
                    .unwrap_err()
                    .contains("`email_verified`")
            );
        }
        for flag in [Some(json!(true)), Some(json!("true")), None] {
            let token = token(flag);
            assert_eq!(tokens.subject(&token).await.as_deref(), Ok(ADDRESS));
            assert_eq!(tokens.verify_id_token(&token, "n", ready(Ok(Map::new()))).await.as_deref(), Ok(ADDRESS));
        }
    }
}

#[tokio::test]
async fn forged_signatures_are_rejected() {
    let provider = Provider::new(Algorithm::ES256);
    let stranger = Provider::new(Algorithm::ES256);
    let (tokens, _folder) = hub(&[&provider.published]);
    let tokens = tokens.unwrap();
    let good = provider.token(&header(Algorithm::ES256, "current"), &claims());
    let part = |value: &Value| BASE64URL_NOPAD.encode(value.to_string().as_bytes());
    let (head, rest) = good.split_once('.').unwrap();
    let signature = rest.split_once('.').unwrap().1;
    // Algorithm confusion: the public key as an HMAC secret.
    let point = |name: &str| BASE64URL_NOPAD.decode(provider.published[name].as_str().unwrap().as_bytes()).unwrap();
    let public = [vec![4], point("x"), point("y")].concat();
    let hashed = |secret: &[u8]| {
        encode(&header(Algorithm::HS256, "current"), &claims(), &EncodingKey::from_secret(secret).unwrap()).unwrap()
    };
    let wrong = [
        ("signed by another key", stranger.token(&header(Algorithm::ES256, "current"), &claims())),
        ("of an unknown key", provider.token(&header(Algorithm::ES256, "next"), &claims())),
        ("with other content", format!("{head}.{}.{signature}", part(&with("sub", json!("director"))))),
        ("that says it needs no signature", format!("{}.{}.", part(&json!({ "alg": "none" })), part(&claims()))),
        ("without its signature", format!("{head}.{}.", part(&claims()))),
        ("hashed with the public key", hashed(&public)),
        ("hashed with the public key as published", hashed(provider.published.to_string().as_bytes())),
        ("of two parts", format!("{head}.{}", part(&claims()))),
        ("of no parts", "..".to_owned()),
    ];
    for (what, token) in wrong {
        assert!(tokens.subject(&token).await.is_err(), "a token {what}");
    }
}

/// Anybody can present a token with an unknown key id.
#[tokio::test(flavor = "multi_thread")]
async fn a_disconnect_does_not_cancel_the_key_fetch() {
    let provider = Provider::new(Algorithm::ES256);
    let asked = Arc::new(Notify::new());
    let answer = Arc::new(Notify::new());
    let told = asked.clone();
    let ready = answer.clone();
    let keys = json!({ "keys": [provider.published] }).to_string();
    let serve = async move || {
        told.notify_one();
        ready.notified().await;
        keys
    };
    let server = TestServer::start(Router::new().route("/keys", get(serve)));
    let EgressSettings { ca, allow_list: AllowList(networks), .. } = server.egress();
    let keys_url = Some(format!("{}/keys", server.url()));
    let tokens = TokenVerifier::open(&OidcConfig { keys: None, keys_url, ca, networks, ..settings() }).unwrap();

    let unknown = provider.token(&header(Algorithm::ES256, "unknown"), &claims());
    tokio::select! {
        _ = tokens.subject(&unknown) => panic!("no answer yet"),
        () = asked.notified() => {}
    }
    answer.notify_one();
    let subject = tokens.subject(&provider.token(&header(Algorithm::ES256, "current"), &claims())).await;
    assert_eq!(subject.as_deref(), Ok(SUBJECT));
}

#[tokio::test]
async fn a_token_without_key_id_is_not_tried_with_several_keys() {
    let one = Provider::new(Algorithm::ES256);
    let mut other = Provider::new(Algorithm::ES256);
    other.published["kid"] = json!("next");
    let (tokens, _folder) = hub(&[&one.published, &other.published]);
    let tokens = tokens.unwrap();
    assert!(tokens.subject(&other.token(&header(Algorithm::ES256, "next"), &claims())).await.is_ok());
    assert_eq!(
        tokens.subject(&one.token(&Header::new(Algorithm::ES256), &claims())).await,
        Err(TokenError::UnknownKey)
    );
}

#[test]
fn symmetric_and_encryption_keys_are_ignored() {
    let mut other = Provider::new(Algorithm::ES256).published;
    other["use"] = json!("enc");
    let secret = json!({ "kty": "oct", "k": "c2VjcmV0", "kid": "current", "alg": "HS256" });
    let (tokens, _folder) = hub(&[&other, &secret]);
    assert!(matches!(tokens, Err(OidcError::NoKeys)));
}

#[test]
fn an_address_is_split_into_server_and_path() {
    assert_eq!(
        split_origin_and_path("https://login.example/realms/x/certs"),
        Some(("https://login.example", "realms/x/certs"))
    );
    assert_eq!(split_origin_and_path("https://login.example"), None);
    assert_eq!(split_origin_and_path("login.example/keys"), None);
}

#[tokio::test]
async fn user_info_needs_the_same_user_and_a_verified_address() {
    let provider = Provider::new(Algorithm::ES256);
    let (tokens, _folder) = hub(&[&provider.published]);
    let mut tokens = tokens.unwrap();
    tokens.settings.claim = "email".into();
    for (sub, in_token, in_user_info, refusal) in [
        (Some(SUBJECT), true, true, None),
        (Some(SUBJECT), false, true, Some("`email_verified`")),
        (Some(SUBJECT), true, false, Some("`email_verified`")),
        (Some("other"), true, true, Some("`sub`")),
        (None, true, true, Some("`sub`")),
    ] {
        let mut claims = with("nonce", json!("n"));
        claims["email_verified"] = json!(in_token);
        let token = provider.token(&header(Algorithm::ES256, "current"), &claims);
        let user_info = json!({ "sub": sub, "email": "duty@cert.example", "email_verified": in_user_info });
        let subject = tokens.verify_id_token(&token, "n", ready(Ok(user_info.as_object().unwrap().clone()))).await;
        match refusal {
            Some(reason) => assert!(subject.unwrap_err().contains(reason)),
            None => assert_eq!(subject.unwrap(), "duty@cert.example"),
        }
    }
}

#[tokio::test]
async fn an_rsa_key_verifies_its_stated_algorithm_or_else_all_rsa_algorithms() {
    use Algorithm::{HS256, PS256, PS384, PS512, RS256, RS384, RS512};
    let mut provider = Provider::new(RS256);
    let (stated, _folder) = hub(&[&provider.published]);
    let stated = stated.unwrap();
    provider.published.as_object_mut().unwrap().remove("alg").unwrap();
    let (unstated, _folder) = hub(&[&provider.published]);
    let unstated = unstated.unwrap();
    for algorithm in [RS256, RS384, RS512, PS256, PS384, PS512] {
        let token = provider.token(&header(algorithm, "current"), &claims());
        assert_eq!(unstated.subject(&token).await.as_deref(), Ok(SUBJECT));
        assert_eq!(stated.subject(&token).await.is_ok(), algorithm == RS256);
    }
    let secret = EncodingKey::from_secret(provider.published.to_string().as_bytes()).unwrap();
    let token = encode(&header(HS256, "current"), &claims(), &secret).unwrap();
    assert_eq!(unstated.subject(&token).await, Err(TokenError::Signature));
}

#[tokio::test]
async fn access_tokens_can_have_their_own_issuer() {
    const SECOND: &str = "http://login.cert.example/adfs/services/trust";
    let provider = Provider::new(Algorithm::ES256);
    let (tokens, _folder) = hub(&[&provider.published]);
    let mut tokens = tokens.unwrap();
    tokens.settings.access_token_issuer = Some(SECOND.into());
    for issuer in [SECOND, ISSUER, "https://other.example"] {
        let token = provider.token(&header(Algorithm::ES256, "current"), &with("iss", json!(issuer)));
        assert_eq!(tokens.subject(&token).await.err(), (issuer != SECOND).then_some(TokenError::Issuer));
    }
}
