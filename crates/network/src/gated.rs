//! Hides a libp2p behaviour from limited sessions, which may only exchange rosters (membership lists).
//!
//! A limited session gets a handler without protocols, and the inner behaviour never learns of its connection. So
//! gossipsub cannot leak to it, and no stream can be opened over it.

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use libp2p::PeerId;
use libp2p::core::transport::PortUse;
use libp2p::core::{Endpoint, Multiaddr};
use libp2p::swarm::behaviour::{ConnectionClosed, ConnectionEstablished};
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
    Full,
    Limited,
}

impl<B> FullSessionsOnly<B> {
    pub(crate) fn new(inner: B, sessions: CompletedHellos, membership: MembershipReader) -> Self {
        Self { inner, sessions, membership, connections: BTreeMap::new() }
    }

    /// The peer that authenticated on an admitted connection.
    pub(crate) fn authenticated_peer(&self, peer: PeerId, connection: ConnectionId) -> Option<&AuthenticatedPeer> {
        self.connections.get(&(peer, connection))
    }

    /// Rechecks an authenticated peer, because the roster may have changed during its handshake.
    fn admit_connection(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        route: &ConnectionRoute,
    ) -> Result<SessionAccess, ConnectionDenied> {
        let Some(session) = self.sessions.take(route) else { return Err(ConnectionDenied::new(OutdatedHelloError)) };
        if peer_id(&session.key) != peer || !session.stands(&self.membership.borrow()) {
            return Err(ConnectionDenied::new(OutdatedHelloError));
        }

        let access = if session.limited { SessionAccess::Limited } else { SessionAccess::Full };
        self.connections.insert((peer, connection), session);
        Ok(access)
    }

    fn is_limited(&self, peer: PeerId, connection: ConnectionId) -> bool {
        self.authenticated_peer(peer, connection).is_some_and(|session| session.limited)
    }

    /// Counts the peer's limited connections other than `except`.
    fn count_other_limited_connections(&self, peer: PeerId, except: ConnectionId) -> usize {
        self.connections.iter().filter(|((p, c), session)| *p == peer && *c != except && session.limited).count()
    }

    fn find_full_connection(&self, peer: PeerId) -> Option<ConnectionId> {
        let open = self.connections.iter().find(|((p, _), session)| *p == peer && !session.limited);
        open.map(|((_, connection), _)| *connection)
    }

    fn remove_connection(&mut self, connection: ConnectionId) {
        self.connections.retain(|(_, c), _| *c != connection);
    }
}

impl<B: NetworkBehaviour> FullSessionsOnly<B> {
    /// Tells the inner behaviour of a new full connection, counting only the peer's other full ones.
    fn forward_established(&mut self, mut established: ConnectionEstablished<'_>) {
        if self.is_limited(established.peer_id, established.connection_id) {
            return;
        }

        let hidden = self.count_other_limited_connections(established.peer_id, established.connection_id);
        established.other_established = established.other_established.saturating_sub(hidden);
        self.inner.on_swarm_event(FromSwarm::ConnectionEstablished(established));
    }

    /// Forgets a closed connection, and tells the inner behaviour if it was a full one.
    fn remove_connection_and_forward_close(&mut self, mut closed: ConnectionClosed<'_>) {
        let was_limited = self.is_limited(closed.peer_id, closed.connection_id);
        self.remove_connection(closed.connection_id);
        if was_limited {
            return;
        }

        let hidden = self.count_other_limited_connections(closed.peer_id, closed.connection_id);
        closed.remaining_established = closed.remaining_established.saturating_sub(hidden);
        self.inner.on_swarm_event(FromSwarm::ConnectionClosed(closed));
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
        match self.admit_connection(peer, id, &route)? {
            SessionAccess::Limited => Ok(Either::Right(dummy::ConnectionHandler)),
            SessionAccess::Full => {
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
        match self.admit_connection(peer, id, &ConnectionRoute::Dialled(address.clone()))? {
            SessionAccess::Limited => Ok(Either::Right(dummy::ConnectionHandler)),
            SessionAccess::Full => {
                self.inner.handle_established_outbound_connection(id, peer, address, role, port_use).map(Either::Left)
            }
        }
    }

    /// Forwards events to the inner behaviour as if limited (roster-only) connections did not exist: their events
    /// are dropped, and they are subtracted from the connection counts.
    fn on_swarm_event(&mut self, event: FromSwarm) {
        match event {
            FromSwarm::ConnectionEstablished(established) => self.forward_established(established),
            FromSwarm::ConnectionClosed(closed) => self.remove_connection_and_forward_close(closed),
            FromSwarm::AddressChange(change) if self.is_limited(change.peer_id, change.connection_id) => {}

            // Another behaviour may deny a connection after we admitted it, so failures need cleaning up too.
            FromSwarm::DialFailure(failure) => {
                self.remove_connection(failure.connection_id);
                self.inner.on_swarm_event(event);
            }
            FromSwarm::ListenFailure(failure) => {
                self.remove_connection(failure.connection_id);
                let local = failure.local_addr.clone();
                let remote = failure.send_back_addr.clone();
                self.sessions.take(&ConnectionRoute::Accepted { local, remote });
                self.inner.on_swarm_event(event);
            }
            _ => self.inner.on_swarm_event(event),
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
                    let Some(connection) = self.find_full_connection(peer_id) else { continue };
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
