//! The patches that are not expanded yet. Their leaves stay in the inbox, which keeps their keys and restores a lost row.

use std::collections::BTreeSet;

use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::IngestService;
use crate::tables::{Table, leaf_name};

/// A version that arrived as a patch.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct WaitingPatch {
    /// The version and its leaf.
    #[n(0)]
    pub object: ObjectRef,
    /// The strictest marking of its view.
    #[n(1)]
    pub(crate) marking: Marking,
    /// `None` before the first attempt.
    #[n(2)]
    pub failure: Option<PatchFailure>,
}

/// The failed attempts to get the whole view of a patch.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct PatchFailure {
    /// When the first attempt failed.
    #[n(0)]
    pub since: UnixSeconds,
    #[n(1)]
    pub(crate) next_try: UnixSeconds,
    /// Why the last attempt failed.
    #[n(2)]
    pub reason: String,
}

impl WaitingPatch {
    /// Up to `limit` patches of a log in leaf order, from the leaf `first` on.
    pub(crate) fn load_for_log(store: &Store, log: &LogId, first: u64, limit: usize) -> Result<Vec<Self>, StoreError> {
        Self::load_rows(store, &format!("{log}/"), &format!("{first:016x}"), limit)
    }

    /// The logs that have any. Reads one row if there is none.
    pub(crate) fn list_logs(store: &Store) -> Result<BTreeSet<LogId>, StoreError> {
        let mut logs = BTreeSet::new();
        let mut from = String::new();
        while let Some(patch) = Self::load_rows(store, "", &from, 1)?.pop() {
            // This sorts after every index.
            from = format!("{}/~", patch.object.log);
            logs.insert(patch.object.log);
        }
        Ok(logs)
    }

    pub(crate) fn save(&self, store: &Store) -> Result<(), StoreError> {
        Table::WaitingPatches.open(store).set_cbor(self.row_name(), self)
    }

    pub(crate) fn remove(&self, store: &Store) -> Result<(), StoreError> {
        Table::WaitingPatches.open(store).remove(self.row_name())
    }

    /// Stores the row, unless an earlier pass of the inbox has done so.
    pub(super) fn save_and_notify_if_absent(&self, ingest: &IngestService) -> Result<(), StoreError> {
        if !Table::WaitingPatches.open(&ingest.store).contains(self.row_name())? {
            self.save(&ingest.store)?;
            ingest.patch_arrived.notify_one();
        }
        Ok(())
    }

    /// Ends the pause after this patch's last failed attempt, if there was one.
    pub(super) fn mark_stored_row_due(&self, store: &Store) -> Result<(), StoreError> {
        let Some(mut stored) = Self::load_rows(store, &self.row_name(), "", 1)?.pop() else { return Ok(()) };
        let Some(failure) = &mut stored.failure else { return Ok(()) };
        failure.next_try = UnixSeconds(0);
        stored.save(store)
    }

    fn row_name(&self) -> String {
        leaf_name(&self.object.log, self.object.index)
    }

    fn load_rows(store: &Store, prefix: &str, from: &str, limit: usize) -> Result<Vec<Self>, StoreError> {
        let rows = Table::WaitingPatches.open(store).read_range(prefix, from, limit)?;
        rows.iter().map(|(_, row)| Table::WaitingPatches.decode_cbor(row)).collect()
    }
}

impl IngestService {
    /// Among the first `limit` waiting patches, those whose whole view could be neither built nor fetched so far.
    pub fn stalled_patches(&self, limit: usize) -> Result<Vec<WaitingPatch>, StoreError> {
        let mut patches = WaitingPatch::load_rows(&self.store, "", "", limit)?;
        patches.retain(|patch| patch.failure.is_some());
        Ok(patches)
    }
}
