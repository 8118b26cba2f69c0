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
mod kx;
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

pub use self::AuthenticatedPeer as Authenticated; // former name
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

/// Builds the libp2p transport: TCP or a tunnel, then authentication, then multiplexing. Each authenticated peer is
/// put into `sessions`.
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
    let slots = connection_limit::HandshakeSlots::new();

    let tcp = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true));
    let tcp = TransportTimeout::with_outgoing_timeout(tcp, CONNECT_TIMEOUT).map_err(explain_connect_error);

    // A proxy or carrier is not trusted, so tunnels get the same handshake as direct connections.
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

/// Authenticates the peer on a raw stream within the handshake's time limit, and starts the yamux multiplexer on
/// it.
async fn upgrade_connection<S: handshake::Socket + 'static>(
    handshaker: Arc<Handshaker>,
    slots: connection_limit::HandshakeSlots,
    sessions: CompletedHellos,
    stream: S,
    endpoint: ConnectedPoint,
) -> Result<(PeerId, StreamMuxerBox), HandshakeError> {
    let role = if endpoint.is_dialer() { Role::Dialer } else { Role::Listener };
    let stream = idle::IdleTimeout::new(BufReader::with_capacity(BUFFER_BYTES, stream), IDLE_TIMEOUT);

    let handshake = authenticate(&handshaker, &slots, stream, &endpoint);
    let outcome = tokio::time::timeout(Duration::from_secs(HANDSHAKE_SECONDS_MAX), handshake).await;
    let (session, tls) =
        outcome.unwrap_or(Err(HandshakeError::TimedOut)).inspect_err(|error| log_handshake_failure(role, error))?;

    // Yamux is fixed by the TLS handshake (ALPN), so there is no protocol name to negotiate.
    let tls = coalesce::CoalescingStream::new(tls, BUFFER_BYTES);
    let mut config = yamux::Config::default();
    config.set_max_num_streams(STREAMS_PER_CONNECTION_MAX);
    let muxer = match role {
        Role::Dialer => config.upgrade_outbound(tls, "").await?,
        Role::Listener => config.upgrade_inbound(tls, "").await?,
    };

    // A libp2p transport yields only a peer id. The swarm takes the rest from `sessions`.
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
#[allow(missing_docs, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "test code")]
pub mod fixture;
#[cfg(test)]
mod limbo_tests;
#[cfg(test)]
#[path = "transport_tests.rs"]
mod tests;
