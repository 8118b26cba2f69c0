//! The PKCS#11 module in a process of its own: a vendor's library that crashes or hangs takes that process down, not the hub.
//!
//! The hub starts a copy of itself, the signer, with a socket as standard input. It sends the token's configuration, then the PIN
//! once the module has loaded, and then [`KeyStore`](crate::KeyStore) calls. Arguments and environment contain no secrets. The
//! signer exits when the socket closes.

mod serve;
mod store;
mod wire;

pub use serve::{ServeError, serve};
pub use store::IsolatedKeyStore;
