//! Requests of data subjects: finds a value in everything that the hub keeps, says who got it, and erases or corrects it.
//!
//! The value is held in memory for one request, and written nowhere: the suppression list has only its keyed digests.
//!
//! The ledger lists other hubs' versions that were erased here. Only a private statement records such an erasure, and
//! peers cannot return that after a restore. So the versions are also listed in a file in the anti-rollback fence
//! directory, which a restore does not touch. On PostgreSQL that file is in the database, so each writer keeps a copy
//! on its own disk.

mod erase;
mod find;
mod queues;
mod received;
mod report;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::objects::ObjectRef;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use parking_lot::Mutex;

use crate::catalog::Cursor;
use crate::counted_lock::CountedLock;
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::sites::SiteDeclarationService;
use crate::state::data_dir::DataDirError;
use crate::state::folder::{StateDirectory, create_private_directory};
use crate::tables::Table;
use crate::withdrawal::Withdrawals;

pub use crate::suppression::SubjectValueMatcher;
pub use queues::{SubjectItemVisitor, redact_queued_document};
pub use report::{
    ErasedObject, ErasureReport, RemainderAction, SubjectAllowRequest, SubjectDataItem, SubjectDataRecipient,
    SubjectEraseRequest, SubjectFindRequest, SubjectObjectMatch, SubjectSearchResults,
};

/// Searches that are remembered for the erasure that may follow.
const SEARCHES_MAX: u64 = 1_024;

const FILE: &str = "erased-objects.cbor";

const COPY: &str = "erased-objects.copy";

/// Some 900,000 versions.
const FILE_BYTES_MAX: usize = 64 << 20;

/// Searches and erases the data that a gateway stores besides objects. All calls block.
pub trait GatewayData: Send + Sync {
    /// The tables that [`Self::search_and_erase_selected`] covers.
    fn tables(&self) -> &'static [Table] {
        &[]
    }

    /// Visits every item that contains the value, and erases those for which `visit` returns `true`.
    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError>;

    /// The recorded recipients of an object through this gateway.
    fn recipients(&self, _object: &ObjectUuid) -> Result<Vec<SubjectDataRecipient>, ServiceError> {
        Ok(Vec::new())
    }
}

/// Answers requests of data subjects. All calls block.
#[derive(Clone)]
pub struct DataSubjectService {
    publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
    sites: Arc<SiteDeclarationService>,
    ledger: Arc<ErasureLedger>,
    gateways: Vec<Arc<dyn GatewayData>>,
    /// The ingest lock. It ensures that an object screened before a value was suppressed is not stored afterwards.
    pub(crate) intake: Arc<CountedLock>,
    /// Where the change feed ended when a value was last searched for, by its keyed digest.
    searches: Cache<u64, Cursor>,
}

impl DataSubjectService {
    pub(crate) fn new(
        publisher: Arc<Publisher>,
        withdrawals: Arc<Withdrawals>,
        sites: Arc<SiteDeclarationService>,
        ledger: Arc<ErasureLedger>,
    ) -> Self {
        let searches = Cache::builder().max_capacity(SEARCHES_MAX).eviction_policy(EvictionPolicy::lru()).build();
        Self { publisher, withdrawals, sites, ledger, gateways: Vec::new(), intake: Arc::default(), searches }
    }

    /// Returns a copy of the service that also searches these gateways' data.
    pub fn with_gateways(&self, gateways: Vec<Arc<dyn GatewayData>>) -> Self {
        Self { gateways, ..self.clone() }
    }

    fn hash_searched_value(&self, value: &str) -> u64 {
        self.publisher.suppressions().key.digest("search", value.as_bytes())
    }

    /// Searches everything but stored objects, and erases the items for which `visit` returns `true`.
    fn search_and_erase_selected_items(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        queues::search_and_erase_selected(&self.publisher, needle, visit)?;
        self.search_and_erase_in_tables(needle, visit)
    }
}

/// The persistent list of erased versions, and those of them whose erasure is not yet confirmed.
pub(crate) struct ErasureLedger {
    folder: StateDirectory,
    pending: Mutex<BTreeSet<ObjectRef>>,
    /// Held while a copy is erased. True if an interrupted erasure may have left a redacted copy in the stash.
    erasing: Mutex<bool>,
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

    fn add(&self, object: ObjectRef) -> Result<(), DataDirError> {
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
