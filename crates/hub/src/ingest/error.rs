//! Errors in receiving an envelope.

use cresset_crypto::envelope::OpenError;
use cresset_protocol::ids::{KeyPeriod, LogId};
use cresset_protocol::log::leaf::LeafKind;
use cresset_provenance::StoreError;
use thiserror::Error;

/// Why an envelope cannot be handled.
#[derive(Debug, Error)]
pub enum ReceiveError {
    #[error("no known roster lists log `{0}`")]
    UnknownLog(LogId),
    #[error("the envelope does not match its header")]
    Body,
    #[error("the leaf has no envelope header")]
    NoHeader,
    /// The envelope's recipient stanzas refer to an unknown roster.
    #[error("the envelope names a roster that this hub does not know")]
    UnknownRoster,
    /// A stored audience key is damaged.
    #[error("a stored audience key does not match its identifier")]
    AudienceKey,
    #[error("a {0} leaf cannot carry an envelope that is encrypted with a shared audience key")]
    LeafKind(LeafKind),
    /// The roster lists a key for this hub that is not in its files.
    #[error("the encryption key of period {0} is not in this hub's files")]
    KeyNotHeld(KeyPeriod),
    /// Too many objects of that hub are held for review. The envelope is retried later.
    #[error("too many objects from the sending hub are waiting for review")]
    ReviewFull,
    /// Decryption failed.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ReceiveError {
    /// Whether a retry can never succeed. A missing roster, key file or disk may still come back.
    pub(crate) const fn is_permanent(&self) -> bool {
        matches!(self, Self::NoHeader | Self::LeafKind(_) | Self::Open(_)) && !self.is_damaged_copy()
    }

    /// Whether this copy is damaged. Another hub may still have an intact one.
    pub(crate) const fn is_damaged_copy(&self) -> bool {
        matches!(self, Self::Store(_) | Self::Open(OpenError::Read(_) | OpenError::Layout(_)))
    }
}
