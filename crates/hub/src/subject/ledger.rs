//! Other hubs' versions that were erased here for a data subject.
//!
//! Only a private statement records such an erasure, and peers cannot return that after a restore. So the versions are also listed
//! in a file in the anti-rollback fence directory, which a restore does not touch. On PostgreSQL that file is in the database, so
//! each writer keeps a copy on its own disk.

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_provenance::objects::ObjectRef;
use parking_lot::Mutex;

use super::DataSubjectService;
use super::received::CopyErasureOutcome;
use crate::catalog::ownership::is_redacted_here;
use crate::error::ServiceError;
use crate::state::data_dir::DataDirError;
use crate::state::folder::{StateDirectory, create_private};
use crate::withdrawal::DestructionOutcome;

const FILE: &str = "erased-objects.cbor";
const COPY: &str = "erased-objects.copy";
/// Some 900,000 versions.
const FILE_BYTES_MAX: usize = 64 << 20;

/// The persistent list of erased versions, and those of them whose erasure is not yet confirmed.
pub(crate) struct ErasureLedger {
    folder: StateDirectory,
    pending: Mutex<BTreeSet<ObjectRef>>,
    /// Held while a copy is erased. True if an interrupted erasure may have left a redacted copy in the stash.
    pub(super) erasing: Mutex<bool>,
}

impl ErasureLedger {
    /// Reads the file in the fence's directory. A missing one is empty. A writer on PostgreSQL merges it with its copy.
    pub(crate) fn open(folder: StateDirectory, is_shared_writer: bool) -> Result<Self, DataDirError> {
        let listed = read(&folder, FILE)?;
        let copied = read(&folder.directory().into(), COPY)?;
        let all = &listed | &copied;
        if is_shared_writer && listed != copied {
            let bytes = codec::encode(&all);
            folder.write(FILE, &bytes)?;
            write_copy(&folder, &bytes)?;
        }
        Ok(Self { pending: Mutex::new(all), erasing: Mutex::new(true), folder })
    }

    pub(super) fn add(&self, object: ObjectRef) -> Result<(), DataDirError> {
        let mut pending = self.pending.lock();
        let mut all = read(&self.folder, FILE)?;
        if !all.insert(object) {
            // An earlier erasure may have left a redacted copy, and a legal hold may delay erasing that, so check it again.
            pending.insert(object);
            return Ok(());
        }
        let bytes = codec::encode(&all);
        self.folder.write(FILE, &bytes)?;
        pending.insert(object);
        if self.folder.is_shared()
            && let Err(error) = write_copy(&self.folder, &bytes)
        {
            tracing::warn!(%error, "cannot copy the list of erased objects; a restore of the database would undo this erasure");
        }
        Ok(())
    }
}

fn write_copy(folder: &StateDirectory, bytes: &[u8]) -> Result<(), DataDirError> {
    create_private(folder.directory())?;
    StateDirectory::from(folder.directory()).write(COPY, bytes)
}

fn read(folder: &StateDirectory, name: &str) -> Result<BTreeSet<ObjectRef>, DataDirError> {
    let Some(bytes) = folder.read_optional(name, FILE_BYTES_MAX)? else { return Ok(BTreeSet::new()) };
    codec::decode(&bytes, FILE_BYTES_MAX)
        .map_err(|_| DataDirError::Damaged { path: folder.path(name), what: "a list of erased objects" })
}

impl DataSubjectService {
    /// Finishes an interrupted erasure, and erases the listed versions that are in the store.
    pub(crate) fn apply_ledger(&self) {
        let finished = self.finish_interrupted(&mut self.ledger.erasing.lock());
        if let Err(error) = finished {
            tracing::warn!(%error, "an interrupted erasure is not finished yet");
        }
        let pending = self.ledger.pending.lock().clone();
        for object in pending {
            match self.erase_again(&object) {
                Ok(true) => drop(self.ledger.pending.lock().remove(&object)),
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(object = object.uuid.hyphenated(), %error, "cannot reapply an erasure yet")
                }
            }
        }
    }

    /// Repeats the erasure of a version. Returns `false` if it must be retried, because it is missing or under a legal hold.
    fn erase_again(&self, object: &ObjectRef) -> Result<bool, ServiceError> {
        let stored = || {
            let records = self.publisher.store.catalog.object_records(&object.uuid)?;
            Ok::<_, ServiceError>(records.into_iter().find(|record| record.object == *object))
        };
        let outcome = match stored()? {
            None => return Ok(false),
            Some(record) if record.data_key.is_none() => return Ok(true),
            Some(_) => self.erase_copy(object, &self.publisher.suppressions.erased_values(), false)?,
        };
        Ok(match (outcome, stored()?) {
            (Some(CopyErasureOutcome::Whole(destruction)), _) => destruction == DestructionOutcome::Destroyed,
            // The hub no longer knows the value, or never did: releases before the suppression list kept nothing of it.
            (None, Some(record)) if !is_redacted_here(&record) => {
                self.destroy_copy(&record)? == DestructionOutcome::Destroyed
            }
            _ => true,
        })
    }
}
