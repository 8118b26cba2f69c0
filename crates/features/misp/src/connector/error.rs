//! Errors of the connectors, and when they end a stage or a run.

use std::time::Duration;

use cresset_gateway::outbound::OutboundError;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_provenance::StoreError;
use thiserror::Error;

use crate::contributions::ContributionError;

pub(super) type Result<T, E = ConnectorError> = std::result::Result<T, E>;

/// Why a run ended early. Its progress is saved, and the next run resumes there.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum ConnectorError {
    /// No response.
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    /// The key file is unusable.
    #[error("`{}` does not contain an API key", .0.display())]
    Key(std::path::PathBuf),
    #[error("cannot push to a feed")]
    NoServer,
    /// The server responds with an error.
    #[error("the server returned {status} for {what}: {message}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The request.
        what: &'static str,
        /// The server's error message.
        message: String,
        /// The delay from the `Retry-After` header.
        retry_after: Option<Duration>,
    },
    #[error("cannot parse the server's response to {0}")]
    Unreadable(&'static str),
    /// The key may not push events of other organisations.
    NoSync,
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Contributions cannot be read.
    #[error(transparent)]
    Contributions(#[from] ContributionError),
    #[error("this hub cannot publish at the moment: {0}")]
    Paused(String),
    /// An account is changing the event.
    #[error("somebody is changing this event")]
    Changing,
    /// A blocking task ended early.
    #[error("a background task stopped unexpectedly")]
    Stopped,
}

impl Diagnostic for ConnectorError {
    fn problem(&self) -> Problem {
        match self {
            Self::Outbound(error) => error.problem(),
            Self::NoSync => Problem::hinted(
                "this API key cannot push events of other organisations",
                "give its user the role `Sync user` on the server, or set `push = false`",
            ),
            Self::Store(error) => error.problem(),
            Self::Key(..)
            | Self::NoServer
            | Self::Refused { .. }
            | Self::Unreadable(..)
            | Self::Contributions(..)
            | Self::Paused(..)
            | Self::Changing
            | Self::Stopped => Problem::new(self),
        }
    }
}

impl ConnectorError {
    pub(super) const fn retry_after(&self) -> Option<Duration> {
        if let Self::Refused { retry_after, .. } = self { *retry_after } else { None }
    }
}

const FAILURES_MAX: usize = 3;

/// Counts consecutive failures, so that one bad event is skipped but a server that is down is not sent thousands of requests.
#[derive(Debug, Default)]
pub(super) struct FailureCounter {
    consecutive: usize,
}

impl FailureCounter {
    /// Returns `None` for a failure that is tolerated, and the error when the threshold is reached or the server asks
    /// for a pause.
    pub(super) fn record<T>(&mut self, outcome: Result<T>) -> Result<Option<T>> {
        self.consecutive = if outcome.is_ok() { 0 } else { self.consecutive + 1 };
        match outcome {
            Err(error) if self.consecutive >= FAILURES_MAX || error.retry_after().is_some() => Err(error),
            outcome => Ok(outcome.ok()),
        }
    }
}

/// Keeps the first error of a run's independent stages, so that a stage that keeps failing does not block the others.
#[derive(Debug, Default)]
pub(super) struct StageErrors {
    error: Option<ConnectorError>,
}

impl StageErrors {
    /// Returns the error immediately if the server asks for a pause; otherwise defers it to `finish`.
    pub(super) fn record(&mut self, outcome: Result<()>) -> Result<()> {
        match outcome {
            Err(error) if error.retry_after().is_some() => return Err(error),
            Err(error) if self.error.is_none() => self.error = Some(error),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<()> {
        self.error.map_or(Ok(()), Err)
    }
}
