//! The patches that are not expanded yet. Their leaves stay in the inbox, which keeps their keys and restores a lost row.

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::IngestService;

/// Names of the rows: this prefix, the log, a slash and the leaf's index.
const WAITING: &str = "private/patches/";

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
        Self::load_rows(store, &format!("{WAITING}{log}/"), &format!("{first:016x}"), limit)
    }

    /// The logs that have any. Reads one row if there is none.
    pub(crate) fn list_logs(store: &Store) -> Result<BTreeSet<LogId>, StoreError> {
        let mut logs = BTreeSet::new();
        let mut from = String::new();
        while let Some(patch) = Self::load_rows(store, WAITING, &from, 1)?.pop() {
            // This sorts after every index.
            from = format!("{}/~", patch.object.log);
            logs.insert(patch.object.log);
        }
        Ok(logs)
    }

    pub(crate) fn save(&self, store: &Store) -> Result<(), StoreError> {
        store.cursors.set_cursor(&self.row_name(), &codec::encode(self))
    }

    pub(crate) fn remove(&self, store: &Store) -> Result<(), StoreError> {
        store.cursors.remove_cursor(&self.row_name())
    }

    /// Stores the row, unless an earlier pass of the inbox has done so.
    pub(super) fn save_and_notify_if_absent(&self, ingest: &IngestService) -> Result<(), StoreError> {
        if ingest.store.cursors.cursor(&self.row_name())?.is_none() {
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
        format!("{WAITING}{}/{:016x}", self.object.log, self.object.index.0)
    }

    fn load_rows(store: &Store, prefix: &str, from: &str, limit: usize) -> Result<Vec<Self>, StoreError> {
        let rows = store.cursors.cursors_from(prefix, from, limit)?;
        let patches: Result<Vec<Self>, _> = rows.iter().map(|(_, row)| minicbor::decode(row)).collect();
        patches.map_err(|_| StoreError::Inconsistent { what: "waiting patch" })
    }
}

impl IngestService {
    /// Among the first `limit` waiting patches, those whose whole view could be neither built nor fetched so far.
    pub fn stalled_patches(&self, limit: usize) -> Result<Vec<WaitingPatch>, StoreError> {
        let mut patches = WaitingPatch::load_rows(&self.store, WAITING, "", limit)?;
        patches.retain(|patch| patch.failure.is_some());
        Ok(patches)
    }
}
