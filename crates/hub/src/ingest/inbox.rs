//! The inbox: a durable list of other hubs' log entries whose encrypted payload (envelope) is not yet fetched or decrypted.
//!
//! Objects that this release cannot read wait for an upgrade: every start tries them again.

#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering;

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

use super::{
    ArrivalRoute, IngestBatch, IngestService, PENDING_BYTES_MAX, ReceiveError, ReceivedBody, ReceivedEnvelope,
    is_blocked, is_outside_audience, receive_envelopes,
};
use crate::log::relay::may_fetch_envelope;

/// Rows of one log per round.
pub(super) const ROUND: usize = 1_024;
/// Largest envelope, stanzas and tags included.
pub(crate) const ENVELOPE_BYTES_MAX: u64 = OBJECT_BYTES_MAX + (64 << 20);

/// Retries the rows that are due, and returns whether more may be due.
///
/// Missing envelopes go into `queue`, and `open_alone` is offered each one that is large or has documents to parse. A leaf stays due if it is offered,
/// or if the queue has it already or has no room for it.
pub(crate) fn retry_due_inbox_rows(
    ingest: &IngestService,
    queue: &mut EnvelopeQueue,
    open_alone: impl FnMut(ReceivedEnvelope),
) -> Result<bool, StoreError> {
    // A period must end with its terms, even if nothing arrives.
    if ingest.periods.is_due(ingest.received.load(Ordering::Relaxed)) {
        drop(IngestBatch::new(ingest)?);
    }

    let releases = ingest.ingest_lock.release_count();
    let due = load_due_rows(ingest, queue)?;

    // Each log gets at most one round, so that a busy log cannot starve the others.
    let mut round = InboxRound::default();
    let mut has_more = false;
    for rows in due.chunk_by(|(log, ..), (next_log, ..)| log == next_log) {
        has_more |= rows.len() >= ROUND;
        round.triage_rows(ingest, queue, rows.get(..ROUND).unwrap_or(rows));
    }

    // Write the postponed rows first: a key grant among the stored envelopes wakes the rows that wait for its key.
    round.save_postponed_rows(ingest, releases)?;
    ingest_stored_envelopes(ingest, &round.ready, open_alone)?;
    Ok(has_more)
}

/// The rows that are due, without those of blocked logs and those that are being downloaded.
fn load_due_rows(
    ingest: &IngestService,
    queue: &EnvelopeQueue,
) -> Result<Vec<(LogId, LeafIndex, InboxEntry)>, StoreError> {
    let mut due = ingest.store.queues.due_inbox(ingest.log.confirmed_now(), ROUND + queue.len())?;
    due.retain(|(log, index, _)| !queue.holds(&LeafPosition { log: *log, index: *index }));
    let snapshot = ingest.membership.snapshot();
    due.retain(|(log, index, _)| !is_blocked(ingest, &snapshot, log, *index));
    Ok(due)
}

/// The due rows of the inbox, sorted by what happens to them next.
#[derive(Default)]
struct InboxRound {
    /// Leaves whose envelope is stored and can be opened now.
    ready: Vec<(LogId, LeafIndex)>,
    /// Rows to write back, with the time of their next attempt.
    postponed: Vec<(LogId, LeafIndex, InboxEntry)>,
}

impl InboxRound {
    /// Decides the next step for inbox rows whose retry time has come. Each row is an entry of a hub's log whose
    /// encrypted payload (envelope) we have yet to process. It becomes ready if the envelope can be opened now, and
    /// is otherwise postponed with what it waits for. Missing envelopes are added to the download `queue`.
    fn triage_rows(
        &mut self,
        ingest: &IngestService,
        queue: &mut EnvelopeQueue,
        rows: &[(LogId, LeafIndex, InboxEntry)],
    ) {
        // All rows belong to one log, so their entries can be loaded together.
        let Some((log, ..)) = rows.first() else { return };
        let indexes: Vec<LeafIndex> = rows.iter().map(|(_, index, _)| *index).collect();

        for ((_, index, row), entry) in rows.iter().zip(load_entries(ingest, log, &indexes)) {
            let leaf = LeafPosition { log: *log, index: *index };
            match triage_entry_or_log_error(ingest, leaf, entry) {
                InboxItemState::DealtWith => {}
                InboxItemState::Stored => self.ready.push((*log, *index)),
                InboxItemState::AwaitsKey => self.postpone_row(ingest, leaf, row, InboxWaitReason::Key),
                InboxItemState::Damaged => self.postpone_row(ingest, leaf, row, InboxWaitReason::Opening),
                InboxItemState::Missing(header) => {
                    if let Some(request) = build_fetch_request(ingest, leaf, &header) {
                        queue.apply(request);
                    }
                    // If the queue takes no more of this log, the remaining rows stay due.
                    if !queue.holds(&leaf) {
                        break;
                    }

                    // Look at the row again later, in case the download fails.
                    self.postpone_row(ingest, leaf, row, InboxWaitReason::Envelope);
                }
            }
        }
    }

    /// Schedules the next attempt for a row.
    fn postpone_row(&mut self, ingest: &IngestService, leaf: LeafPosition, row: &InboxEntry, awaits: InboxWaitReason) {
        // Reset the back-off when a peer connects, because an origin that has just started cannot serve envelopes at once.
        let is_woken = row.awaits == InboxWaitReason::Envelope && row.next_try == UnixSeconds(0);
        let attempts = if is_woken { 0 } else { row.attempts };
        self.postponed.push((leaf.log, leaf.index, build_entry_with_backoff(ingest, attempts, awaits)));
    }

    /// Stores the postponed rows. `releases` is the ingest lock's count from before they were read.
    fn save_postponed_rows(&mut self, ingest: &IngestService, releases: u64) -> Result<(), StoreError> {
        if self.postponed.is_empty() {
            return Ok(());
        }

        let _intake = ingest.ingest_lock.lock();
        if ingest.ingest_lock.release_count() != releases {
            // Another thread may have finished a leaf. Writing its row back would store its object twice.
            self.postponed.retain(|(log, index, _)| !matches!(ingest.store.queues.inbox_entry(log, *index), Ok(None)));
        }
        ingest.store.queues.put_inbox(&self.postponed)
    }
}

/// Like [`classify_or_discard_entry`], but an unreadable row counts as damaged, so that it does not block the others.
fn triage_entry_or_log_error(ingest: &IngestService, leaf: LeafPosition, entry: Option<Entry>) -> InboxItemState {
    let LeafPosition { log, index } = leaf;
    let Some(entry) = entry else { return InboxItemState::Damaged };
    classify_or_discard_entry(ingest, &log, index, entry).unwrap_or_else(|error| {
        tracing::error!(%log, %index, %error, "cannot process an inbox entry");
        InboxItemState::Damaged
    })
}

/// The queue input that requests this envelope, or `None` if the roster does not list its log.
pub(crate) fn build_fetch_request(
    ingest: &IngestService,
    leaf: LeafPosition,
    header: &EnvelopeHeader,
) -> Option<QueueInput> {
    let origin = ingest.membership.snapshot().roster.hub_by_log(&leaf.log)?.id;
    // Limit the download to the length in the header, so that a peer cannot make this hub buffer more.
    let bytes = header.terms().layout().body_bytes().min(ENVELOPE_BYTES_MAX);
    let source = EnvelopeSource { origin, others: header.terms().relay != RelayScope::Nobody };
    Some(QueueInput::Wanted { envelope: WantedEnvelope { leaf, digest: header.digest(), bytes }, source })
}

/// Makes every row that waits for an envelope due, because a new peer may have it.
pub(crate) fn mark_missing_envelopes_due(ingest: &IngestService) -> Result<(), StoreError> {
    // Without the lock, the row of a leaf that is just being finished could be written back.
    let _intake = ingest.ingest_lock.lock();
    let logs = ingest.store.logs.logs()?;
    logs.iter().try_for_each(|log| ingest.store.queues.wake_inbox(&log.id, InboxWaitReason::Envelope, ROUND))
}

/// The entries of some leaves, in order. An unreadable entry is `None`.
pub fn load_entries(ingest: &IngestService, log: &LogId, indexes: &[LeafIndex]) -> Vec<Option<Entry>> {
    if let Ok(entries) = ingest.store.logs.entries_at(log, indexes) {
        return entries.into_iter().map(Some).collect();
    }
    let read = |index: &LeafIndex| {
        let entry = ingest.store.logs.entry(log, *index);
        entry.inspect_err(|error| tracing::error!(%log, %index, %error, "a mirrored leaf cannot be read")).ok()
    };
    indexes.iter().map(read).collect()
}

/// Decrypts and processes encrypted payloads (envelopes) that are already on disk, for example because they arrived
/// before their key. `leaves` names their log entries. Most are handled here in batches, and those that may take
/// long are handed to `open_alone`. One that cannot be loaded is logged and skipped.
fn ingest_stored_envelopes(
    ingest: &IngestService,
    leaves: &[(LogId, LeafIndex)],
    mut open_alone: impl FnMut(ReceivedEnvelope),
) -> Result<(), StoreError> {
    let mut batch = Vec::new();
    let mut batch_bytes = 0;

    for (log, index) in leaves {
        match load_envelope(ingest, log, *index) {
            Ok(received) if received.is_opened_alone(ingest) => open_alone(received),
            Ok(received) => {
                batch_bytes += received.body.len();
                batch.push(received);
            }
            Err(error) => tracing::warn!(%log, %index, %error, "cannot process an envelope"),
        }

        // Process a full batch right away, to bound memory use.
        if batch_bytes >= PENDING_BYTES_MAX {
            receive_and_log_failures(ingest, std::mem::take(&mut batch))?;
            batch_bytes = 0;
        }
    }

    receive_and_log_failures(ingest, batch)
}

pub(super) fn load_envelope(
    ingest: &IngestService,
    log: &LogId,
    index: LeafIndex,
) -> Result<ReceivedEnvelope, ReceiveError> {
    let entry = ingest.store.logs.entry(log, index)?;
    let wire = entry.header.as_ref().ok_or(ReceiveError::NoHeader)?;
    let header = EnvelopeHeader::from_wire(wire, &ingest.log.consortium, log).map_err(|_| ReceiveError::NoHeader)?;
    let digest = HeaderDigest(entry.leaf.binding.0);
    let body = ReceivedBody::Kept(digest, header.terms().layout().body_bytes());
    Ok(ReceivedEnvelope { log: *log, index, leaf: entry.leaf, header, body, arrival: ArrivalRoute::Stored })
}

fn receive_and_log_failures(ingest: &IngestService, batch: Vec<ReceivedEnvelope>) -> Result<(), StoreError> {
    let leaves: Vec<_> = batch.iter().map(|received| (received.log, received.index)).collect();
    for ((log, index), disposition) in leaves.into_iter().zip(receive_envelopes(ingest, batch)?) {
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

/// Finds out what a log entry in the inbox still needs. Removes its row if there is nothing to open.
fn classify_or_discard_entry(
    ingest: &IngestService,
    log: &LogId,
    index: LeafIndex,
    entry: Entry,
) -> Result<InboxItemState, StoreError> {
    let Some(wire) = &entry.header else {
        tracing::warn!(%log, %index, error = %ReceiveError::NoHeader, "cannot process an envelope");
        return remove_inbox_row(ingest, log, index);
    };
    let Ok(header) = EnvelopeHeader::from_wire(wire, &ingest.log.consortium, log) else {
        // A later software version may understand it.
        defer_until_upgrade(ingest, log, index, DeferredRetry::Inbox, "unknown envelope header")?;
        return Ok(InboxItemState::DealtWith);
    };

    let digest = HeaderDigest(entry.leaf.binding.0);
    match ingest.store.envelopes.status(&digest)?.map(|status| status.holding) {
        // A withdrawn or erased envelope is never fetched again.
        Some(EnvelopeRetention::Erased) => return remove_inbox_row(ingest, log, index),

        // We have received it before, so go on below.
        Some(_) => {}
        // Check again that this hub may fetch it: the software version that queued the leaf may not have understood its header.
        None if *log != ingest.log.id && !may_fetch_envelope(&ingest.log, header.terms().relay) => {
            return remove_inbox_row(ingest, log, index);
        }
        None => return Ok(InboxItemState::Missing(Box::new(header))),
    }

    // Not worth reading the envelope before its key is here.
    if reopen_grant_and_check_pending(ingest, log, index, &header)? {
        return Ok(InboxItemState::AwaitsKey);
    }

    // After disk damage the status may remain without the envelope.
    let is_stored = ingest.store.envelopes.holds_envelope(&digest)?;
    Ok(if is_stored { InboxItemState::Stored } else { InboxItemState::Missing(Box::new(header)) })
}

/// Has the store reopen the grant of an envelope's audience key. Returns whether this hub lacks that key, and may
/// still get it.
fn reopen_grant_and_check_pending(
    ingest: &IngestService,
    log: &LogId,
    index: LeafIndex,
    header: &EnvelopeHeader,
) -> Result<bool, StoreError> {
    let Addressing::Audience { audience } = header.terms().addressing else { return Ok(false) };
    ingest.store.reopen_grant(&ingest.log.consortium, log, &audience, index)?;
    let has_key = ingest.store.keys.audience_key(log, &audience)?.is_some();
    Ok(!has_key && !is_outside_audience(ingest, log, &audience)?)
}

fn remove_inbox_row(ingest: &IngestService, log: &LogId, index: LeafIndex) -> Result<InboxItemState, StoreError> {
    ingest.store.queues.remove_inbox(log, index)?;
    Ok(InboxItemState::DealtWith)
}

pub(super) fn build_next_retry_entry(
    ingest: &IngestService,
    log: &LogId,
    index: LeafIndex,
    awaits: InboxWaitReason,
) -> Result<InboxEntry, StoreError> {
    let attempts = ingest.store.queues.inbox_entry(log, index)?.map_or(0, |entry| entry.attempts);
    Ok(build_entry_with_backoff(ingest, attempts, awaits))
}

fn build_entry_with_backoff(ingest: &IngestService, attempts: u32, awaits: InboxWaitReason) -> InboxEntry {
    let attempts = attempts.saturating_add(1);
    let pause = 1u64.checked_shl(attempts).unwrap_or(BACKOFF_S_MAX).min(BACKOFF_S_MAX);
    // By a clock that is ahead, the retry would stay in the future after the clock is corrected.
    InboxEntry { awaits, attempts, next_try: UnixSeconds(ingest.log.confirmed_now().0.saturating_add(pause)) }
}

const PAGE: usize = 1_024;

pub(crate) fn defer_until_upgrade(
    ingest: &IngestService,
    log: &LogId,
    index: LeafIndex,
    retry: DeferredRetry,
    reason: &str,
) -> Result<(), StoreError> {
    tracing::warn!(%log, %index, reason, "an object cannot be read by this version and waits for an upgrade");
    ingest.store.queues.defer(log, index, retry)
}

/// Queues everything that was set aside. Called at start, before anything is received.
pub(crate) fn requeue_deferred_envelopes(ingest: &IngestService) -> Result<(), StoreError> {
    while ingest.store.queues.resume_deferred(PAGE)? == PAGE {}
    Ok(())
}
