//! Other hubs' versions that were erased here for a data subject.
//!
//! Only a private statement records such an erasure, and peers cannot return that after a restore. So the versions are also listed
//! in a file in the anti-rollback fence directory, which a restore does not touch. On PostgreSQL that file is in the database, so
//! each writer keeps a copy on its own disk.

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_provenance::objects::ObjectRef;
use parking_lot::Mutex;

use crate::state::data_dir::DataDirError;
use crate::state::folder::{StateDirectory, create_private_directory};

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
