//! Paths other than a direct TCP connection: their settings, and circuits, in which a carrier joins two streams over
//! which two hubs run their own handshake (`protocol-spec/07-transport.md`, 7.6).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::HubId;
use cresset_tasks::JoinSetExt;
use futures::future::Either;
use futures::io::{ReadHalf, WriteHalf};
use futures::{AsyncReadExt, AsyncWriteExt, StreamExt};
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use libp2p::{PeerId, Stream, tcp};
use libp2p_stream::IncomingStreams;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::behaviour::{CARRIED_PROTOCOL, CARRY_PROTOCOL};
use crate::frame::{self, FRAME_TIMEOUT, FrameError};
use crate::handle::{NetworkHandle, RequestError};
use crate::messages::RequestRejection;
use crate::proxy::{self, Proxy};
use crate::serve::{RateLimitedResource, reject_and_close};
use crate::transport::{CONNECT_TIMEOUT, MembershipReader, Tunnel, TunnelStream};

/// Circuits that begin or end at one hub. Half of a connection's streams remain for its own traffic.
const CIRCUITS_PER_HUB_MAX: usize = 64;
/// Circuits from one hub to another, so that no hub can use up another's share.
const CIRCUITS_PER_PAIR_MAX: usize = 2;
const BUFFER_BYTES: usize = 32 << 10;
/// The confirmation fits a new stream's window, so only a stalled connection delays it.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks `carrier` for a circuit to the hub `to`.
pub(crate) async fn request_circuit(network: &NetworkHandle, carrier: HubId, to: HubId) -> io::Result<Stream> {
    let opening = async {
        let mut stream = network.open_stream(carrier, CARRY_PROTOCOL).await?;
        frame::write_message(&mut stream, &to).await?;
        await_confirmation(stream, to).await
    };

    let outcome = timeout(CONNECT_TIMEOUT, opening).await.unwrap_or(Err(RequestError::TimedOut));
    outcome.map_err(|error| io::Error::other(describe_failure(&error)))
}

/// Tells an operator why the carrier ("it") opened no circuit to the target ("the hub").
fn describe_failure(error: &RequestError) -> &'static str {
    match error {
        RequestError::Refused(RequestRejection::NotFound) => "the hub is not connected to it",
        RequestError::Refused(RequestRejection::NotAllowed) => "the hub refuses carriers",
        RequestError::Refused(RequestRejection::Invalid) => "its role has not reached every hub's roster",
        RequestError::Refused(RequestRejection::Busy) => "it carries too many sessions",
        _ => "it did not open a circuit",
    }
}

/// Waits for the confirmation that the stream leads to `to`. Only the handshake proves it.
async fn await_confirmation(mut stream: Stream, to: HubId) -> Result<Stream, RequestError> {
    let reached: HubId = frame::read_message(&mut stream).await?;
    if reached == to { Ok(stream) } else { Err(RequestError::UnexpectedAnswer) }
}

/// The hub that opened a stream, if its session can bear a circuit and it is within its rate limit.
fn authorize_and_rate_limit_peer(network: &NetworkHandle, peer: &PeerId, limit: RateLimitedResource) -> Option<HubId> {
    let hub = network.peers.find_by_peer_id(peer)?.hub;
    let is_allowed = network.peers.is_full_and_direct(&hub) && network.rate_limits.try_consume(hub, limit, 1);
    if is_allowed { Some(hub) } else { None }
}

/// Passes the circuits that end at this hub to the transport.
pub(crate) async fn accept_circuits(
    me: HubId,
    network: NetworkHandle,
    membership: MembershipReader,
    mut incoming: IncomingStreams,
    transport: mpsc::Sender<(Tunnel, Stream)>,
) {
    while let Some((peer, mut stream)) = incoming.next().await {
        let Some(carrier) = authorize_and_rate_limit_peer(&network, &peer, RateLimitedResource::Streams) else {
            continue;
        };

        let may_carry = membership.borrow().may_carry(&carrier);
        // After any failure, dropping the stream resets it, and the other hub dials again.
        if !may_carry {
            let _ = timeout(CONFIRM_TIMEOUT, reject_and_close(&mut stream, RequestRejection::Invalid)).await;
            continue;
        }

        let confirmed = timeout(CONFIRM_TIMEOUT, frame::write_message(&mut stream, &me)).await;
        if matches!(confirmed, Ok(Ok(()))) {
            let _ = transport.try_send((Tunnel::Carrier { carrier, to: me }, stream));
        }
    }
}

/// What a limit on open circuits applies to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CircuitLimit {
    Hub(HubId),
    Pair(HubId, HubId),
}

/// Forwards for other hubs while the roster makes this hub a carrier.
pub(crate) struct Carrier {
    me: HubId,
    network: NetworkHandle,
    membership: MembershipReader,
    slots: Mutex<BTreeMap<CircuitLimit, Arc<Semaphore>>>,
    /// Bytes by sender and receiver. A new circuit does not reset it.
    budget: DefaultKeyedRateLimiter<(HubId, HubId)>,
    buffer_bytes: usize,
}

impl Carrier {
    pub(crate) fn new(
        me: HubId,
        network: NetworkHandle,
        membership: MembershipReader,
        bytes_per_s: NonZeroU32,
    ) -> Self {
        let budget = RateLimiter::keyed(Quota::per_second(bytes_per_s));
        // The limiter never grants more than one second's budget at once.
        let buffer_bytes = BUFFER_BYTES.min(bytes_per_s.get() as usize);
        Self { me, network, membership, slots: Mutex::default(), budget, buffer_bytes }
    }

    /// Serves until the swarm is gone; dropping the future ends every circuit.
    pub(crate) async fn serve_incoming_circuits(self, mut incoming: IncomingStreams) {
        let carrier = Arc::new(self);
        let mut running = JoinSet::new();
        while let Some((peer, stream)) = incoming.next().await {
            while running.try_join_next().is_some() {}

            let Some(from) = authorize_and_rate_limit_peer(&carrier.network, &peer, RateLimitedResource::Circuits)
            else {
                continue;
            };
            let carrier = carrier.clone();
            running.spawn_boxed(async move {
                if let Err(error) = carrier.serve_circuit(from, stream).await {
                    tracing::debug!(%from, %error, "a circuit ended");
                }
            });
        }
    }

    /// Joins `source` to the hub that it asks for, and copies both directions until one of them ends.
    async fn serve_circuit(&self, from: HubId, mut source: Stream) -> Result<(), FrameError> {
        let to: HubId = frame::read_message(&mut source).await?;
        let (target, _slots) = match self.connect_to_target(from, to).await {
            Ok(reached) => reached,
            Err(rejection) => return reject_and_close(&mut source, rejection).await,
        };
        frame::write_message(&mut source, &to).await?;

        let (source_reader, source_writer) = source.split();
        let (target_reader, target_writer) = target.split();
        let Err(error) = tokio::select! {
            ended = self.forward_bytes((from, to), source_reader, target_writer) => ended,
            ended = self.forward_bytes((to, from), target_reader, source_writer) => ended,
        };
        Err(FrameError::Io(error))
    }

    /// Helps two hubs that cannot reach each other directly: opens a stream to the hub `to`, over which this hub
    /// will relay a connection (a circuit) for the hub `from`. The returned permits count the circuit against its
    /// limits until they are dropped. An error is the refusal to send to `from`.
    async fn connect_to_target(
        &self,
        from: HubId,
        to: HubId,
    ) -> Result<(Stream, [OwnedSemaphorePermit; 3]), RequestRejection> {
        // Only an active hub in the EU or EEA that the member list names as a carrier may relay.
        if !self.has_carrier_role() || from == to {
            return Err(RequestRejection::Invalid);
        }

        // Our own connection to the target must have full access, and must not be relayed itself.
        if !self.network.peers.is_full_and_direct(&to) {
            return Err(RequestRejection::NotFound);
        }

        // Circuits are limited for the pair, and for each of the two hubs.
        let slots = [
            self.acquire_slot(CircuitLimit::Pair(from, to))?,
            self.acquire_slot(CircuitLimit::Hub(from))?,
            self.acquire_slot(CircuitLimit::Hub(to))?,
        ];

        // The target must agree. If it does not, pass the reason on to the hub that asked.
        let opening = async { await_confirmation(self.network.open_stream(to, CARRIED_PROTOCOL).await?, to).await };
        match opening.await {
            Ok(stream) => Ok((stream, slots)),

            // The target does not accept relayed connections.
            Err(RequestError::Unsupported) => Err(RequestRejection::NotAllowed),
            Err(RequestError::Refused(rejection)) => Err(rejection),
            Err(_) => Err(RequestRejection::Failed),
        }
    }

    fn has_carrier_role(&self) -> bool {
        self.membership.borrow().may_carry(&self.me)
    }

    fn acquire_slot(&self, limit: CircuitLimit) -> Result<OwnedSemaphorePermit, RequestRejection> {
        let size = match limit {
            CircuitLimit::Hub(_) => CIRCUITS_PER_HUB_MAX,
            CircuitLimit::Pair(..) => CIRCUITS_PER_PAIR_MAX,
        };
        let slots = self.slots.lock().entry(limit).or_insert_with(|| Arc::new(Semaphore::new(size))).clone();
        slots.try_acquire_owned().map_err(|_| RequestRejection::Busy)
    }

    /// Copies one direction. A pair over its budget is slowed rather than cut off, so that its alerts still arrive.
    async fn forward_bytes(
        &self,
        pair: (HubId, HubId),
        mut reader: ReadHalf<Stream>,
        mut writer: WriteHalf<Stream>,
    ) -> io::Result<Infallible> {
        let mut buffer = vec![0; self.buffer_bytes];
        while self.has_carrier_role() {
            // Both ends ping, so a silent circuit is dead.
            let length = timeout(FRAME_TIMEOUT, reader.read(&mut buffer)).await??;
            let cost = NonZeroU32::new(length as u32).ok_or(io::ErrorKind::UnexpectedEof)?;
            self.budget.until_key_n_ready(&pair, cost).await.map_err(io::Error::other)?;
            timeout(FRAME_TIMEOUT, writer.write_all(buffer.split_at(length).0)).await??;
            timeout(FRAME_TIMEOUT, writer.flush()).await??;
        }
        Err(io::Error::other("this hub is no longer a carrier"))
    }
}

const DEFAULT_CARRIER_BYTES_PER_S: NonZeroU32 = NonZeroU32::new(8 << 20).expect("not zero");

/// How a hub uses a proxy and carriers.
#[derive(Clone, Debug)]
pub struct Routing {
    /// The proxy for all outgoing connections.
    pub proxy: Option<Proxy>,
    /// Whether this hub's own sessions may pass through a carrier.
    pub use_carriers: bool,
    /// As a carrier, the bytes per second that this hub forwards for each pair of hubs, in each direction.
    pub carrier_bytes_per_s: NonZeroU32,
}

impl Default for Routing {
    fn default() -> Self {
        Self { proxy: None, use_carriers: true, carrier_bytes_per_s: DEFAULT_CARRIER_BYTES_PER_S }
    }
}

pub(crate) async fn open_tunnel(
    network: NetworkHandle,
    proxy: Option<Proxy>,
    tunnel: Tunnel,
) -> io::Result<TunnelStream> {
    Ok(match tunnel {
        Tunnel::Proxy { host, port } => {
            Either::Left(tcp::tokio::TcpStream(proxy::connect(proxy.as_ref(), &host, port).await?))
        }
        Tunnel::Carrier { carrier, to } => Either::Right(request_circuit(&network, carrier, to).await?),
    })
}
