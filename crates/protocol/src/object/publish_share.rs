//! The shareable part (share) of a PUBLISH record: the object metadata that every recipient may see.

use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::ids::{LogId, NodeHash, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds};
use crate::leaves::leaf::LeafKind;
use crate::limits::{ATTRIBUTE_TREE_LEAVES_MAX, MEDIA_TYPE_BYTES_MAX, PARENTS_MAX, SHARE_BYTES_MAX};
use crate::object::marking::Marking;
use crate::suite::Suite;

/// The recipient-visible part of a PUBLISH record. Also used in PRIVATE leaves, for direct delivery to named hubs.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PublishShare {
    /// The record's real kind: always that of PUBLISH.
    #[n(0)]
    kind: u8,
    /// Algorithms.
    #[n(1)]
    pub suite: Suite,
    #[n(2)]
    pub uuid: ObjectUuid,
    #[n(3)]
    pub version: ObjectVersion,
    /// Root of its attribute tree: the same in every view of this version.
    #[n(4)]
    pub object_root: ObjectRoot,
    /// Leaves of that tree, padding included; its depth is the binary logarithm.
    #[n(5)]
    pub padded_count: u64,
    /// Media type of the native document.
    #[n(6)]
    pub media_type: String,
    /// Strictest marking of this view.
    #[n(7)]
    pub marking: Marking,
    /// When holders must have destroyed their copies.
    #[n(8)]
    pub retention: Option<UnixSeconds>,
    /// Leaves that the object derives from, as far as the recipients may know them; absent when there is none.
    #[n(11)]
    pub parents: Option<Vec<ParentRef>>,
    /// For a transferred object, the encoded proof that its origin published this root (chapter 18). Earlier releases ignore this
    /// key.
    #[n(1000)]
    pub origin_proof: Option<minicbor::bytes::ByteVec>,
}

/// A leaf of some log that an object derives from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct ParentRef {
    #[n(0)]
    pub log: LogId,
    #[n(1)]
    pub leaf: NodeHash,
}

/// The fields of a [`PublishShare`] that are common to all views of an object.
#[derive(Clone, Debug)]
pub struct PublishedObject {
    pub uuid: ObjectUuid,
    pub version: ObjectVersion,
    /// Root of its attribute tree.
    pub object_root: ObjectRoot,
    /// Leaves of that tree.
    pub padded_count: u64,
    /// Media type of the native document.
    pub media_type: String,
}

impl PublishShare {
    /// Creates the record for one view, with no parents and with the marking's destroy-by date as its retention limit.
    pub fn new(suite: Suite, object: PublishedObject, view_marking: Marking) -> Self {
        Self {
            kind: LeafKind::Publish.code(),
            suite,
            uuid: object.uuid,
            version: object.version,
            object_root: object.object_root,
            padded_count: object.padded_count,
            media_type: object.media_type,
            retention: view_marking.destroy_by,
            marking: view_marking,
            parents: None,
            origin_proof: None,
        }
    }

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes and checks a share from outside.
    ///
    /// # Errors
    /// Anything that is not the canonical encoding of a share within its limits.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, PublishShareError> {
        let share: Self = codec::decode(bytes, SHARE_BYTES_MAX)?;
        share.check()?;
        Ok(share)
    }

    /// Levels of the attribute tree above its leaves.
    pub fn depth(&self) -> u8 {
        self.padded_count.trailing_zeros() as u8
    }

    fn check(&self) -> Result<(), PublishShareError> {
        ensure(self.kind == LeafKind::Publish.code(), PublishShareError::Kind(self.kind))?;
        if !self.padded_count.is_power_of_two() || self.padded_count > ATTRIBUTE_TREE_LEAVES_MAX {
            return Err(PublishShareError::PaddedCount(self.padded_count));
        }
        ensure(self.media_type.len() <= MEDIA_TYPE_BYTES_MAX, PublishShareError::TooLong { field: "media_type" })?;
        match self.parents.as_deref() {
            Some([]) => Err(PublishShareError::Parents(0)),
            Some(parents) if parents.len() > PARENTS_MAX => Err(PublishShareError::Parents(parents.len())),
            _ => Ok(()),
        }
    }
}

/// Why the share of a PUBLISH record is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PublishShareError {
    /// Not canonical, or of another shape.
    #[error("cannot decode the PUBLISH record")]
    Codec(#[from] CodecError),
    /// Share of another kind of record.
    #[error("expected a PUBLISH record, found record kind {0}")]
    Kind(u8),
    /// The leaf count is not a power of two, or too large.
    #[error("padded leaf count {0} is not a power of two up to {ATTRIBUTE_TREE_LEAVES_MAX}")]
    PaddedCount(u64),
    /// A text that is too long.
    #[error("field `{field}` of the PUBLISH record is too long")]
    TooLong { field: &'static str },
    /// The list of parents is present but empty, or too long.
    #[error("PUBLISH record lists {0} parents where 1 to {PARENTS_MAX} are allowed")]
    Parents(usize),
}
