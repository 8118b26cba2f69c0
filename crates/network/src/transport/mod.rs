//! The transport between hubs (`protocol-spec/07-transport.md`): TCP, hybrid-only TLS 1.3, the hello, yamux.
//!
//! A connection that libp2p sees is already authenticated: certificate, roster, and ML-DSA-65 signature over the TLS
//! session. Deliberately absent: multistream-select before or around TLS, Noise, QUIC, and any second key
//! exchange.

pub(crate) mod audit_door;
#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "test code")]
pub mod fixture;
mod handshake;
mod hello;
#[cfg(test)]
mod limbo_tests;
mod membership;
mod profile;
#[cfg(test)]
#[path = "transport_tests.rs"]
mod tests;
mod tls;
mod tunnel;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use cresset_protocol::limits::{
    AUDIT_ARCHIVE_SECONDS_MAX, CLIENT_HELLO_SECONDS_MAX, HANDSHAKE_SECONDS_MAX, STREAMS_PER_CONNECTION_MAX,
};
use cresset_protocol::signing::SignatureVerifier;
use futures::io::{BufReader, BufWriter};
use futures::{AsyncRead, AsyncWrite, TryFutureExt};
use libp2p::core::ConnectedPoint;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::timeout::{TransportTimeout, TransportTimeoutError};
use libp2p::core::transport::{Boxed, Transport as _};
use libp2p::core::upgrade::{InboundConnectionUpgrade as _, OutboundConnectionUpgrade as _};
use libp2p::{PeerId, tcp, yamux};
use tokio::time::{Instant, Sleep};

pub use self::audit_door::AuditError;
pub use self::handshake::{HandshakeError, Identity};
pub(crate) use self::handshake::{Handshaker, describe_io_error};
pub(crate) use self::hello::{CompletedHellos, ConnectionRoute};
pub use self::tls::{
    ALL as SIGNATURES, ALPN, CertificateRefused, Clock, ShownCertificate, TlsError, TlsIdentity, judge_certificate,
    spki_digest,
};
pub use hello::{
    AuthenticatedPeer, EXPORTER_BYTES, EXPORTER_LABEL, Hello, HelloAgreed, HelloBody, HelloError, HelloProof, Role,
    RosterRelation,
};
pub use membership::{
    CARRIER_ROLE, ListError, Member, Membership, MembershipError, MembershipReader, RevocationList, Revocations,
    SUPPORTED_VERSIONS, Serial, peer_id,
};
pub use profile::ProfileError;
pub(crate) use tunnel::{Tunnel, TunnelStream, TunnelTransport};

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
    let slots = handshake::HandshakeSlots::new();

    // Without a timeout, the kernel would retry a filtered port for two minutes.
    let tcp = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true));
    let tcp = TransportTimeout::with_outgoing_timeout(tcp, CONNECT_TIMEOUT).map_err(explain_connect_error);

    // Whoever relays a tunnel is not trusted, so it gets the same handshake as a direct connection.
    let transport = tunnels
        .or_transport(tcp)
        .and_then(move |stream, endpoint| {
            upgrade_connection(shared_handshaker.clone(), slots.clone(), sessions, stream, endpoint)
                .map_err(|error| io::Error::other(handshake::describe_handshake_error(&error)))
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
    slots: handshake::HandshakeSlots,
    sessions: CompletedHellos,
    stream: S,
    endpoint: ConnectedPoint,
) -> Result<(PeerId, StreamMuxerBox), HandshakeError> {
    let role = if endpoint.is_dialer() { Role::Dialer } else { Role::Listener };

    // Buffer reads to save system calls, and give up on a connection that goes silent.
    let stream = IdleTimeout::new(BufReader::with_capacity(BUFFER_BYTES, stream), IDLE_TIMEOUT);

    // Only a few handshakes run at once. Waiting for one of the `slots` counts towards the time limit, so that a
    // flood drains.
    let handshake = authenticate(&handshaker, &slots, stream, &endpoint);
    let outcome = tokio::time::timeout(Duration::from_secs(HANDSHAKE_SECONDS_MAX), handshake).await;
    let (session, tls) =
        outcome.unwrap_or(Err(HandshakeError::TimedOut)).inspect_err(|error| log_handshake_failure(role, error))?;

    // Combine yamux's many small writes.
    let tls = CoalescingStream::new(tls, BUFFER_BYTES);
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
async fn authenticate<S: handshake::Socket + 'static>(
    handshaker: &Handshaker,
    slots: &handshake::HandshakeSlots,
    stream: IdleTimeout<S>,
    endpoint: &ConnectedPoint,
) -> handshake::HandshakeResult<IdleTimeout<S>> {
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
    if !handshaker.audit_door.is_open_for(&client.client_hello()) {
        return handshaker.finish_handshake_as_listener(client).await;
    }

    let mut tls = client.into_stream(handshaker.credentials().configs.for_auditors.clone()).await?;
    // An auditor sends no pings while it waits for its archive and reads it.
    tls.get_mut().0.timeout = Duration::from_secs(AUDIT_ARCHIVE_SECONDS_MAX);
    handshaker.audit_door.admit(tls, send_back_addr.to_string()).await?;
    Err(HandshakeError::Auditor)
}

/// A buffered stream that flushes only when nothing was written since the last attempt. No timer is involved: the task is woken at once.
///
/// Yamux flushes after every frame of 16 KiB, which would cost a system call and a wake-up of the peer each. It also takes the
/// next frame while a flush is pending, so a flush can wait until no frame is left.
struct CoalescingStream<S> {
    stream: BufWriter<S>,
    is_written: bool,
}

impl<S: AsyncWrite> CoalescingStream<S> {
    fn new(stream: S, buffer_bytes: usize) -> Self {
        Self { stream: BufWriter::with_capacity(buffer_bytes, stream), is_written: false }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(context, bytes);
        // A write that waits for the peer must not make the task spin.
        self.is_written = poll.is_ready();
        poll
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.is_written) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }
}

/// A connection is dead after this long without a byte from the peer.
///
/// Pings keep a live connection from being silent. Watching bytes rather than missed pings tolerates slow links, where a ping
/// can queue behind a large envelope. An error ends the connection at once; a graceful close would wait for the dead socket.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// A stream whose reads and writes fail instead of waiting once the peer has been silent for too long.
struct IdleTimeout<S> {
    stream: S,
    timeout: Duration,
    deadline: Pin<Box<Sleep>>,
}

impl<S> IdleTimeout<S> {
    fn new(stream: S, timeout: Duration) -> Self {
        Self { stream, timeout, deadline: Box::pin(tokio::time::sleep(timeout)) }
    }

    fn fail_if_expired<T>(&mut self, poll: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            return poll;
        }
        ready!(self.deadline.as_mut().poll(context));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "no data from the peer within the idle timeout")))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for IdleTimeout<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_read(context, buffer);
        if matches!(poll, Poll::Ready(Ok(1..))) {
            let deadline = Instant::now() + self.timeout;
            self.deadline.as_mut().reset(deadline);
        }
        self.fail_if_expired(poll, context)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for IdleTimeout<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.fail_if_expired(poll, context)
    }

    /// Lets TLS write several records in one system call.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.fail_if_expired(poll, context)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_flush(context);
        self.fail_if_expired(poll, context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_close(context);
        self.fail_if_expired(poll, context)
    }
}
