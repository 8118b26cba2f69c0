//! Other hubs' versions that were erased here for a data subject.
//!
//! Only a private statement records such an erasure, and peers cannot give that back after a restore. So the versions are also listed in
//! a file beside the fence, which is in no backup and goes back with none.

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
use crate::state::folder::Folder;
use crate::withdrawal::Destruction;

const FILE: &str = "erased-objects.cbor";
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
    /// Reads the file in the fence's directory. A missing one is empty.
    pub(crate) fn open(folder: Folder) -> Result<Self, DataDirError> {
        Ok(Self { pending: Mutex::new(read(&folder)?), folder })
    }

    pub(super) fn add(&self, objects: &[ObjectRef]) -> Result<(), DataDirError> {
        let mut pending = self.pending.lock();
        let mut all = read(&self.folder)?;
        all.extend(objects);
        self.folder.write(FILE, &codec::encode(&all))?;
        pending.extend(objects);
        Ok(())
    }
}

fn read(folder: &Folder) -> Result<BTreeSet<ObjectRef>, DataDirError> {
    match folder.read(FILE, FILE_BYTES_MAX) {
        Ok(bytes) => codec::decode(&bytes, FILE_BYTES_MAX)
            .map_err(|_| DataDirError::Damaged { path: folder.path(FILE), what: "list of erased objects" }),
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
