//! An identity provider for tests.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test support")]

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, get_current_timestamp};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_RSA_SHA256};
use serde_json::{Value, json};

use super::{OidcError, TokenVerifier};
use crate::config::OidcConfig;

/// The subject of valid tokens.
pub const SUBJECT: &str = "analyst-7";
pub(super) const ISSUER: &str = "https://login.cert.example";
pub(super) const AUDIENCE: &str = "cresset";
const ASSISTANT_AUDIENCE: &str = "https://hub.example/mcp";

/// A mock provider with one signing key and its JWK.
pub(super) struct Provider {
    pub(super) key: EncodingKey,
    pub(super) published: Value,
}

impl Provider {
    pub(super) fn new(algorithm: Algorithm) -> Self {
        let generate = |kind| KeyPair::generate_for(kind).unwrap().serialize_der();
        let key = match algorithm {
            Algorithm::ES256 => EncodingKey::from_ec_der(&generate(&PKCS_ECDSA_P256_SHA256)),
            Algorithm::ES384 => EncodingKey::from_ec_der(&generate(&PKCS_ECDSA_P384_SHA384)),
            // The PKCS #1 key follows a PKCS #8 header of 26 bytes.
            _ => EncodingKey::from_rsa_der(&generate(&PKCS_RSA_SHA256)[26..]),
        };
        let mut published = serde_json::to_value(Jwk::from_encoding_key(&key, algorithm).unwrap()).unwrap();
        published["kid"] = json!("current");
        Self { key, published }
    }

    pub(super) fn token(&self, header: &Header, claims: &Value) -> String {
        encode(header, claims, &self.key).unwrap()
    }
}

pub(super) fn header(algorithm: Algorithm, name: &str) -> Header {
    Header { kid: Some(name.to_owned()), ..Header::new(algorithm) }
}

pub(super) fn claims() -> Value {
    let now = get_current_timestamp();
    json!({ "iss": ISSUER, "aud": AUDIENCE, "sub": SUBJECT, "exp": now + 600, "nbf": now - 10 })
}

/// A verifier that knows these keys.
pub(super) fn hub(keys: &[&Value]) -> (Result<TokenVerifier, OidcError>, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("keys.json");
    std::fs::write(&path, json!({ "keys": keys }).to_string()).unwrap();
    (TokenVerifier::open(&OidcConfig { keys: Some(path), ..settings() }), folder)
}

pub(super) fn settings() -> OidcConfig {
    OidcConfig {
        issuer: ISSUER.into(),
        access_token_issuer: None,
        audience: AUDIENCE.into(),
        assistant_audience: Some(ASSISTANT_AUDIENCE.into()),
        assistant_scopes: Vec::new(),
        claim: "sub".into(),
        keys: None,
        keys_url: None,
        ca: None,
        networks: Vec::new(),
        proxy: None,
    }
}

/// A verifier, and a token that it accepts.
pub fn good_token() -> (TokenVerifier, String, tempfile::TempDir) {
    let provider = Provider::new(Algorithm::ES256);
    let (tokens, folder) = hub(&[&provider.published]);
    (tokens.unwrap(), provider.token(&header(Algorithm::ES256, "current"), &claims()), folder)
}

/// A verifier, and tokens of [`SUBJECT`] for an assistant. The second also names the audience of the whole API.
pub fn assistant_tokens() -> (TokenVerifier, [String; 2], tempfile::TempDir) {
    let key = SigningKey::generate();
    let (verifier, folder) = hub(&[&key.0.published]);
    let tokens = [json!(ASSISTANT_AUDIENCE), json!([AUDIENCE, ASSISTANT_AUDIENCE])]
        .map(|audience| key.sign(json!({ "iss": ISSUER, "aud": audience, "sub": SUBJECT })));
    (verifier.unwrap(), tokens, folder)
}

/// A signing key for tests that mock an identity provider.
pub struct SigningKey(Provider);

impl SigningKey {
    pub fn generate() -> Self {
        Self(Provider::new(Algorithm::ES256))
    }

    /// The key set that the provider publishes.
    pub fn key_set(&self) -> Value {
        json!({ "keys": [self.0.published] })
    }

    /// A token with these claims that is valid now.
    pub fn sign(&self, mut claims: Value) -> String {
        claims["exp"] = json!(get_current_timestamp() + 600);
        self.0.token(&header(Algorithm::ES256, "current"), &claims)
    }
}
