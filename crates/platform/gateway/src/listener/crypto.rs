//! The algorithms of HTTPS listeners.

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};

/// Prefers the hybrid post-quantum group, and falls back to classical ones for clients with older TLS libraries.
pub(super) fn crypto_provider() -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![kx_group::X25519MLKEM768, kx_group::SECP384R1, kx_group::SECP256R1, kx_group::X25519],
        ..default_provider()
    }
}
