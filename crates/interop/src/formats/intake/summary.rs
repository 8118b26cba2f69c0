//! Summaries of objects before parsing, and the amendments that intake can make to them.

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

/// The TLP that an object states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatedLabel {
    /// No label.
    Absent,
    /// No tag, but free text names a TLP level. This does not permit sharing, and no weaker label may be added.
    InText(Tlp),
    Tag(Tlp),
    /// An unreadable label, which holds the object for review.
    Unreadable,
}

/// The fields of an object that decide what may be added to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntakeSummary {
    /// Its identity.
    pub uuid: Option<ObjectUuid>,
    /// Its version.
    pub timestamp: Option<u64>,
    /// A digest of the content, for an object without a version.
    pub digest: Option<[u8; 32]>,
    /// Its TLP.
    pub label: StatedLabel,
    /// MISP's distribution level; other formats have none.
    pub distribution: Option<u8>,
}

impl IntakeSummary {
    /// Whether this label can be added without weakening or contradicting one that the object has.
    pub fn takes_label(&self, label: Tlp) -> bool {
        match self.label {
            StatedLabel::Absent => true,
            StatedLabel::InText(stated) => label >= stated,
            StatedLabel::Tag(_) | StatedLabel::Unreadable => false,
        }
    }

    /// Whether this level widens the object's. A sharing group (level 4) is never widened.
    pub fn takes_distribution(&self, level: u8) -> bool {
        level <= 3 && self.distribution.is_some_and(|stated| stated < level)
    }
}

/// Changes to apply to an object before parsing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amendment {
    /// A TLP tag to add, if the object [accepts it](IntakeSummary::takes_label). Stricter labels on elements still apply.
    pub label: Option<Tlp>,
    /// A distribution level to set, if the object [accepts it](IntakeSummary::takes_distribution). Elements with the object's old level
    /// change too, unless that level is 0.
    pub distribution: Option<u8>,
    /// The version to set.
    pub timestamp: Option<u64>,
}
