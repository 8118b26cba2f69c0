//! Why a notice was not delivered.

use cresset_gateway::outbound::OutboundError;
use cresset_hub::error::ServiceError;
use thiserror::Error;

use crate::config::ConfigError;

/// Its text holds no content, and no path of a URL.
#[derive(Debug, Error)]
pub(crate) enum Failure {
    /// The server takes nothing at present.
    #[error("{0}")]
    Unavailable(String),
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
