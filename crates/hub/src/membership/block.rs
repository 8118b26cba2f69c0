//! Why a hub gets nothing although the roster lists it as active.

use std::collections::BTreeMap;
use std::fmt;

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::membership::suspension::{SuspensionBody, Suspensions};

use crate::state::orders::{Order, Restrictions};
use crate::text::{clean, time};

/// The hubs that are suspended or blocked.
pub type Blocks = BTreeMap<HubId, Block>;

/// Why a hub is suspended or blocked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Block {
    /// One officer's statement.
    Suspended(SuspensionBody),
    /// One of two conflicting rosters no longer lists it as active.
    Disputed,
    /// An order of this hub's operators.
    Blocked(Order),
}

impl Block {
    /// The status for connections. A suspended hub keeps a limited session, to learn of its reinstatement.
    pub(super) fn status(&self) -> HubStatus {
        match self {
            Self::Suspended(_) | Self::Disputed => HubStatus::Suspended,
            Self::Blocked(_) => HubStatus::Removed,
        }
    }
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suspended(body) => {
                write!(f, "suspended by `{}` until {}: {}", clean(&body.role), time(body.until.0), clean(&body.reason))
            }
            Self::Disputed => f.write_str("suspended: the officers signed two rosters, and one of them takes it out"),
            Self::Blocked(order) => write!(f, "blocked here by {order}"),
        }
    }
}

/// The hubs that are suspended or blocked now. Of several reasons the strictest applies.
pub(super) fn barred(chain: &RosterChain, suspensions: &Suspensions, brake: &Restrictions, now: UnixSeconds) -> Blocks {
    let roster = chain.effective();
    let disputed = chain.taken_out_by_twins().into_iter().map(|hub| (hub, Block::Disputed));
    let suspended = suspensions.counting(roster.active_hubs().count(), now);
    let suspended = suspended.into_iter().map(|(hub, body)| (hub, Block::Suspended(body.clone())));
    let blocked = brake.blocked.iter().map(|blocked| (blocked.hub, Block::Blocked(blocked.order.clone())));
    disputed.chain(suspended).chain(blocked).collect()
}
