//! Views: the part of an object that one audience receives, and its verification against the PUBLISH log record.
//!
//! A full copy ships the seed and all units in document order; the recipient rebuilds the whole tree. A redacted copy
//! ships disclosed units with their salts, and hashes of the largest subtrees that hold nothing disclosed.

mod items;
pub(in crate::object) mod read;
pub(in crate::object) mod wire;
mod write;

use std::io;

use thiserror::Error;

use crate::codec::CodecError;
use crate::limits::{ATTRIBUTES_MAX, PATH_STEPS_MAX, UNIT_TYPE_BYTES_MAX};
use crate::object::attribute_tree::AttributeTree;
use crate::object::cti::CtiObject;
use crate::object::layout::ObjectError;
use crate::object::publish_share::{PublishShare, PublishedObject};
use crate::object::tree_leaf::AttributeSeed;
use crate::object::unit::{Attribute, Unit};
use crate::object::units::Units;
use crate::suite::Suite;
use wire::FullPart;

pub use read::{read, verify};
pub use write::View;

/// A view whose every part is proven to belong to the published object.
#[derive(Clone, PartialEq, Eq)]
pub struct VerifiedView {
    share: PublishShare,
    units: Units,
    full: Option<FullPart>,
}

impl VerifiedView {
    /// The full copy that an object's owner would have after publishing it under this seed.
    ///
    /// # Errors
    /// As [`AttributeTree::build`].
    pub fn of_own(object: CtiObject, suite: Suite, seed: AttributeSeed) -> Result<Self, ObjectError> {
        let published = PublishedObject::new(&object, &AttributeTree::build(&object, seed.clone())?);
        let share = PublishShare::new(suite, published, object.strictest_marking());
        Ok(Self { share, units: object.units, full: Some(FullPart { seed, native_digest: object.native_digest }) })
    }

    /// The PUBLISH record that this view was verified against.
    pub fn share(&self) -> &PublishShare {
        &self.share
    }

    /// The disclosed units: in document order for a full copy, otherwise grouped by marking in tree order.
    pub fn units(&self) -> &Units {
        &self.units
    }

    /// Whether nothing is missing.
    pub fn is_full(&self) -> bool {
        self.full.is_some()
    }

    /// Keeps the attributes for which `keep(unit index, unit, attribute)` is true, and drops units that become empty.
    #[must_use]
    pub fn only(mut self, keep: impl Fn(usize, &Unit, &Attribute) -> bool) -> Self {
        let values = self.units.values();
        let units = std::mem::take(&mut self.units).into_iter().enumerate();
        let shown = units.filter_map(|(at, mut unit)| {
            let mut kept =
                unit.attributes.iter().map(|attribute| keep(at, &unit, attribute)).collect::<Vec<_>>().into_iter();
            unit.attributes.retain(|_| kept.next().unwrap_or(false));
            (!unit.attributes.is_empty()).then_some(unit)
        });
        self.units = shown.collect();
        if self.units.values() != values {
            self.full = None;
        }
        self
    }

    /// The digest of the origin's original document. Only unredacted copies have it.
    pub fn native_digest(&self) -> Option<&[u8; 32]> {
        self.full.as_ref().map(|full| &full.native_digest)
    }

    /// The salt seed, if this is a full copy. It allows building further views under the same root.
    pub fn seed(&self) -> Option<&AttributeSeed> {
        self.full.as_ref().map(|full| &full.seed)
    }
}

/// Why a payload is not what the originator published.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ViewError {
    /// Not canonical, or of another shape.
    #[error("view payload cannot be read")]
    Codec(#[from] CodecError),
    /// Nothing is disclosed.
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

impl std::fmt::Debug for VerifiedView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let form = if self.is_full() { "full" } else { "redacted" };
        write!(f, "VerifiedView({}, {form}, {} units)", self.share.uuid, self.units.len())
    }
}
