//! The transport between hubs (`protocol-spec/07-transport.md`): TCP, hybrid-only TLS 1.3, the hello, yamux.
//!
//! A connection that libp2p sees is already authenticated: certificate, roster, and ML-DSA-65 signature over the TLS
//! session. Deliberately absent: multistream-select before or around TLS, Noise, QUIC, and any second key
//! exchange.

mod causes;
mod coalesce;
mod connection_limit;
mod handshake;
mod hello;
mod identity;
mod idle;
mod membership;
mod profile;
mod revocation;
mod sessions;
mod signer;
mod tls;
mod trust;
mod tunnel;
mod verifier;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::limits::{CLIENT_HELLO_SECONDS_MAX, HANDSHAKE_SECONDS_MAX, STREAMS_PER_CONNECTION_MAX};
use cresset_protocol::signing::SignatureVerifier;
use futures::TryFutureExt;
use futures::io::BufReader;
use libp2p::PeerId;
use libp2p::core::ConnectedPoint;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::timeout::{TransportTimeout, TransportTimeoutError};
use libp2p::core::transport::{Boxed, Transport as _};
use libp2p::core::upgrade::{InboundConnectionUpgrade as _, OutboundConnectionUpgrade as _};
use libp2p::{tcp, yamux};

pub(crate) use causes::describe_io_error;
pub use handshake::HandshakeError;
pub(crate) use handshake::Handshaker;
pub use hello::{
    AuthenticatedPeer, EXPORTER_BYTES, EXPORTER_LABEL, Hello, HelloAgreed, HelloBody, HelloError, HelloProof, Role,
    RosterRelation,
};
pub(crate) use idle::IDLE_TIMEOUT;
pub use membership::{
    CARRIER_ROLE, Member, Membership, MembershipError, MembershipReader, SUPPORTED_VERSIONS, key_of_peer, peer_id,
};
pub use profile::ProfileError;
pub use revocation::{ListError, RevocationList, Revocations, Serial};
pub(crate) use sessions::{CompletedHellos, ConnectionRoute};
pub use tls::{ALPN, Clock, ShownCertificate, TlsError, TlsIdentity, spki_digest};
pub(crate) use tunnel::{Tunnel, TunnelStream, TunnelTransport};
pub use verifier::{ALL as SIGNATURES, CertificateRefused, judge_certificate};

pub use self::identity::Identity;

/// Without a timeout, the kernel retries a filtered port for two minutes, with pauses of up to a minute.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// I/O buffer size, to save system calls: Yamux writes each header separately, and rustls reads 4 KiB at a time.
const BUFFER_BYTES: usize = 128 << 10;

pub(crate) struct BuiltTransport {
    pub(crate) transport: Boxed<(PeerId, StreamMuxerBox)>,
    pub(crate) peer: PeerId,
    pub(crate) handshaker: Arc<Handshaker>,
}

/// Builds the libp2p transport, which turns a raw connection into an authenticated one that carries many streams.
/// The raw connection is TCP, or a tunnel through a proxy or another hub. Each authenticated peer is put into
/// `sessions`. Also returns this hub's own peer id, and the handshaker that holds its credentials.
pub(crate) fn build(
    identity: &Identity,
    membership: MembershipReader,
    clock: Clock,
    verifier: Arc<dyn SignatureVerifier + Send + Sync>,
    sessions: CompletedHellos,
    tunnels: TunnelTransport,
) -> Result<BuiltTransport, TlsError> {
    let handshaker = Arc::new(Handshaker::new(identity, membership, clock, verifier)?);
    let shared_handshaker = handshaker.clone();
    let own_key = handshaker.credentials().own_key;

    // Handshakes are costly, so only a limited number run at once.
    let slots = connection_limit::HandshakeSlots::new();

    // Without a timeout, the kernel would retry a filtered port for two minutes.
    let tcp = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true));
    let tcp = TransportTimeout::with_outgoing_timeout(tcp, CONNECT_TIMEOUT).map_err(explain_connect_error);

    // Whoever relays a tunnel is not trusted, so it gets the same handshake as a direct connection.
    let transport = tunnels
        .or_transport(tcp)
        .and_then(move |stream, endpoint| {
            upgrade_connection(shared_handshaker.clone(), slots.clone(), sessions.clone(), stream, endpoint)
                .map_err(|error| io::Error::other(causes::describe_handshake_error(&error)))
        })
        .boxed();

    Ok(BuiltTransport { transport, peer: peer_id(&own_key), handshaker })
}

/// Puts a failed TCP connection into words for an operator.
fn explain_connect_error(error: TransportTimeoutError<io::Error>) -> io::Error {
    let cause = match error {
        TransportTimeoutError::Timeout => io::Error::from(io::ErrorKind::TimedOut),
        TransportTimeoutError::TimerError(cause) | TransportTimeoutError::Other(cause) => cause,
    };
    io::Error::other(describe_io_error(&cause))
}

/// Turns a raw connection, dialled or accepted, into one that libp2p can use. Authenticates the other hub within
/// the handshake's time limit, and then starts yamux, which carries many streams over the one connection. Returns
/// the peer's id and that multiplexer.
async fn upgrade_connection<S: handshake::Socket + 'static>(
    handshaker: Arc<Handshaker>,
    slots: connection_limit::HandshakeSlots,
    sessions: CompletedHellos,
    stream: S,
    endpoint: ConnectedPoint,
) -> Result<(PeerId, StreamMuxerBox), HandshakeError> {
    let role = if endpoint.is_dialer() { Role::Dialer } else { Role::Listener };

    // Buffer reads to save system calls, and give up on a connection that goes silent.
    let stream = idle::IdleTimeout::new(BufReader::with_capacity(BUFFER_BYTES, stream), IDLE_TIMEOUT);

    // Only a few handshakes run at once. Waiting for one of the `slots` counts towards the time limit, so that a
    // flood drains.
    let handshake = authenticate(&handshaker, &slots, stream, &endpoint);
    let outcome = tokio::time::timeout(Duration::from_secs(HANDSHAKE_SECONDS_MAX), handshake).await;
    let (session, tls) =
        outcome.unwrap_or(Err(HandshakeError::TimedOut)).inspect_err(|error| log_handshake_failure(role, error))?;

    // Combine yamux's many small writes.
    let tls = coalesce::CoalescingStream::new(tls, BUFFER_BYTES);
    let mut config = yamux::Config::default();
    config.set_max_num_streams(STREAMS_PER_CONNECTION_MAX);

    // The TLS handshake (ALPN) has already fixed yamux, so the protocol name is left empty.
    let muxer = match role {
        Role::Dialer => config.upgrade_outbound(tls, "").await?,
        Role::Listener => config.upgrade_inbound(tls, "").await?,
    };

    // A libp2p transport can return only a peer id, so leave the rest of what we learnt in `sessions`.
    let peer = peer_id(&session.key);
    sessions.insert(ConnectionRoute::from(&endpoint), session);
    Ok((peer, StreamMuxerBox::new(muxer)))
}

/// Logs a failed handshake with its cause.
fn log_handshake_failure(role: Role, error: &HandshakeError) {
    let cause = std::error::Error::source(error).map(ToString::to_string);
    tracing::debug!(?role, %error, cause, "connection refused");
}

/// Waiting for a slot counts towards the timeout, so that a flood of half-open connections drains in time.
async fn authenticate<S: handshake::Socket>(
    handshaker: &Handshaker,
    slots: &connection_limit::HandshakeSlots,
    stream: S,
    endpoint: &ConnectedPoint,
) -> handshake::HandshakeResult<S> {
    let ConnectedPoint::Listener { send_back_addr, .. } = endpoint else {
        let _slot = slots.acquire(Role::Dialer).await?;
        return handshaker.handshake_as_dialer(stream).await;
    };

    let _source_guard = slots.register_inbound_handshake(send_back_addr)?;
    // A silent sender takes no handshake slot.
    let limit = Duration::from_secs(CLIENT_HELLO_SECONDS_MAX);
    let client = tokio::time::timeout(limit, handshaker.read_client_hello(stream)).await;
    let client = client.map_err(|_| HandshakeError::TimedOut).flatten()?;

    let _slot = slots.acquire(Role::Listener).await?;
    handshaker.finish_handshake_as_listener(client).await
}

#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "test code")]
pub mod fixture;
#[cfg(test)]
mod limbo_tests;
#[cfg(test)]
#[path = "transport_tests.rs"]
mod tests;
