//! The credentials that a node presents to its peers.

use std::sync::Arc;

use cresset_protocol::ids::HubId;
use cresset_token::keystore::{KeyName, KeyStore};

use super::TlsIdentity;

/// This hub's identity on the wire.
#[derive(Clone)]
pub struct Identity {
    /// Our hub.
    pub hub: HubId,
    /// Certificate and TLS key.
    pub tls: TlsIdentity,
    /// The key store with the authentication keys.
    pub keys: Arc<dyn KeyStore>,
    /// Names of the hub's ML-DSA-65 authentication keys. The roster determines which is used.
    pub authentication_keys: Vec<KeyName>,
}
