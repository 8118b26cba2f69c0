//! Why a view could not be written or read.

use std::io;

use thiserror::Error;

use crate::codec::CodecError;
use crate::limits::{ATTRIBUTES_MAX, PATH_STEPS_MAX, UNIT_TYPE_BYTES_MAX};
use crate::object::layout::ObjectError;

/// Why a payload is not what the originator published.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ViewError {
    /// Not canonical, or of another shape.
    #[error("view payload cannot be read")]
    Codec(#[from] CodecError),
    #[error("view discloses nothing")]
    Empty,
    /// More attributes than the limit.
    #[error("view has {0} attributes and units where at most {ATTRIBUTES_MAX} are allowed")]
    TooMany(usize),
    /// A path that is too deep.
    #[error("attribute path has {0} steps where at most {PATH_STEPS_MAX} are allowed")]
    Path(usize),
    /// A type name that is too long.
    #[error("unit type name has {0} bytes where at most {UNIT_TYPE_BYTES_MAX} are allowed")]
    TypeName(usize),
    /// Markings that repeat, are unused, missing or out of order.
    #[error("marking table is not canonical")]
    MarkingTable,
    /// Mixed parts of a full and a redacted copy.
    #[error("view is neither a full nor a redacted copy")]
    Form,
    /// An index that is out of order, outside its unit or outside the tree.
    #[error("leaf index out of order or out of range")]
    Index,
    /// Too few or too many hashes for the rest of the tree.
    #[error("number of hashes does not fit the disclosed leaves")]
    RestCount,
    /// The tree rebuilt from a full copy has the wrong size.
    #[error("attribute tree has {found} leaves, but the PUBLISH record declares {expected}")]
    PaddedCount {
        /// Leaves of the tree as rebuilt.
        found: u64,
        /// Leaves as published.
        expected: u64,
    },
    /// Something was altered, added, moved or marked differently.
    #[error("view does not belong to the published object: root differs")]
    Root,
    /// The PUBLISH record declares a less strict marking than a disclosed unit has.
    #[error("the PUBLISH record's marking is less strict than that of the disclosed content")]
    ShareMarkingTooWeak,
    /// The object exceeds a limit, has duplicate paths, or has an inconsistent coarser form.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// Too few or too many seeds for the disclosed leaves.
    #[error("number of seeds does not fit the disclosed leaves")]
    SeedCount,
    /// Too few or too many units were joined with a proof.
    #[error("number of units does not fit the proof")]
    UnitCount,
    /// A compressed payload is wrongly padded, or does not expand to its stated length.
    #[error("compressed view has an invalid length, block or padding")]
    Compression,
}

/// Why a streamed payload cannot be read as a view.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The payload failed verification.
    #[error(transparent)]
    View(#[from] ViewError),
    /// Reading from the source failed.
    #[error("the payload cannot be read to its end")]
    Source(#[source] io::Error),
}
