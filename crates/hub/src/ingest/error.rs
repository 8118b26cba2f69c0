//! Why an envelope cannot be dealt with.

use cresset_crypto::envelope::OpenError;
use cresset_protocol::ids::{KeyPeriod, LogId};
use cresset_protocol::log::leaf::LeafKind;
use cresset_provenance::StoreError;
use thiserror::Error;

/// Why an envelope cannot be dealt with.
#[derive(Debug, Error)]
pub enum ReceiveError {
    /// The log is in no roster that this hub knows.
    #[error("log `{0}` is in no roster that this hub knows")]
    UnknownLog(LogId),
    /// Not the bytes that the header names.
    #[error("the envelope is not the one that its header names")]
    Body,
    /// The leaf has no envelope.
    #[error("the leaf has no envelope header")]
    NoHeader,
    /// Stanzas made against a roster that this hub has not seen.
    #[error("the envelope names a roster that this hub does not know")]
    UnknownRoster,
    /// A stored audience key is damaged.
    #[error("a stored audience key does not derive its identifier")]
    AudienceKey,
    /// An envelope in a leaf of a kind that cannot carry it.
    #[error("an audience envelope in a {0} leaf")]
    LeafKind(LeafKind),
    /// The roster gives this hub a key that is not in its files.
    #[error("the encryption key of period {0} is not in this hub's files")]
    KeyNotHeld(KeyPeriod),
    /// Too many objects of its hub wait for a person already: it comes again later, when there may be room.
    #[error("too many objects of this hub wait for review")]
    ReviewFull,
    /// It does not open.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The database.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ReceiveError {
    /// Whether another try can never succeed. A roster, a key file or the disk may still come right.
    pub(crate) const fn is_final(&self) -> bool {
        matches!(self, Self::NoHeader | Self::LeafKind(_) | Self::Open(_)) && !self.is_of_bytes()
    }

    /// Whether the bytes could not be read as they are named: that says nothing about the envelope, which other hubs may give whole.
    pub(crate) const fn is_of_bytes(&self) -> bool {
        matches!(self, Self::Store(_) | Self::Open(OpenError::Read(_) | OpenError::Layout(_)))
    }
}
