//! The part of OpenPGP (RFC 9580) that CSAF needs: version 4 keys and detached signatures.
//!
//! This module implements only the packet framing and uses aws-lc-rs for cryptography. An OpenPGP library would link a second
//! implementation of every primitive into the hub.

mod packet;
mod sign;
#[cfg(test)]
mod tests;
mod verify;

use thiserror::Error;

pub(crate) use sign::SigningKey;
pub(crate) use verify::{Certificate, verify};

/// Why a key or a signature is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum PgpError {
    #[error("invalid OpenPGP data")]
    Malformed,
    #[error("unsupported OpenPGP version or algorithm; supported are version 4 RSA, Ed25519 and ECDSA with SHA-2")]
    Unsupported,
    #[error("the signature does not match the document for any valid key of the provider")]
    Mismatch,
}
