//! Takes received envelopes into a batch and records the outcome of each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use cresset_crypto::envelope::OpenError;
use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::log::record::Opening;

use cresset_provenance::queues::deferred::DeferredRetry;
use cresset_provenance::queues::{InboxEntry, InboxWaitReason};
use cresset_provenance::reception::ForeignEnvelope;
use cresset_provenance::{ProcessedLeaf, StoreError};

use super::open::{self, AudienceKeys};
use super::payload::DecryptionOutcome;
use super::{
    ArrivalRoute, IngestBatch, IngestOutcome, IngestService, PENDING_BYTES_MAX, ReceiveError, ReceivedBody,
    ReceivedEnvelope, admit, defer_until_upgrade, inbox, receive_envelopes,
};
use crate::catalog::{audiences, history, partner_rosters};
use crate::review::not_accepted::NotAcceptedReason;
use crate::review::{self, CASES_PER_LOG_MAX};
use crate::serving::{Cause, Update};
use crate::sightings;

impl<'a> IngestBatch<'a> {
    /// Acquires the ingest lock, and records the terms under which the batch is decided.
    pub fn new(ingest: &'a IngestService) -> Result<Self, StoreError> {
        let turn = ingest.ingest_lock.lock();
        let received = ingest.received.load(Ordering::Relaxed);
        if ingest.periods.is_due(received) {
            ingest.periods.update(received)?;
        }

        Ok(Self {
            ingest,
            _turn: turn,
            exclusions: Update::default(),
            unserved: Vec::new(),
            delivered: Vec::new(),
            pending: Vec::new(),
            pending_bytes: 0,
            uuids: BTreeSet::new(),
            may_have_new_key: false,
            sightings: Vec::new(),
            history: BTreeMap::new(),
            in_review: None,
        })
    }

    /// Processes one encrypted message (envelope) from another hub, given the result of decrypting it. All that
    /// must be stored for it is collected in `reception` and queued in this batch, which may commit at once. That
    /// happens for most failures too, so that they can be retried.
    pub(super) fn ingest_decrypted_envelope(
        &mut self,
        received: ReceivedEnvelope,
        opened: Result<DecryptionOutcome, ReceiveError>,
    ) -> Result<IngestOutcome, ReceiveError> {
        // If the peer sent the wrong bytes, record nothing: the log entry keeps waiting for the right ones.
        if matches!(opened, Err(ReceiveError::Body)) {
            return Err(ReceiveError::Body);
        }

        // Decryption ran ahead of this batch, so its result may be out of date: a missing key may have arrived
        // since.
        let opened = opened.and_then(|opened| self.update_stale_decryption_outcome(&received, opened));
        let is_erased = matches!(opened, Ok(DecryptionOutcome::Erased));
        let has_erased_value = matches!(&opened, Ok(DecryptionOutcome::View(view)) if view.erased.is_found());

        // Act on the content, and schedule another attempt if that could not be finished.
        let mut reception = ProcessedLeaf::nothing(received.log, received.index);
        let outcome = opened.and_then(|opened| self.dispatch_decryption_outcome(&received, opened, &mut reception));
        self.schedule_retry_and_deduplicate_receipt(&received, &outcome, &mut reception)?;

        // An erased value must not wait on the disk for a retry. The inbox fetches the envelope again.
        if has_erased_value && reception.destroyed.is_none() {
            self.ingest.store.envelopes.discard_foreign_envelope(&received.digest())?;
        }

        // Other hubs may fetch the envelope from here, unless its content is erased, classified or damaged.
        self.pending_bytes += received.body.len();
        let is_damaged = matches!(&outcome, Err(error) if error.is_damaged_copy());
        if !is_erased && !has_erased_value && !is_damaged && reception.destroyed.is_none() {
            reception.envelope = self.prepare_relay_copy(received);
        } else {
            // Discard its bytes before the write.
            drop(received);
        }

        self.queue_and_maybe_commit(reception, &outcome)?;
        outcome
    }

    /// Brings the result of a decryption up to date with what has happened since.
    fn update_stale_decryption_outcome(
        &self,
        received: &ReceivedEnvelope,
        opened: DecryptionOutcome,
    ) -> Result<DecryptionOutcome, ReceiveError> {
        match opened {
            // Its key may have arrived since the first attempt.
            DecryptionOutcome::AwaitsKey if self.may_have_new_key => {
                let keys = AudienceKeys::load(self.ingest, std::slice::from_ref(received));
                open::open_envelope(self.ingest, &keys, received)
            }
            // Its origin was blocked while it was being decrypted.
            DecryptionOutcome::View(_) if super::is_deferred_by_sender_block(self.ingest, received) => {
                Ok(DecryptionOutcome::KeptFirst)
            }
            opened => Ok(opened),
        }
    }

    /// Handles a failure, schedules a retry if one is needed, and keeps a receipt from being logged twice.
    fn schedule_retry_and_deduplicate_receipt(
        &self,
        received: &ReceivedEnvelope,
        outcome: &Result<IngestOutcome, ReceiveError>,
        reception: &mut ProcessedLeaf,
    ) -> Result<(), StoreError> {
        if let Err(error) = outcome {
            // Count an envelope that can never be opened, and delete a stored one that is damaged.
            if error.is_permanent() {
                self.ingest.not_accepted.increment(NotAcceptedReason::NotOpened);
            }
            if received.arrival == ArrivalRoute::Stored && matches!(error, ReceiveError::Open(OpenError::Layout(_))) {
                // The inbox will find the envelope missing and fetch it again.
                self.ingest.store.envelopes.drop_damaged_envelope(&received.digest())?;
            }
        }
        if let Some(reason) = retry_reason(outcome) {
            reception.awaits = Some(inbox::build_next_retry_entry(self.ingest, &received.log, received.index, reason)?);
        }

        // If the envelope is being processed again after a repair, its receipt and review case already exist.
        if reception.statement.is_some() && self.ingest.store.logs.opening(&received.log, received.index)?.is_some() {
            reception.statement = None;
            reception.review = None;
        }
        Ok(())
    }

    /// The copy to store for other hubs. `None` for a direct delivery, and for an envelope that is stored already.
    fn prepare_relay_copy(&self, received: ReceivedEnvelope) -> Option<ForeignEnvelope> {
        if !matches!(received.arrival, ArrivalRoute::Fetched | ArrivalRoute::Inline | ArrivalRoute::Notice) {
            return None;
        }

        let digest = received.digest();
        let ReceivedBody::Brought(bytes) = received.body else { return None };
        let expires = UnixSeconds(self.ingest.log.now().0.saturating_add(self.ingest.relay_retention_s));
        Some(ForeignEnvelope { digest, bytes, expires })
    }

    /// Adds a result to the next write. Writes at once if the batch is full, or if later envelopes may need the result:
    /// a key, or a partner's rosters.
    fn queue_and_maybe_commit(
        &mut self,
        reception: ProcessedLeaf,
        outcome: &Result<IngestOutcome, ReceiveError>,
    ) -> Result<(), StoreError> {
        let log = reception.log;
        let has_key = matches!(outcome, Ok(IngestOutcome::KeyLearnt));
        let has_rosters =
            reception.object.as_ref().is_some_and(|object| object.record.format == partner_rosters::MEDIA_TYPE);
        self.pending.push(reception);

        if self.pending_bytes >= PENDING_BYTES_MAX || has_rosters || has_key {
            self.commit()?;
        }
        if has_rosters {
            // Imported objects wait in the inbox until their origin can be verified.
            self.ingest.store.queues.wake_inbox(&log, InboxWaitReason::Opening, inbox::ROUND)?;
        }
        Ok(())
    }

    /// Acts on whatever an encrypted message (envelope) from another hub turned out to contain, and fills
    /// `reception` with what must be stored. An `opening` is the decrypted record of the envelope's log entry;
    /// storing it marks the envelope as handled.
    fn dispatch_decryption_outcome(
        &mut self,
        received: &ReceivedEnvelope,
        opened: DecryptionOutcome,
        reception: &mut ProcessedLeaf,
    ) -> Result<IngestOutcome, ReceiveError> {
        Ok(match opened {
            // The usual case: an object, which also replaces its earlier versions.
            DecryptionOutcome::View(opened) => self.admit_and_supersede(received, *opened, reception)?,

            // Only the differences from an earlier version. A background task rebuilds the whole and submits it.
            DecryptionOutcome::Patch(waiting, _) => {
                waiting.save_and_notify_if_absent(self.ingest)?;

                // It may have been discarded for an erased value, which only its expansion shows.
                if received.arrival == ArrivalRoute::Fetched {
                    waiting.mark_stored_row_due(&self.ingest.store)?;
                }
                IngestOutcome::Postponed
            }

            // It failed verification and is refused, but it can still make earlier versions outdated if its record
            // can be parsed.
            DecryptionOutcome::Invalid(reason, opening) => {
                self.hide_predecessors_of_unreadable(received, &opening)?;
                // Storing the leaf's opening marks it as handled, so that a repeated delivery does not log a second receipt.
                reception.opening = Some(opening);
                admit::record_refusal(self.ingest, received, NotAcceptedReason::NotVerified, &reason, reception)
            }

            // It needs newer software, so try again after an upgrade. The sender gets its receipt only then.
            DecryptionOutcome::Unreadable(reason, opening) => {
                self.defer_unreadable(received, &reason, opening.as_ref())?;
                IngestOutcome::Deferred
            }

            // The sending hub's contact details.
            DecryptionOutcome::Contacts(issued, card, opening) => {
                self.store_contact_card(&received.log, issued, &card)?;
                reception.opening = Some(opening);
                IngestOutcome::Admitted
            }

            // A key for a group of recipients (an audience) that includes us. It may unlock waiting envelopes.
            DecryptionOutcome::Grant(key, opening) => {
                audiences::record_key_grant(&self.ingest.store, &received.log, &opening.share)?;
                reception.audience_key = Some(key);
                reception.opening = Some(opening);
                self.may_have_new_key = true;
                IngestOutcome::KeyLearnt
            }

            // A key for a group without us. Remember that, so as not to wait for it.
            DecryptionOutcome::Outside(audience) => {
                open::record_exclusion_from_audience(self.ingest, &received.log, &audience)?;
                IngestOutcome::NotForUs
            }

            DecryptionOutcome::NotForUs => IngestOutcome::NotForUs,
            DecryptionOutcome::AwaitsKey => IngestOutcome::AwaitsKey,

            // It is large, has to wait, or may take long.
            DecryptionOutcome::KeptFirst => self.leave_to_inbox(received, reception)?,
            DecryptionOutcome::HasDocuments => {
                self.ingest.with_documents.lock().insert(received.digest());
                self.leave_to_inbox(received, reception)?
            }
            DecryptionOutcome::Known | DecryptionOutcome::Erased => IngestOutcome::Known,
        })
    }

    /// Stores an envelope unopened, and puts it in the inbox of unfinished work, due at once.
    fn leave_to_inbox(
        &self,
        received: &ReceivedEnvelope,
        reception: &mut ProcessedLeaf,
    ) -> Result<IngestOutcome, StoreError> {
        let later =
            inbox::build_next_retry_entry(self.ingest, &received.log, received.index, InboxWaitReason::Opening)?;
        reception.awaits = Some(InboxEntry { next_try: self.ingest.log.confirmed_now(), ..later });
        Ok(IngestOutcome::KeptFirst)
    }

    /// Sets an envelope aside until an upgrade. If its record could be decrypted, it replaces earlier versions now.
    fn defer_unreadable(
        &mut self,
        received: &ReceivedEnvelope,
        reason: &str,
        opening: Option<&Opening>,
    ) -> Result<(), StoreError> {
        if let Some(opening) = opening {
            self.hide_predecessors_of_unreadable(received, opening)?;
        }

        let is_direct = received.arrival == ArrivalRoute::Delivered;
        let retry = if is_direct { DeferredRetry::Delivery } else { DeferredRetry::Inbox };
        defer_until_upgrade(self.ingest, &received.log, received.index, retry, reason)
    }

    fn store_contact_card(&self, log: &LogId, issued: UnixSeconds, card: &[u8]) -> Result<(), ReceiveError> {
        let snapshot = self.ingest.membership.snapshot();
        let origin = snapshot.roster.hub_by_log(log).ok_or(ReceiveError::UnknownLog(*log))?;

        // A contact card dated in the future would block later cards and never expire.
        let now = self.ingest.log.now();
        self.ingest.store.put_contacts(&origin.id, issued.min(now), now, card)?;
        Ok(())
    }

    /// Reserves a place in the review queue for an object of this log, if there is one.
    pub fn try_reserve_review_slot(&mut self, log: &LogId) -> Result<bool, StoreError> {
        let in_review = match &mut self.in_review {
            Some(counted) => counted,
            none => none.insert(review::count_held_by_log(&self.ingest.review)?),
        };
        let count = in_review.entry(*log).or_default();
        let fits = *count < CASES_PER_LOG_MAX;
        *count += usize::from(fits);
        Ok(fits)
    }

    /// Writes all that this batch has received to disk, and then triggers the work that waited for it. The batch is
    /// empty afterwards and can be used again.
    pub fn commit(&mut self) -> Result<(), StoreError> {
        self.uuids.clear();
        self.pending_bytes = 0;
        let pending = std::mem::take(&mut self.pending);
        if pending.is_empty() {
            return Ok(());
        }

        // The write consumes `pending`, so note first what has to follow it.
        let object_count = pending.iter().filter(|reception| reception.object.is_some()).count() as u64;
        let with_new_key = pending.iter().filter(|reception| reception.audience_key.is_some());
        let logs_with_new_key = BTreeSet::from_iter(with_new_key.map(|reception| reception.log));

        // Store sightings (reports that an indicator was seen) before their objects. In the other order, a crash in
        // between would lose them, because a stored object is not processed again.
        sightings::add(&self.ingest.store, &std::mem::take(&mut self.sightings))?;
        self.ingest.serving.apply(std::mem::take(&mut self.exclusions))?;
        self.ingest.serving.receive(pending)?;

        // These need the new versions in the store.
        let withdrawals = &self.ingest.withdrawals;
        let mut update = Update::default();
        for (version, marking) in self.delivered.drain(..) {
            withdrawals.exclude_predecessors(&version, Cause::SuccessorDelivered, &marking, &mut update)?;
        }
        self.ingest.serving.apply(update)?;
        self.unserved.drain(..).try_for_each(|version| withdrawals.queue_dependents_of_superseded(&version))?;

        // Where a hub has just sent a key, retry its envelopes that could not be decrypted before.
        for log in &logs_with_new_key {
            self.ingest.store.queues.wake_inbox(log, InboxWaitReason::Key, inbox::ROUND)?;
        }

        history::update_received_history_totals(
            &self.ingest.store,
            std::mem::take(&mut self.history),
            self.ingest.log.now(),
        )?;
        self.ingest.received.fetch_add(object_count, Ordering::Relaxed);
        Ok(())
    }
}

/// What an envelope waits for in the inbox, if this outcome calls for a retry after a pause.
const fn retry_reason(outcome: &Result<IngestOutcome, ReceiveError>) -> Option<InboxWaitReason> {
    match outcome {
        Ok(IngestOutcome::AwaitsKey) => Some(InboxWaitReason::Key),
        Ok(IngestOutcome::Postponed) => Some(InboxWaitReason::Opening),
        Err(error) if !error.is_permanent() => Some(InboxWaitReason::Opening),
        _ => None,
    }
}

/// Handles one envelope and makes the result durable.
pub fn receive_envelope(ingest: &IngestService, received: ReceivedEnvelope) -> Result<IngestOutcome, ReceiveError> {
    receive_envelopes(ingest, vec![received])?.pop().unwrap_or(Ok(IngestOutcome::Known))
}

/// [`receive_envelope`] for an envelope that the inbox has offered to be opened alone.
pub(crate) fn receive_envelope_alone(
    ingest: &IngestService,
    received: ReceivedEnvelope,
) -> Result<IngestOutcome, ReceiveError> {
    // Postpone first, so that a failure below is not retried at once.
    let later = inbox::build_next_retry_entry(ingest, &received.log, received.index, InboxWaitReason::Opening)?;
    ingest.store.queues.put_inbox(&[(received.log, received.index, later)])?;

    let digest = received.digest();
    let outcome = receive_envelope(ingest, received);
    if !matches!(outcome, Ok(IngestOutcome::KeptFirst)) {
        ingest.with_documents.lock().remove(&digest);
    }
    outcome
}
