//! Groups markings by how much they restrict, for the index of STIX ids.

use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};

/// The coarse class of a marking in the index. A merged marking has the greatest class of its inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum IndexedMarkingClass {
    /// A stated TLP and nothing else.
    Plain(Tlp),
    /// A stated TLP with further limits, such as a sharing group, terms of use or a victim.
    Limited,
    /// Unlabelled, held for review, or with an unknown identifier role. Another object or a review may relax it.
    Open,
}

/// Whether another object or a review may still relax a marking.
pub(super) fn is_marking_provisional(marking: &Marking) -> bool {
    marking.tlp_is_default || marking.held.is_some() || marking.identifier_role == Some(IdentifierRole::Unknown)
}

impl IndexedMarkingClass {
    pub fn of(marking: &Marking) -> Self {
        if is_marking_provisional(marking) {
            return Self::Open;
        }
        let pap = marking.pap.min(Pap::Amber);
        let identifier_role = marking.identifier_role.min(Some(IdentifierRole::Attacker));
        let is_plain = **marking == HandlingRules { pap, identifier_role, ..HandlingRules::new(marking.tlp) };
        if is_plain { Self::Plain(marking.tlp) } else { Self::Limited }
    }

    pub(super) fn all() -> impl Iterator<Item = Self> {
        Tlp::ALL.into_iter().map(Self::Plain).chain([Self::Limited, Self::Open])
    }

    /// Whether a marking of this class can withhold data from a hub.
    pub(super) fn is_restricted(self) -> bool {
        self > Self::Plain(Tlp::Green)
    }

    /// Whether a marking of this class may be stricter in some respect than one of the other.
    pub(super) fn may_be_stricter_than(self, other: Self) -> bool {
        self > other || (other >= Self::Limited && self > Self::Plain(Tlp::Clear))
    }

    pub(super) fn number(self) -> u8 {
        match self {
            Self::Plain(Tlp::Clear) => 0,
            Self::Plain(Tlp::Green) => 1,
            Self::Plain(Tlp::Amber) => 2,
            Self::Plain(Tlp::AmberStrict) => 3,
            Self::Plain(Tlp::Red) => 4,
            Self::Limited => 5,
            Self::Open => 6,
        }
    }
}
