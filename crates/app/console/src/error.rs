//! Start-up errors.

use cresset_gateway::listener::ListenerError;
use cresset_gateway::outbound::{OutboundError, SecretError};
use thiserror::Error;

/// Why the console failed to start.
#[derive(Debug, Error)]
pub enum OpenError {
    /// Only one of certificate and key is configured.
    #[error("[console] needs both `certificate` and `key`, or neither")]
    IncompleteIdentity,
    /// The address or a certificate is unusable.
    #[error("the listener in [console] cannot be used")]
    Listener(#[from] ListenerError),
    /// The identity provider's address or settings are invalid.
    #[error("the identity provider in [console.oidc] cannot be used")]
    Provider(#[from] OutboundError),
    /// The console and the API use different providers. An account has one subject, so their users could impersonate each other.
    #[error(
        "[console.oidc] and [national.oidc] must name the same `issuer` and `claim`; if access tokens have another \
         issuer, as with AD FS, set `access_token_issuer` in [national.oidc]"
    )]
    TwoProviders,
    /// The console's URL cannot be stored for gateway processes.
    #[error(transparent)]
    Store(#[from] cresset_provenance::StoreError),
    /// The client secret cannot be read.
    #[error("the client secret in [console.oidc] cannot be used")]
    Secret(#[from] SecretError),
}
