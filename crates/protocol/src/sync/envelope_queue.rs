//! Which envelopes to fetch next, and from whom.
//!
//! A hub fetches every envelope that the relay rule allows, even if it cannot decrypt it, so that fetching reveals nothing. It asks
//! the origin first, then other peers. Requests are batched in log order, so that a key grant arrives before it is needed.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{HeaderDigest, HubId, LeafIndex, LogId};
use crate::limits::{ENVELOPE_RANGE_BYTES_MAX, ENVELOPE_RANGES_PER_REQUEST_MAX};

/// Requests for envelopes under way at once with one peer.
pub const REQUESTS_PER_PEER_MAX: usize = 4;
/// Envelopes waiting in memory; the durable list is the store's inbox, which refills the queue.
pub const QUEUED_MAX: usize = 16_384;
/// Queued envelopes per origin, so that one unresponsive origin cannot fill the queue.
pub const QUEUED_PER_ORIGIN_MAX: usize = 4_096;
/// Maximum back-off before a failed fetch or delivery is retried, in seconds.
pub const BACKOFF_S_MAX: u64 = 300;

/// The position of the leaf that binds an envelope. Envelopes are fetched in this sort order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeafPosition {
    pub log: LogId,
    pub index: LeafIndex,
}

/// An envelope to fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WantedEnvelope {
    pub leaf: LeafPosition,
    pub digest: HeaderDigest,
    /// Its size, as the header says.
    pub bytes: u64,
}

/// An event for the envelope queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueInput {
    /// A committed leaf names this envelope.
    Wanted {
        envelope: WantedEnvelope,
        /// Who may have it.
        source: EnvelopeSource,
    },
    /// The envelope has been stored or is no longer needed.
    Stored(LeafPosition),
    /// A request has finished. Envelopes not reported as `Stored` count as failed.
    Answered(EnvelopeRequest),
    /// A peer with a full session is connected.
    PeerUp(HubId),
    /// A peer is gone; its requests have failed.
    PeerDown(HubId),
}

/// The hubs from which an envelope may be fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnvelopeSource {
    /// The hub that published the envelope.
    pub origin: HubId,
    /// Whether other hubs may relay the envelope.
    pub others: bool,
}

/// A request to make: at most [`ENVELOPE_RANGES_PER_REQUEST_MAX`] envelopes of [`ENVELOPE_RANGE_BYTES_MAX`] together, or
/// one larger envelope, to be fetched in ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnvelopeRequest {
    /// Whom to ask.
    pub peer: HubId,
    /// The envelopes to request, sorted and never empty.
    pub envelopes: Vec<WantedEnvelope>,
}

/// Schedules envelope downloads across peers, without doing I/O.
///
/// Each envelope is queued for, or requested from, one peer. If all peers fail, it is dropped until the inbox queues it again.
#[derive(Clone, Debug, Default)]
pub struct EnvelopeQueue {
    wanted: BTreeMap<LeafPosition, QueuedEnvelope>,
    per_origin: BTreeMap<HubId, usize>,
    peers: BTreeMap<HubId, PeerFetchQueue>,
}

#[derive(Clone, Debug, Default)]
struct PeerFetchQueue {
    requests: usize,
    queued: BTreeSet<LeafPosition>,
}

#[derive(Clone, Debug)]
struct QueuedEnvelope {
    envelope: WantedEnvelope,
    source: EnvelopeSource,
    state: EnvelopeFetchState,
    tried: BTreeSet<HubId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EnvelopeFetchState {
    InLine(HubId),
    Asked(HubId),
}

impl EnvelopeQueue {
    /// Processes one input and returns the requests to send.
    pub fn step(&mut self, input: QueueInput) -> Vec<EnvelopeRequest> {
        self.apply(input);
        self.dequeue_next_requests()
    }

    /// Processes one input of a batch. Call [`Self::due_requests`] afterwards, so that requests are combined.
    pub fn apply(&mut self, input: QueueInput) {
        match input {
            QueueInput::Wanted { envelope, source } => self.enqueue(envelope, source),
            QueueInput::Stored(leaf) => self.remove_envelope(&leaf),
            QueueInput::Answered(request) => self.finish_request_and_reassign_missing(&request),
            QueueInput::PeerUp(peer) => {
                self.peers.entry(peer).or_default();
            }
            QueueInput::PeerDown(peer) => self.remove_peer_and_reassign_envelopes(peer),
        }
    }

    /// Builds as many requests as the per-peer limits allow.
    pub fn due_requests(&mut self) -> Vec<EnvelopeRequest> {
        let mut requests = Vec::new();
        loop {
            let round = self.dequeue_next_requests();
            if round.is_empty() {
                return requests;
            }
            requests.extend(round);
        }
    }

    /// Envelopes not yet stored.
    pub fn len(&self) -> usize {
        self.wanted.len()
    }

    /// Whether nothing is missing.
    pub fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Whether the envelope is queued or being fetched.
    pub fn holds(&self, leaf: &LeafPosition) -> bool {
        self.wanted.contains_key(leaf)
    }

    fn enqueue(&mut self, envelope: WantedEnvelope, source: EnvelopeSource) {
        let origin_count = self.per_origin.get(&source.origin).copied().unwrap_or(0);
        let is_full = self.wanted.len() >= QUEUED_MAX || origin_count >= QUEUED_PER_ORIGIN_MAX;
        if is_full || self.wanted.contains_key(&envelope.leaf) {
            return;
        }

        let tried = BTreeSet::new();
        let Some(hub) = source.choose_next_peer(&self.peers, &tried) else { return };

        *self.per_origin.entry(source.origin).or_default() += 1;
        let queued = QueuedEnvelope { envelope, source, state: EnvelopeFetchState::InLine(hub), tried };
        self.wanted.insert(envelope.leaf, queued);
        self.peers.entry(hub).or_default().queued.insert(envelope.leaf);
    }

    fn remove_envelope(&mut self, leaf: &LeafPosition) {
        let Some(wanted) = self.wanted.remove(leaf) else { return };
        if let EnvelopeFetchState::InLine(hub) = wanted.state
            && let Some(peer) = self.peers.get_mut(&hub)
        {
            peer.queued.remove(leaf);
        }
        if let Some(count) = self.per_origin.get_mut(&wanted.source.origin) {
            *count = count.saturating_sub(1);
        }
    }

    fn finish_request_and_reassign_missing(&mut self, request: &EnvelopeRequest) {
        if let Some(peer) = self.peers.get_mut(&request.peer) {
            peer.requests = peer.requests.saturating_sub(1);
        }
        for envelope in &request.envelopes {
            let place = self.wanted.get(&envelope.leaf).map(|wanted| wanted.state);
            if place == Some(EnvelopeFetchState::Asked(request.peer)) {
                self.reassign_or_drop_envelope(envelope.leaf, request.peer);
            }
        }
    }

    fn remove_peer_and_reassign_envelopes(&mut self, hub: HubId) {
        self.peers.remove(&hub);
        let states = [EnvelopeFetchState::Asked(hub), EnvelopeFetchState::InLine(hub)];
        let is_assigned = |wanted: &QueuedEnvelope| states.contains(&wanted.state);
        let leaves: Vec<_> =
            self.wanted.iter().filter(|(_, wanted)| is_assigned(wanted)).map(|(leaf, _)| *leaf).collect();
        for leaf in leaves {
            self.reassign_or_drop_envelope(leaf, hub);
        }
    }

    /// Reassigns the envelope to the next peer, or drops it if none is left.
    fn reassign_or_drop_envelope(&mut self, leaf: LeafPosition, hub: HubId) {
        let Some(wanted) = self.wanted.get_mut(&leaf) else { return };
        wanted.tried.insert(hub);
        match wanted.source.choose_next_peer(&self.peers, &wanted.tried) {
            Some(next) => {
                wanted.state = EnvelopeFetchState::InLine(next);
                self.peers.entry(next).or_default().queued.insert(leaf);
            }
            None => self.remove_envelope(&leaf),
        }
    }

    /// Builds at most one new request for each peer that has capacity.
    fn dequeue_next_requests(&mut self) -> Vec<EnvelopeRequest> {
        let mut requests = Vec::new();
        for (hub, peer) in &mut self.peers {
            if peer.requests < REQUESTS_PER_PEER_MAX && !peer.queued.is_empty() {
                requests.push(peer.begin_next_request(*hub, &mut self.wanted));
            }
        }
        requests
    }
}

impl PeerFetchQueue {
    /// Moves as many queued envelopes as fit into one request to `hub`, and marks them as asked for.
    fn begin_next_request(
        &mut self,
        hub: HubId,
        envelopes: &mut BTreeMap<LeafPosition, QueuedEnvelope>,
    ) -> EnvelopeRequest {
        let mut batch = EnvelopeBatch::default();
        for leaf in &self.queued {
            let Some(wanted) = envelopes.get_mut(leaf) else { break };
            if !batch.try_add(wanted.envelope) {
                break;
            }
            wanted.state = EnvelopeFetchState::Asked(hub);
        }

        for envelope in &batch.envelopes {
            self.queued.remove(&envelope.leaf);
        }
        self.requests += 1;
        EnvelopeRequest { peer: hub, envelopes: batch.envelopes }
    }
}

#[derive(Default)]
struct EnvelopeBatch {
    envelopes: Vec<WantedEnvelope>,
    bytes: u64,
}

impl EnvelopeBatch {
    /// Adds the envelope if it fits. The first always fits, so an oversized envelope gets its own request.
    fn try_add(&mut self, envelope: WantedEnvelope) -> bool {
        let bytes = self.bytes.saturating_add(envelope.bytes);
        let fits = self.envelopes.len() < ENVELOPE_RANGES_PER_REQUEST_MAX && bytes <= ENVELOPE_RANGE_BYTES_MAX;
        if fits || self.envelopes.is_empty() {
            self.bytes = bytes;
            self.envelopes.push(envelope);
            return true;
        }
        false
    }
}

impl EnvelopeSource {
    /// Picks the next peer: first the origin, which may have the only copy, then the least busy untried peer.
    fn choose_next_peer(&self, peers: &BTreeMap<HubId, PeerFetchQueue>, tried: &BTreeSet<HubId>) -> Option<HubId> {
        if peers.contains_key(&self.origin) && !tried.contains(&self.origin) {
            return Some(self.origin);
        }
        let others = peers.iter().filter(|(hub, _)| self.others && !tried.contains(hub));
        others.min_by_key(|(_, peer)| (peer.requests, peer.queued.len())).map(|(hub, _)| *hub)
    }
}
