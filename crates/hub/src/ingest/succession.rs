//! A received version replaces the earlier ones whether or not it is admitted (`protocol-spec/13-withdrawal.md`, 13.8).

use cresset_protocol::log::record::Opening;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::{ProcessedLeaf, StoreError};

use super::decrypted::OpenedView;
use super::{ArrivalRoute, IngestBatch, IngestOutcome, ReceiveError, ReceivedEnvelope};
use crate::catalog::superseded::DeliveredSuccessor;

impl IngestBatch<'_> {
    /// Decides on a view, and hides it or its predecessors as the order of their versions requires.
    pub(super) fn admit_and_supersede(
        &mut self,
        received: &ReceivedEnvelope,
        opened: OpenedView,
        reception: &mut ProcessedLeaf,
    ) -> Result<IngestOutcome, ReceiveError> {
        let share = opened.view.share().clone();
        let outcome = self.admit_hold_or_refuse(received, opened, reception);

        // If hiding fails, nothing of the outcome may be stored, so that the envelope is handled again.
        let mut decided = std::mem::replace(reception, ProcessedLeaf::nothing(received.log, received.index));
        self.supersede_earlier_versions(received, &share, &outcome)?;

        // Versions can arrive out of order. One that is superseded already needs no review.
        if let Some(object) = &mut decided.object
            && self.ingest.withdrawals.hide_if_superseded(&mut object.record)?
        {
            decided.review = None;
        }

        *reception = decided;
        outcome
    }

    /// Records that a version replaces the earlier ones, which it does even if it is not admitted.
    fn supersede_earlier_versions(
        &mut self,
        received: &ReceivedEnvelope,
        share: &PublishShare,
        outcome: &Result<IngestOutcome, ReceiveError>,
    ) -> Result<(), ReceiveError> {
        if matches!(received.arrival, ArrivalRoute::Delivered) && outcome.is_ok() {
            let object = self.commit_predecessors_and_build_ref(received, share)?;
            DeliveredSuccessor { object, marking: share.marking.clone() }.store_if_newer_version(&self.ingest.store)?;
        }

        match outcome {
            Ok(IngestOutcome::Held) => {
                // Derived objects are examined once the batch has stored it.
                let successor = self.commit_predecessors_and_build_ref(received, share)?;
                self.ingest.withdrawals.record_successor_and_hide_predecessors(&successor, &share.marking)?;
            }
            Ok(IngestOutcome::Refused) | Err(ReceiveError::ReviewFull) => self.hide_predecessors(received, share)?,
            _ => {}
        }
        Ok(())
    }

    /// Hides the predecessors of a view that cannot be read, if its opening says which version it is.
    pub(super) fn hide_predecessors_of_unreadable(
        &mut self,
        received: &ReceivedEnvelope,
        opening: &Opening,
    ) -> Result<(), StoreError> {
        let Ok(share) = PublishShare::from_bytes(&opening.share) else { return Ok(()) };
        self.hide_predecessors(received, &share)
    }

    fn hide_predecessors(&mut self, received: &ReceivedEnvelope, share: &PublishShare) -> Result<(), StoreError> {
        let successor = self.commit_predecessors_and_build_ref(received, share)?;
        self.ingest.withdrawals.hide_predecessors_and_queue_dependents(&successor, &share.marking)
    }

    fn commit_predecessors_and_build_ref(
        &mut self,
        received: &ReceivedEnvelope,
        share: &PublishShare,
    ) -> Result<ObjectRef, StoreError> {
        // A predecessor in this batch must be stored before it can be hidden.
        let mut pending = self.pending.iter().filter_map(|reception| reception.object.as_ref());
        if pending.any(|object| object.record.object.uuid == share.uuid) {
            self.commit()?;
            self.uuids.insert(share.uuid);
        }

        Ok(ObjectRef { uuid: share.uuid, version: share.version, log: received.log, index: received.index })
    }
}
