//! Keeps withdrawn content from returning.

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::objects::{NewObject, ObjectRef};
use cresset_provenance::{ProcessedLeaf, StoreError};

use super::{Withdrawals, is_withdrawn};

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
}
