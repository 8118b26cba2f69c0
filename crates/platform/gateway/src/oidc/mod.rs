//! Verifies bearer tokens of the organisation's identity provider (OpenID Connect).
//!
//! The key set decides which algorithms are allowed. The token's own `alg` must be one of them.

mod keys;

use std::sync::Arc;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Validation, decode, decode_header};
use serde_json::{Map, Value};
use thiserror::Error;

use self::keys::{JwksSource, KeyCache};
use crate::config::OidcConfig;
use crate::outbound::{EgressSettings, OutboundClient};

pub use self::keys::OidcError;

const TOKEN_BYTES_MAX: usize = 16 << 10;
/// Tolerated clock skew.
const LEEWAY_S: u64 = 30;
/// User-supplied claims, each paired with its verification flag (OpenID Connect Core 1.0 section 5.1). Some providers never send
/// the flag, so a missing flag is accepted.
const VERIFIED_FLAGS: [(&str, &str); 2] = [("email", "email_verified"), ("phone_number", "phone_number_verified")];

/// What a valid access token states.
pub(crate) struct AccessToken {
    pub(crate) subject: String,
    pub(crate) is_for_assistant: bool,
}

/// Verifies tokens of one issuer for this hub.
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
                let (location, query) = match url.split_once('?') {
                    Some((location, query)) => (location, Some(query)),
                    None => (url.as_str(), None),
                };
                let (server, path) = split_origin_and_path(location).ok_or_else(|| OidcError::Address(url.clone()))?;
                let egress = EgressSettings::new(settings.ca.as_deref(), &settings.networks, settings.proxy.as_deref());
                let remote = OutboundClient::new(server, &egress)?;
                JwksSource::Server { remote, path: path.to_owned(), query: query.map(str::to_owned) }
            }
            _ => return Err(OidcError::Source),
        };
        Ok(Self { settings: settings.clone(), key_cache: Arc::new(KeyCache::open(source)?) })
    }

    pub(crate) async fn verify_access_token(&self, token: &str) -> Result<AccessToken, TokenError> {
        let issuer = self.settings.access_token_issuer.as_ref().unwrap_or(&self.settings.issuer);
        let claims = self.verify_and_decode_claims(token, issuer).await?;
        // Providers add default audiences, so a token that names both is still an assistant's.
        let is_for_assistant =
            self.settings.assistant_audience.as_deref().is_some_and(|name| has_audience(&claims, name));
        Ok(AccessToken { subject: self.extract_subject_unless_unverified(&claims)?, is_for_assistant })
    }

    /// Validates an ID token against the sign-in's nonce, and returns its subject. The error is meant for the operator's log.
    ///
    /// `user_info` fetches the UserInfo response. It is awaited only if a valid token lacks the configured claim.
    pub async fn verify_id_token(
        &self,
        token: &str,
        nonce: &str,
        user_info: impl Future<Output = Result<Map<String, Value>, String>>,
    ) -> Result<String, String> {
        let claims =
            self.verify_and_decode_claims(token, &self.settings.issuer).await.map_err(|error| error.to_string())?;

        if !self.matches_client_and_nonce(&claims, nonce) {
            return Err("the token's `nonce` or `azp` claim belongs to another sign-in".to_owned());
        }

        match self.extract_subject_unless_unverified(&claims) {
            Err(TokenError::NoSubject) => {
                let subject = user_info.await.and_then(|user_info| self.extract_user_info_subject(claims, user_info));
                subject.map_err(|reason| {
                    format!("it has no `{}`, and UserInfo cannot be used: {reason}", self.settings.claim)
                })
            }
            subject => subject.map_err(|error| error.to_string()),
        }
    }

    /// Whether a token was issued to this hub, for the sign-in with `nonce` (OpenID Connect Core 1.0 section 3.1.3.7).
    fn matches_client_and_nonce(&self, claims: &Map<String, Value>, nonce: &str) -> bool {
        let is_for_this_hub =
            claims.get("azp").is_none_or(|party| party.as_str() == Some(self.settings.audience.as_str()));
        is_for_this_hub && claims.get("nonce").and_then(Value::as_str) == Some(nonce)
    }

    fn extract_user_info_subject(
        &self,
        mut claims: Map<String, Value>,
        mut user_info: Map<String, Value>,
    ) -> Result<String, String> {
        // OpenID Connect Core 1.0 section 5.3.2.
        if !claims.get("sub").is_some_and(|sub| sub.is_string() && user_info.get("sub") == Some(sub)) {
            return Err("its `sub` is not that of the ID token".to_owned());
        }

        // Each source is completed from the other and checked, so that neither can overrule the other's "unverified".
        claims.remove(&self.settings.claim);
        add_missing_claims(&mut claims, &user_info);
        add_missing_claims(&mut user_info, &claims);
        self.extract_subject_unless_unverified(&claims)
            .and(self.extract_subject_unless_unverified(&user_info))
            .map_err(|error| error.to_string())
    }

    fn extract_subject_unless_unverified(&self, claims: &Map<String, Value>) -> Result<String, TokenError> {
        let claim = self.settings.claim.as_str();
        let subject = claims.get(claim).and_then(Value::as_str).ok_or(TokenError::NoSubject)?;

        // The provider assigns `sub`. Another claim, such as `preferred_username`, can be a copy of what the user entered.
        let is_copy_of = |name: &str| {
            claim != "sub"
                && claims.get(name).and_then(Value::as_str).is_some_and(|text| text.eq_ignore_ascii_case(subject))
        };
        let is_unverified = |flag: &str| claims.get(flag).is_some_and(|value| !is_truthy_claim(value));
        match VERIFIED_FLAGS.into_iter().find(|(name, flag)| is_copy_of(name) && is_unverified(flag)) {
            Some((_, flag)) => Err(TokenError::Unverified(flag)),
            None => Ok(subject.to_owned()),
        }
    }

    /// Checks a token's signature, issuer, audience and period of validity, and returns its claims.
    async fn verify_and_decode_claims(&self, token: &str, issuer: &str) -> Result<Map<String, Value>, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLong);
        }

        let header = decode_header(token).map_err(|_| TokenError::Malformed)?;
        self.key_cache.refresh_if_needed(header.kid.as_deref()).await;
        let keys = self.key_cache.keys();
        let missing = if keys.is_empty() { TokenError::NoKeys } else { TokenError::UnknownKey };
        let key = keys.find(header.kid.as_deref()).ok_or(missing)?;
        if !key.algorithms.contains(&header.alg) {
            return Err(TokenError::Signature);
        }

        // The token must be valid now, come from `issuer`, and name one of this hub's audiences.
        let mut rules = Validation::new(header.alg);
        rules.leeway = LEEWAY_S;
        rules.validate_nbf = true;
        rules.set_issuer(&[issuer]);

        let audiences = std::iter::once(&self.settings.audience).chain(&self.settings.assistant_audience);
        rules.set_audience(&Vec::from_iter(audiences));
        rules.set_required_spec_claims(&["exp", "iss", "aud"]);
        Ok(decode::<Map<String, Value>>(token, &key.key, &rules)?.claims)
    }
}

/// `aud` is one string or an array of them (RFC 7519 section 4.1.3).
fn has_audience(claims: &Map<String, Value>, name: &str) -> bool {
    match claims.get("aud") {
        Some(Value::Array(audiences)) => audiences.iter().any(|audience| audience.as_str() == Some(name)),
        audience => audience.and_then(Value::as_str) == Some(name),
    }
}

fn add_missing_claims(claims: &mut Map<String, Value>, other: &Map<String, Value>) {
    for (name, value) in other {
        claims.entry(name.as_str()).or_insert_with(|| value.clone());
    }
}

/// Some providers write a Boolean claim as text or as a number.
fn is_truthy_claim(value: &Value) -> bool {
    match value {
        Value::String(text) => text.eq_ignore_ascii_case("true") || text == "1",
        other => other.as_bool() == Some(true) || other.as_u64() == Some(1),
    }
}

fn split_origin_and_path(url: &str) -> Option<(&str, &str)> {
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
    #[error("the token's `iss` claim is not the configured `issuer` or, if that is set, `access_token_issuer`")]
    Issuer,
    #[error("the token's `aud` claim does not name the configured `audience` (Keycloak needs an audience mapper)")]
    Audience,
    #[error("the configured `claim` is missing, or is not a string")]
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
