//! Why a hub gets nothing although the roster lists it as active.

use std::collections::BTreeMap;
use std::fmt;

use cresset_protocol::ids::HubId;
use cresset_protocol::membership::suspension::SuspensionBody;

use crate::state::orders::Order;
use crate::text::{clean, time};

/// The hubs that are suspended or blocked.
pub type Blocks = BTreeMap<HubId, Block>;

/// Why a hub is suspended or blocked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Block {
    /// Suspended by one officer.
    Suspended(SuspensionBody),
    /// One of two conflicting rosters no longer lists it as active.
    Disputed,
    /// Blocked by this hub's operators.
    Blocked(Order),
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suspended(body) => {
                write!(f, "suspended by `{}` until {}: {}", clean(&body.role), time(body.until.0), clean(&body.reason))
            }
            Self::Disputed => {
                f.write_str("suspended: the officers signed two rosters, and one of them does not list it as active")
            }
            Self::Blocked(order) => write!(f, "blocked here by {order}"),
        }
    }
}
