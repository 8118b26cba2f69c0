//! MISP's distribution levels, and how they change on each synchronisation hop.

use std::collections::BTreeSet;

use cresset_protocol::ids::GroupId;
use cresset_protocol::object::marking::Tlp;

use crate::values::labelling::StatedHandling;

/// Who may see an element in MISP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distribution {
    /// 0: the owning organisation only.
    Organisation,
    /// 1: organisations of this server, and those whose servers synchronise with it.
    Community,
    /// 2: this community and directly connected communities.
    ConnectedCommunities,
    /// 3: everybody.
    All,
    /// 4: the members of a sharing group, by its UUID.
    SharingGroup(GroupId),
    /// 5: inherited from the parent element.
    Inherit,
}

impl Distribution {
    /// MISP's numeric level.
    pub const fn level(self) -> u8 {
        match self {
            Self::Organisation => 0,
            Self::Community => 1,
            Self::ConnectedCommunities => 2,
            Self::All => 3,
            Self::SharingGroup(_) => 4,
            Self::Inherit => 5,
        }
    }

    pub fn to_level_string(self) -> String {
        self.level().to_string()
    }

    /// The level that the next server stores after synchronisation.
    #[must_use]
    pub const fn after_hop(self) -> Self {
        match self {
            Self::Community => Self::Organisation,
            Self::ConnectedCommunities => Self::Community,
            other => other,
        }
    }

    /// The restrictions that this level implies for an element shared beyond its server.
    pub(super) fn to_handling(self) -> StatedHandling {
        let groups = match self {
            Self::Organisation => Some(BTreeSet::new()),
            Self::SharingGroup(group) => Some([group].into()),
            _ => None,
        };
        // Recipients are one hop away, so use the TLP level that matches the distribution after that hop.
        let floor = match self {
            Self::Community => Some(Tlp::AmberStrict),
            Self::ConnectedCommunities => Some(Tlp::Green),
            _ => None,
        };
        StatedHandling { groups, floor, ..StatedHandling::default() }
    }
}
