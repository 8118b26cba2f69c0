//! Applies every WITHDRAW and ERASE of the local log again, because a restored disk may hold what was destroyed after
//! its backup.

use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId, NodeHash, ObjectUuid, ObjectVersion, TreeSize};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::public::{ErasedExtent, PublicShare};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::{Store, StoreError};

use super::records::load_publish_share;
use super::{LocalLog, openings, read_progress_mark, write_progress_mark};
use crate::tables::Table;

/// Applies the leaves since the last call.
pub fn apply_new_erasures(local: &LocalLog) -> Result<(), StoreError> {
    let mut at = read_progress_mark(local, Table::ErasurePositions)?;

    for entry in local.store.logs.scan_entries(&local.id, at..local.size()?.0) {
        let (index, entry) = match entry {
            // Stop at a gap; this resumes when peers have filled it.
            Err(StoreError::Gap { .. }) => break,
            entry => entry?,
        };
        at = index.0 + 1;

        // After a WITHDRAW, the owner's own copy stays until an ERASE names it.
        if entry.leaf.kind == LeafKind::Withdraw {
            erase_referenced_leaf_content(local, &entry, None)?;
        } else if entry.leaf.kind == LeafKind::Erase
            && let Some(extent) = read_erased_extent(local, &entry)
        {
            erase_referenced_leaf_content(local, &entry, Some(extent))?;
        }
    }
    write_progress_mark(local, Table::ErasurePositions, at)
}

/// Rewinds the cursors, because the leaves from `size` on have been replaced.
pub(crate) fn rewind_cursors(local: &LocalLog, size: TreeSize) -> Result<(), StoreError> {
    for table in [Table::ErasurePositions, Table::WithdrawalPositions] {
        if size.0 < read_progress_mark(local, table)? {
            write_progress_mark(local, table, size.0)?;
        }
    }
    Ok(())
}

/// How much an ERASE entry destroys. `None` if it is unreadable, or its target is in another log.
fn read_erased_extent(local: &LocalLog, entry: &Entry) -> Option<ErasedExtent> {
    match PublicShare::decode(&entry.leaf, &local.id, &entry.opening.as_ref()?.share) {
        Ok(PublicShare::Erase(share)) if share.target_log.is_none() => Some(share.extent),
        _ => None,
    }
}

/// Deletes the envelope of the leaf that `entry` names by its hash, and as much else of it as `extent` says.
fn erase_referenced_leaf_content(
    local: &LocalLog,
    entry: &Entry,
    extent: Option<ErasedExtent>,
) -> Result<(), StoreError> {
    let Some(target) = local.store.logs.index_of(&local.id, &NodeHash(entry.leaf.binding.0))? else { return Ok(()) };
    let leaf = local.store.logs.entry(&local.id, target)?.leaf;
    local.store.envelopes.erase_envelopes(&[HeaderDigest(leaf.binding.0)])?;

    if let Some(extent) = extent {
        erase_version_copies_at_leaf(local, target)?;
        if extent == ErasedExtent::PayloadAndOpening {
            openings::remove_opening_of_leaf(local, &leaf.hash())?;
            local.store.logs.erase_opening(&local.id, target)?;
        }
    }

    tracing::debug!(%target, ?extent, "a withdrawal or erasure in the log is applied");
    Ok(())
}

/// The version that the PUBLISH or RELEASE at a leaf is about, if its commitment opening is here.
pub(crate) fn find_version_at_leaf(
    store: &Store,
    log: &LogId,
    index: LeafIndex,
) -> Result<Option<(ObjectUuid, ObjectVersion)>, StoreError> {
    let Some(opening) = store.logs.opening(log, index)? else { return Ok(None) };
    if let Ok(share) = PublishShare::from_bytes(&opening.share) {
        return Ok(Some((share.uuid, share.version)));
    }
    Ok(ReleaseShare::decode(&opening.share).ok().map(|share| (share.uuid, share.version)))
}

/// Erases every copy of the version that a leaf names.
fn erase_version_copies_at_leaf(local: &LocalLog, target: LeafIndex) -> Result<(), StoreError> {
    let Some((uuid, version)) = find_version_at_leaf(&local.store, &local.id, target)? else { return Ok(()) };
    for record in local.store.catalog.object_records(&uuid)? {
        if record.object.log == local.id
            && record.object.version == version
            && record.data_key.is_some()
            && !may_be_later_release(local, &record, target)?
        {
            local.store.objects.erase_object(&record.object)?;
        }
    }
    Ok(())
}

/// Whether a copy may have been published again after `target`, as an imported version can be. Such a copy is erased separately.
fn may_be_later_release(local: &LocalLog, record: &ObjectRecord, target: LeafIndex) -> Result<bool, StoreError> {
    if record.object.index <= target {
        return Ok(false);
    }
    // A copy without an envelope is indexed by its RELEASE leaf.
    if record.header.is_none() {
        return Ok(true);
    }

    let share = load_publish_share(&local.store, &local.id, record.object.index)?;
    Ok(share.is_some_and(|share| share.origin_proof.is_some()))
}
