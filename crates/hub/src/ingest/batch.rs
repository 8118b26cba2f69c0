//! Takes received envelopes into a batch and records the outcome of each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use cresset_crypto::envelope::OpenError;
use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::log::slot::ReceiptOutcome;
use cresset_provenance::objects::ObjectStatus;
use cresset_provenance::queues::deferred::DeferredRetry;
use cresset_provenance::queues::{InboxEntry, InboxWaitReason};
use cresset_provenance::reception::ForeignEnvelope;
use cresset_provenance::{ProcessedLeaf, StoreError};

use super::open::{self, DecryptionOutcome};
use super::{
    ArrivalRoute, IngestBatch, IngestOutcome, IngestService, PENDING_BYTES_MAX, ReceiveError, ReceivedBody,
    ReceivedEnvelope, admit, blocked, defer, inbox, take_all,
};
use crate::catalog::{audiences, history, partner_rosters};
use crate::review::CASES_PER_LOG_MAX;
use crate::review::not_taken::NotAcceptedReason;
use crate::{review, sightings};

impl<'a> IngestBatch<'a> {
    /// Acquires the ingest lock.
    pub fn new(ingest: &'a IngestService) -> Self {
        Self {
            ingest,
            _turn: ingest.intake.lock(),
            pending: Vec::new(),
            pending_bytes: 0,
            uuids: BTreeSet::new(),
            learnt: false,
            sightings: Vec::new(),
            history: BTreeMap::new(),
            in_review: None,
        }
    }

    pub(super) fn take(
        &mut self,
        received: ReceivedEnvelope,
        opened: Result<DecryptionOutcome, ReceiveError>,
    ) -> Result<IngestOutcome, ReceiveError> {
        let opened = match opened {
            Ok(DecryptionOutcome::AwaitsKey) if self.learnt => open::open(
                self.ingest,
                &open::AudienceKeys::of(self.ingest, std::slice::from_ref(&received)),
                &received,
            ),
            // Its origin was blocked while it was being decrypted.
            Ok(DecryptionOutcome::View(_)) if blocked::must_wait(self.ingest, &received) => {
                Ok(DecryptionOutcome::KeptFirst)
            }
            // The peer sent the wrong bytes, so the leaf keeps waiting for its envelope.
            Err(error @ ReceiveError::Body) => return Err(error),
            opened => opened,
        };
        let is_erased = matches!(opened, Ok(DecryptionOutcome::Erased));
        let mut reception = ProcessedLeaf::nothing(received.log, received.index);
        let outcome = opened.and_then(|opened| self.conclude(&received, opened, &mut reception));
        if matches!(&outcome, Err(error) if error.is_final()) {
            self.ingest.not_taken.count(NotAcceptedReason::NotOpened);
        }
        let awaits = match &outcome {
            Ok(IngestOutcome::AwaitsKey) => Some(InboxWaitReason::Key),
            Ok(IngestOutcome::Postponed) => Some(InboxWaitReason::Opening),
            Err(error) if !error.is_final() => Some(InboxWaitReason::Opening),
            _ => None,
        };
        let is_doubtful = matches!(&outcome, Err(error) if error.is_damaged_copy());
        if received.arrival == ArrivalRoute::Stored && matches!(outcome, Err(ReceiveError::Open(OpenError::Layout(_))))
        {
            // The inbox will find the envelope missing and fetch it again.
            self.ingest.store.envelopes.drop_damaged_envelope(&received.digest())?;
        }
        if let Some(awaits) = awaits {
            reception.awaits = Some(inbox::postponed(self.ingest, &received.log, received.index, awaits)?);
        }
        if reception.statement.is_some() && self.ingest.store.logs.opening(&received.log, received.index)?.is_some() {
            // The envelope is being processed again after a repair, so its receipt and review case already exist.
            (reception.statement, reception.review) = (None, None);
        }
        self.pending_bytes += received.body.len();
        // Erased or classified content is not kept for others either.
        let is_unwanted = is_erased || reception.destroyed.is_some() || is_doubtful;
        let is_relayed = matches!(received.arrival, ArrivalRoute::Fetched | ArrivalRoute::Inline) && !is_unwanted;
        let digest = received.digest();
        if let (true, ReceivedBody::Brought(bytes)) = (is_relayed, received.body) {
            let expires = UnixSeconds(self.ingest.log.now().0.saturating_add(self.ingest.relay_retention_s));
            reception.envelope = Some(ForeignEnvelope { digest, bytes, expires });
        }
        let has_rosters = reception.object.as_ref().is_some_and(|it| it.record.format == partner_rosters::MEDIA_TYPE);
        self.pending.push(reception);
        if self.pending_bytes >= PENDING_BYTES_MAX || has_rosters || matches!(outcome, Ok(IngestOutcome::KeyLearnt)) {
            self.settle()?;
        }
        if has_rosters {
            self.ingest.store.queues.wake_inbox(&received.log, InboxWaitReason::Opening, inbox::ROUND)?;
        }
        outcome
    }

    fn conclude(
        &mut self,
        received: &ReceivedEnvelope,
        opened: DecryptionOutcome,
        reception: &mut ProcessedLeaf,
    ) -> Result<IngestOutcome, ReceiveError> {
        Ok(match opened {
            DecryptionOutcome::View(opened) => self.admit_in_succession(received, *opened, reception)?,
            DecryptionOutcome::Patch(waiting, _) => {
                waiting.enqueue(self.ingest)?;
                IngestOutcome::Postponed
            }
            DecryptionOutcome::Invalid(reason, opening) => {
                self.supersede_by_unread(received, &opening)?;
                // Storing the leaf's opening marks it as handled, so that a repeated delivery does not log a second receipt.
                reception.opening = Some(opening);
                let reason = (NotAcceptedReason::NotVerified, reason);
                admit::refuse(self.ingest, received, ReceiptOutcome::RefusedInvalid, reason, reception)
            }
            // No receipt yet: the owner gets one when the object becomes readable.
            DecryptionOutcome::Unreadable(reason, opening) => {
                if let Some(opening) = &opening {
                    self.supersede_by_unread(received, opening)?;
                }
                let is_direct = received.arrival == ArrivalRoute::Delivered;
                let retry = if is_direct { DeferredRetry::Delivery } else { DeferredRetry::Inbox };
                defer(self.ingest, &received.log, received.index, retry, &reason)?;
                IngestOutcome::Deferred
            }
            DecryptionOutcome::Contacts(issued, card, opening) => {
                let origin = self.ingest.membership.snapshot().roster.hub_by_log(&received.log).map(|hub| hub.id);
                let origin = origin.ok_or(ReceiveError::UnknownLog(received.log))?;
                // A contact card dated in the future would block later cards and never expire.
                let now = self.ingest.log.now();
                self.ingest.store.put_contacts(&origin, issued.min(now), now, &card)?;
                reception.opening = Some(opening);
                IngestOutcome::Admitted
            }
            DecryptionOutcome::Grant(key, opening) => {
                audiences::note_grant(&self.ingest.store, &received.log, &opening.share)?;
                (reception.audience_key, reception.opening) = (Some(key), Some(opening));
                self.learnt = true;
                IngestOutcome::KeyLearnt
            }
            DecryptionOutcome::Outside(audience) => {
                open::exclude(self.ingest, &received.log, &audience)?;
                IngestOutcome::NotForUs
            }
            DecryptionOutcome::NotForUs => IngestOutcome::NotForUs,
            DecryptionOutcome::AwaitsKey => IngestOutcome::AwaitsKey,
            DecryptionOutcome::KeptFirst => {
                let later = inbox::postponed(self.ingest, &received.log, received.index, InboxWaitReason::Opening)?;
                reception.awaits = Some(InboxEntry { next_try: self.ingest.log.now(), ..later });
                IngestOutcome::KeptFirst
            }
            DecryptionOutcome::Known | DecryptionOutcome::Erased => IngestOutcome::Known,
        })
    }

    /// Reserves a place in the review queue for an object of this log, if there is one.
    pub fn has_room(&mut self, log: &LogId) -> Result<bool, StoreError> {
        let in_review = match &mut self.in_review {
            Some(counted) => counted,
            none => none.insert(review::received_by_log(&self.ingest.review)?),
        };
        let count = in_review.entry(*log).or_default();
        let fits = *count < CASES_PER_LOG_MAX;
        *count += usize::from(fits);
        Ok(fits)
    }

    /// Makes the results so far durable, and notifies waiters.
    pub fn settle(&mut self) -> Result<(), StoreError> {
        self.uuids.clear();
        self.pending_bytes = 0;
        let pending = std::mem::take(&mut self.pending);
        if pending.is_empty() {
            return Ok(());
        }
        let objects = pending.iter().filter(|reception| reception.object.is_some()).count() as u64;
        let grants = pending.iter().filter(|reception| reception.audience_key.is_some());
        let granting: BTreeSet<LogId> = grants.map(|reception| reception.log).collect();
        let records = pending.iter().filter_map(|reception| Some(&reception.object.as_ref()?.record));
        let held = Vec::from_iter(records.filter(|it| it.standing == ObjectStatus::Held).map(|it| it.object));

        // Store sightings first. Otherwise a crash in between would lose them, because their objects would count as known.
        sightings::add(&self.ingest.store, &std::mem::take(&mut self.sightings))?;
        self.ingest.store.receive(pending)?;
        held.iter().try_for_each(|version| self.ingest.withdrawals.examine_successor(version))?;

        // Retry all rows that wait for a key in a log that has just granted one.
        granting
            .iter()
            .try_for_each(|log| self.ingest.store.queues.wake_inbox(log, InboxWaitReason::Key, inbox::ROUND))?;
        history::count_received(&self.ingest.store, std::mem::take(&mut self.history), self.ingest.log.now())?;
        self.ingest.received.fetch_add(objects, Ordering::Relaxed);
        Ok(())
    }
}

/// Handles one envelope and makes the result durable.
pub fn take(ingest: &IngestService, received: ReceivedEnvelope) -> Result<IngestOutcome, ReceiveError> {
    take_all(ingest, vec![received])?.pop().unwrap_or(Ok(IngestOutcome::Known))
}

/// [`take`] for a large envelope from the inbox.
pub(crate) fn take_large(ingest: &IngestService, received: ReceivedEnvelope) -> Result<IngestOutcome, ReceiveError> {
    // Postpone first, so that a failure below is not retried at once.
    let later = inbox::postponed(ingest, &received.log, received.index, InboxWaitReason::Opening)?;
    ingest.store.queues.put_inbox(&[(received.log, received.index, later)])?;
    take(ingest, received)
}
