//! Applies every WITHDRAW and ERASE of the local log again, because a restored disk may hold what was destroyed after
//! its backup.

use cresset_protocol::ids::{HeaderDigest, LeafIndex, NodeHash, TreeSize};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::public::{ErasedExtent, PublicShare};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::StoreError;

use super::{LocalLog, mark, set_mark};

/// Cursor with the log size up to which this is done.
const DONE: &str = "own-log/erasures";
/// Leaves read at a time.
const ENTRIES_PER_READ: u64 = 1_024;

/// Applies the leaves since the last call.
pub fn apply(local: &LocalLog) -> Result<(), StoreError> {
    let size = local.store.log_size(&local.id)?;
    let mut at = done(local)?.0;
    while at < size.0 {
        let entries = match local.store.entries(&local.id, at..(at + ENTRIES_PER_READ).min(size.0)) {
            Ok(entries) if !entries.is_empty() => entries,
            // Stop at a gap; this resumes when peers have filled it.
            Ok(_) | Err(StoreError::Gap { .. }) => break,
            Err(error) => return Err(error),
        };
        at += entries.len() as u64;
        for entry in entries {
            apply_one(local, &entry)?;
        }
    }
    set_mark(local, DONE, &at.to_be_bytes())
}

/// Rewinds the cursor, because the leaves from `size` on have been replaced.
pub(crate) fn look_again_from(local: &LocalLog, size: TreeSize) -> Result<(), StoreError> {
    if size < done(local)? { set_mark(local, DONE, &size.0.to_be_bytes()) } else { Ok(()) }
}

fn apply_one(local: &LocalLog, entry: &Entry) -> Result<(), StoreError> {
    let extent = match entry.leaf.kind {
        // The owner's own copy stays until an ERASE names it.
        LeafKind::Withdraw => None,
        LeafKind::Erase => {
            let opening = entry.opening.as_ref();
            match opening.and_then(|opening| PublicShare::decode(&entry.leaf, &local.id, &opening.share).ok()) {
                Some(PublicShare::Erase(share)) if share.target_log.is_none() => Some(share.extent),
                _ => return Ok(()),
            }
        }
        _ => return Ok(()),
    };
    let Some(target) = local.store.index_of(&local.id, &NodeHash(entry.leaf.binding.0))? else { return Ok(()) };
    let leaf = local.store.entry(&local.id, target)?.leaf;
    local.store.erase_envelope(&HeaderDigest(leaf.binding.0))?;
    if let Some(extent) = extent {
        erase_objects(local, target)?;
        if extent == ErasedExtent::PayloadAndOpening {
            local.store.erase_opening(&local.id, target)?;
        }
    }
    tracing::info!(%target, ?extent, "what the log says was withdrawn or erased is gone again");
    Ok(())
}

/// Erases every copy of the version that a PUBLISH names.
fn erase_objects(local: &LocalLog, target: LeafIndex) -> Result<(), StoreError> {
    let opening = local.store.opening(&local.id, target)?;
    let share = opening.and_then(|opening| PublishShare::from_bytes(&opening.share).ok());
    let Some(share) = share else { return Ok(()) };
    for record in local.store.object_records(&share.uuid)? {
        if record.object.log == local.id && record.object.version == share.version {
            local.store.erase_object(&record.object)?;
        }
    }
    Ok(())
}

fn done(local: &LocalLog) -> Result<TreeSize, StoreError> {
    let bytes = mark(local, DONE)?.and_then(|bytes| bytes.try_into().ok());
    Ok(TreeSize(bytes.map_or(0, u64::from_be_bytes)))
}
