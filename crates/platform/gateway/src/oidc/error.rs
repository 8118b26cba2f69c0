//! Why the identity provider's settings or keys could not be used.

use std::path::PathBuf;

use reqwest::StatusCode;
use thiserror::Error;

use crate::outbound::OutboundError;

/// Why the identity provider's keys are unavailable.
#[derive(Debug, Error)]
pub enum OidcError {
    /// Neither or both of `keys` and `keys_url` are set.
    #[error("[national.oidc] needs either `keys` or `keys_url`")]
    Source,
    /// `keys_url` is invalid.
    #[error("invalid `keys_url` `{0}`: expected a URL like https://login.example/keys")]
    Address(String),
    #[error("cannot read `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The key set has no usable key.
    #[error("the identity provider's key set contains no supported signing key")]
    NoKeys,
    #[error("the identity provider responds to `keys_url` with {0}")]
    Status(StatusCode),
    /// The provider does not answer.
    #[error("the identity provider's keys cannot be fetched: {0}")]
    Outbound(#[from] OutboundError),
}
