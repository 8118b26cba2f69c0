//! The set of TLP labels in a delivery.

use cresset_protocol::object::marking::Tlp;

/// One bit for each label, because a replay holds a set for every release.
#[derive(Clone, Copy, Default)]
pub(crate) struct TlpSet(u8);

impl TlpSet {
    pub(crate) const fn contains(self, tlp: Tlp) -> bool {
        self.0 & (1 << tlp as u8) != 0
    }

    pub(crate) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn strictest(self) -> Option<Tlp> {
        Tlp::ALL.into_iter().rfind(|tlp| self.contains(*tlp))
    }
}

impl From<Tlp> for TlpSet {
    fn from(tlp: Tlp) -> Self {
        Self(1 << tlp as u8)
    }
}

impl FromIterator<Tlp> for TlpSet {
    fn from_iter<I: IntoIterator<Item = Tlp>>(labels: I) -> Self {
        labels.into_iter().map(Self::from).fold(Self::default(), Self::union)
    }
}
