//! What this hub's own operators stop, whatever the roster says: all dealings with one hub, or every release.

use std::fmt;

use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use minicbor::{Decode, Encode};

use crate::text::{clean, time};

/// Who ordered it, when and why.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Order {
    /// Unix user, as the kernel names the other end of the control socket.
    #[n(0)]
    pub uid: u32,
    /// When.
    #[n(1)]
    pub at: UnixSeconds,
    /// Why.
    #[n(2)]
    pub reason: String,
}

/// A hub that this one has nothing to do with until further notice.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Blocked {
    /// The hub.
    #[n(0)]
    pub hub: HubId,
    /// By whose order.
    #[n(1)]
    pub order: Order,
}

/// Everything that is stopped. One small file, so that a crash leaves the old state or the new one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Restrictions {
    /// Blocked hubs.
    #[n(0)]
    pub blocked: Vec<Blocked>,
    /// Why nothing is released, if so.
    #[n(1)]
    pub releases: Option<Order>,
}

impl Restrictions {
    /// Blocks a hub; a new order takes the place of the one before.
    pub fn block(&mut self, hub: HubId, order: Order) {
        self.unblock(&hub);
        self.blocked.push(Blocked { hub, order });
    }

    /// Returns whether the hub was blocked.
    pub fn unblock(&mut self, hub: &HubId) -> bool {
        let before = self.blocked.len();
        self.blocked.retain(|blocked| blocked.hub != *hub);
        self.blocked.len() < before
    }
}

/// What the operators ordered.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LeavingOrder {
    /// By whom, when and why.
    #[n(0)]
    pub order: Order,
    /// What is kept all the same.
    #[n(1)]
    pub holds: Vec<LegalHold>,
}

/// An object of another hub that the law makes this one keep.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LegalHold {
    /// Every version of it.
    #[n(0)]
    pub object: ObjectUuid,
    /// The ground, as the log states it.
    #[n(1)]
    pub ground: String,
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "user {} since {}: {}", self.uid, time(self.at.0), clean(&self.reason))
    }
}
