//! What the intake reads of an object before it is parsed, and what it may add.

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

/// What an object itself says of its TLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatedLabel {
    /// Nothing.
    Absent,
    /// No tag, but its title, a comment or a report names a colour. That releases nothing, and no label may be added that is weaker.
    InText(Tlp),
    /// A tag.
    Tag(Tlp),
    /// Something that holds the object for review.
    Unreadable,
}

/// The fields of an object that decide what may be added to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Its identity.
    pub uuid: Option<ObjectUuid>,
    /// Its version.
    pub timestamp: Option<u64>,
    /// Where it has no version: a digest of its content.
    pub digest: Option<[u8; 32]>,
    /// Its TLP.
    pub label: StatedLabel,
    /// MISP's distribution level; other formats have none.
    pub distribution: Option<u8>,
}

impl Summary {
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

/// What to write into an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amendment {
    /// A TLP tag, if the object [takes it](Summary::takes_label). Stricter labels of elements go on counting.
    pub label: Option<Tlp>,
    /// A level, if the object [takes it](Summary::takes_distribution). Elements that repeat the object's level follow; those with
    /// another level, or with 0, keep theirs.
    pub distribution: Option<u8>,
    /// Its version.
    pub timestamp: Option<u64>,
}
