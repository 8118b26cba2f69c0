//! The table of connected hubs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{HubId, RosterVersion};
use libp2p::PeerId;
use parking_lot::RwLock;

/// A connected hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The hub.
    pub hub: HubId,
    /// The libp2p peer id.
    pub peer: PeerId,
    /// Whether the session speaks only the roster protocol.
    pub limited: bool,
    /// The roster version that the peer reported in the handshake.
    pub roster_version: RosterVersion,
}

/// The shared peer table. Only the swarm task writes to it.
#[derive(Clone, Default)]
pub(crate) struct Peers {
    hubs: Arc<RwLock<BTreeMap<HubId, Peer>>>,
    /// The hubs that have subscribed to announcements.
    listening: Arc<RwLock<BTreeSet<PeerId>>>,
    /// Wire version of each hub's latest session, kept after it disconnects.
    wire_versions: Arc<RwLock<BTreeMap<HubId, u16>>>,
}

impl Peers {
    pub(crate) fn get(&self, hub: &HubId) -> Option<Peer> {
        self.hubs.read().get(hub).copied()
    }

    pub(crate) fn by_peer(&self, peer: &PeerId) -> Option<Peer> {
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
        self.hubs.write().remove(hub)
    }

    pub(crate) fn wire_version(&self, hub: &HubId) -> Option<u16> {
        self.wire_versions.read().get(hub).copied()
    }

    pub(crate) fn set_wire_version(&self, hub: HubId, version: u16) {
        self.wire_versions.write().insert(hub, version);
    }

    pub(crate) fn listens(&self, peer: &PeerId) -> bool {
        self.listening.read().contains(peer)
    }

    pub(crate) fn set_listens(&self, peer: PeerId, listens: bool) {
        let mut listening = self.listening.write();
        if listens {
            listening.insert(peer)
        } else {
            listening.remove(&peer)
        };
    }
}
