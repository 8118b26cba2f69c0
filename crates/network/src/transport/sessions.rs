//! Passes the result of a hello around libp2p, whose transports yield only a peer id.

use std::collections::BTreeMap;
use std::sync::Arc;

use libp2p::Multiaddr;
use libp2p::core::ConnectedPoint;
use parking_lot::Mutex;

use super::hello::Authenticated;

/// A connection as both the transport and the swarm know it. Not the peer: two connections of one peer may have proven different
/// authentication keys, and only one of them may be the hub's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Route {
    /// We dialled this address.
    Dialled(Multiaddr),
    /// We were called.
    Accepted {
        /// Our own address.
        local: Multiaddr,
        /// The caller's.
        remote: Multiaddr,
    },
}

impl From<&ConnectedPoint> for Route {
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
pub(crate) struct Sessions(Arc<Mutex<BTreeMap<Route, Authenticated>>>);

impl Sessions {
    pub(crate) fn insert(&self, route: Route, session: Authenticated) {
        self.lock().insert(route, session);
    }

    pub(crate) fn take(&self, route: &Route) -> Option<Authenticated> {
        self.lock().remove(route)
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<Route, Authenticated>> {
        self.0.lock()
    }
}
