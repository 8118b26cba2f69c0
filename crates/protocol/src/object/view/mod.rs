//! Views: the part of an object that one audience receives, and its verification against the PUBLISH log record.
//!
//! A full copy ships the seed and all units in document order; the recipient rebuilds the whole tree. A redacted copy
//! ships disclosed units with their salts or the seeds of those, and hashes of the largest subtrees that hold nothing disclosed.

pub mod compressed;
mod error;
pub mod parts;
pub(in crate::object) mod read;
pub(in crate::object) mod wire;
mod write;

use crate::object::attribute_tree::AttributeTree;
use crate::object::cti::CtiObject;
use crate::object::layout::ObjectError;
use crate::object::publish_share::{PublishShare, PublishedObject};
use crate::object::tree_leaf::AttributeSeed;
use crate::object::unit::{Attribute, Unit};
use crate::object::units::Units;
use crate::suite::Suite;
use wire::FullPart;

pub use error::{ReadError, ViewError};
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
        let values_before = self.units.values();

        for (index, mut unit) in std::mem::take(&mut self.units).into_iter().enumerate() {
            // Decide first, because `keep` must see the unit with all its attributes.
            let flags: Vec<bool> = unit.attributes.iter().map(|attribute| keep(index, &unit, attribute)).collect();
            let mut flags = flags.into_iter();
            unit.attributes.retain(|_| flags.next().unwrap_or(false));

            if !unit.attributes.is_empty() {
                self.units.push(unit);
            }
        }

        if self.units.values() != values_before {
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

impl std::fmt::Debug for VerifiedView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let form = if self.is_full() { "full" } else { "redacted" };
        write!(f, "VerifiedView({}, {form}, {} units)", self.share.uuid, self.units.len())
    }
}
