//! Other hubs' versions that were erased here for a data subject.
//!
//! Only a private statement records such an erasure, and peers cannot return that after a restore. So the versions are also listed
//! in a file in the anti-rollback fence directory, which a restore does not touch. On PostgreSQL that file is in the database, so
//! each writer keeps a copy on its own disk.

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use parking_lot::Mutex;

use super::DataSubjectService;
use super::received::{CopyErasureOutcome, ErasureTrigger};
use crate::catalog::ownership::is_locally_redacted_copy;
use crate::error::ServiceError;
use crate::state::data_dir::DataDirError;
use crate::state::folder::{StateDirectory, create_private_directory};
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

const FILE: &str = "erased-objects.cbor";

const COPY: &str = "erased-objects.copy";

/// Some 900,000 versions.
const FILE_BYTES_MAX: usize = 64 << 20;

/// The persistent list of erased versions, and those of them whose erasure is not yet confirmed.
pub(crate) struct ErasureLedger {
    folder: StateDirectory,
    pub(super) pending: Mutex<BTreeSet<ObjectRef>>,
    /// Held while a copy is erased. True if an interrupted erasure may have left a redacted copy in the stash.
    pub(super) erasing: Mutex<bool>,
}

impl ErasureLedger {
    /// Reads the file in the fence's directory. A missing one is empty. A writer on PostgreSQL merges it with its copy.
    pub(crate) fn open(folder: StateDirectory, is_shared_writer: bool) -> Result<Self, DataDirError> {
        let listed = read_versions(&folder, FILE)?;
        let copied = read_versions(&folder.directory().into(), COPY)?;
        let all = &listed | &copied;
        if is_shared_writer && listed != copied {
            let bytes = codec::encode(&all);
            folder.write(FILE, &bytes)?;
            write_local_ledger_copy(&folder, &bytes)?;
        }
        Ok(Self { pending: Mutex::new(all), erasing: Mutex::new(true), folder })
    }

    pub(super) fn add(&self, object: ObjectRef) -> Result<(), DataDirError> {
        let mut pending = self.pending.lock();
        let mut all = read_versions(&self.folder, FILE)?;
        if !all.insert(object) {
            // An earlier erasure may have left a redacted copy, and a legal hold may delay erasing that, so check it again.
            pending.insert(object);
            return Ok(());
        }

        let bytes = codec::encode(&all);
        self.folder.write(FILE, &bytes)?;
        pending.insert(object);

        if self.folder.is_in_postgres()
            && let Err(error) = write_local_ledger_copy(&self.folder, &bytes)
        {
            tracing::warn!(%error, "cannot copy the list of erased objects; a restore of the database would undo this erasure");
        }
        Ok(())
    }
}

fn write_local_ledger_copy(folder: &StateDirectory, bytes: &[u8]) -> Result<(), DataDirError> {
    create_private_directory(folder.directory())?;
    StateDirectory::from(folder.directory()).write(COPY, bytes)
}

fn read_versions(folder: &StateDirectory, name: &str) -> Result<BTreeSet<ObjectRef>, DataDirError> {
    let Some(bytes) = folder.read_optional(name, FILE_BYTES_MAX)? else { return Ok(BTreeSet::new()) };
    codec::decode(&bytes, FILE_BYTES_MAX)
        .map_err(|_| DataDirError::Damaged { path: folder.path(name), what: "a list of erased objects" })
}
