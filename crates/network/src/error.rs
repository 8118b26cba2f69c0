//! Why the network could not start.

use std::net::SocketAddr;

use crate::transport::TlsError;

/// An error while starting the network.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    #[error("the TLS identity is unusable")]
    Tls(#[from] TlsError),
    /// The address is in use or is not local.
    #[error("cannot listen on `{address}`: {reason}")]
    Listen {
        address: SocketAddr,
        /// The system's error.
        reason: String,
    },
    /// gossipsub refused its configuration.
    #[error("gossip cannot be set up: {0}")]
    Gossip(String),
}
