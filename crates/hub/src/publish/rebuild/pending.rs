//! What remains to be done for rebuilt copies. Withdrawals work these rows off, because that may need the log writer or other hubs.

use cresset_protocol::codec;
use cresset_protocol::object::publish_share::ParentRef;
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

/// Key prefix for copies whose rebuilding has begun, so that it is repeated after a crash.
const BEGUN: &str = "rebuilt/begun/";
/// Key prefix for the [`ObjectRef`] of each rebuilt copy to which later restrictions have yet to be applied. Sorted by object.
pub(crate) const COPIES: &str = "rebuilt/copy/";
/// Key prefix for each [`PendingInput`].
pub(crate) const INPUTS: &str = "rebuilt/input/";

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
    store.cursors.set_cursor(&row_key(BEGUN, copy), &[])
}

pub(super) fn is_rebuild_started(store: &Store, copy: &ObjectRef) -> Result<bool, StoreError> {
    Ok(store.cursors.cursor(&row_key(BEGUN, copy))?.is_some())
}

/// Hands a copy on to withdrawals, if its rebuilding was begun.
pub(super) fn mark_finished(store: &Store, copy: &ObjectRef) -> Result<(), StoreError> {
    if !is_rebuild_started(store, copy)? {
        return Ok(());
    }

    store.cursors.set_cursor(&row_key(COPIES, copy), &codec::encode(copy))?;
    store.cursors.remove_cursor(&row_key(BEGUN, copy))
}

pub(super) fn add_inputs(store: &Store, derived: &ObjectRef, leaves: &[ParentRef]) -> Result<(), StoreError> {
    let prefix = row_key(INPUTS, derived);
    store.cursors.change_cursors(leaves.iter().map(|leaf| {
        let input = PendingInput { derived: *derived, leaf: *leaf };
        (format!("{prefix}/{}", leaf.leaf), Some(codec::encode(&input)))
    }))
}

fn row_key(prefix: &str, copy: &ObjectRef) -> String {
    format!("{prefix}{}/{}/{:016x}", copy.uuid, copy.log, copy.index.0)
}
