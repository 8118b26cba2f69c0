//! Verifies bearer tokens of the organisation's identity provider (OpenID Connect).
//!
//! The algorithm comes from the key set. The token's own `alg` is only compared with it.

mod error;
mod key_cache;
mod key_set;

use std::sync::Arc;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Validation, decode, decode_header};
use serde_json::{Map, Value};
use thiserror::Error;

pub use self::error::OidcError;
use self::key_cache::{JwksSource, KeyCache};
use crate::config::OidcConfig;
use crate::outbound::{EgressSettings, OutboundClient};

const TOKEN_BYTES_MAX: usize = 16 << 10;
/// Tolerated clock skew.
const LEEWAY_S: u64 = 30;
/// User-supplied claims, each paired with its verification flag (OpenID Connect Core 1.0 section 5.1). Some providers never send
/// the flag, so a missing flag is accepted.
const VERIFIED_FLAGS: [(&str, &str); 2] = [("email", "email_verified"), ("phone_number", "phone_number_verified")];

/// Verifies tokens of one issuer for one audience.
pub struct TokenVerifier {
    settings: OidcConfig,
    key_cache: Arc<KeyCache>,
}

impl TokenVerifier {
    /// Reads the keys if they are in a file; a server is asked on first use.
    pub fn open(settings: &OidcConfig) -> Result<Self, OidcError> {
        let source = match (&settings.keys, &settings.keys_url) {
            (Some(path), None) => JwksSource::File(path.clone()),
            (None, Some(url)) => {
                let (location, query) =
                    url.split_once('?').map_or((url.as_str(), None), |(location, query)| (location, Some(query)));
                let (server, path) = split(location).ok_or_else(|| OidcError::Address(url.clone()))?;
                let egress = EgressSettings::new(settings.ca.as_deref(), &settings.networks, settings.proxy.as_deref());
                let remote = OutboundClient::new(server, &egress)?;
                JwksSource::Server { remote, path: path.to_owned(), query: query.map(str::to_owned) }
            }
            _ => return Err(OidcError::Source),
        };
        Ok(Self { settings: settings.clone(), key_cache: Arc::new(KeyCache::open(source)?) })
    }

    pub(crate) async fn subject(&self, token: &str) -> Result<String, TokenError> {
        self.subject_in(&self.claims(token).await?)
    }

    /// Validates an ID token against the sign-in's nonce, and returns its subject. The error is meant for the operator's log.
    pub async fn signed_in_subject(&self, token: &str, nonce: &str) -> Result<String, String> {
        let claims = self.claims(token).await.map_err(|error| error.to_string())?;
        // OpenID Connect Core 1.0 section 3.1.3.7.
        let is_for_another_client =
            claims.get("azp").is_some_and(|party| party.as_str() != Some(self.settings.audience.as_str()));
        if is_for_another_client || claims.get("nonce").and_then(Value::as_str) != Some(nonce) {
            return Err("the token's `nonce` or `azp` claim belongs to another sign-in".to_owned());
        }
        self.subject_in(&claims).map_err(|error| error.to_string())
    }

    fn subject_in(&self, claims: &Map<String, Value>) -> Result<String, TokenError> {
        let claim = self.settings.claim.as_str();
        let subject = claims.get(claim).and_then(Value::as_str).ok_or(TokenError::NoSubject)?;
        // The provider assigns `sub`. Another claim, such as `preferred_username`, can be a copy of what the user entered.
        let is_copy_of = |name: &str| {
            claim != "sub"
                && claims.get(name).and_then(Value::as_str).is_some_and(|it| it.eq_ignore_ascii_case(subject))
        };
        let is_unverified = |flag: &str| claims.get(flag).is_some_and(|value| !is_true(value));
        match VERIFIED_FLAGS.into_iter().find(|(name, flag)| is_copy_of(name) && is_unverified(flag)) {
            Some((_, flag)) => Err(TokenError::Unverified(flag)),
            None => Ok(subject.to_owned()),
        }
    }

    async fn claims(&self, token: &str) -> Result<Map<String, Value>, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLong);
        }
        let key_id = decode_header(token).map_err(|_| TokenError::Malformed)?.kid;
        self.key_cache.refresh(key_id.as_deref()).await;
        let keys = self.key_cache.keys();
        let missing = if keys.is_empty() { TokenError::NoKeys } else { TokenError::UnknownKey };
        let key = keys.find(key_id.as_deref()).ok_or(missing)?;
        let mut rules = Validation::new(key.algorithm);
        rules.leeway = LEEWAY_S;
        rules.validate_nbf = true;
        rules.set_issuer(&[&self.settings.issuer]);
        rules.set_audience(&[&self.settings.audience]);
        rules.set_required_spec_claims(&["exp", "iss", "aud"]);
        Ok(decode::<Map<String, Value>>(token, &key.key, &rules)?.claims)
    }
}

/// Some providers write a Boolean claim as text or as a number.
fn is_true(value: &Value) -> bool {
    match value {
        Value::String(text) => text.eq_ignore_ascii_case("true") || text == "1",
        other => other.as_bool() == Some(true) || other.as_u64() == Some(1),
    }
}

fn split(url: &str) -> Option<(&str, &str)> {
    let host = url.find("://")? + 3;
    let path = host + url.get(host..)?.find('/')?;
    Some((url.get(..path)?, url.get(path + 1..)?))
}

/// Why a bearer token was rejected. Logged for the operator without any token content, and never sent to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum TokenError {
    #[error("this hub has no [national.oidc]")]
    NotConfigured,
    #[error("the token has more than {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    #[error("the token is not a well-formed signed JWT")]
    Malformed,
    #[error("the identity provider's keys are unavailable")]
    NoKeys,
    #[error("the token's key id is not in the identity provider's key set")]
    UnknownKey,
    #[error("the token's signature or algorithm does not match the key")]
    Signature,
    #[error("the token has expired, or has no valid `exp` claim")]
    Expired,
    #[error("the token is not valid yet: compare the clocks")]
    NotYetValid,
    #[error("the token's `iss` claim is not the configured `issuer`")]
    Issuer,
    #[error("the token's `aud` claim does not name the configured `audience` (Keycloak needs an audience mapper)")]
    Audience,
    #[error("the configured `claim` is missing from the token, or is not a string")]
    NoSubject,
    #[error(
        "its `{0}` claim is not true: the identity provider has not verified that the subject belongs to this user"
    )]
    Unverified(&'static str),
    #[error("no enabled account has the token's subject: see `cresset account add --subject`")]
    NoAccount,
}

impl From<jsonwebtoken::errors::Error> for TokenError {
    fn from(error: jsonwebtoken::errors::Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm => Self::Signature,
            ErrorKind::ExpiredSignature => Self::Expired,
            ErrorKind::ImmatureSignature => Self::NotYetValid,
            ErrorKind::InvalidIssuer => Self::Issuer,
            ErrorKind::InvalidAudience => Self::Audience,
            ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => match claim.as_str() {
                "exp" => Self::Expired,
                "iss" => Self::Issuer,
                "aud" => Self::Audience,
                _ => Self::Malformed,
            },
            _ => Self::Malformed,
        }
    }
}

#[cfg(any(test, feature = "test-util"))]
pub mod fixture;
#[cfg(test)]
mod tests;
