//! Other hubs' versions that were erased here for a data subject.
//!
//! Only a private statement records such an erasure, and peers cannot give that back after a restore. So the versions are also listed in
//! a file beside the fence, which is in no backup and goes back with none. On PostgreSQL that file is in the database, so each writer
//! keeps a copy on its own disk.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::codec;
use cresset_protocol::log::public::EraseCause;
use cresset_provenance::objects::ObjectRef;
use parking_lot::Mutex;

use super::Subjects;
use crate::error::ServiceError;
use crate::state::data_dir::DataDirError;
use crate::state::folder::{Folder, create_private};
use crate::withdrawal::Destruction;

const FILE: &str = "erased-objects.cbor";
const COPY: &str = "erased-objects.copy";
/// Some 900,000 versions.
const FILE_BYTES_MAX: usize = 64 << 20;
/// How often a version under a legal hold is tried again.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
/// Lets a burst of arrivals gather.
const GATHER_PAUSE: Duration = Duration::from_millis(200);

/// The file, and those of its versions that are not known to be destroyed.
pub(crate) struct Ledger {
    folder: Folder,
    pending: Mutex<BTreeSet<ObjectRef>>,
}

impl Ledger {
    /// Reads the file in the fence's directory. A missing one is empty. A writer on PostgreSQL merges it with its copy.
    pub(crate) fn open(folder: Folder, is_shared_writer: bool) -> Result<Self, DataDirError> {
        let (listed, copied) = (read(&folder, FILE)?, read(&folder.directory().into(), COPY)?);
        let all = &listed | &copied;
        if is_shared_writer && listed != copied {
            let bytes = codec::encode(&all);
            folder.write(FILE, &bytes)?;
            write_copy(&folder, &bytes)?;
        }
        Ok(Self { pending: Mutex::new(all), folder })
    }

    pub(super) fn add(&self, objects: &[ObjectRef]) -> Result<(), DataDirError> {
        let mut pending = self.pending.lock();
        let mut all = read(&self.folder, FILE)?;
        all.extend(objects);
        let bytes = codec::encode(&all);
        self.folder.write(FILE, &bytes)?;
        pending.extend(objects);
        if self.folder.is_shared()
            && let Err(error) = write_copy(&self.folder, &bytes)
        {
            tracing::warn!(%error, "cannot copy the list of erased objects; a restore of the database would undo this erasure");
        }
        Ok(())
    }
}

fn write_copy(folder: &Folder, bytes: &[u8]) -> Result<(), DataDirError> {
    create_private(folder.directory())?;
    Folder::from(folder.directory()).write(COPY, bytes)
}

fn read(folder: &Folder, name: &str) -> Result<BTreeSet<ObjectRef>, DataDirError> {
    match folder.read(name, FILE_BYTES_MAX) {
        Ok(bytes) => codec::decode(&bytes, FILE_BYTES_MAX)
            .map_err(|_| DataDirError::Damaged { path: folder.path(name), what: "list of erased objects" }),
        Err(DataDirError::Missing { .. }) => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}

impl Subjects {
    /// Destroys listed versions that arrive again, or whose legal hold has ended. Runs until it is dropped.
    pub(crate) async fn enforce(self: Arc<Self>) {
        let mut changed = self.publisher.catalog.subscribe();
        loop {
            let _ = tokio::time::timeout(RETRY_PERIOD, changed.changed()).await;
            tokio::task::block_in_place(|| self.apply_ledger());
            tokio::time::sleep(GATHER_PAUSE).await;
        }
    }

    /// Destroys the listed versions that are in the store.
    pub(crate) fn apply_ledger(&self) {
        let pending = self.ledger.pending.lock().clone();
        for object in pending {
            match self.destroy_again(&object) {
                Ok(true) => drop(self.ledger.pending.lock().remove(&object)),
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(object = object.uuid.hyphenated(), %error, "an erasure is not repeated yet")
                }
            }
        }
    }

    /// Returns whether the version is here, and destroyed.
    fn destroy_again(&self, object: &ObjectRef) -> Result<bool, ServiceError> {
        let mut records = self.publisher.store.object_records(&object.uuid)?;
        records.retain(|record| record.object == *object);
        Ok(self.withdrawals.destroy(&records, EraseCause::DataSubject)? == [Destruction::Destroyed])
    }
}
