//! Hides a libp2p behaviour from limited sessions, which may only exchange rosters (membership lists).
//!
//! A limited session gets a handler without protocols, and the inner behaviour never learns of its connection. So
//! gossipsub cannot leak to it, and no stream can be opened over it.

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use libp2p::PeerId;
use libp2p::core::transport::PortUse;
use libp2p::core::{Endpoint, Multiaddr};
use libp2p::swarm::derive_prelude::Either;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NotifyHandler, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm, dummy,
};

use crate::transport::{AuthenticatedPeer, CompletedHellos, ConnectionRoute, MembershipReader, peer_id};

/// Enables the behaviour `B` only on connections with a full session.
pub(crate) struct FullSessionsOnly<B> {
    pub(crate) inner: B,
    sessions: CompletedHellos,
    membership: MembershipReader,
    /// Each connection's authenticated peer. The inner behaviour does not see limited (roster-only) sessions.
    connections: BTreeMap<(PeerId, ConnectionId), AuthenticatedPeer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionAccess {
    Open,
    Shut,
}

impl<B> FullSessionsOnly<B> {
    pub(crate) fn new(inner: B, sessions: CompletedHellos, membership: MembershipReader) -> Self {
        Self { inner, sessions, membership, connections: BTreeMap::new() }
    }

    /// The peer that authenticated on an admitted connection.
    pub(crate) fn session(&self, peer: PeerId, connection: ConnectionId) -> Option<&AuthenticatedPeer> {
        self.connections.get(&(peer, connection))
    }

    /// Rechecks an authenticated peer, because the roster may have changed during its handshake.
    fn admit(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        route: &ConnectionRoute,
    ) -> Result<SessionAccess, ConnectionDenied> {
        let session = self.sessions.take(route).filter(|session| peer_id(&session.key) == peer);
        let session = session.filter(|session| session.stands(&self.membership.borrow()));
        let session = session.ok_or_else(|| ConnectionDenied::new(OutdatedHelloError))?;
        let gate = if session.limited { SessionAccess::Shut } else { SessionAccess::Open };
        self.connections.insert((peer, connection), session);
        Ok(gate)
    }

    fn is_shut(&self, peer: PeerId, connection: ConnectionId) -> bool {
        self.session(peer, connection).is_some_and(|session| session.limited)
    }

    /// Counts the peer's limited connections other than `except`.
    fn other_limited_connections(&self, peer: PeerId, except: ConnectionId) -> usize {
        self.connections.iter().filter(|((p, c), session)| *p == peer && *c != except && session.limited).count()
    }

    fn open_connection(&self, peer: PeerId) -> Option<ConnectionId> {
        let open = self.connections.iter().find(|((p, _), session)| *p == peer && !session.limited);
        open.map(|((_, connection), _)| *connection)
    }

    fn forget(&mut self, connection: ConnectionId) {
        self.connections.retain(|(_, c), _| *c != connection);
    }
}

impl<B: NetworkBehaviour> NetworkBehaviour for FullSessionsOnly<B> {
    type ConnectionHandler = Either<THandler<B>, dummy::ConnectionHandler>;
    type ToSwarm = B::ToSwarm;

    fn handle_pending_inbound_connection(
        &mut self,
        id: ConnectionId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        self.inner.handle_pending_inbound_connection(id, local, remote)
    }

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let route = ConnectionRoute::Accepted { local: local.clone(), remote: remote.clone() };
        match self.admit(peer, id, &route)? {
            SessionAccess::Shut => Ok(Either::Right(dummy::ConnectionHandler)),
            SessionAccess::Open => {
                self.inner.handle_established_inbound_connection(id, peer, local, remote).map(Either::Left)
            }
        }
    }

    fn handle_pending_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: Option<PeerId>,
        addresses: &[Multiaddr],
        role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        self.inner.handle_pending_outbound_connection(id, peer, addresses, role)
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port_use: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        match self.admit(peer, id, &ConnectionRoute::Dialled(address.clone()))? {
            SessionAccess::Shut => Ok(Either::Right(dummy::ConnectionHandler)),
            SessionAccess::Open => {
                self.inner.handle_established_outbound_connection(id, peer, address, role, port_use).map(Either::Left)
            }
        }
    }

    fn on_swarm_event(&mut self, event: FromSwarm) {
        // Exclude limited connections from the counts, because the inner behaviour never sees them.
        match event {
            FromSwarm::ConnectionEstablished(mut event) => {
                if !self.is_shut(event.peer_id, event.connection_id) {
                    let hidden = self.other_limited_connections(event.peer_id, event.connection_id);
                    event.other_established = event.other_established.saturating_sub(hidden);
                    self.inner.on_swarm_event(FromSwarm::ConnectionEstablished(event));
                }
            }
            FromSwarm::ConnectionClosed(mut event) => {
                let peer = event.peer_id;
                let connection = event.connection_id;
                let shut = self.is_shut(peer, connection);
                self.forget(connection);
                if !shut {
                    let hidden = self.other_limited_connections(peer, connection);
                    event.remaining_established = event.remaining_established.saturating_sub(hidden);
                    self.inner.on_swarm_event(FromSwarm::ConnectionClosed(event));
                }
            }
            FromSwarm::AddressChange(event) if self.is_shut(event.peer_id, event.connection_id) => {}
            other => {
                // Another behaviour may deny a connection after we admitted it.
                match &other {
                    FromSwarm::DialFailure(failure) => self.forget(failure.connection_id),
                    FromSwarm::ListenFailure(failure) => {
                        self.forget(failure.connection_id);
                        let local = failure.local_addr.clone();
                        let remote = failure.send_back_addr.clone();
                        self.sessions.take(&ConnectionRoute::Accepted { local, remote });
                    }
                    _ => {}
                }
                self.inner.on_swarm_event(other);
            }
        }
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, id: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {
            Either::Left(event) => self.inner.on_connection_handler_event(peer, id, event),
            Either::Right(never) => match never {},
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        loop {
            return match self.inner.poll(cx) {
                // `Any` could pick a limited connection, whose dummy handler accepts no events.
                Poll::Ready(ToSwarm::NotifyHandler { peer_id, handler: NotifyHandler::Any, event }) => {
                    let Some(connection) = self.open_connection(peer_id) else { continue };
                    let handler = NotifyHandler::One(connection);
                    Poll::Ready(ToSwarm::NotifyHandler { peer_id, handler, event: Either::Left(event) })
                }
                other => other.map(|event| event.map_in(Either::Left)),
            };
        }
    }
}

/// The roster changed during the handshake in a way that affects this peer, so it must reconnect.
#[derive(Debug, thiserror::Error)]
#[error("the roster changed during the handshake")]
struct OutdatedHelloError;

#[cfg(test)]
#[path = "gated_tests.rs"]
mod tests;
