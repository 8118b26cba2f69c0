//! Erases a value from stored objects of other hubs, and keeps the rest of them.
//!
//! The original is destroyed before the redacted copy is stored, and no peer can resend that copy. So it is stashed first.

use std::io::Read;

use cresset_protocol::codec;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::log::public::EraseCause;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::view::{VerifiedView, verify};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use minicbor::bytes::ByteVec;

use super::{DataSubjectService, SubjectValueMatcher};
use crate::catalog::ownership::is_locally_redacted_copy;
use crate::catalog::stored_view;
use crate::error::ServiceError;
use crate::publish::erasure::{RedactedView, contains_matching_value};
use crate::serving::Cause;
use crate::tables::Table;
use crate::withdrawal::DestructionOutcome;

/// The name of the stash that holds a redacted copy's record, share and payload.
const REST: &str = Table::StashedCopy.prefix();

pub(super) enum CopyErasureOutcome {
    /// It is served without the value.
    Redacted,
    /// It is destroyed, and a fuller copy of its version takes its place.
    Replaced,
    /// It is destroyed as a whole, or hidden under a legal hold.
    Whole(DestructionOutcome),
}

/// Why a received copy is erased.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ErasureTrigger {
    /// An operator asked for it.
    Operator,
    /// The hub enforces an earlier erasure.
    Automatic,
}

impl DataSubjectService {
    /// Removes a value from a received copy, or else destroys the copy. `None` if the copy lacks the value or is unreadable.
    ///
    /// This erases a person's data (`needle`) from another hub's object, at this hub only. `trigger` says whether
    /// an operator asked for it, or the hub itself found a value that was erased before.
    pub(super) fn redact_or_destroy_copy(
        &self,
        object: &ObjectRef,
        needle: &SubjectValueMatcher,
        trigger: ErasureTrigger,
    ) -> Result<Option<CopyErasureOutcome>, ServiceError> {
        // One erasure at a time. The flag under the lock says that the last one stopped halfway, so finish that
        // first.
        let mut is_unfinished = self.ledger.erasing.lock();
        let catalog = &self.publisher.catalog;
        self.finish_interrupted_replacement(&mut is_unfinished)?;

        // Open the copy, and try to build a version without the value.
        let Some(record) = catalog.store.objects.object(object)? else { return Ok(None) };
        let is_hit = |view: &VerifiedView| contains_matching_value(&catalog.formats, view, needle);
        let Some(view) = catalog.open_if_readable(object)?.filter(is_hit) else { return Ok(None) };
        let rest = self.build_redacted_copy(&record, &view, needle)?;

        // The ledger has the erasure repeated after a restore, or when a legal hold ends.
        // Without a hold, an automatic erasure needs no entry: arrivals are screened again after a restore.
        if trigger == ErasureTrigger::Operator || self.withdrawals.find_legal_hold(&object.uuid)?.is_some() {
            self.ledger.add(*object).map_err(ServiceError::internal)?;
        }

        // If no redacted version could be built, the whole copy goes.
        let Some(rest) = rest else { return self.erase_entire_copy(&record).map(Some) };

        // No peer can resend the redacted copy, so save it aside before the original is destroyed. If either step
        // fails, the flag stays set for the next call.
        *is_unfinished = true;
        self.stash_redacted_copy(&record, &rest)?;
        let outcome = self.replace_with_redacted_copy(&record, &rest)?;
        *is_unfinished = false;
        Ok(Some(outcome))
    }

    /// Destroys a copy of which nothing can stay.
    fn erase_entire_copy(&self, record: &ObjectRecord) -> Result<CopyErasureOutcome, ServiceError> {
        let outcome = self.destroy_copy(record)?;
        let is_dropped =
            self.find_catalog_record(&record.object)?.is_some_and(|now| now.standing == ObjectStatus::Dropped);
        if outcome == DestructionOutcome::Destroyed && record.standing == ObjectStatus::Admitted && is_dropped {
            return Ok(CopyErasureOutcome::Replaced);
        }
        Ok(CopyErasureOutcome::Whole(outcome))
    }

    /// Repeats the replacement that a crash or an error has interrupted, if any. `is_unfinished` is the content of the ledger's lock.
    fn finish_interrupted_replacement(&self, is_unfinished: &mut bool) -> Result<(), ServiceError> {
        if *is_unfinished {
            let store = &self.publisher.store;
            match store.cursors.stashed(REST)?.and_then(|stashed| decode_stashed_copy(&stashed)) {
                Some((record, rest)) => drop(self.replace_with_redacted_copy(&record, &rest)?),
                None => store.cursors.discard_stashed(REST)?,
            }
            *is_unfinished = false;
        }
        Ok(())
    }

    pub(super) fn stash_redacted_copy(&self, record: &ObjectRecord, rest: &RedactedView) -> Result<(), StoreError> {
        // The title and observables may contain the value. They are derived again later.
        let record = ObjectRecord { title: String::new(), observables: Vec::new(), ..record.clone() };
        let front = codec::encode(&(record, ByteVec::from(rest.view.share().to_bytes())));
        self.publisher.store.cursors.stash(REST, &[front.as_slice(), rest.payload.as_slice()].concat())
    }

    /// Destroys a copy, stores its redacted version, and empties the stash. Safe to repeat after any of these steps.
    fn replace_with_redacted_copy(
        &self,
        record: &ObjectRecord,
        rest: &RedactedView,
    ) -> Result<CopyErasureOutcome, ServiceError> {
        let store = &self.publisher.store;
        let copy = rest.write_replacement_object(&self.publisher.catalog, record)?;
        // An exclusion would also cover the rest, which takes the same place.
        let destruction = self.destroy_content(record)?;
        if destruction != DestructionOutcome::Destroyed {
            self.publisher.serving.exclude([record], Cause::Erased)?;
        }

        let is_stored =
            destruction == DestructionOutcome::Destroyed && self.withdrawals.store_unless_withdrawn(copy)?;
        store.cursors.discard_stashed(REST)?;
        Ok(if is_stored { CopyErasureOutcome::Redacted } else { CopyErasureOutcome::Whole(destruction) })
    }

    fn destroy_copy(&self, record: &ObjectRecord) -> Result<DestructionOutcome, ServiceError> {
        self.publisher.serving.exclude([record], Cause::Erased)?;
        self.destroy_content(record)
    }

    pub(super) fn destroy_content(&self, record: &ObjectRecord) -> Result<DestructionOutcome, ServiceError> {
        let outcome =
            self.withdrawals.destroy_unless_held(std::slice::from_ref(record), EraseCause::DataSubject)?.pop();
        Ok(outcome.unwrap_or(DestructionOutcome::Destroyed))
    }

    /// A copy without the value, or `None` if the whole object must be destroyed.
    pub(super) fn build_redacted_copy(
        &self,
        record: &ObjectRecord,
        view: &VerifiedView,
        needle: &SubjectValueMatcher,
    ) -> Result<Option<RedactedView>, ServiceError> {
        let catalog = &self.publisher.catalog;
        let uuid = &record.object.uuid;
        if record.standing != ObjectStatus::Admitted
            || self.withdrawals.find_legal_hold(uuid)?.is_some()
            || self.was_pulled_by_any_server(uuid)?
        {
            return Ok(None);
        }

        let Some(stored) = catalog.store.objects.read_payload(&record.object)? else { return Ok(None) };
        let mut whole = Vec::new();
        stored_view::split_share_and_payload(stored)?.1.read_to_end(&mut whole).map_err(StoreError::of_stream)?;
        Ok(RedactedView::new(&catalog.formats, view, &whole, needle))
    }

    /// Whether a server has pulled the object. It accepts only newer versions, so it can only be told that the whole object is
    /// gone.
    fn was_pulled_by_any_server(&self, uuid: &ObjectUuid) -> Result<bool, ServiceError> {
        for gateway in &self.gateways {
            if gateway.recipients(uuid)?.iter().any(|recipient| recipient.how == "pulled") {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Finishes an interrupted erasure, and erases the listed versions that are in the store. One that fails does
    /// not hold up the others.
    pub(crate) fn reapply_pending_erasures(&self) -> Result<(), ServiceError> {
        let mut outcome = self.finish_interrupted_replacement(&mut self.ledger.erasing.lock());

        let pending = self.ledger.pending.lock().clone();
        for object in pending {
            match self.repeat_erasure(&object) {
                Ok(true) => drop(self.ledger.pending.lock().remove(&object)),
                Ok(false) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Repeats the erasure of a version. Returns `false` if it must be retried, because it is missing or under a legal hold.
    ///
    /// Restoring a backup can bring back personal data that was erased from another hub's object. Such erasures are
    /// therefore listed outside the database, and applied again. A legal hold is a duty to keep the object.
    fn repeat_erasure(&self, object: &ObjectRef) -> Result<bool, ServiceError> {
        let Some(record) = self.find_catalog_record(object)? else { return Ok(false) };

        // Its content is destroyed already, but its record must not hide a fuller view, which may arrive at any time.
        if record.data_key.is_none() {
            // The stash may still have its rest.
            let is_unfinished = self.ledger.erasing.lock();
            if !*is_unfinished && self.find_catalog_record(object)?.is_some_and(|now| now.data_key.is_none()) {
                self.publisher.serving.exclude([&record], Cause::Erased)?;
            }
            return Ok(!*is_unfinished);
        }

        // Remove all values that this hub remembers as erased, then look at the record again.
        let outcome = self.redact_or_destroy_copy(
            object,
            &self.publisher.suppressions().erased_values(),
            ErasureTrigger::Automatic,
        )?;
        Ok(match (outcome, self.find_catalog_record(object)?) {
            // The copy had to go as a whole, which a legal hold may have prevented.
            (Some(CopyErasureOutcome::Whole(destruction)), _) => destruction == DestructionOutcome::Destroyed,
            // Nothing was found, yet the copy was never redacted. The hub no longer knows the value, or never did,
            // because older releases kept nothing of it. So destroy the whole copy.
            (None, Some(record)) if !is_locally_redacted_copy(&record) => {
                self.destroy_copy(&record)? == DestructionOutcome::Destroyed
            }

            // It was redacted, now or earlier, or it is gone.
            _ => true,
        })
    }

    fn find_catalog_record(&self, object: &ObjectRef) -> Result<Option<ObjectRecord>, ServiceError> {
        let records = self.publisher.store.catalog.object_records(&object.uuid)?;
        Ok(records.into_iter().find(|record| record.object == *object))
    }
}

fn decode_stashed_copy(stashed: &[u8]) -> Option<(ObjectRecord, RedactedView)> {
    let mut decoder = minicbor::Decoder::new(stashed);
    let (record, share): (ObjectRecord, ByteVec) = decoder.decode().ok()?;
    let payload = stashed.get(decoder.position()..)?.to_vec();
    let view = verify(&payload, &PublishShare::from_bytes(&share).ok()?).ok()?;
    Some((record, RedactedView { payload, view }))
}
