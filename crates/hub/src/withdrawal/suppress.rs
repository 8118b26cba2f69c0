//! Keeps withdrawn content from returning.

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::objects::{NewObject, ObjectRef};
use cresset_provenance::{ProcessedLeaf, StoreError};

use super::{Withdrawals, is_withdrawn};
use crate::suppression::build_pending_rows;

/// Key of a row that exists once withdrawals from earlier releases have been added to the suppression list.
const BACKFILLED: &str = "suppression/backfilled";

impl Withdrawals {
    /// Allows a withdrawn object's content to be published again; `false` if it is not on the suppression list.
    pub fn allow_republishing(&self, uuid: &ObjectUuid) -> Result<bool, StoreError> {
        self.publisher.suppressions().allow_object(uuid)
    }

    /// Stores a new copy of a received version, and returns whether it did.
    pub(crate) fn store_unless_withdrawn(&self, copy: NewObject) -> Result<bool, StoreError> {
        // Prevent a withdrawal from being applied between the check and the write.
        let _following = self.following.lock();
        let ObjectRef { log, index, .. } = copy.record.object;
        if is_withdrawn(&self.store, &log, index)? {
            return Ok(false);
        }

        self.store.receive(vec![ProcessedLeaf { object: Some(copy), ..ProcessedLeaf::nothing(log, index) }])?;
        Ok(true)
    }

    /// Backfills the suppression list with copies that an earlier release withdrew but did not destroy.
    pub(super) fn backfill_suppression_list(&self) -> Result<(), StoreError> {
        if self.store.cursors.cursor(BACKFILLED)?.is_some() {
            return Ok(());
        }

        let mut copies = Vec::new();
        for case in self.list_cases()?.into_iter().filter(|case| case.destroyed.is_none()) {
            if let Some(record) = case.load_copy(&self.store)? {
                copies.push((record, case.class.0));
            }
        }

        if !copies.is_empty() {
            self.store
                .cursors
                .change_cursors(build_pending_rows(copies.iter().map(|(record, class)| (record, *class))))?;
            self.publisher.suppressions().flag_pending_withdrawals();
        }
        self.store.cursors.set_cursor(BACKFILLED, &[1])
    }
}
