//! Errors of the CSAF fetcher.

use std::time::Duration;

use cresset_gateway::outbound::OutboundError;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_provenance::StoreError;
use thiserror::Error;

pub(super) type Result<T, E = FetchError> = std::result::Result<T, E>;

#[derive(Debug, Error)]
pub(crate) enum FetchError {
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    #[error("{url} returned status {status}")]
    Status { url: String, status: u16, retry_after: Option<Duration> },
    #[error("{0}")]
    Invalid(String),
    #[error("the hub cannot publish at the moment: {0}")]
    Paused(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Diagnostic for FetchError {
    fn problem(&self) -> Problem {
        match self {
            Self::Outbound(error) => error.problem(),
            Self::Store(error) => error.problem(),
            _ => Problem::new(self),
        }
    }
}

impl FetchError {
    /// Whether the server is at fault rather than the file.
    pub(super) fn is_outage(&self) -> bool {
        matches!(
            self,
            Self::Outbound(OutboundError::Connection(_) | OutboundError::Timeout)
                | Self::Status { status: 502..=504, .. }
        )
    }

    /// Whether the server asks for a pause, so that no further request may follow.
    pub(super) fn is_throttled(&self) -> bool {
        matches!(self, Self::Status { status: 429, .. } | Self::Status { status: 503, retry_after: Some(_), .. })
    }

    pub(super) fn retry_after(&self) -> Option<Duration> {
        if let Self::Status { retry_after, .. } = self { *retry_after } else { None }
    }
}
