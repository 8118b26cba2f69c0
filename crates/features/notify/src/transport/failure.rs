//! Why a notice was not delivered.

use std::time::Duration;

use cresset_gateway::connector;
use cresset_gateway::outbound::OutboundError;
use cresset_hub::error::ServiceError;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use thiserror::Error;

use crate::config::ConfigError;

/// The longest `Retry-After` that a channel obeys: alerts cannot wait for hours.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// Error messages must not contain object content or URL paths.
#[derive(Debug, Error)]
pub(crate) enum DeliveryError {
    /// The server currently accepts no messages.
    #[error("{0}")]
    Unavailable(String),
    /// The server is unavailable and asks for a retry after this delay.
    #[error("{0}")]
    Throttled(String, Duration),
    /// The server works, and rejects this message or recipient.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Hub(#[from] ServiceError),
}

impl Diagnostic for DeliveryError {
    fn problem(&self) -> Problem {
        match self {
            Self::Outbound(error) => error.problem(),
            Self::Config(error) => error.problem(),
            _ => Problem::new(self),
        }
    }
}

impl DeliveryError {
    pub(crate) fn into_connector_failure(self) -> connector::ConnectorFailure {
        let retry_after = if let Self::Throttled(_, pause) = &self { Some(RETRY_AFTER_MAX.min(*pause)) } else { None };
        connector::ConnectorFailure::new(&self).with_retry_after(retry_after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_passed_on_up_to_five_minutes() {
        let pause = |seconds| {
            DeliveryError::Throttled("busy".into(), Duration::from_secs(seconds)).into_connector_failure().retry_after
        };
        assert_eq!((pause(7), pause(86_400)), (Some(Duration::from_secs(7)), Some(RETRY_AFTER_MAX)));
    }
}
