//! Cresset's keyed cryptography, except for TLS and the operations of PKCS#11 tokens.
//!
//! [`Verifier`] checks signatures, [`EncryptionKeyPair`] and [`hpke_seal`] carry secrets from hub to hub, [`envelope`]
//! encrypts views for their audiences and opens them again, [`at_rest`] wraps what a hub stores, [`self_test`] compares
//! every primitive of the suite with a known answer before the first use.
//!
//! Invariants: secrets are held in zeroizing types with redacted `Debug` output; checks that need no key run first; counter nonces
//! are used only with single-envelope keys; randomness comes from aws-lc, and its failure is an error, never a panic.
//!
//! Deliberately absent: signing keys (they live in `cresset-token`), TLS and X.509 (`rustls` in the node), storage,
//! clocks, policy. Formats are `cresset-protocol`'s; this crate adds no encoding of its own.
//!
//! # Example
//!
//! Encrypt a secret to a hub. It opens only in the context for which it was encrypted.
//!
//! ```
//! use cresset_crypto::{EncryptionKeyPair, HpkeError, hpke_open, hpke_seal};
//!
//! let recipient = EncryptionKeyPair::generate()?;
//! let sealed = hpke_seal(recipient.public(), b"example", b"grant 1", b"audience key")?;
//!
//! assert_eq!(hpke_open(&recipient, b"example", b"grant 1", &sealed)?.as_slice(), b"audience key");
//! assert_eq!(hpke_open(&recipient, b"example", b"grant 2", &sealed).err(), Some(HpkeError::Open));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod at_rest;
pub mod envelope;
pub mod group;
mod kdf;
mod kem;
mod random;
mod self_test;
mod verify;

pub use cresset_protocol::envelope::encryption_key_id;
pub use kem::{EncryptionKeyPair, HpkeError, hpke_open, hpke_seal};
pub use random::{RandomnessError, random_bytes, random_secret};
pub use self_test::{SelfTestError, self_test};
pub use verify::{Verifier, normalise_p384};
