//! Keeps the openings of releases with a direct view in the [journal](crate::state::journal) until another hub has their backup.
//! No recipient gives such an opening back, and without it the view cannot be withdrawn.

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, NodeHash, SECONDS_PER_DAY, TreeSize, UnixSeconds};
use cresset_protocol::limits::{BACKUP_BYTES_MAX, SHARE_BYTES_MAX};
use cresset_protocol::log::backup::BackedUpLeaf;
use cresset_protocol::log::record::{AuditPart, Opening};
use cresset_protocol::log::slot::SlotShare;
use cresset_provenance::{NewLeaf, StoreError};
use minicbor::{Decode, Encode};

use super::{LocalLog, opening_backup};
use crate::tables::Table;

const ROWS_MAX: usize = 1_024;
/// Small batches share a row up to this size.
const SHARED_ROW_BYTES_MAX: usize = 64 << 10;
/// How long an opening is kept whose leaf is not in the log: its append may be queued, refused or lost.
const UNLOGGED_SECONDS_MAX: u64 = SECONDS_PER_DAY;
/// A hub with this many unacknowledged deliveries is not relied on for backups.
const DELIVERIES_MAX: usize = 4_096;

/// The private data of a leaf that may have no index yet.
#[derive(Encode, Decode)]
pub(crate) struct JournaledOpening {
    #[n(0)]
    leaf: NodeHash,
    #[n(1)]
    time: UnixSeconds,
    #[n(2)]
    opening: Opening,
    #[n(3)]
    audit: Option<AuditPart>,
}

impl JournaledOpening {
    /// `None` if the leaf has no private opening.
    pub(crate) fn from_new_leaf(new: &NewLeaf) -> Option<Self> {
        let leaf = &new.entry.leaf;
        Some(Self { leaf: leaf.hash(), time: leaf.time, opening: new.opening.clone()?, audit: new.audit.clone() })
    }
}

/// Journals openings in one write. Returns `false` if there is no room.
pub(crate) fn add_openings(local: &LocalLog, mut openings: Vec<JournaledOpening>) -> Result<bool, StoreError> {
    let bytes = codec::encode(&openings).len();
    if bytes > BACKUP_BYTES_MAX {
        return Ok(false);
    }

    let mut number = local.state.opening_row.lock();
    let stored = read_row(local, &number.to_string())?;
    if stored.is_empty() || codec::encode(&stored).len() + bytes <= SHARED_ROW_BYTES_MAX {
        openings.extend(stored);
    } else {
        let used = BTreeSet::from_iter(Table::Openings.open(&local.store).list_names("")?);
        let Some(free) = (0..ROWS_MAX).find(|free| !used.contains(&free.to_string())) else { return Ok(false) };
        *number = free;
    }

    write_or_delete_row(local, &number.to_string(), &openings)?;
    Ok(true)
}

/// Stores the journaled openings that a restore has lost, if their leaves are back. The caller applies erasures afterwards.
pub(crate) fn restore_lost_openings(local: &LocalLog) -> Result<(), StoreError> {
    let logs = &local.store.logs;
    let _turn = local.state.opening_row.lock();

    for name in Table::Openings.open(&local.store).list_names("")? {
        // Find the openings whose leaves are in the log, but lack their private data.
        let mut lost = Vec::new();
        for JournaledOpening { leaf, opening, audit, .. } in read_row(local, &name)? {
            if let Some(index) = logs.index_of(&local.id, &leaf)?
                && logs.audit_part(&local.id, index)?.is_none()
            {
                lost.push(BackedUpLeaf { index, opening, audit });
            }
        }

        if let Some(first) = lost.iter().map(|leaf| leaf.index).min() {
            // A backup since the restore has skipped these leaves.
            let _backing_up = local.state.backing_up.lock();
            opening_backup::rewind_backup_start(local, first)?;
            logs.put_backed_up(&local.id, &lost)?;
        }
    }
    Ok(())
}

/// Drops the openings whose backup another hub has acknowledged. The backups before the signed leaf `slot` reach up to `covered`.
pub(crate) fn prune_backed_up_openings(local: &LocalLog, covered: TreeSize, slot: LeafIndex) -> Result<(), StoreError> {
    if Table::Openings.open(&local.store).is_empty()? {
        return Ok(());
    }

    let logs = &local.store.logs;
    let acknowledged = find_start_of_acknowledged_backups(local, slot)?..covered.0;
    let now = local.confirmed_now();

    remove_matching_openings(local, |journaled| {
        let Some(index) = logs.index_of(&local.id, &journaled.leaf)? else {
            return Ok(now.0.saturating_sub(journaled.time.0) > UNLOGGED_SECONDS_MAX);
        };

        // After a restore, an opening stays until it has been imported and backed up again.
        Ok(acknowledged.contains(&index.0)
            && index.0 < opening_backup::backed_up_size(local)?.0
            && logs.audit_part(&local.id, index)?.is_some())
    })
}

/// Drops the opening of an erased leaf.
pub(super) fn remove_opening_of_leaf(local: &LocalLog, leaf: &NodeHash) -> Result<(), StoreError> {
    remove_matching_openings(local, |kept| Ok(kept.leaf == *leaf))
}

/// The index after which one hub has acknowledged every backup before `slot`.
fn find_start_of_acknowledged_backups(local: &LocalLog, slot: LeafIndex) -> Result<u64, StoreError> {
    let mut lowest = slot.0;
    for keeper in opening_backup::backup_hubs_for_log(local, &local.id) {
        let deliveries = local.store.queues.deliveries_to(&keeper, DELIVERIES_MAX)?;
        if deliveries.len() == DELIVERIES_MAX {
            continue;
        }

        let mut newest = 0;
        for index in deliveries.iter().filter_map(|(_, delivery)| delivery.index).filter(|index| *index < slot) {
            let opening = local.store.logs.opening(&local.id, index)?;
            if opening.is_some_and(|opening| codec::decode::<SlotShare>(&opening.share, SHARE_BYTES_MAX).is_ok()) {
                newest = index.0.max(newest);
            }
        }
        lowest = lowest.min(newest);
    }
    Ok(lowest)
}

fn remove_matching_openings(
    local: &LocalLog,
    is_obsolete: impl Fn(&JournaledOpening) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    for name in Table::Openings.open(&local.store).list_names("")? {
        let _turn = local.state.opening_row.lock();
        let stored = read_row(local, &name)?;
        let count = stored.len();

        let mut rest = Vec::new();
        for opening in stored {
            if !is_obsolete(&opening)? {
                rest.push(opening);
            }
        }
        if rest.len() < count {
            write_or_delete_row(local, &name, &rest)?;
        }
    }
    Ok(())
}

fn read_row(local: &LocalLog, name: &str) -> Result<Vec<JournaledOpening>, StoreError> {
    Ok(Table::Openings.open(&local.store).get_cbor(name)?.unwrap_or_default())
}

fn write_or_delete_row(local: &LocalLog, name: &str, openings: &[JournaledOpening]) -> Result<(), StoreError> {
    let row = (!openings.is_empty()).then(|| codec::encode(&openings));
    Table::Openings.open(&local.store).commit(name, row)
}
