//! A collection of another server: its `[[taxii]]` section, and the requests to it.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use axum::http::header::{ACCEPT, AUTHORIZATION};
use axum::http::{HeaderValue, Method, StatusCode};
use cresset_gateway::connector::{ConnectorFailure, parse_retry_after};
use cresset_gateway::outbound::{OutboundClient, OutboundResponse};
use cresset_gateway::source_section;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_tasks::block_in_place;
use data_encoding::BASE64;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use crate::write::{ENVELOPE_BYTES_MAX, Envelope};
use crate::{ADDED_FIRST, ADDED_LAST, TAXII_MEDIA_TYPE};

/// The requested page size. Some servers count `next` in pages, so changing this invalidates stored tokens.
const LIMIT: usize = 1_000;
const QUOTE_CHARS_MAX: usize = 200;
const NEXT_BYTES_MAX: usize = 16 << 10;
/// The longest `Retry-After` that a poll waits for, and how often per page. Longer delays are left to the scheduler.
const WAIT_MAX: Duration = Duration::from_secs(10);
const WAITS_MAX: usize = 3;
/// Dates further in the future are ignored, because using one as the position would skip everything until then.
const CLOCK_SKEW_MAX_S: i64 = 86_400;

/// The kind of a poll failure, which determines whether the poll can resume.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PollErrorKind {
    /// The server asks for a pause, and has not processed the request.
    Throttled,
    /// The server is unreachable or denies access.
    Unavailable,
    /// The server returned another error, or an invalid envelope.
    Rejected,
    /// The server's paging is broken, or a batch could not be stored.
    PositionLost,
}

impl PollErrorKind {
    pub(super) fn into_error(self, message: impl Display) -> PollError {
        PollError { cause: self, failure: Problem::new(message).into() }
    }

    /// As [`Self::into_error`], with the hint of `error`.
    pub(super) fn wrap_error(self, error: &impl Diagnostic) -> PollError {
        PollError { cause: self, failure: ConnectorFailure::new(error) }
    }
}

pub(super) struct PollError {
    pub(super) cause: PollErrorKind,
    pub(super) failure: ConnectorFailure,
}

pub(super) struct RemotePage {
    pub(super) body: Vec<u8>,
    pub(super) objects: usize,
    pub(super) more: bool,
    pub(super) next: Option<String>,
    /// The times at which its first and last object were added, if the server says.
    pub(super) first: Option<Timestamp>,
    pub(super) last: Option<Timestamp>,
}

impl RemotePage {
    fn parse(OutboundResponse { status, headers, body }: OutboundResponse) -> Result<Self, PollError> {
        let body = if status == StatusCode::NO_CONTENT { b"{}".to_vec() } else { body };
        let envelope = Envelope::parse(&body)
            .map_err(|error| PollErrorKind::Rejected.into_error(sanitise_remote_text(&error.message)))?;
        let objects = envelope.objects.len();
        let more = envelope.more;
        let next = envelope.next.filter(|next| !next.is_empty());
        if next.as_ref().is_some_and(|next| next.len() > NEXT_BYTES_MAX) {
            return Err(
                PollErrorKind::Rejected.into_error(format!("the server's `next` has more than {NEXT_BYTES_MAX} bytes"))
            );
        }

        let horizon = Timestamp::now().as_second() + CLOCK_SKEW_MAX_S;
        let time = |name: &str| {
            let time: Timestamp = headers.get(name)?.to_str().ok()?.parse().ok()?;
            (time.as_second() <= horizon).then_some(time)
        };
        Ok(Self { objects, more, next, first: time(ADDED_FIRST), last: time(ADDED_LAST), body })
    }
}

pub(super) struct RemoteCollection {
    remote: OutboundClient,
    authorization: Option<HeaderValue>,
}

impl RemoteCollection {
    /// Reads the key and the certificates. Nothing is sent yet.
    pub(super) fn new(config: &SourceConfig) -> Result<Self, PollError> {
        let url = config.url.trim_end_matches('/').trim_end_matches("/objects");
        Ok(Self {
            remote: OutboundClient::new(url, &config.egress())
                .map_err(|error| PollErrorKind::Unavailable.wrap_error(&error))?,
            authorization: load_authorization(config).map_err(|error| PollErrorKind::Unavailable.into_error(error))?,
        })
    }

    /// Fetches one page. If the server asks for a short pause, waits and tries again, up to `WAITS_MAX` times.
    pub(super) async fn fetch_page(
        &self,
        after: Option<Timestamp>,
        next: Option<&str>,
    ) -> Result<RemotePage, PollError> {
        let query = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("limit", &LIMIT.to_string())
            .extend_pairs(after.map(|time| ("added_after", format!("{time:.6}"))))
            .extend_pairs(next.map(|next| ("next", next)))
            .finish();

        let mut waits = 0;
        loop {
            let mut request = self.remote.build_request_with_query(Method::GET, "objects/", Some(&query));
            if let Some(value) = &self.authorization {
                request = request.header(AUTHORIZATION, value);
            }

            let response = self.remote.send(request.header(ACCEPT, TAXII_MEDIA_TYPE), ENVELOPE_BYTES_MAX).await;
            let response = response.map_err(|error| PollErrorKind::Unavailable.wrap_error(&error))?;
            if response.status.is_success() {
                return block_in_place(|| RemotePage::parse(response));
            }

            let error = convert_error_response(&response);
            let may_retry = error.cause == PollErrorKind::Throttled && waits < WAITS_MAX;
            match error.failure.retry_after {
                Some(pause) if may_retry && pause <= WAIT_MAX => tokio::time::sleep(pause).await,
                _ => return Err(error),
            }
            waits += 1;
        }
    }
}

fn load_authorization(config: &SourceConfig) -> Result<Option<HeaderValue>, String> {
    let path = match (&config.key_file, &config.user) {
        (Some(path), _) => path,
        (None, Some(_)) => return Err("`user` needs a `key_file` with its password".to_owned()),
        (None, None) => return Ok(None),
    };

    let key = std::fs::read_to_string(path).map_err(|error| format!("cannot read `{}`: {error}", path.display()))?;
    let key = key.trim();
    let value = match &config.user {
        Some(user) => format!("Basic {}", BASE64.encode(format!("{user}:{key}").as_bytes())),
        None if key.contains(' ') => key.to_owned(),
        None => format!("Bearer {key}"),
    };

    let mut value = match HeaderValue::try_from(value) {
        Ok(header) if !key.is_empty() => header,
        _ => return Err(format!("`{}` must hold a key on one line", path.display())),
    };
    value.set_sensitive(true);
    Ok(Some(value))
}

/// Turns an HTTP error from a TAXII server that we poll into our own error. It has a message that quotes the
/// server, a hint at which setting the operator should check, and any pause that the server asks for.
fn convert_error_response(response: &OutboundResponse) -> PollError {
    // Quote the TAXII error message after a colon, if there is one within the first 64 KiB.
    let error =
        serde_json::from_slice::<Value>(response.body.get(..1 << 16).unwrap_or(&response.body)).unwrap_or_default();
    let text = match ["description", "title"].iter().find_map(|key| error.get(key)?.as_str()) {
        Some(description) => format!(": {}", sanitise_remote_text(description)),
        None => String::new(),
    };

    let hint = match response.status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            Some("check `user` and `key_file`, or `certificate` and `key`")
        }
        StatusCode::NOT_FOUND => {
            Some("`url` must point to a collection, such as https://taxii.example/root/collections/ID/")
        }
        StatusCode::NOT_ACCEPTABLE => Some("the server must speak TAXII 2.1"),
        StatusCode::TOO_MANY_REQUESTS => Some("the next poll continues at this page"),
        _ => None,
    };

    // The kind of error decides whether the next poll can resume at this page.
    let pause = parse_retry_after(&response.headers);
    let cause = match response.status.as_u16() {
        // "Too Many Requests", or "Service Unavailable" with a `Retry-After`: we only have to wait.
        429 => PollErrorKind::Throttled,
        503 if pause.is_some() => PollErrorKind::Throttled,

        // Access is denied, the request timed out, or the server or its proxy is down.
        401 | 403 | 408 | 502..=504 => PollErrorKind::Unavailable,
        _ => PollErrorKind::Rejected,
    };

    let message = format!("the server returned {}{text}", response.status);
    let problem = Problem { message, hint: hint.map(str::to_owned) };
    PollError { cause, failure: ConnectorFailure { problem, retry_after: pause } }
}

/// A server's text, short and on one line.
pub(super) fn sanitise_remote_text(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_control()).take(QUOTE_CHARS_MAX).collect()
}

source_section! {
    /// A collection of another server, whose objects this hub publishes.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub struct SourceConfig {
        /// The source's name in commands.
        pub name: String,
        /// The URL of the collection.
        pub url: String,
        /// User name for HTTP Basic authentication.
        pub user: Option<String>,
        /// File with the password for `user` or, without `user`, a bearer token or the whole `Authorization` value.
        pub key_file: Option<PathBuf>,
        /// Seconds between polls; 0 to poll only on command.
        #[serde(default = "default_interval_s", deserialize_with = "cresset_hub::duration::deserialize")]
        pub every: u64,
    }
    paths: key_file
}

const fn default_interval_s() -> u64 {
    900
}
