//! Errors of the escrow.

use cresset_token::KeyStoreError;
use thiserror::Error;

use crate::state::error::DataDirError;

/// Why the escrow cannot be written or opened.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum EscrowError {
    /// Escrow was off, or the data is from a release without it.
    #[error("this data has no escrow, so only its own token can decrypt it")]
    Missing,
    /// The recovery file has another key.
    #[error("the escrow is sealed to the recovery key {expected}, but the file has {found}")]
    OtherRecoveryKey {
        /// The fingerprint of the key that opens the escrow.
        expected: String,
        /// The fingerprint of the file's key.
        found: String,
    },
    /// The seal does not decode or decrypt.
    #[error("the escrow in keys/escrow.cbor is damaged")]
    Damaged,
    /// A wrapped secret is damaged, or newer than the seal.
    #[error("the escrow does not cover all of this hub's wrapped keys")]
    Incomplete,
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
}

impl EscrowError {
    /// What to do next.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Missing => {
                Some("use a backup that was made with escrow on; without one, see docs/guides/lose-a-token.md")
            }
            Self::OtherRecoveryKey { .. } => Some("use the recovery file that was in force when the backup was made"),
            Self::Damaged | Self::Incomplete => Some("move the data directory aside, and restore another backup"),
            Self::DataDir(_) | Self::KeyStore(_) => None,
        }
    }
}
