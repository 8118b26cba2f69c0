//! Operator actions that apply regardless of the roster: blocks, the emergency stop, and leaving.

use std::fmt;

use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use minicbor::{Decode, Encode};

use crate::text::{escape_untrusted, format_utc_time};

/// Who took an operator action, when and why.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct OperatorDecision {
    /// The Unix user at the other end of the control socket.
    #[n(0)]
    pub uid: u32,
    /// The time of the action.
    #[n(1)]
    pub at: UnixSeconds,
    /// The operator's reason.
    #[n(2)]
    pub reason: String,
}

/// A hub that is blocked until further notice.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct OperatorHubBlock {
    /// The hub.
    #[n(0)]
    pub hub: HubId,
    /// Who blocked the hub, when and why.
    #[n(1)]
    pub order: OperatorDecision,
}

/// All blocks and the emergency stop, in one file so that it is replaced atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct OperatorRestrictions {
    /// Blocked hubs.
    #[n(0)]
    pub blocked: Vec<OperatorHubBlock>,
    /// The emergency stop, if releases are stopped.
    #[n(1)]
    pub releases: Option<OperatorDecision>,
}

impl OperatorRestrictions {
    /// Blocks a hub, replacing any earlier block.
    pub fn block(&mut self, hub: HubId, order: OperatorDecision) {
        self.unblock(&hub);
        self.blocked.push(OperatorHubBlock { hub, order });
    }

    /// Returns whether the hub was blocked.
    pub fn unblock(&mut self, hub: &HubId) -> bool {
        let before = self.blocked.len();
        self.blocked.retain(|blocked| blocked.hub != *hub);
        self.blocked.len() < before
    }
}

/// The operators' request to leave the consortium.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LeaveDecision {
    /// By whom, when and why.
    #[n(0)]
    pub order: OperatorDecision,
    /// Objects under a legal hold, which are kept.
    #[n(1)]
    pub holds: Vec<LegalHold>,
}

/// Another hub's object that this hub is legally required to keep.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LegalHold {
    /// The object. The hold covers all its versions.
    #[n(0)]
    pub object: ObjectUuid,
    /// The ground, as the log states it.
    #[n(1)]
    pub ground: String,
}

impl fmt::Display for OperatorDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "user {} since {}: {}", self.uid, format_utc_time(self.at.0), escape_untrusted(&self.reason))
    }
}
