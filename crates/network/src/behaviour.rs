//! The libp2p protocols of a connection. A limited session, such as a suspended hub's, has only roster sync and ping.

#![allow(unreachable_code, reason = "the derive macro forwards the events of behaviours that have none")]

use std::io;
use std::marker::PhantomData;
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
use libp2p::request_response::{self, ProtocolSupport};
use libp2p::swarm::NetworkBehaviour;
use libp2p::{StreamProtocol, gossipsub, ping};
use minicbor::{Decode, Encode};

use super::gated::FullSessionsOnly;
use super::messages::{LogRequest, LogResponse, RosterRequest, RosterResponse};
use super::{NetworkError, gossip};
use crate::transport::{CompletedHellos, IDLE_TIMEOUT, MembershipReader};

const LOG_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/log/1");
const ROSTER_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/roster/1");
pub(crate) const ENTRIES_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/entries/1");
pub(crate) const ENVELOPES_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/envelopes/1");
pub(crate) const DELIVER_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/deliver/1");
pub(crate) const PROPOSALS_PROTOCOL: StreamProtocol = StreamProtocol::new("/cresset/proposals/1");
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
