//! What all TLS connections share: the key exchange groups, and the authentication of servers outside the consortium.
//!
//! The crate is internal to Cresset's programs: its API may change in any release.

pub mod key_exchange;
mod verifier;

pub use verifier::{PinningVerifier, system_ca_bundle_path};
