//! The inbox: a durable list of leaves whose envelopes, keys or openings are still missing.

use cresset_protocol::envelope::{Addressing, EnvelopeHeader, Relay};
use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::sync::envelope_queue::{
    BACKOFF_S_MAX, EnvelopeQueue, LeafPosition, QueueInput, Source, WantedEnvelope,
};
use cresset_provenance::StoreError;
use cresset_provenance::envelopes::EnvelopeHolding;
use cresset_provenance::queues::deferred::Retry;
use cresset_provenance::queues::{Awaits, InboxEntry};

use super::open::is_excluded;
use super::{Arrival, Body, Ingest, PENDING_BYTES_MAX, ReceiveError, Received, defer, take_all};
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
    ingest: &Ingest,
    queue: &mut EnvelopeQueue,
    open_apart: impl FnMut(Received),
) -> Result<bool, StoreError> {
    let releases = ingest.intake.releases();
    let mut due = ingest.store.queues.due_inbox(ingest.log.now(), ROUND + queue.len())?;
    due.retain(|(log, index, _)| !queue.holds(&LeafPosition { log: *log, index: *index }));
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
            let look = entry.map_or(Ok(Look::Damaged), |entry| look(ingest, log, *index, entry));
            let awaits = match look {
                Ok(Look::DealtWith) => continue,
                Ok(Look::Stored) => {
                    stored.push((*log, *index));
                    continue;
                }
                Ok(Look::AwaitsKey) => Awaits::Key,
                Ok(Look::Missing(header)) if fetch(LeafPosition { log: *log, index: *index }, &header) => {
                    Awaits::Envelope
                }
                Ok(Look::Missing(_)) => break,
                Ok(Look::Damaged) => Awaits::Opening,
                // An unreadable row must not block the others.
                Err(error) => {
                    tracing::error!(%log, %index, %error, "cannot process an inbox entry");
                    Awaits::Opening
                }
            };
            // Reset the back-off when a peer connects, because an origin that has just started cannot serve envelopes at once.
            let is_woken = row.awaits == Awaits::Envelope && row.next_try == UnixSeconds(0);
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
pub(crate) fn wanted(ingest: &Ingest, leaf: LeafPosition, header: &EnvelopeHeader) -> Option<QueueInput> {
    let origin = ingest.membership.snapshot().roster.hub_by_log(&leaf.log)?.id;
    // Limit the download to the length in the header, so that a peer cannot make this hub buffer more.
    let bytes = header.terms().layout().body_bytes().min(ENVELOPE_BYTES_MAX);
    let source = Source { origin, others: header.terms().relay != Relay::Nobody };
    Some(QueueInput::Wanted { envelope: WantedEnvelope { leaf, digest: header.digest(), bytes }, source })
}

/// Makes every row that waits for an envelope due, because a new peer may have it.
pub(crate) fn wake_missing(ingest: &Ingest) -> Result<(), StoreError> {
    // Without the lock, the row of a leaf that is just being finished could be written back.
    let _intake = ingest.intake.lock();
    let logs = ingest.store.logs.logs()?;
    logs.iter().try_for_each(|log| ingest.store.queues.wake_inbox(&log.id, Awaits::Envelope, ROUND))
}

/// The entries of some leaves, in order. An unreadable entry is `None`.
pub fn entries(ingest: &Ingest, log: &LogId, indexes: &[LeafIndex]) -> Vec<Option<Entry>> {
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
    ingest: &Ingest,
    leaves: &[(LogId, LeafIndex)],
    mut open_apart: impl FnMut(Received),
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

fn load(ingest: &Ingest, log: &LogId, index: LeafIndex) -> Result<Received, ReceiveError> {
    let entry = ingest.store.logs.entry(log, index)?;
    let wire = entry.header.as_ref().ok_or(ReceiveError::NoHeader)?;
    let header = EnvelopeHeader::from_wire(wire, &ingest.log.consortium, log).map_err(|_| ReceiveError::NoHeader)?;
    let digest = HeaderDigest(entry.leaf.binding.0);
    let body = Body::Kept(digest, header.terms().layout().body_bytes());
    Ok(Received { log: *log, index, leaf: entry.leaf, header, body, arrival: Arrival::Stored })
}

fn take(ingest: &Ingest, batch: Vec<Received>) -> Result<(), StoreError> {
    let leaves: Vec<_> = batch.iter().map(|received| (received.log, received.index)).collect();
    for ((log, index), disposition) in leaves.into_iter().zip(take_all(ingest, batch)?) {
        if let Err(error) = disposition {
            tracing::warn!(%log, %index, %error, "cannot process an envelope");
        }
    }
    Ok(())
}

enum Look {
    DealtWith,
    /// The envelope is stored, and its key may be too.
    Stored,
    AwaitsKey,
    Missing(Box<EnvelopeHeader>),
    Damaged,
}

fn look(ingest: &Ingest, log: &LogId, index: LeafIndex, entry: Entry) -> Result<Look, StoreError> {
    let header =
        entry.header.as_ref().and_then(|wire| EnvelopeHeader::from_wire(wire, &ingest.log.consortium, log).ok());
    let Some(header) = header else {
        if entry.header.is_some() {
            return defer(ingest, log, index, Retry::Inbox, "unknown envelope header").map(|()| Look::DealtWith);
        }
        tracing::warn!(%log, %index, error = %ReceiveError::NoHeader, "cannot process an envelope");
        return ingest.store.queues.remove_inbox(log, index).map(|()| Look::DealtWith);
    };
    let digest = HeaderDigest(entry.leaf.binding.0);
    match ingest.store.envelopes.status(&digest)?.map(|standing| standing.holding) {
        // A withdrawn or erased envelope is never fetched again.
        Some(EnvelopeHolding::Erased) => return ingest.store.queues.remove_inbox(log, index).map(|()| Look::DealtWith),
        Some(_) => {}
        // The relay rule of a deferred leaf may not have been readable when it was mirrored.
        None if *log != ingest.log.id && !may_fetch(&ingest.log, header.terms().relay) => {
            return ingest.store.queues.remove_inbox(log, index).map(|()| Look::DealtWith);
        }
        None => return Ok(Look::Missing(Box::new(header))),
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
        return Ok(Look::AwaitsKey);
    }
    // After disk damage the status may remain without the envelope.
    Ok(if ingest.store.envelopes.holds_envelope(&digest)? { Look::Stored } else { Look::Missing(Box::new(header)) })
}

pub(super) fn postponed(
    ingest: &Ingest,
    log: &LogId,
    index: LeafIndex,
    awaits: Awaits,
) -> Result<InboxEntry, StoreError> {
    let attempts = ingest.store.queues.inbox_entry(log, index)?.map_or(0, |entry| entry.attempts);
    Ok(after(ingest, attempts, awaits))
}

fn after(ingest: &Ingest, attempts: u32, awaits: Awaits) -> InboxEntry {
    let attempts = attempts.saturating_add(1);
    let pause = 1u64.checked_shl(attempts).unwrap_or(BACKOFF_S_MAX).min(BACKOFF_S_MAX);
    InboxEntry { awaits, attempts, next_try: UnixSeconds(ingest.log.now().0.saturating_add(pause)) }
}
