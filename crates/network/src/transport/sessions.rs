//! Passes hello results from the transport to the swarm, because libp2p transports yield only a peer id.

use std::collections::BTreeMap;
use std::sync::Arc;

use libp2p::Multiaddr;
use libp2p::core::ConnectedPoint;
use parking_lot::Mutex;

use super::hello::AuthenticatedPeer;

/// Identifies a connection to both the transport and the swarm. The peer id is not enough: two connections of one peer may have
/// proven different authentication keys, only one of them current.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionRoute {
    /// We dialled this address.
    Dialled(Multiaddr),
    /// An inbound connection.
    Accepted { local: Multiaddr, remote: Multiaddr },
}

impl From<&ConnectedPoint> for ConnectionRoute {
    fn from(endpoint: &ConnectedPoint) -> Self {
        match endpoint {
            ConnectedPoint::Dialer { address, .. } => Self::Dialled(address.clone()),
            ConnectedPoint::Listener { local_addr, send_back_addr } => {
                Self::Accepted { local: local_addr.clone(), remote: send_back_addr.clone() }
            }
        }
    }
}

/// Finished hellos that the swarm has not taken over yet. An entry left by a losing parallel dial is replaced by the
/// next dial.
#[derive(Clone, Default)]
pub(crate) struct CompletedHellos(Arc<Mutex<BTreeMap<ConnectionRoute, AuthenticatedPeer>>>);

impl CompletedHellos {
    pub(crate) fn insert(&self, route: ConnectionRoute, session: AuthenticatedPeer) {
        self.0.lock().insert(route, session);
    }

    pub(crate) fn take(&self, route: &ConnectionRoute) -> Option<AuthenticatedPeer> {
        self.0.lock().remove(route)
    }
}
