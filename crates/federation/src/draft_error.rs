//! Why a transfer file cannot be built or written.

use std::io;

use cresset_crypto::RandomnessError;
use cresset_protocol::ids::LogId;
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_protocol::log::checkpoint::NoteError;
use cresset_protocol::log::merkle::ProveError;
use thiserror::Error;

use crate::record::RecordError;

/// An error from building or writing a transfer file.
#[derive(Debug, Error)]
pub enum DraftError {
    /// The file is full; add the item to the next one.
    #[error("the file is full")]
    Full,
    /// The object exceeds the size limit of a file.
    #[error("the object, its marking or the proof of its origin is too large for a transfer")]
    Object,
    /// The share is malformed, or the origin's share describes a different object.
    #[error("the object's publication record is malformed or differs from the one that its origin logged")]
    Share,
    /// The rosters exceed the size limit of a file.
    #[error("the roster versions total {0} bytes, but the limit for a file is {OBJECT_BYTES_MAX}")]
    Rosters(u64),
    #[error("the logged records do not match this file")]
    Records,
    /// A log that the file refers to was not supplied.
    #[error("there is no checkpoint of log {0}")]
    Log(LogId),
    /// A signed checkpoint is malformed.
    #[error("a checkpoint cannot be read: {0}")]
    Note(#[from] NoteError),
    /// A checkpoint does not cover a leaf, or a node is missing.
    #[error("cannot build a proof: {0}")]
    Prove(#[from] ProveError),
    /// A record is over its limit.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The random generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    /// Encryption or the writer failed.
    #[error("the file cannot be written: {0}")]
    Write(#[from] io::Error),
}
