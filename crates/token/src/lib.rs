//! The [`KeyStore`]: private keys behind one interface, on a PKCS#11 token or in key files.
//!
//! Invariants:
//! - Every signature is verified before it is returned, so that a faulty token cannot publish.
//! - A PIN that a token refused is never submitted again.
//! - A store that cannot recover rejects all calls for a back-off period; it never falls back to another key.
//! - Private keys are never returned. Only [`KeyStore::unwrap`] returns a secret.
//!
//! Deliberately absent: knowledge of logs, rosters and envelopes; certificates; asynchronous code (a token call blocks,
//! so callers use a bounded pool of threads); encryption keys, which live in `cresset-crypto` and are only wrapped here.
//!
//! # Example
//!
//! Generate a key and sign with it. A [`Pkcs11KeyStore`] takes the same calls.
//!
//! ```
//! use cresset_crypto::Verifier;
//! use cresset_protocol::signing::SignatureVerifier;
//! use cresset_token::{FileKeyStore, KeyName, KeyStore};
//!
//! let directory = tempfile::tempdir()?;
//! let keys = FileKeyStore::open(directory.path().join("keys"))?;
//! let name = KeyName::new("example")?;
//!
//! let public_key = keys.generate_p384(&name)?;
//! let signature = keys.sign_p384(&name, b"checkpoint")?;
//! assert!(Verifier.verify_p384(&public_key, b"checkpoint", &signature));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod config;
pub mod csr;
pub mod error;
pub mod file;
pub mod handover;
pub mod isolated;
pub mod keystore;
pub mod pin;
pub mod pkcs11;

mod health;
mod permits;
mod settings;
mod software;

pub use self::keystore::{KeyKind, KeyName, KeyStore};
pub use config::{FileConfig, KeyStoreConfig, Pkcs11Config, TokenSelector, open, open_isolated};
pub use error::KeyStoreError;
pub use file::FileKeyStore;
pub use handover::HandoverKeyStore;
pub use isolated::IsolatedKeyStore;
pub use pin::{Pin, PinError, PinSource};
pub use pkcs11::examine::{TokenCheck, TokenCheckStatus, TokenDiagnostics};
pub use pkcs11::init::{
    InitToken, InitialisedToken, check_init_token, init_token, load_module, softtoken_configuration,
};
pub use pkcs11::{Pkcs11KeyStore, check_secret_outside, wrapping_method};
