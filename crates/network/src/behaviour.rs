//! The libp2p protocols of a connection, and the gate that hides them from limited sessions.
//!
//! A limited session, such as a suspended hub's, has only roster sync and ping. It gets a handler without protocols,
//! and the inner behaviour never learns of its connection. So gossipsub cannot leak to it, and no stream can be opened
//! over it.

#![allow(unreachable_code, reason = "the derive macro forwards the events of behaviours that have none")]

use std::collections::BTreeMap;
use std::io;
use std::marker::PhantomData;
use std::task::{Context, Poll};
use std::time::Duration;

use cresset_protocol::codec;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::limits::{
    CONNECTIONS_PER_PEER_MAX, FRAME_BYTES_MAX, HANDSHAKES_CONCURRENT_MAX, HUBS_MAX, ROSTER_FRAME_BYTES_MAX,
    STREAMS_PER_PEER_MAX,
};
use futures::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::allow_block_list::{self, AllowedPeers};
use libp2p::connection_limits::{self, ConnectionLimits};
use libp2p::core::transport::PortUse;
use libp2p::core::{Endpoint, Multiaddr};
use libp2p::request_response::{self, ProtocolSupport};
use libp2p::swarm::behaviour::{ConnectionClosed, ConnectionEstablished};
use libp2p::swarm::derive_prelude::Either;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, NotifyHandler, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm, dummy,
};
use libp2p::{PeerId, StreamProtocol, gossipsub, ping};
use minicbor::{Decode, Encode};

use crate::messages::{LogRequest, LogResponse, RosterRequest, RosterResponse};
use crate::transport::{AuthenticatedPeer, CompletedHellos, ConnectionRoute, IDLE_TIMEOUT, MembershipReader, peer_id};
use crate::{NetworkError, gossip};

const LOG_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/log/1");
const ROSTER_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/roster/1");
pub(crate) const ENTRIES_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/entries/1");
pub(crate) const ENVELOPES_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/envelopes/1");
pub(crate) const DELIVER_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/deliver/1");
pub(crate) const VIEWS_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/views/1");
pub(crate) const RECEIPTS_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/receipts/1");
pub(crate) const ATTACHMENTS_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/attachments/1");
pub(crate) const TIME_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/time/1");
pub(crate) const CARRY_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/carry/1");
pub(crate) const CARRIED_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/carried/1");

/// Requests are small; responses may fill a frame.
const LOG_REQUEST_BYTES_MAX: usize = 1 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Ping replies keep a live connection from reaching the idle timeout, even if the peer pings less often.
const PING_INTERVAL: Duration = Duration::from_secs(IDLE_TIMEOUT.as_secs() / 4);

#[derive(NetworkBehaviour)]
pub(crate) struct Behaviour {
    limits: connection_limits::Behaviour,
    pub(crate) allowed: allow_block_list::Behaviour<AllowedPeers>,
    ping: ping::Behaviour,
    pub(crate) full: FullSessionsOnly<Full>,
    /// Must be last: it treats a connection as established as soon as it sees it. If a later behaviour denied the connection,
    /// requests would be routed to that dead connection forever.
    pub(crate) roster: request_response::Behaviour<CborCodec<RosterRequest, RosterResponse>>,
}

/// The protocols that only full sessions get. Limited (roster-only) sessions have none of them.
#[derive(NetworkBehaviour)]
pub(crate) struct Full {
    pub(crate) gossip: gossipsub::Behaviour,
    pub(crate) log: request_response::Behaviour<CborCodec<LogRequest, LogResponse>>,
    pub(crate) streams: libp2p_stream::Behaviour,
}

impl Behaviour {
    /// Sets up the libp2p protocols that run on connections between hubs. Every connection gets ping, and the
    /// exchange of rosters (the signed member list). Only a full session also gets the protocols that carry data;
    /// `sessions` and `membership` decide which connections those are.
    pub(crate) fn new(
        consortium: &ConsortiumId,
        sessions: CompletedHellos,
        membership: MembershipReader,
    ) -> Result<Self, NetworkError> {
        let request_config = request_response::Config::default()
            .with_request_timeout(REQUEST_TIMEOUT)
            .with_max_concurrent_streams(STREAMS_PER_PEER_MAX);

        // Announcements, log requests and data streams. A limited session (a suspended hub's, for example) must not
        // reach these. Each codec takes the size limits of a request and of a response.
        let gossip = gossip::build_behaviour(consortium)?;
        let log = request_response::Behaviour::with_codec(
            CborCodec::new(LOG_REQUEST_BYTES_MAX, FRAME_BYTES_MAX),
            [(LOG_PROTOCOL, ProtocolSupport::Full)],
            request_config.clone(),
        );
        let full = Full { gossip, log, streams: libp2p_stream::Behaviour::new() };

        // Every session may exchange rosters, so that a hub can learn that its status has changed.
        let roster = request_response::Behaviour::with_codec(
            CborCodec::new(ROSTER_FRAME_BYTES_MAX, ROSTER_FRAME_BYTES_MAX),
            [(ROSTER_PROTOCOL, ProtocolSupport::Full)],
            request_config,
        );

        Ok(Self {
            limits: connection_limits::Behaviour::new(build_connection_limits()),

            // Starts empty, and is filled from the roster once the network runs.
            allowed: allow_block_list::Behaviour::default(),
            ping: ping::Behaviour::new(ping::Config::new().with_interval(PING_INTERVAL)),
            roster,
            full: FullSessionsOnly::new(full, sessions, membership),
        })
    }
}

fn build_connection_limits() -> ConnectionLimits {
    let established = CONNECTIONS_PER_PEER_MAX * HUBS_MAX as u32;
    let handshake_slots = HANDSHAKES_CONCURRENT_MAX as u32;
    ConnectionLimits::default()
        // Most pending connections only wait for a ClientHello, which is cheap. Silent senders must not lock others out.
        .with_max_pending_incoming(Some(8 * handshake_slots))
        // Running handshakes plus the same number waiting for a slot.
        .with_max_pending_outgoing(Some(2 * handshake_slots))
        .with_max_established(Some(established))
        .with_max_established_per_peer(Some(CONNECTIONS_PER_PEER_MAX))
}

/// Canonical CBOR on libp2p's request-response streams: one message per direction, then end of stream.
pub(crate) struct CborCodec<Req, Resp> {
    request_bytes_max: usize,
    response_bytes_max: usize,
    types: PhantomData<fn() -> (Req, Resp)>,
}

impl<Req, Resp> CborCodec<Req, Resp> {
    pub(crate) fn new(request_bytes_max: usize, response_bytes_max: usize) -> Self {
        Self { request_bytes_max, response_bytes_max, types: PhantomData }
    }
}

// Deriving `Clone` would require the message types to be `Clone`.
impl<Req, Resp> Clone for CborCodec<Req, Resp> {
    fn clone(&self) -> Self {
        Self::new(self.request_bytes_max, self.response_bytes_max)
    }
}

impl<Req, Resp> request_response::Codec for CborCodec<Req, Resp>
where
    Req: Encode<()> + for<'b> Decode<'b, ()> + Send + 'static,
    Resp: Encode<()> + for<'b> Decode<'b, ()> + Send + 'static,
{
    type Protocol = StreamProtocol;
    type Request = Req;
    type Response = Resp;

    async fn read_request<T: AsyncRead + Unpin + Send>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Req> {
        read_message(io, self.request_bytes_max).await
    }

    async fn read_response<T: AsyncRead + Unpin + Send>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Resp> {
        read_message(io, self.response_bytes_max).await
    }

    async fn write_request<T>(&mut self, _: &StreamProtocol, io: &mut T, request: Req) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        write_and_close(io, codec::encode(&request), self.request_bytes_max).await
    }

    async fn write_response<T>(&mut self, _: &StreamProtocol, io: &mut T, response: Resp) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        write_and_close(io, codec::encode(&response), self.response_bytes_max).await
    }
}

async fn read_message<T, M>(io: &mut T, bytes_max: usize) -> io::Result<M>
where
    T: AsyncRead + Unpin + Send,
    M: Encode<()> + for<'b> Decode<'b, ()>,
{
    let mut bytes = Vec::new();
    // Read one extra byte to detect an oversized message.
    io.take(bytes_max as u64 + 1).read_to_end(&mut bytes).await?;
    codec::decode(&bytes, bytes_max).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

async fn write_and_close<T: AsyncWrite + Unpin + Send>(io: &mut T, bytes: Vec<u8>, bytes_max: usize) -> io::Result<()> {
    if bytes.len() > bytes_max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the message is larger than its limit"));
    }
    io.write_all(&bytes).await?;
    io.close().await
}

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
mod gated_tests;
