//! Fetches the envelopes of other hubs in leaf order, many at a time, and ingests them in batches.
//!
//! There is an urgent and a bulk task, so that replication and urgent envelopes never wait for bulk data.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_network::{EnvelopeRange, RequestError};
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, LogId};
use cresset_protocol::limits::ENVELOPE_RANGE_BYTES_MAX;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::sync::engine::MirrorCommit;
use cresset_protocol::sync::envelope_queue::{
    EnvelopeQueue, EnvelopeRequest, LeafPosition, QueueInput, WantedEnvelope,
};
use cresset_provenance::{SpooledBytes, StoreError};
use cresset_tasks::{BlockingTask, block_in_place};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use super::{ReplicationStatus, Replicator};
use crate::ingest::{self, ArrivalRoute, IngestService, ReceiveError, ReceivedBody, ReceivedEnvelope};
use crate::log::relay::may_fetch_envelope;
use crate::parallel;
use crate::supervisor::Supervisor;

const ANSWERS_WAITING_MAX: usize = 4;
/// How often the inbox is checked.
const TICK: Duration = Duration::from_secs(1);
/// Refill the queue from the inbox below this length.
const REFILL_BELOW: usize = 1_024;
/// With a longer queue, read the inbox only every so many ticks.
const TICKS_WHILE_BUSY: u32 = 5;

struct EnvelopeFetcher {
    sync: Arc<Replicator>,
    queue: EnvelopeQueue,
    answers: mpsc::Sender<EnvelopeFetchResponse>,
    status: watch::Sender<ReplicationStatus>,
    /// Whether this task processes the inbox. Only one of the two does, and it retries the failures of both.
    has_inbox: bool,
    /// The inbox holds leaves that the queue had no room for.
    more_in_inbox: bool,
    ticks: u32,
    /// Opens envelopes of a log that are large or have documents to parse; one at a time.
    opening: Option<(LogId, BlockingTask<()>)>,
}

/// The response to a request: the body of each envelope, if the peer had it.
struct EnvelopeFetchResponse {
    request: EnvelopeRequest,
    bodies: Vec<Option<SpooledBytes>>,
}

impl EnvelopeFetcher {
    /// Fetches and ingests the envelopes that `inputs` asks for, until the node stops. With `has_inbox`, it also
    /// retries those that wait in the inbox.
    ///
    /// An envelope is the encrypted content of an entry in another hub's log, and to ingest it is to verify, decrypt
    /// and store it. The inbox is the stored list of those that are still to be processed.
    pub(super) async fn run(
        sync: Arc<Replicator>,
        mut inputs: mpsc::Receiver<Vec<QueueInput>>,
        status: watch::Sender<ReplicationStatus>,
        has_inbox: bool,
    ) {
        // The queue decides what to ask of which peer. Requests run in their own tasks, and report back on
        // `answers`.
        let (answers, mut responses) = mpsc::channel(ANSWERS_WAITING_MAX);
        let queue = EnvelopeQueue::default();
        let mut fetcher =
            Self { sync, queue, answers, status, has_inbox, more_in_inbox: true, ticks: 0, opening: None };

        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            // Wait for new work, a peer's response, or the retry timer.
            tokio::select! {
                Some(next) = inputs.recv() => fetcher.apply_inputs(next),
                Some(response) = responses.recv() => block_in_place(|| fetcher.ingest_response_and_refill(response)),
                _ = tick.tick(), if has_inbox => block_in_place(|| fetcher.poll_inbox_and_report_backlog()),
            }

            // Batch the inputs that arrived meanwhile into the next requests.
            for _ in 0..inputs.len() {
                fetcher.apply_inputs(inputs.try_recv().unwrap_or_default());
            }
            fetcher.send_due_requests();

            // Yield, so that the new requests can start, and a stopping node can cancel this task.
            tokio::task::yield_now().await;
        }
    }

    fn apply_inputs(&mut self, inputs: Vec<QueueInput>) {
        for input in inputs {
            match input {
                QueueInput::Wanted { envelope, .. } => {
                    self.queue.apply(input);
                    self.more_in_inbox |= !self.queue.holds(&envelope.leaf);
                }
                // A new peer may have envelopes that are still missing.
                QueueInput::PeerUp(_) if self.has_inbox => {
                    self.queue.apply(input);
                    if let Err(error) = block_in_place(|| ingest::mark_missing_envelopes_due(&self.sync.ingest)) {
                        tracing::error!(%error, "cannot reschedule the inbox entries");
                    }
                }
                _ => self.queue.apply(input),
            }
        }
    }

    fn ingest_response_and_refill(&mut self, EnvelopeFetchResponse { request, bodies }: EnvelopeFetchResponse) {
        let mut fetched = Vec::new();
        for (envelope, body) in request.envelopes.iter().zip(bodies) {
            if let Some(body) = body {
                fetched.push((envelope.leaf, body));
            }
        }
        if let Err(error) = self.ingest_fetched(fetched) {
            tracing::error!(%error, "envelopes cannot be stored");
        }

        // Whatever happened, the peer has room for another request now.
        self.queue.apply(QueueInput::Answered(request));
        if self.has_inbox && self.more_in_inbox && self.queue.len() < REFILL_BELOW {
            self.retry_inbox_envelopes();
        }
    }

    /// Ingests fetched envelope bodies, and takes those that match their headers out of the download queue.
    fn ingest_fetched(&mut self, fetched: Vec<(LeafPosition, SpooledBytes)>) -> Result<(), StoreError> {
        let sync = self.sync.clone();
        let leaves: Vec<LeafPosition> = fetched.iter().map(|(leaf, _)| *leaf).collect();
        let batch = attach_logged_headers(&sync, fetched);

        let is_urgent = !self.has_inbox;
        let refused = ingest_batch(&sync.ingest, batch, is_urgent)?;
        if !refused.is_empty() {
            let count = refused.len() as u64;
            self.status.send_modify(|status| *status.refused.entry("envelope".into()).or_default() += count);
        }

        // An envelope that did not match stays queued for another peer.
        for leaf in leaves {
            if !refused.contains(&leaf) {
                self.queue.apply(QueueInput::Stored(leaf));
            }
        }
        Ok(())
    }

    fn poll_inbox_and_report_backlog(&mut self) {
        self.ticks += 1;
        if self.queue.len() < REFILL_BELOW || self.ticks >= TICKS_WHILE_BUSY {
            self.ticks = 0;
            self.retry_inbox_envelopes();
        }
        let missing = self.queue.len() as u64;
        self.status.send_modify(|status| status.envelopes_missing = missing);
    }

    /// Processes the inbox: opens the envelopes whose key has arrived, and queues the missing ones.
    fn retry_inbox_envelopes(&mut self) {
        if self.sync.log.disk.is_full() {
            return;
        }

        // Check first, so that the inbox cannot offer the envelope that is just being finished.
        let is_free = self.opening.as_ref().is_none_or(|(_, opening)| opening.is_finished());
        let mut slow = Vec::new();
        match ingest::retry_due_inbox_rows(&self.sync.ingest, &mut self.queue, |received| slow.push(received)) {
            Ok(more) => self.more_in_inbox = more,
            Err(error) => tracing::error!(%error, "cannot process the inbox"),
        }
        if is_free {
            self.open_slow_envelopes(slow);
        }
    }

    /// Opens envelopes of one log on another thread, for about a tick. Logs are served round-robin, so that no hub can
    /// starve another.
    fn open_slow_envelopes(&mut self, mut slow: Vec<ReceivedEnvelope>) {
        let last = self.opening.as_ref().map(|(log, _)| *log);
        let Some(log) = slow.iter().map(|received| received.log).min_by_key(|log| (Some(*log) <= last, *log)) else {
            return;
        };
        slow.retain(|received| received.log == log);

        let sync = self.sync.clone();
        let open = move || {
            let start = Instant::now();
            for received in slow {
                let index = received.index;
                if let Err(error) = ingest::receive_envelope_alone(&sync.ingest, received) {
                    tracing::warn!(%log, %index, %error, "cannot process an envelope");
                }
                if start.elapsed() >= TICK || sync.log.disk.is_full() {
                    break;
                }
            }
        };
        self.opening = Some((log, cresset_tasks::spawn_blocking(open)));
    }

    fn send_due_requests(&mut self) {
        // The envelopes stay in the inbox, which is read again once there is room.
        if self.sync.log.disk.is_full() {
            return;
        }

        for request in self.queue.due_requests() {
            let sync = self.sync.clone();
            let answers = self.answers.clone();
            cresset_tasks::spawn(async move {
                let bodies = fetch_bodies(&sync, &request).await.unwrap_or_else(|error| {
                    tracing::debug!(hub = %request.peer, %error, "cannot fetch envelopes");
                    Vec::new()
                });
                // The node may be stopping; then nobody waits.
                let _ = answers.send(EnvelopeFetchResponse { request, bodies }).await;
            });
        }
    }
}

/// Pairs each fetched body with its header in the mirrored log, by which it is judged. Drops those without one.
fn attach_logged_headers(sync: &Replicator, fetched: Vec<(LeafPosition, SpooledBytes)>) -> Vec<ReceivedEnvelope> {
    // Read the entries one log at a time. An unreadable one is `None`.
    let mut entries = Vec::with_capacity(fetched.len());
    for same_log in fetched.chunk_by(|(leaf, _), (next, _)| leaf.log == next.log) {
        let Some((first, _)) = same_log.first() else { continue };
        let indexes: Vec<LeafIndex> = same_log.iter().map(|(leaf, _)| leaf.index).collect();
        entries.extend(ingest::load_entries(&sync.ingest, &first.log, &indexes));
    }

    let mut batch = Vec::with_capacity(fetched.len());
    for (entry, (LeafPosition { log, index }, body)) in entries.into_iter().zip(fetched) {
        let Some(entry) = entry else { continue };
        let wire = entry.header.as_deref().unwrap_or_default();
        if let Ok(header) = EnvelopeHeader::from_wire(wire, &sync.log.consortium, &log) {
            let body = ReceivedBody::Brought(body);
            batch.push(ReceivedEnvelope { log, index, leaf: entry.leaf, header, body, arrival: ArrivalRoute::Fetched });
        }
    }
    batch
}

/// Verifies, decrypts and stores a batch of envelopes (encrypted objects) from peers. Returns the log positions of
/// those whose bytes did not match their headers, so that they can be fetched elsewhere. An urgent batch bypasses
/// the thread pool.
fn ingest_batch(
    ingest: &IngestService,
    batch: Vec<ReceivedEnvelope>,
    is_urgent: bool,
) -> Result<BTreeSet<LeafPosition>, StoreError> {
    // Processing consumes the batch, so first note where each envelope is in its owner's log.
    let leaves: Vec<_> =
        batch.iter().map(|received| LeafPosition { log: received.log, index: received.index }).collect();
    let results = parallel::run_with_urgency_flag(is_urgent, || ingest::receive_envelopes(ingest, batch))?;

    // There is one result for each envelope, in the same order. A bad one does not affect the others.
    let mut refused = BTreeSet::new();
    for (leaf, result) in leaves.into_iter().zip(results) {
        let LeafPosition { log, index } = leaf;
        match result {
            Ok(disposition) => tracing::debug!(%log, %index, ?disposition, "processed an envelope"),
            Err(error) => {
                tracing::warn!(%log, %index, %error, "cannot process an envelope");

                // Only wrong bytes are worth asking another peer for. The inbox retries other temporary failures.
                if matches!(error, ReceiveError::Body) {
                    refused.insert(leaf);
                }
            }
        }
    }
    Ok(refused)
}

/// Fetches an envelope from a hub. Returns `None` if it does not match the header.
pub(crate) async fn fetch_envelope(
    sync: &Replicator,
    hub: HubId,
    header: &EnvelopeHeader,
) -> Result<Option<SpooledBytes>, RequestError> {
    let layout = header.terms().layout();
    let body = fetch_envelope_to_spool(sync, hub, header.digest(), layout.body_bytes()).await?;
    let mut digester = layout.digester();
    let read = block_in_place(|| io::copy(&mut sync.store.envelopes.read_bulk(&body), &mut digester));
    read.map_err(RequestError::NotKept)?;
    Ok(header.check_digested(digester).is_ok().then_some(body))
}

/// Fetches an envelope in ranges, spooling it to disk.
async fn fetch_envelope_to_spool(
    sync: &Replicator,
    hub: HubId,
    digest: HeaderDigest,
    bytes: u64,
) -> Result<SpooledBytes, RequestError> {
    let not_kept = |error: StoreError| RequestError::NotKept(io::Error::other(error));
    let mut body = sync.store.envelopes.spool().map_err(not_kept)?;
    let fetched = sync.network.fetch_envelope(hub, digest, bytes, &mut body).await;
    // Dropping a partial spool blocks on the disk too.
    block_in_place(|| fetched.and_then(|_| body.finish().map_err(not_kept)))
}

async fn fetch_bodies(sync: &Replicator, request: &EnvelopeRequest) -> Result<Vec<Option<SpooledBytes>>, RequestError> {
    if let [large] = request.envelopes.as_slice()
        && large.bytes > ENVELOPE_RANGE_BYTES_MAX
    {
        return Ok(vec![Some(fetch_envelope_to_spool(sync, request.peer, large.digest, large.bytes).await?)]);
    }

    let range =
        |envelope: &WantedEnvelope| EnvelopeRange { header: envelope.digest, offset: 0, length: envelope.bytes };
    let answers = sync.network.fetch_envelopes(request.peer, request.envelopes.iter().map(range).collect()).await?;
    let whole = answers.into_iter().map(|answer| answer.ok().filter(|found| found.bytes.len() as u64 == found.total));
    Ok(whole.map(|found| found.map(|found| found.bytes.into())).collect())
}

/// Commits that a task may be behind before replication waits for it.
const COMMITS_WAITING_MAX: usize = 256;
/// The most envelopes of one commit that count as urgent. The rest of a large urgent publish is treated as bulk.
const URGENT_PER_COMMIT_MAX: usize = 64;

/// The input channels of the urgent and the bulk fetch task.
pub(crate) struct FetchLanes {
    sync: Arc<Replicator>,
    urgent: mpsc::Sender<Vec<QueueInput>>,
    bulk: mpsc::Sender<Vec<QueueInput>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FetchRoute {
    Urgent,
    Bulk,
    /// A key grant is fetched by both tasks, since either may need the key to decrypt what follows.
    Both,
}

impl FetchLanes {
    pub(crate) fn start(
        sync: &Arc<Replicator>,
        status: watch::Sender<ReplicationStatus>,
        tasks: &mut Supervisor,
    ) -> Self {
        let (urgent, inputs) = mpsc::channel(COMMITS_WAITING_MAX);
        tasks.spawn_essential("urgent envelopes", EnvelopeFetcher::run(sync.clone(), inputs, status.clone(), false));
        let (bulk, inputs) = mpsc::channel(COMMITS_WAITING_MAX);
        tasks.spawn_essential("envelopes", EnvelopeFetcher::run(sync.clone(), inputs, status, true));
        Self { sync: sync.clone(), urgent, bulk }
    }

    pub(super) async fn notify_peer_change(&self, input: QueueInput) {
        self.send_to_lanes(vec![input.clone()], vec![input]).await;
    }

    /// Ingests the inline envelopes of committed leaves, and queues the others for fetching.
    pub(super) async fn dispatch_envelopes(&self, commit: &MirrorCommit) {
        let sync = &self.sync;
        let log = commit.log;
        if commit.entries.iter().any(|entry| entry.leaf().flags.urgent) {
            sync.log.urgency.record_urgent_work();
        }

        // The inbox has these leaves, and their envelopes are fetched once there is room.
        if sync.log.disk.is_full() {
            return;
        }

        let mut inline = Vec::new();
        let mut urgent = Vec::new();
        let mut bulk = Vec::new();
        for (index, entry) in (commit.first.0..).map(LeafIndex).zip(&commit.entries) {
            let Some(header) = entry.header() else { continue };
            if !may_fetch_envelope(&sync.log, header.terms().relay) {
                continue;
            }

            // An envelope that came with the announcement needs no request.
            if let Ok(position) = commit.inline.binary_search_by_key(&index, |envelope| envelope.index)
                && let Some(envelope) = commit.inline.get(position)
            {
                let body = envelope.bytes.clone().into();
                inline.push(ReceivedEnvelope {
                    log,
                    index,
                    leaf: *entry.leaf(),
                    header: header.clone(),
                    body,
                    arrival: ArrivalRoute::Inline,
                });
                continue;
            }

            let Some(request) = ingest::build_fetch_request(&sync.ingest, LeafPosition { log, index }, header) else {
                continue;
            };
            match choose_route(entry.leaf(), header.terms().layout().body_bytes(), urgent.len()) {
                FetchRoute::Urgent => urgent.push(request),
                FetchRoute::Bulk => bulk.push(request),
                FetchRoute::Both => {
                    urgent.push(request.clone());
                    bulk.push(request);
                }
            }
        }

        if !inline.is_empty()
            && let Err(error) = block_in_place(|| ingest_batch(&sync.ingest, inline, true))
        {
            // The leaves are stored, so the inbox will retry their envelopes.
            tracing::error!(%log, %error, "cannot store inline envelopes yet");
        }
        self.send_to_lanes(urgent, bulk).await;
    }

    async fn send_to_lanes(&self, urgent: Vec<QueueInput>, bulk: Vec<QueueInput>) {
        for (lane, inputs) in [(&self.urgent, urgent), (&self.bulk, bulk)] {
            if !inputs.is_empty() {
                // The tasks end only with the node.
                let _ = lane.send(inputs).await;
            }
        }
    }
}

/// Picks the lane. `ahead` counts the commit's urgent envelopes so far. A large envelope is bulk, since it would delay the others.
fn choose_route(leaf: &Leaf, bytes: u64, ahead: usize) -> FetchRoute {
    match leaf.kind {
        _ if bytes > ENVELOPE_RANGE_BYTES_MAX || ahead >= URGENT_PER_COMMIT_MAX => FetchRoute::Bulk,
        LeafKind::KeyGrant => FetchRoute::Both,
        _ if leaf.flags.urgent => FetchRoute::Urgent,
        _ => FetchRoute::Bulk,
    }
}
