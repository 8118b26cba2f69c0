//! The table of connected hubs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{HubId, RosterVersion, UnixSeconds};
use libp2p::PeerId;
use parking_lot::RwLock;

/// A connected hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    pub hub: HubId,
    /// The libp2p peer id.
    pub peer: PeerId,
    /// Whether the session speaks only the roster protocol.
    pub limited: bool,
    /// The roster version that the peer reported in the handshake.
    pub roster_version: RosterVersion,
}

/// How an attempt to connect to a hub ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DialAttempt {
    /// The endpoints that were tried, as `HOST:PORT` separated by commas, or `no address`.
    pub address: String,
    /// When the attempt ended.
    pub time: UnixSeconds,
    /// Why it gave no direct session, in words for an operator; `None` if it did.
    pub failure: Option<String>,
}

/// What is known about a hub besides its session.
#[derive(Clone, Default)]
pub(crate) struct PeerDetails {
    /// Wire version of the latest session, kept after it ends.
    pub(crate) wire_version: Option<u16>,
    pub(crate) last_dial: Option<DialAttempt>,
    /// Set while any connection with the hub is carried, because a new stream may use any of them.
    pub(crate) carrier: Option<HubId>,
    pub(crate) clock_offset: Option<i64>,
}

/// The shared peer table. Only the swarm task adds and removes sessions.
#[derive(Clone, Default)]
pub(crate) struct Peers {
    hubs: Arc<RwLock<BTreeMap<HubId, Peer>>>,
    /// The hubs that have subscribed to announcements.
    subscribers: Arc<RwLock<BTreeSet<PeerId>>>,
    details: Arc<RwLock<BTreeMap<HubId, PeerDetails>>>,
}

impl Peers {
    pub(crate) fn get(&self, hub: &HubId) -> Option<Peer> {
        self.hubs.read().get(hub).copied()
    }

    pub(crate) fn find_by_peer_id(&self, peer: &PeerId) -> Option<Peer> {
        self.all().into_iter().find(|known| known.peer == *peer)
    }

    pub(crate) fn all(&self) -> Vec<Peer> {
        self.hubs.read().values().copied().collect()
    }

    /// Returns the previous entry.
    pub(crate) fn insert(&self, peer: Peer) -> Option<Peer> {
        self.hubs.write().insert(peer.hub, peer)
    }

    pub(crate) fn remove(&self, hub: &HubId) -> Option<Peer> {
        self.update_details(*hub, |details| {
            details.carrier = None;
            details.clock_offset = None;
        });
        self.hubs.write().remove(hub)
    }

    pub(crate) fn details(&self, hub: &HubId) -> PeerDetails {
        self.details.read().get(hub).cloned().unwrap_or_default()
    }

    pub(crate) fn update_details(&self, hub: HubId, change: impl FnOnce(&mut PeerDetails)) {
        change(self.details.write().entry(hub).or_default());
    }

    /// Whether the session with `hub` can be one leg of a circuit. This keeps every path to one hop.
    pub(crate) fn is_full_and_direct(&self, hub: &HubId) -> bool {
        self.get(hub).is_some_and(|peer| !peer.limited) && self.details(hub).carrier.is_none()
    }

    pub(crate) fn is_subscribed(&self, peer: &PeerId) -> bool {
        self.subscribers.read().contains(peer)
    }

    pub(crate) fn set_subscribed(&self, peer: PeerId, is_subscribed: bool) {
        let mut subscribers = self.subscribers.write();
        if is_subscribed {
            subscribers.insert(peer)
        } else {
            subscribers.remove(&peer)
        };
    }
}
