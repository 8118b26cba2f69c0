//! Identity tokens and key sets of OpenID Connect. The parts of the input are a header, claims and a UserInfo response.
//!
//! The target signs the first two, because claims are read only after the signature has verified. It also tries the whole
//! input as a token and as a key set.
#![no_main]

extern crate self as reqwest;

#[allow(dead_code, unused_imports, unexpected_cfgs, reason = "the hub and its tests use the rest")]
#[path = "../../../crates/platform/gateway/src/oidc/mod.rs"]
mod oidc;
// `oidc` keeps its copy of this module private.
#[allow(dead_code, clippy::duplicate_mod, reason = "only the parser is called here")]
#[path = "../../../crates/platform/gateway/src/oidc/keys.rs"]
mod key_set;
mod parts;
mod seeds;

use std::sync::LazyLock;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use axum::http::{Method, StatusCode};
use data_encoding::BASE64URL_NOPAD;
use libfuzzer_sys::fuzz_target;
use oidc::TokenVerifier;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::runtime::{Builder, Runtime};

const ISSUER: &str = "https://login.cert.example";
const AUDIENCE: &str = "cresset";
const NONCE: &str = "n-1";
const HEADER: &str = r#"{"alg":"EdDSA","typ":"JWT","kid":"current"}"#;
const CLAIMS: &str = r#"{"iss":"https://login.cert.example","aud":["cresset","mcp"],"azp":"cresset","nonce":"n-1","sub":"7",
"exp":4000000000,"nbf":1700000000,"email":"a@cert.example","email_verified":"true"}"#;
const USER_INFO: &str = r#"{"sub":"7","email":"a@cert.example","email_verified":true}"#;

static KEY: LazyLock<Ed25519KeyPair> = LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("a key"));
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Builder::new_current_thread().build().expect("a runtime"));
/// The verifier reads this file again from time to time.
static KEY_FILE: LazyLock<NamedTempFile> = LazyLock::new(|| {
    let file = NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, build_key_set()).expect("the file is writable");
    file
});
static VERIFIER: LazyLock<TokenVerifier> = LazyLock::new(|| {
    let settings = config::OidcConfig {
        issuer: ISSUER.to_owned(),
        audience: AUDIENCE.to_owned(),
        assistant_audience: Some("mcp".to_owned()),
        claim: "email".to_owned(),
        keys: Some(KEY_FILE.path().to_owned()),
        ..config::OidcConfig::default()
    };
    TokenVerifier::open(&settings).expect("the key set is valid")
});

fuzz_target!(init: seeds::write("identity_token", &build_seeds()), |data: &[u8]| {
    key_set::KeySet::parse(data);
    is_accepted_when_signed(data);

    let token = String::from_utf8_lossy(data);
    if let Ok(access) = RUNTIME.block_on(VERIFIER.verify_access_token(&token)) {
        assert_eq!(access.subject, "a@cert.example", "a forged token verifies");
    }
});

fn is_accepted_when_signed(input: &[u8]) -> bool {
    let [header, claims, user_info] = parts::split(input);
    let token = sign_token(header, claims);
    let user_info = async { serde_json::from_slice(user_info).map_err(|error| error.to_string()) };
    if RUNTIME.block_on(VERIFIER.verify_id_token(&token, NONCE, user_info)).is_err() {
        return false;
    }

    let claims: Value = serde_json::from_slice(claims).expect("accepted claims are JSON");
    assert!(has_text(&claims["iss"], ISSUER), "a token of another issuer is accepted");
    assert!(has_text(&claims["aud"], AUDIENCE) || has_text(&claims["aud"], "mcp"), "a token for others is accepted");
    assert!(claims["nonce"] == NONCE, "a token of another sign-in is accepted");
    assert!(claims["exp"].as_f64() > Some(1_700_000_000.0), "an expired token is accepted");
    true
}

fn has_text(claim: &Value, text: &str) -> bool {
    claim == text || claim.as_array().is_some_and(|entries| entries.iter().any(|entry| entry == text))
}

fn sign_token(header: &[u8], claims: &[u8]) -> String {
    let message = format!("{}.{}", BASE64URL_NOPAD.encode(header), BASE64URL_NOPAD.encode(claims));
    format!("{message}.{}", BASE64URL_NOPAD.encode(KEY.sign(message.as_bytes()).as_ref()))
}

/// The signing key, and keys of the other types that only have the right form.
fn build_key_set() -> String {
    let public_key = BASE64URL_NOPAD.encode(KEY.public_key().as_ref());
    let modulus = BASE64URL_NOPAD.encode(&[0xc5; 256]);
    let keys = json!([
        { "kid": "current", "kty": "OKP", "crv": "Ed25519", "use": "sig", "x": public_key },
        { "kid": "rsa", "kty": "RSA", "alg": "PS256", "n": modulus, "e": "AQAB" },
        { "kid": "ec", "kty": "EC", "crv": "P-256", "x": public_key, "y": public_key },
        { "kid": "secret", "kty": "oct", "k": public_key },
    ]);
    json!({ "keys": keys }).to_string()
}

fn build_seeds() -> Vec<Vec<u8>> {
    let join = |header: &str, claims: &str| parts::join(&[header.as_bytes(), claims.as_bytes(), USER_INFO.as_bytes()]);
    let mut seeds = vec![join(HEADER, CLAIMS), join(HEADER, &CLAIMS.replace(r#""email":"#, r#""name":"#))];
    assert!(seeds.iter().all(|seed| is_accepted_when_signed(seed)), "the seeds are valid");

    seeds.push(join(r#"{"alg":"PS256","kid":"rsa"}"#, CLAIMS));
    seeds.push(join(r#"{"alg":"ES256","kid":"ec"}"#, CLAIMS));
    seeds.push(sign_token(HEADER.as_bytes(), CLAIMS.as_bytes()).into());
    seeds.push(build_key_set().into());
    seeds
}

/// Stands in for that of `cresset_gateway`.
mod config {
    use std::path::PathBuf;

    #[derive(Clone, Default)]
    pub struct OidcConfig {
        pub issuer: String,
        pub access_token_issuer: Option<String>,
        pub audience: String,
        pub assistant_audience: Option<String>,
        pub claim: String,
        pub keys: Option<PathBuf>,
        pub keys_url: Option<String>,
        pub ca: Option<PathBuf>,
        pub networks: (),
        pub proxy: Option<String>,
    }
}

/// Stands in for the HTTP client of `cresset_gateway`. None can be created, because the keys come from a file.
mod outbound {
    use std::path::Path;

    use axum::http::{Method, StatusCode};

    pub struct EgressSettings;

    pub enum OutboundClient {}

    pub struct Response {
        pub status: StatusCode,
        pub body: Vec<u8>,
    }

    #[derive(Debug, thiserror::Error)]
    pub enum OutboundError {
        #[error("a fuzz target has no network")]
        Timeout,
    }

    impl EgressSettings {
        pub fn new(_ca: Option<&Path>, _networks: &(), _proxy: Option<&str>) -> Self {
            Self
        }
    }

    impl OutboundClient {
        pub fn new(_server: &str, _egress: &EgressSettings) -> Result<Self, OutboundError> {
            Err(OutboundError::Timeout)
        }

        pub fn build_request_with_query(&self, _method: Method, _path: &str, _query: Option<&str>) -> String {
            match *self {}
        }

        pub async fn send(&self, _request: String, _bytes_max: usize) -> Result<Response, OutboundError> {
            match *self {}
        }
    }
}
