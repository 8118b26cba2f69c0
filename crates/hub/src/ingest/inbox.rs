//! The inbox: a durable list of other hubs' log entries whose encrypted payload (envelope) is not yet fetched or decrypted.

use cresset_protocol::envelope::{Addressing, EnvelopeHeader, RelayScope};
use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::sync::envelope_queue::{
    BACKOFF_S_MAX, EnvelopeQueue, EnvelopeSource, LeafPosition, QueueInput, WantedEnvelope,
};
use cresset_provenance::StoreError;
use cresset_provenance::envelopes::EnvelopeRetention;
use cresset_provenance::queues::deferred::DeferredRetry;
use cresset_provenance::queues::{InboxEntry, InboxWaitReason};

use super::blocked::is_blocked;
use super::open::is_excluded;
use super::{
    ArrivalRoute, IngestService, PENDING_BYTES_MAX, ReceiveError, ReceivedBody, ReceivedEnvelope, defer, take_all,
};
use crate::log::relay::may_fetch;

/// Rows of one log per round.
pub(super) const ROUND: usize = 1_024;
/// Largest envelope, stanzas and tags included.
pub(crate) const ENVELOPE_BYTES_MAX: u64 = OBJECT_BYTES_MAX + (64 << 20);

/// Retries the rows that are due, and returns whether more may be due.
///
/// Missing envelopes go into `queue`, and `open_apart` is offered each large one. A leaf stays due if it is offered,
/// or if the queue has it already or has no room for it.
pub(crate) fn work_off(
    ingest: &IngestService,
    queue: &mut EnvelopeQueue,
    open_apart: impl FnMut(ReceivedEnvelope),
) -> Result<bool, StoreError> {
    let releases = ingest.intake.releases();
    let mut due = ingest.store.queues.due_inbox(ingest.log.now(), ROUND + queue.len())?;
    due.retain(|(log, index, _)| !queue.holds(&LeafPosition { log: *log, index: *index }));
    let snapshot = ingest.membership.snapshot();
    due.retain(|(log, ..)| !is_blocked(&snapshot, log));
    let mut fetch = |leaf: LeafPosition, header: &EnvelopeHeader| {
        if let Some(input) = wanted(ingest, leaf, header) {
            queue.apply(input);
        }
        queue.holds(&leaf)
    };
    let mut postpone = Vec::new();
    let mut stored = Vec::new();
    let mut more = false;
    for of_log in due.chunk_by(|(a, ..), (b, ..)| a == b) {
        more |= of_log.len() >= ROUND;
        let of_log = of_log.get(..ROUND).unwrap_or(of_log);
        let Some((log, ..)) = of_log.first() else { continue };
        let indexes: Vec<LeafIndex> = of_log.iter().map(|(_, index, _)| *index).collect();
        for ((_, index, row), entry) in of_log.iter().zip(entries(ingest, log, &indexes)) {
            let look = entry.map_or(Ok(InboxItemState::Damaged), |entry| look(ingest, log, *index, entry));
            let awaits = match look {
                Ok(InboxItemState::DealtWith) => continue,
                Ok(InboxItemState::Stored) => {
                    stored.push((*log, *index));
                    continue;
                }
                Ok(InboxItemState::AwaitsKey) => InboxWaitReason::Key,
                Ok(InboxItemState::Missing(header)) if fetch(LeafPosition { log: *log, index: *index }, &header) => {
                    InboxWaitReason::Envelope
                }
                Ok(InboxItemState::Missing(_)) => break,
                Ok(InboxItemState::Damaged) => InboxWaitReason::Opening,
                // An unreadable row must not block the others.
                Err(error) => {
                    tracing::error!(%log, %index, %error, "cannot process an inbox entry");
                    InboxWaitReason::Opening
                }
            };
            // Reset the back-off when a peer connects, because an origin that has just started cannot serve envelopes at once.
            let is_woken = row.awaits == InboxWaitReason::Envelope && row.next_try == UnixSeconds(0);
            postpone.push((*log, *index, after(ingest, if is_woken { 0 } else { row.attempts }, awaits)));
        }
    }
    // Write the postponed rows first: a key grant among the stored envelopes wakes the rows that wait for its key.
    if !postpone.is_empty() {
        let _intake = ingest.intake.lock();
        if ingest.intake.releases() != releases {
            // Another thread may have finished a leaf. Writing its row back would store its object twice.
            postpone.retain(|(log, index, _)| !matches!(ingest.store.queues.inbox_entry(log, *index), Ok(None)));
        }
        ingest.store.queues.put_inbox(&postpone)?;
    }
    take_stored(ingest, &stored, open_apart)?;
    Ok(more)
}

/// The queue input that requests this envelope, or `None` if the roster does not list its log.
pub(crate) fn wanted(ingest: &IngestService, leaf: LeafPosition, header: &EnvelopeHeader) -> Option<QueueInput> {
    let origin = ingest.membership.snapshot().roster.hub_by_log(&leaf.log)?.id;
    // Limit the download to the length in the header, so that a peer cannot make this hub buffer more.
    let bytes = header.terms().layout().body_bytes().min(ENVELOPE_BYTES_MAX);
    let source = EnvelopeSource { origin, others: header.terms().relay != RelayScope::Nobody };
    Some(QueueInput::Wanted { envelope: WantedEnvelope { leaf, digest: header.digest(), bytes }, source })
}

/// Makes every row that waits for an envelope due, because a new peer may have it.
pub(crate) fn wake_missing(ingest: &IngestService) -> Result<(), StoreError> {
    // Without the lock, the row of a leaf that is just being finished could be written back.
    let _intake = ingest.intake.lock();
    let logs = ingest.store.logs.logs()?;
    logs.iter().try_for_each(|log| ingest.store.queues.wake_inbox(&log.id, InboxWaitReason::Envelope, ROUND))
}

/// The entries of some leaves, in order. An unreadable entry is `None`.
pub fn entries(ingest: &IngestService, log: &LogId, indexes: &[LeafIndex]) -> Vec<Option<Entry>> {
    if let Ok(entries) = ingest.store.logs.entries_at(log, indexes) {
        return entries.into_iter().map(Some).collect();
    }
    let read = |index: &LeafIndex| {
        let entry = ingest.store.logs.entry(log, *index);
        entry.inspect_err(|error| tracing::error!(%log, %index, %error, "a mirrored leaf cannot be read")).ok()
    };
    indexes.iter().map(read).collect()
}

fn take_stored(
    ingest: &IngestService,
    leaves: &[(LogId, LeafIndex)],
    mut open_apart: impl FnMut(ReceivedEnvelope),
) -> Result<(), StoreError> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    for (log, index) in leaves {
        match load(ingest, log, *index) {
            Ok(received) if received.is_large() => open_apart(received),
            Ok(received) => {
                bytes += received.body.len();
                batch.push(received);
            }
            Err(error) => tracing::warn!(%log, %index, %error, "cannot process an envelope"),
        }
        if bytes >= PENDING_BYTES_MAX {
            take(ingest, std::mem::take(&mut batch))?;
            bytes = 0;
        }
    }
    take(ingest, batch)
}

pub(super) fn load(ingest: &IngestService, log: &LogId, index: LeafIndex) -> Result<ReceivedEnvelope, ReceiveError> {
    let entry = ingest.store.logs.entry(log, index)?;
    let wire = entry.header.as_ref().ok_or(ReceiveError::NoHeader)?;
    let header = EnvelopeHeader::from_wire(wire, &ingest.log.consortium, log).map_err(|_| ReceiveError::NoHeader)?;
    let digest = HeaderDigest(entry.leaf.binding.0);
    let body = ReceivedBody::Kept(digest, header.terms().layout().body_bytes());
    Ok(ReceivedEnvelope { log: *log, index, leaf: entry.leaf, header, body, arrival: ArrivalRoute::Stored })
}

fn take(ingest: &IngestService, batch: Vec<ReceivedEnvelope>) -> Result<(), StoreError> {
    let leaves: Vec<_> = batch.iter().map(|received| (received.log, received.index)).collect();
    for ((log, index), disposition) in leaves.into_iter().zip(take_all(ingest, batch)?) {
        if let Err(error) = disposition {
            tracing::warn!(%log, %index, %error, "cannot process an envelope");
        }
    }
    Ok(())
}

enum InboxItemState {
    DealtWith,
    /// The envelope is stored, and its key may be too.
    Stored,
    AwaitsKey,
    Missing(Box<EnvelopeHeader>),
    Damaged,
}

fn look(ingest: &IngestService, log: &LogId, index: LeafIndex, entry: Entry) -> Result<InboxItemState, StoreError> {
    let discard = || ingest.store.queues.remove_inbox(log, index).map(|()| InboxItemState::DealtWith);
    let header =
        entry.header.as_ref().and_then(|wire| EnvelopeHeader::from_wire(wire, &ingest.log.consortium, log).ok());
    let Some(header) = header else {
        if entry.header.is_some() {
            return defer(ingest, log, index, DeferredRetry::Inbox, "unknown envelope header")
                .map(|()| InboxItemState::DealtWith);
        }
        tracing::warn!(%log, %index, error = %ReceiveError::NoHeader, "cannot process an envelope");
        return discard();
    };
    let digest = HeaderDigest(entry.leaf.binding.0);
    match ingest.store.envelopes.status(&digest)?.map(|standing| standing.holding) {
        // A withdrawn or erased envelope is never fetched again.
        Some(EnvelopeRetention::Erased) => return discard(),
        Some(_) => {}
        // Check again that this hub may fetch it: the software version that queued the leaf may not have understood its header.
        None if *log != ingest.log.id && !may_fetch(&ingest.log, header.terms().relay) => return discard(),
        None => return Ok(InboxItemState::Missing(Box::new(header))),
    }
    // Not worth reading the envelope before its key is here.
    let awaits_key = match header.terms().addressing {
        Addressing::Audience { audience } => {
            ingest.store.reopen_grant(&ingest.log.consortium, log, &audience, index)?;
            ingest.store.keys.audience_key(log, &audience)?.is_none() && !is_excluded(ingest, log, &audience)?
        }
        _ => false,
    };
    if awaits_key {
        return Ok(InboxItemState::AwaitsKey);
    }
    // After disk damage the status may remain without the envelope.
    let is_stored = ingest.store.envelopes.holds_envelope(&digest)?;
    Ok(if is_stored { InboxItemState::Stored } else { InboxItemState::Missing(Box::new(header)) })
}

pub(super) fn postponed(
    ingest: &IngestService,
    log: &LogId,
    index: LeafIndex,
    awaits: InboxWaitReason,
) -> Result<InboxEntry, StoreError> {
    let attempts = ingest.store.queues.inbox_entry(log, index)?.map_or(0, |entry| entry.attempts);
    Ok(after(ingest, attempts, awaits))
}

fn after(ingest: &IngestService, attempts: u32, awaits: InboxWaitReason) -> InboxEntry {
    let attempts = attempts.saturating_add(1);
    let pause = 1u64.checked_shl(attempts).unwrap_or(BACKOFF_S_MAX).min(BACKOFF_S_MAX);
    InboxEntry { awaits, attempts, next_try: UnixSeconds(ingest.log.now().0.saturating_add(pause)) }
}
