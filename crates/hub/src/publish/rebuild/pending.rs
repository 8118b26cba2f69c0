//! What remains to be done for rebuilt copies. Withdrawals work these rows off, because that may need the log writer or other hubs.

use cresset_protocol::object::publish_share::ParentRef;
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use crate::tables::{self, Table, leaf_name};

/// An input that is known only by its leaf, until this hub has received it again.
#[derive(Encode, Decode)]
pub(crate) struct PendingInput {
    #[n(0)]
    pub(crate) derived: ObjectRef,
    #[n(1)]
    pub(crate) leaf: ParentRef,
}

/// Not synced: the first write of the copy syncs it.
pub(super) fn mark_rebuild_started(store: &Store, copy: &ObjectRef) -> Result<(), StoreError> {
    Table::RebuildsBegun.open(store).set(row_name(copy), &[])
}

pub(super) fn is_rebuild_started(store: &Store, copy: &ObjectRef) -> Result<bool, StoreError> {
    Table::RebuildsBegun.open(store).contains(row_name(copy))
}

/// Hands a copy on to withdrawals, if its rebuilding was begun.
pub(super) fn mark_finished(store: &Store, copy: &ObjectRef) -> Result<(), StoreError> {
    if !is_rebuild_started(store, copy)? {
        return Ok(());
    }

    Table::RebuiltCopies.open(store).set_cbor(row_name(copy), copy)?;
    Table::RebuildsBegun.open(store).remove(row_name(copy))
}

pub(super) fn add_inputs(store: &Store, derived: &ObjectRef, leaves: &[ParentRef]) -> Result<(), StoreError> {
    let prefix = row_name(derived);
    tables::commit(
        store,
        leaves.iter().map(|leaf| {
            let input = PendingInput { derived: *derived, leaf: *leaf };
            Table::RebuiltInputs.cbor_row(format!("{prefix}/{}", leaf.leaf), &input)
        }),
    )
}

fn row_name(copy: &ObjectRef) -> String {
    format!("{}/{}", copy.uuid, leaf_name(&copy.log, copy.index))
}
