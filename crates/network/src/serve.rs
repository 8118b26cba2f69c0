//! Answers other hubs: the interface that the node implements, and the serving side of the stream protocols. Per-peer
//! rate limits apply before any signature is checked or any disk is read.
//!
//! [`Serve`] is called on a bounded number of blocking threads.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{HubId, LeafIndex};
use cresset_protocol::limits::{
    DELIVERY_BYTES_MAX, ENTRIES_REQUEST_LEAVES_MAX, ENVELOPE_RANGE_BYTES_MAX, ENVELOPE_RANGES_PER_REQUEST_MAX,
    HEADER_BYTES_MAX, NOTE_BYTES_MAX, PROOF_HASHES_MAX, STREAMS_PER_PEER_MAX, TREE_SIZE_MAX,
};
use cresset_tasks::JoinSetExt;
use futures::io::BufWriter;
use futures::{AsyncWrite, StreamExt};
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use libp2p::{Stream, StreamProtocol};
use libp2p_stream::IncomingStreams;
use minicbor::Encode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use crate::behaviour::{DELIVER_PROTOCOL, ENTRIES_PROTOCOL, ENVELOPES_PROTOCOL, RECEIPTS_PROTOCOL, TIME_PROTOCOL};
use crate::frame::{self, Frame, FrameError};
use crate::messages::{
    Delivery, DeliveryAck, DeliveryHead, EntriesRequest, EnvelopeRange, EnvelopesRequest, LogRequest, LogResponse,
    RECEIPTS_PER_REQUEST_MAX, RangeHead, Receipt, ReceiptsRequest, RequestRejection, RosterRequest, RosterResponse,
};
use crate::peers::{Peer, Peers};
use crate::transport::Clock;

/// Maximum concurrent calls into [`Serve`] across all peers. Bulk envelope reads have a separate pool of the same size.
const SERVE_CONCURRENT_MAX: usize = 8;

/// The serving side of a hub. May block; must not panic. Rate limits are applied before any call.
pub trait Serve: Send + Sync + 'static {
    /// Handles a request for heads, checkpoints or proofs.
    fn log(&self, peer: &Peer, request: LogRequest) -> LogResponse;

    /// Handles a roster request. Verifies pushed rosters and returns the resulting state.
    fn roster(&self, peer: &Peer, request: RosterRequest) -> RosterResponse;

    /// Returns the encoded batch of log entries (package) that starts at `at`, and the index after its last entry.
    ///
    /// # Errors
    /// A [`RequestRejection`] ends the stream.
    fn package(
        &self,
        peer: &Peer,
        request: &EntriesRequest,
        at: LeafIndex,
    ) -> Result<(Vec<u8>, LeafIndex), RequestRejection>;

    /// A range of an envelope. Decides from its header's relay byte whether this peer may have it.
    ///
    /// # Errors
    /// A [`RequestRejection`] rejects only this range.
    fn envelope(&self, peer: &Peer, range: &EnvelopeRange) -> Result<EnvelopeBytes, RequestRejection>;

    /// Stores a delivery durably.
    ///
    /// # Errors
    /// A [`RequestRejection`]; only `Busy` and `Failed` make the sender try again.
    fn deliver(&self, peer: &Peer, delivery: Delivery) -> Result<DeliveryAck, RequestRejection>;

    /// Reports what this hub did with its copies of objects that the peer has withdrawn, in request order.
    ///
    /// # Errors
    /// [`RequestRejection::NotAllowed`] if the peer did not publish the object. The default implementation always returns it.
    fn receipts(&self, _peer: &Peer, _request: &ReceiptsRequest) -> Result<Vec<Receipt>, RequestRejection> {
        Err(RequestRejection::NotAllowed)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnvelopeBytes {
    /// Size of the whole envelope.
    pub total: u64,
    /// The range asked for, shorter only at the end of the envelope.
    pub bytes: Vec<u8>,
}

#[derive(Clone)]
pub(crate) struct RequestServer {
    serve: Arc<dyn Serve>,
    slots: Arc<Semaphore>,
    bulk_slots: Arc<Semaphore>,
}

impl RequestServer {
    pub(crate) fn new(serve: Arc<dyn Serve>) -> Self {
        let new_pool = || Arc::new(Semaphore::new(SERVE_CONCURRENT_MAX));
        Self { serve, slots: new_pool(), bulk_slots: new_pool() }
    }

    /// A clone that uses the bulk pool, so that large reads do not delay other calls.
    pub(crate) fn to_bulk_server(&self) -> Self {
        Self { slots: self.bulk_slots.clone(), ..self.clone() }
    }

    /// Runs one call on a blocking thread, waiting for a free slot. A panic becomes [`RequestRejection::Failed`].
    pub(crate) async fn run_blocking<T, F>(&self, call: F) -> Result<T, RequestRejection>
    where
        T: Send + 'static,
        F: FnOnce(&dyn Serve) -> T + Send + 'static,
    {
        let slot = self.slots.clone().acquire_owned().await.map_err(|_| RequestRejection::Failed)?;
        let serve = self.serve.clone();
        let task = cresset_tasks::spawn_blocking(move || {
            let _slot = slot;
            call(&*serve)
        });
        let outcome = task.await.inspect_err(|_| tracing::error!("answering a peer failed unexpectedly"));
        outcome.map_err(|_| RequestRejection::Failed)
    }
}

/// Larger envelope requests use the bulk pool, so that they do not delay deliveries, entries or alerts.
const BULK_REQUEST_BYTES: u64 = 64 << 10;
/// Maximum lifetime of a stream, so that a very slow peer cannot hold a slot forever.
pub(crate) const STREAM_LIFETIME_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StreamKind {
    Entries,
    Envelopes,
    Deliver,
    Receipts,
    Time,
}

impl StreamKind {
    pub(crate) const ALL: [Self; 5] = [Self::Entries, Self::Envelopes, Self::Deliver, Self::Receipts, Self::Time];

    pub(crate) fn protocol(self) -> StreamProtocol {
        match self {
            Self::Entries => ENTRIES_PROTOCOL,
            Self::Envelopes => ENVELOPES_PROTOCOL,
            Self::Deliver => DELIVER_PROTOCOL,
            Self::Receipts => RECEIPTS_PROTOCOL,
            Self::Time => TIME_PROTOCOL,
        }
    }
}

/// Accepts streams of one kind until the network ends.
pub(crate) struct StreamServer {
    pub(crate) kind: StreamKind,
    pub(crate) server: RequestServer,
    pub(crate) peers: Peers,
    pub(crate) rate_limits: Arc<RateLimits>,
    pub(crate) clock: Clock,
}

impl StreamServer {
    /// Serves until the swarm is gone; dropping the future ends every stream.
    pub(crate) async fn serve_incoming_streams(self, incoming: IncomingStreams) {
        let Self { kind, server, peers, rate_limits, clock } = self;

        let serve = move |peer, mut stream, slot: Option<_>| {
            let slot = slot?;
            let server = server.clone();
            let clock = clock.clone();
            Some(frame::within(STREAM_LIFETIME_MAX, async move {
                // Freed however the task ends, also by a panic.
                let _slot = slot;
                match kind {
                    StreamKind::Entries => serve_entries(&server, peer, &mut stream).await,
                    StreamKind::Envelopes => serve_envelopes(&server, peer, &mut stream).await,
                    StreamKind::Deliver => serve_delivery(&server, peer, &mut stream).await,
                    StreamKind::Receipts => serve_receipts(&server, peer, &mut stream).await,
                    StreamKind::Time => respond_and_close(&mut stream, Ok(clock())).await,
                }
            }))
        };
        serve_each(
            kind.protocol(),
            incoming,
            &peers,
            &rate_limits,
            RateLimitedResource::Streams,
            STREAMS_PER_PEER_MAX,
            serve,
        )
        .await;
    }
}

/// Serves each incoming stream in a task of its own, if its hub has a full session and is within its rate limit.
///
/// `serve` gets one of the hub's slots if one is free, so that a slow hub cannot block the others. A stream that is not served is
/// dropped, which resets it.
pub(crate) async fn serve_each<F: Future<Output = Result<(), FrameError>> + Send + 'static>(
    protocol: StreamProtocol,
    mut incoming: IncomingStreams,
    peers: &Peers,
    rate_limits: &RateLimits,
    resource: RateLimitedResource,
    slots_per_hub: usize,
    mut serve: impl FnMut(Peer, Stream, Option<OwnedSemaphorePermit>) -> Option<F>,
) {
    let mut running = JoinSet::new();
    let mut slots = BTreeMap::new();
    while let Some((peer, stream)) = incoming.next().await {
        // Reap finished tasks, so that the set does not grow.
        while running.try_join_next().is_some() {}

        // A limited peer, such as a suspended hub, may only exchange rosters.
        let Some(peer) = peers.find_by_peer_id(&peer).filter(|peer| !peer.limited) else { continue };
        let hub = peer.hub;
        let hub_slots = slots.entry(hub).or_insert_with(|| Arc::new(Semaphore::new(slots_per_hub)));

        if rate_limits.try_consume(hub, resource, 1)
            && let Some(serving) = serve(peer, stream, hub_slots.clone().try_acquire_owned().ok())
        {
            let protocol = protocol.clone();
            running.spawn_boxed(async move {
                if let Err(error) = serving.await {
                    tracing::debug!(%hub, %protocol, %error, "stream ended early");
                }
            });
        } else {
            tracing::debug!(%hub, %protocol, "stream refused: over its rate limit");
        }
    }
}

async fn serve_entries(server: &RequestServer, peer: Peer, stream: &mut Stream) -> Result<(), FrameError> {
    let request: EntriesRequest = frame::read_message(stream).await?;
    if !is_valid_entries_request(&request) {
        return reject_and_close(stream, RequestRejection::Invalid).await;
    }

    let mut at = request.from;
    while at < request.to {
        match server.run_blocking(move |serve| serve.package(&peer, &request, at)).await.flatten() {
            // A package that does not advance would loop for ever.
            Ok((package, next)) if next > at => {
                frame::write(stream, &Frame::Data(package)).await?;
                at = next;
            }
            Ok(_) => return reject_and_close(stream, RequestRejection::Failed).await,
            Err(refusal) => return reject_and_close(stream, refusal).await,
        }
    }

    close_with_frame(stream, &Frame::End).await
}

pub(crate) fn is_valid_entries_request(request: &EntriesRequest) -> bool {
    let from = request.from.0;
    let to = request.to.0;
    from < to && to - from <= ENTRIES_REQUEST_LEAVES_MAX && to <= request.head.0 && request.head.0 <= TREE_SIZE_MAX
}

/// Answers another hub's request for byte ranges of envelopes (encrypted objects). For each range, in order, sends
/// a short header and then the bytes. A single range can be refused in its header without failing the others.
async fn serve_envelopes(server: &RequestServer, peer: Peer, stream: &mut Stream) -> Result<(), FrameError> {
    let request: EnvelopesRequest = frame::read_message(stream).await?;

    // The number of ranges and their total size are limited, and none may be empty.
    if !is_valid_envelopes_request(&request) {
        return reject_and_close(stream, RequestRejection::Invalid).await;
    }

    // Large requests use a separate pool of workers, so that they do not delay urgent alerts.
    let mut ranges = request.ranges;
    let requested_bytes = ranges.iter().map(|range| range.length).fold(0, u64::saturating_add);
    let server = if requested_bytes > BULK_REQUEST_BYTES { server.to_bulk_server() } else { server.clone() };

    // Read in batches, and free the worker before sending each, so that a slow peer does not occupy it.
    let mut buffered = BufWriter::with_capacity(frame::CHUNK_BYTES, stream);
    while !ranges.is_empty() {
        let batch = server.run_blocking(move |serve| read_range_batch(serve, &peer, ranges)).await;
        let Ok((responses, remaining_ranges)) = batch else {
            return close_with_frame(&mut buffered, &Frame::Refused(RequestRejection::Failed)).await;
        };
        ranges = remaining_ranges;

        for response in responses {
            write_range_response(&mut buffered, response).await?;
        }
    }

    close_with_frame(&mut buffered, &Frame::End).await
}

/// Writes the head of one range, followed by its bytes unless it is refused.
async fn write_range_response(
    out: &mut BufWriter<&mut Stream>,
    response: Result<EnvelopeBytes, RequestRejection>,
) -> Result<(), FrameError> {
    let (head, bytes) = match response {
        Ok(EnvelopeBytes { total, bytes }) => {
            (RangeHead { total: Some(total), length: bytes.len() as u64, refusal: None }, bytes)
        }
        Err(refusal) => (RangeHead { total: None, length: 0, refusal: Some(refusal) }, Vec::new()),
    };
    frame::write_message_unflushed(out, &head).await?;
    frame::write_bytes_unflushed(out, &bytes).await
}

/// Reads byte ranges of envelopes (encrypted objects) for a peer, until a size limit is reached. Returns the
/// responses, in order, and the ranges that are still to do. Each call occupies a shared worker: many small
/// envelopes are read in one turn, while each large one has to queue for its own.
fn read_range_batch(
    serve: &dyn Serve,
    peer: &Peer,
    mut ranges: Vec<EnvelopeRange>,
) -> (Vec<Result<EnvelopeBytes, RequestRejection>>, Vec<EnvelopeRange>) {
    let mut responses = Vec::new();
    let mut bytes_read = 0u64;
    for range in &ranges {
        let mut response = serve.envelope(peer, range);
        if let Ok(envelope) = &response {
            // The whole envelope counts towards the limit, not just the requested range.
            bytes_read = bytes_read.saturating_add(envelope.total);
            // The peer would reject more bytes than it asked for.
            if envelope.bytes.len() as u64 > range.length {
                response = Err(RequestRejection::Failed);
            }
        }

        // Check the limit only afterwards, so that every call makes progress.
        responses.push(response);
        if bytes_read >= ENVELOPE_RANGE_BYTES_MAX {
            break;
        }
    }

    let remaining_ranges = ranges.split_off(responses.len());
    (responses, remaining_ranges)
}

pub(crate) fn is_valid_envelopes_request(request: &EnvelopesRequest) -> bool {
    let total = request.ranges.iter().try_fold(0u64, |sum, range| sum.checked_add(range.length));
    let count = request.ranges.len();
    (1..=ENVELOPE_RANGES_PER_REQUEST_MAX).contains(&count)
        && total.is_some_and(|total| total <= ENVELOPE_RANGE_BYTES_MAX)
        && request.ranges.iter().all(|range| range.length > 0)
}

async fn serve_delivery(server: &RequestServer, peer: Peer, stream: &mut Stream) -> Result<(), FrameError> {
    let head: DeliveryHead = frame::read_message(stream).await?;
    if !is_delivery_within_size_limits(&head) {
        return reject_and_close(stream, RequestRejection::Invalid).await;
    }
    let envelope = frame::read_bytes(stream, head.envelope_bytes).await?;
    let ack = server.run_blocking(move |serve| serve.deliver(&peer, Delivery { head, envelope })).await;
    respond_and_close(stream, ack.flatten()).await
}

pub(crate) fn is_delivery_within_size_limits(head: &DeliveryHead) -> bool {
    head.envelope_bytes <= DELIVERY_BYTES_MAX
        && head.header.len() <= HEADER_BYTES_MAX
        && head.note.len() <= NOTE_BYTES_MAX
        && head.proof.len() <= PROOF_HASHES_MAX
}

async fn serve_receipts(server: &RequestServer, peer: Peer, stream: &mut Stream) -> Result<(), FrameError> {
    let request: ReceiptsRequest = frame::read_message(stream).await?;
    if request.views.len() > RECEIPTS_PER_REQUEST_MAX {
        return reject_and_close(stream, RequestRejection::Invalid).await;
    }
    let receipts = server.run_blocking(move |serve| serve.receipts(&peer, &request)).await;
    respond_and_close(stream, receipts.flatten()).await
}

/// Ends the stream with one message, or with the rejection.
async fn respond_and_close(
    stream: &mut Stream,
    response: Result<impl Encode<()>, RequestRejection>,
) -> Result<(), FrameError> {
    match response {
        Ok(message) => {
            frame::write_message(stream, &message).await?;
            close_with_frame(stream, &Frame::End).await
        }
        Err(refusal) => reject_and_close(stream, refusal).await,
    }
}

pub(crate) async fn reject_and_close(stream: &mut Stream, refusal: RequestRejection) -> Result<(), FrameError> {
    close_with_frame(stream, &Frame::Refused(refusal)).await
}

async fn close_with_frame<W: AsyncWrite + Unpin>(stream: &mut W, last: &Frame) -> Result<(), FrameError> {
    frame::write(stream, last).await?;
    Ok(futures::AsyncWriteExt::close(stream).await?)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RateLimitedResource {
    /// Gossip messages that a neighbour forwards, whoever wrote them.
    GossipMessages,
    /// Gossip volume in KiB.
    GossipKib,
    LogRequests,
    /// Roster requests that send or fetch something. Each may cost up to 64 hybrid signature checks.
    RosterRequests,
    Streams,
    AttachmentRequests,
    /// Requests to a carrier. Each may cost another hub a handshake.
    Circuits,
}

/// The limits of all peers. Reconnecting does not reset them, and the roster bounds their number.
pub(crate) struct RateLimits {
    gossip_messages: DefaultKeyedRateLimiter<HubId>,
    gossip_kib: DefaultKeyedRateLimiter<HubId>,
    log_requests: DefaultKeyedRateLimiter<HubId>,
    roster_requests: DefaultKeyedRateLimiter<HubId>,
    circuits: DefaultKeyedRateLimiter<HubId>,
    streams: DefaultKeyedRateLimiter<HubId>,
    attachment_requests: DefaultKeyedRateLimiter<HubId>,
}

impl Default for RateLimits {
    fn default() -> Self {
        let limit = |per_second: u32, burst: u32| {
            let [per_second, burst] = [per_second, burst].map(|n| NonZeroU32::new(n).unwrap_or(NonZeroU32::MIN));
            RateLimiter::keyed(Quota::per_second(per_second).allow_burst(burst))
        };
        Self {
            gossip_messages: limit(1_000, 4_000),
            gossip_kib: limit(64 << 10, 256 << 10),
            log_requests: limit(50, 200),
            roster_requests: limit(2, 60),
            circuits: limit(20, 256),
            streams: limit(500, 1_000),
            attachment_requests: limit(1_000, 1_000),
        }
    }
}

impl RateLimits {
    /// Charges `amount` to a peer, and returns whether that is within its limit.
    pub(crate) fn try_consume(&self, peer: HubId, resource: RateLimitedResource, amount: usize) -> bool {
        let limiter = match resource {
            RateLimitedResource::GossipMessages => &self.gossip_messages,
            RateLimitedResource::GossipKib => &self.gossip_kib,
            RateLimitedResource::LogRequests => &self.log_requests,
            RateLimitedResource::RosterRequests => &self.roster_requests,
            RateLimitedResource::Circuits => &self.circuits,
            RateLimitedResource::Streams => &self.streams,
            RateLimitedResource::AttachmentRequests => &self.attachment_requests,
        };

        let amount = NonZeroU32::new(u32::try_from(amount).unwrap_or(u32::MAX));
        amount.is_none_or(|amount| matches!(limiter.check_key_n(&peer, amount), Ok(Ok(()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_per_peer_and_per_resource() {
        let a = HubId([1; 16]);
        let b = HubId([2; 16]);
        let limits = RateLimits::default();
        assert!(!limits.try_consume(a, RateLimitedResource::RosterRequests, 61), "more than the burst");
        assert!(limits.try_consume(a, RateLimitedResource::RosterRequests, 60));
        assert!(!limits.try_consume(a, RateLimitedResource::RosterRequests, 60));
        assert!(limits.try_consume(b, RateLimitedResource::RosterRequests, 60));
        assert!(limits.try_consume(a, RateLimitedResource::LogRequests, 1));
    }
}
