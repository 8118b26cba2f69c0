//! Other hubs' versions that were erased here for a data subject.
//!
//! Only a private statement records such an erasure, and peers cannot return that after a restore. So the versions are also listed
//! in a file in the anti-rollback fence directory, which a restore does not touch. On PostgreSQL that file is in the database, so
//! each writer keeps a copy on its own disk.

use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use super::DataSubjectService;
use super::received::{CopyErasureOutcome, ErasureTrigger};
use crate::catalog::ownership::is_locally_redacted_copy;
use crate::error::ServiceError;
use crate::withdrawal::{DestructionOutcome, is_withdrawn};

impl DataSubjectService {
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

    /// Keeps a copy that was erased here from hiding a fuller view of its version, which may arrive at any later time.
    pub(super) fn drop_if_fuller_copy_exists(&self, record: &ObjectRecord) -> Result<(), ServiceError> {
        let store = self.publisher.store();
        let ObjectRef { log, index, .. } = record.object;
        let is_emptied = record.standing == ObjectStatus::Withdrawn && record.data_key.is_none();
        if is_emptied && !is_withdrawn(store, &log, index)? && self.has_fuller_copy(record)? {
            store.objects.set_status(&record.object, ObjectStatus::Dropped)?;
        }
        Ok(())
    }

    /// Repeats the erasure of a version. Returns `false` if it must be retried, because it is missing or under a legal hold.
    ///
    /// Restoring a backup can bring back personal data that was erased from another hub's object. Such erasures are
    /// therefore listed outside the database, and applied again. A legal hold is a duty to keep the object.
    fn repeat_erasure(&self, object: &ObjectRef) -> Result<bool, ServiceError> {
        let Some(record) = self.find_catalog_record(object)? else { return Ok(false) };

        // Without its encryption key, the content is destroyed already. At most its record needs tidying up.
        if record.data_key.is_none() {
            self.drop_if_fuller_copy_exists(&record)?;
            return Ok(true);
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
        let records = self.publisher.store().catalog.object_records(&object.uuid)?;
        Ok(records.into_iter().find(|record| record.object == *object))
    }
}
