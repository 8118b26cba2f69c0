//! Fetches the envelopes of other hubs in leaf order, many at a time, and ingests them in batches.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use cresset_network::{EnvelopeRange, RequestError};
use cresset_protocol::envelope::{EnvelopeHeader, Relay};
use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, LogId};
use cresset_protocol::limits::{ENVELOPE_RANGE_BYTES_MAX, OBJECT_BYTES_MAX};
use cresset_protocol::sync::engine::Commit;
use cresset_protocol::sync::envelope_queue::{
    EnvelopeQueue, EnvelopeRequest, LeafPosition, QueueInput, Source, WantedEnvelope,
};
use cresset_provenance::{Bulk, StoreError};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::Replicator;
use crate::ingest::{self, Arrival, Body, Ingest, ReceiveError, Received};
use crate::log::relay::may_fetch;

/// Largest envelope, stanzas and tags included.
const ENVELOPE_BYTES_MAX: u64 = OBJECT_BYTES_MAX + (64 << 20);
/// Refill the queue from the inbox below this length.
const REFILL_BELOW: usize = 1_024;
/// With a longer queue, read the inbox only every so many ticks.
const TICKS_WHILE_BUSY: u32 = 5;

/// The envelope queue and its requests.
pub struct Envelopes {
    sync: Arc<Replicator>,
    queue: EnvelopeQueue,
    answers: mpsc::Sender<Answer>,
    /// The inbox holds leaves that the queue had no room for.
    more_in_inbox: bool,
    /// Ticks since the inbox was last worked on.
    ticks: u32,
    /// Opens a large envelope of a log; one at a time.
    opening: Option<(LogId, JoinHandle<()>)>,
}

/// The response to a request: the body of each envelope, if the peer had it.
pub struct Answer {
    request: EnvelopeRequest,
    bodies: Vec<Option<Bulk>>,
}

/// The number of envelopes that did not match their headers.
pub type Refused = u64;

impl Envelopes {
    /// Starts with an empty queue; the inbox fills it.
    pub fn new(sync: Arc<Replicator>, answers: mpsc::Sender<Answer>) -> Self {
        Self { sync, queue: EnvelopeQueue::default(), answers, more_in_inbox: true, ticks: 0, opening: None }
    }

    /// Envelopes known to exist and not yet handled.
    pub fn missing(&self) -> u64 {
        self.queue.len() as u64
    }

    /// A new peer may have envelopes that are still missing.
    pub(crate) fn peer_up(&mut self, hub: HubId) {
        self.step(QueueInput::PeerUp(hub));
        if let Err(error) = ingest::wake_missing(&self.sync.ingest) {
            tracing::error!(%error, "the inbox cannot be woken");
        }
    }

    /// It ends.
    pub(crate) fn peer_down(&mut self, hub: HubId) {
        self.step(QueueInput::PeerDown(hub));
    }

    /// Takes what came inline with committed leaves and fetches the rest.
    pub(crate) fn committed(&mut self, commit: &Commit) -> Result<(), StoreError> {
        let sync = self.sync.clone();
        let mut inline = Vec::new();
        for (index, entry) in (commit.first.0..).map(LeafIndex).zip(&commit.entries) {
            let Some(header) = entry.header().filter(|header| may_fetch(&sync.log, header.terms().relay)) else {
                continue;
            };
            let found = commit.inline.binary_search_by_key(&index, |envelope| envelope.index).ok();
            match found.and_then(|at| commit.inline.get(at)) {
                Some(envelope) => {
                    let (leaf, header, body) = (*entry.leaf(), header.clone(), envelope.bytes.clone().into());
                    inline.push(Received { log: commit.log, index, leaf, header, body, arrival: Arrival::Inline });
                }
                None => {
                    // Without room it comes back through the inbox.
                    self.want(commit.log, index, header);
                }
            }
        }
        take(&sync.ingest, inline).map(drop)
    }

    /// Ingests a response in leaf order, and requests more.
    pub fn answered(&mut self, Answer { request, bodies }: Answer) -> Result<Refused, StoreError> {
        let given = request.envelopes.iter().zip(bodies);
        let given = given.filter_map(|(envelope, body)| Some((envelope.leaf, body?))).collect();
        let outcome = self.deal_with(given);
        // Whatever happened, the peer has room for another request now.
        self.step(QueueInput::Answered(request));
        if self.more_in_inbox && self.queue.len() < REFILL_BELOW {
            self.work_off()?;
        }
        outcome
    }

    fn deal_with(&mut self, given: Vec<(LeafPosition, Bulk)>) -> Result<Refused, StoreError> {
        let sync = self.sync.clone();
        let leaves: Vec<LeafPosition> = given.iter().map(|(leaf, _)| *leaf).collect();
        let of_logs = leaves.chunk_by(|a, b| a.log == b.log).filter_map(|of_log| Some((of_log.first()?.log, of_log)));
        let entries = of_logs.flat_map(|(log, of_log)| {
            let indexes: Vec<LeafIndex> = of_log.iter().map(|leaf| leaf.index).collect();
            ingest::entries(&sync.ingest, &log, &indexes)
        });
        let mut batch = Vec::with_capacity(given.len());
        for (entry, (LeafPosition { log, index }, body)) in entries.zip(given) {
            let Some(entry) = entry else { continue };
            let wire = entry.header.as_deref().unwrap_or_default();
            if let Ok(header) = EnvelopeHeader::from_wire(wire, &sync.log.consortium, &log) {
                let body = Body::Brought(body);
                batch.push(Received { log, index, leaf: entry.leaf, header, body, arrival: Arrival::Fetched });
            }
        }
        let refused = take(&sync.ingest, batch)?;
        let count = refused.len() as u64;
        // An envelope that did not match stays queued for another peer.
        leaves.into_iter().filter(|leaf| !refused.contains(leaf)).for_each(|leaf| self.step(QueueInput::Stored(leaf)));
        Ok(count)
    }

    /// Called about once a second.
    pub fn tick(&mut self) -> Result<(), StoreError> {
        self.ticks += 1;
        if self.queue.len() >= REFILL_BELOW && self.ticks < TICKS_WHILE_BUSY {
            return Ok(());
        }
        self.ticks = 0;
        self.work_off()
    }

    /// Works on the inbox: what has its key by now, and what is still to be fetched.
    fn work_off(&mut self) -> Result<(), StoreError> {
        let sync = self.sync.clone();
        // Check first, so that the inbox cannot offer the envelope that is just being finished.
        let is_free = self.opening.as_ref().is_none_or(|(_, opening)| opening.is_finished());
        let mut large = Vec::new();
        let want = |log, index, header: &EnvelopeHeader| self.want(log, index, header);
        self.more_in_inbox = ingest::work_off(&sync.ingest, want, |received| large.push(received))?;
        if is_free {
            self.open_one_of(large);
        }
        Ok(())
    }

    /// Logs take turns: no hub keeps the large envelopes of another from being opened.
    fn open_one_of(&mut self, large: Vec<Received>) {
        let last = self.opening.as_ref().map(|(log, _)| *log);
        let turn = |received: &Received| (Some(received.log) <= last, received.log);
        let Some(received) = large.into_iter().min_by_key(turn) else { return };
        let (sync, log, index) = (self.sync.clone(), received.log, received.index);
        let open = move || {
            if let Err(error) = ingest::take_large(&sync.ingest, received) {
                tracing::warn!(%log, %index, %error, "an envelope was not taken");
            }
        };
        self.opening = Some((log, tokio::task::spawn_blocking(open)));
    }

    /// Queues an envelope; false if the queue is full.
    fn want(&mut self, log: LogId, index: LeafIndex, header: &EnvelopeHeader) -> bool {
        let origin = self.sync.membership.snapshot().roster.hub_by_log(&log).map(|hub| hub.id);
        // The header says how long the envelope is: no peer makes this hub buffer more.
        let bytes = header.terms().layout().body_bytes().min(ENVELOPE_BYTES_MAX);
        let leaf = LeafPosition { log, index };
        if let Some(origin) = origin {
            let source = Source { origin, others: header.terms().relay != Relay::Nobody };
            self.step(QueueInput::Wanted { envelope: WantedEnvelope { leaf, digest: header.digest(), bytes }, source });
        }
        let taken = self.queue.holds(&leaf);
        self.more_in_inbox |= !taken;
        taken
    }

    fn step(&mut self, input: QueueInput) {
        for request in self.queue.step(input) {
            let (sync, answers) = (self.sync.clone(), self.answers.clone());
            tokio::spawn(async move {
                let bodies = fetch(&sync, &request).await.unwrap_or_else(|error| {
                    tracing::debug!(hub = %request.peer, %error, "envelopes were not given");
                    Vec::new()
                });
                // The node may be stopping; then nobody waits.
                let _ = answers.send(Answer { request, bodies }).await;
            });
        }
    }
}

/// Ingests a batch, and returns the leaves whose envelopes did not match their headers.
fn take(ingest: &Ingest, batch: Vec<Received>) -> Result<BTreeSet<LeafPosition>, StoreError> {
    let leaves: Vec<_> =
        batch.iter().map(|received| LeafPosition { log: received.log, index: received.index }).collect();
    let mut refused = BTreeSet::new();
    for (leaf, disposition) in leaves.into_iter().zip(ingest::take_all(ingest, batch)?) {
        let LeafPosition { log, index } = leaf;
        match disposition {
            Ok(disposition) => tracing::debug!(%log, %index, ?disposition, "envelope dealt with"),
            Err(error) => {
                tracing::warn!(%log, %index, %error, "an envelope was not taken");
                if matches!(error, ReceiveError::Body) {
                    refused.insert(leaf);
                }
            }
        }
    }
    Ok(refused)
}

/// Fetches an envelope as its origin's log names it; `None` if a hub gives another one.
pub(crate) async fn fetch_envelope(
    sync: &Replicator,
    hub: HubId,
    header: &EnvelopeHeader,
) -> Result<Option<Bulk>, RequestError> {
    let layout = header.terms().layout();
    let body = fetch_large(sync, hub, header.digest(), layout.body_bytes()).await?;
    let mut digester = layout.digester();
    let read = tokio::task::block_in_place(|| io::copy(&mut sync.store.read_bulk(&body), &mut digester));
    read.map_err(RequestError::NotKept)?;
    Ok(header.check_digested(digester).is_ok().then_some(body))
}

/// Fetches an envelope in ranges, spooling it to disk.
async fn fetch_large(sync: &Replicator, hub: HubId, digest: HeaderDigest, bytes: u64) -> Result<Bulk, RequestError> {
    let not_kept = |error: StoreError| RequestError::NotKept(io::Error::other(error));
    let mut body = sync.store.spool().map_err(not_kept)?;
    let fetched = sync.network.fetch_envelope(hub, digest, bytes, &mut body).await;
    // Dropping a partial spool blocks on the disk too.
    tokio::task::block_in_place(|| fetched.and_then(|_| body.finish().map_err(not_kept)))
}

async fn fetch(sync: &Replicator, request: &EnvelopeRequest) -> Result<Vec<Option<Bulk>>, RequestError> {
    if let [large] = request.envelopes.as_slice()
        && large.bytes > ENVELOPE_RANGE_BYTES_MAX
    {
        return Ok(vec![Some(fetch_large(sync, request.peer, large.digest, large.bytes).await?)]);
    }
    let range =
        |envelope: &WantedEnvelope| EnvelopeRange { header: envelope.digest, offset: 0, length: envelope.bytes };
    let answers = sync.network.fetch_envelopes(request.peer, request.envelopes.iter().map(range).collect()).await?;
    let whole = answers.into_iter().map(|answer| answer.ok().filter(|found| found.bytes.len() as u64 == found.total));
    Ok(whole.map(|found| found.map(|found| found.bytes.into())).collect())
}
