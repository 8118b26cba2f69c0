//! Connector errors and `Retry-After` parsing.

use std::fmt::{self, Display};
use std::time::Duration;

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::header::{DATE, HeaderMap, HeaderName, RETRY_AFTER};

/// The longest `Retry-After` that is obeyed, so that one wrong header cannot stop a connector for good.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Why a step failed. `?` converts any [`Diagnostic`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectorFailure {
    /// Shown to operators, so it must contain no shared content or secrets.
    pub problem: Problem,
    /// How long the peer asks not to be contacted.
    pub retry_after: Option<Duration>,
}

impl ConnectorFailure {
    /// A failure that is retried with the usual back-off.
    pub fn new(cause: &impl Diagnostic) -> Self {
        Self { problem: cause.problem(), retry_after: None }
    }

    /// Sets the delay that [`parse_retry_after`] parsed from the response.
    #[must_use]
    pub fn with_retry_after(self, retry_after: Option<Duration>) -> Self {
        Self { retry_after, ..self }
    }

    pub(super) fn panic_error() -> Self {
        Problem::hinted("internal error", "the hub's log has the details; please report them as a bug").into()
    }
}

impl Display for ConnectorFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.problem.fmt(formatter)
    }
}

impl<E: Diagnostic> From<E> for ConnectorFailure {
    fn from(error: E) -> Self {
        Self::new(&error)
    }
}

/// The `Retry-After` of a response, given in seconds or as a date (RFC 9110, section 10.2.3), up to [`RETRY_AFTER_MAX`].
pub fn parse_retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim);
    let date = |text: &str| DateTimeParser::new().parse_timestamp(text).ok();

    let value = text(RETRY_AFTER).filter(|value| !value.is_empty())?;
    let seconds = if value.bytes().all(|byte| byte.is_ascii_digit()) {
        value.parse().unwrap_or(u64::MAX)
    } else {
        // Prefer the server's `Date` header, because our clock may differ.
        let now = text(DATE).and_then(date).unwrap_or_else(Timestamp::now);
        u64::try_from(date(value)?.as_second() - now.as_second()).unwrap_or(0)
    };
    Some(Duration::from_secs(seconds).min(RETRY_AFTER_MAX))
}
