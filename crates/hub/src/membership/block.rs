//! Why a hub gets nothing although the roster lists it as active.

use std::collections::BTreeMap;
use std::fmt;

use cresset_protocol::ids::HubId;
use cresset_protocol::membership::suspension::SuspensionBody;

use crate::state::orders::OperatorDecision;
use crate::text::{escape_untrusted, format_utc_time};

/// The hubs that are suspended or blocked.
pub type BlockedHubs = BTreeMap<HubId, HubBlockReason>;

/// Why a hub is suspended or blocked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HubBlockReason {
    /// Suspended by one officer.
    Suspended(SuspensionBody),
    /// One of two conflicting rosters no longer lists it as active.
    Disputed,
    Blocked(OperatorDecision),
}

impl fmt::Display for HubBlockReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suspended(body) => {
                write!(
                    f,
                    "suspended by `{}` until {}: {}",
                    escape_untrusted(&body.role),
                    format_utc_time(body.until.0),
                    escape_untrusted(&body.reason)
                )
            }
            Self::Disputed => {
                f.write_str("suspended: the officers signed two rosters, and one of them does not list it as active")
            }
            Self::Blocked(order) => write!(f, "blocked here by {order}"),
        }
    }
}
