//! MISP's distribution levels and what a hop makes of them.

use std::collections::BTreeSet;

use cresset_protocol::ids::GroupId;
use cresset_protocol::object::marking::Tlp;

use crate::labelling::Stated;

/// Whom MISP lets see an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distribution {
    /// 0: the organisation whose server it is.
    Organisation,
    /// 1: organisations of this server, and those whose servers synchronise with it.
    Community,
    /// 2: one community further.
    ConnectedCommunities,
    /// 3: everybody.
    All,
    /// 4: the members of a sharing group, by its UUID.
    SharingGroup(GroupId),
    /// 5: as the element around it.
    Inherit,
}

impl Distribution {
    /// MISP's number for it.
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

    /// The level as MISP writes it.
    pub(super) fn text(self) -> String {
        self.level().to_string()
    }

    /// What the next server stores: one community less.
    #[must_use]
    pub const fn after_hop(self) -> Self {
        match self {
            Self::Community => Self::Organisation,
            Self::ConnectedCommunities => Self::Community,
            other => other,
        }
    }

    /// What it states about an element that leaves its server.
    pub(super) fn stated(self) -> Stated {
        let groups = match self {
            Self::Organisation => Some(BTreeSet::new()),
            Self::SharingGroup(group) => Some([group].into()),
            _ => None,
        };
        // Whoever gets it is one hop away. What the hop leaves of the level is what these labels allow there.
        let floor = match self {
            Self::Community => Some(Tlp::AmberStrict),
            Self::ConnectedCommunities => Some(Tlp::Green),
            _ => None,
        };
        Stated { groups, floor, ..Stated::default() }
    }
}
