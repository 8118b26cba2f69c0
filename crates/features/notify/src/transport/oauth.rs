//! Access tokens for a mail server, by the client credentials grant (RFC 6749 section 4.4).

use std::time::{Duration, Instant};

use cresset_gateway::outbound::{OutboundClient, OutboundError};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::SECONDS_PER_DAY;
use parking_lot::Mutex;
use serde_json::Value;

use super::failure::DeliveryError;
use crate::config::{ChannelConfig, ConfigError};

const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// A token is renewed this long before it expires, so that it outlasts the SMTP session.
const RENEWAL_MARGIN_S: u64 = 120;
const LIFETIME_MAX_S: u64 = SECONDS_PER_DAY;
const ERROR_CODE_CHARS_MAX: usize = 80;

/// Keeps a token until shortly before it expires. One that the mail server refuses is dropped with the transport.
pub(super) struct TokenSource {
    remote: OutboundClient,
    form: Vec<(&'static str, String)>,
    /// The token, and when to renew it.
    current: Mutex<Option<(String, Instant)>>,
}

impl TokenSource {
    /// Validates the settings. Nothing is sent yet.
    pub(super) fn with_config(config: &ChannelConfig, url: &str, secret: &str) -> Result<Self, ConfigError> {
        let remote =
            OutboundClient::new_allowing_loopback_http(url, &config.egress()).map_err(|error| match error {
                OutboundError::Address(_) => config.setting_error(
                    "token_url",
                    "expected a URL like https://login.example/token, without user, `?` or `#`",
                ),
                error => config.unusable_setting_error("token_url", &error),
            })?;
        let mut form = vec![("grant_type", "client_credentials".to_owned()), ("client_secret", secret.to_owned())];
        form.extend(config.client_id.clone().map(|id| ("client_id", id)));
        form.extend(config.scope.clone().map(|scope| ("scope", scope)));
        Ok(Self { remote, form, current: Mutex::default() })
    }

    pub(super) async fn get_or_fetch_token(&self) -> Result<String, DeliveryError> {
        let now = Instant::now();
        let current = self.current.lock().clone();
        if let Some((token, _)) = current.filter(|(_, renewal)| now < *renewal) {
            return Ok(token);
        }

        let failed = |reason: String| DeliveryError::Unavailable(format!("`token_url` gives no token: {reason}"));
        let (token, lifetime_s) = self.fetch_token().await.map_err(failed)?;
        let renewal = now + Duration::from_secs(lifetime_s.min(LIFETIME_MAX_S).saturating_sub(RENEWAL_MARGIN_S));
        *self.current.lock() = Some((token.clone(), renewal));
        Ok(token)
    }

    /// Returns a new token with its lifetime in seconds, which is 0 if the server states none.
    async fn fetch_token(&self) -> Result<(String, u64), String> {
        let request =
            self.remote.build_post_request().timeout(TIMEOUT).header("accept", "application/json").form(&self.form);
        let response = self.remote.send(request, RESPONSE_BYTES_MAX).await;
        let response = response.map_err(|error| error.problem().one_line())?;
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if response.status.is_success() {
            return parse_token_response(&body);
        }

        // Only the error code, because the description may quote the secret.
        let is_plain = |character: &char| character.is_ascii_alphanumeric() || *character == '_';
        let code: String =
            get_text_or_empty(&body, "error").chars().take_while(is_plain).take(ERROR_CODE_CHARS_MAX).collect();
        Err(format!("HTTP {} {code}", response.status).trim_end().to_owned())
    }
}

/// Reads the token, and its lifetime in seconds, from a successful response.
fn parse_token_response(body: &Value) -> Result<(String, u64), String> {
    let token = get_text_or_empty(body, "access_token");
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("the response has no valid `access_token`".to_owned());
    }

    let lifetime_s = match body.get("expires_in") {
        // Some servers send the number as a string.
        Some(Value::String(text)) => text.parse().ok(),
        other => other.and_then(Value::as_u64),
    };
    Ok((token.to_owned(), lifetime_s.unwrap_or(0)))
}

fn get_text_or_empty<'a>(body: &'a Value, name: &str) -> &'a str {
    body.get(name).and_then(Value::as_str).unwrap_or_default()
}
