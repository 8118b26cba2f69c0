//! Converts a time into sizes of another hub's logs.
//!
//! An intruder writes the times in that hub's leaves, so only this hub's own observations count. A log only grows: a leaf that
//! was seen before a time proves that all earlier leaves existed then. Missing evidence can only set more aside.

use std::collections::BTreeMap;

use cresset_protocol::ids::{LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::public::PublicShare;
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::{Store, StoreError};

use super::records::for_each_object;
use crate::log::LocalLog;

const ENTRIES_PER_READ: u64 = 1_024;

/// The size that each log of `hub` is known to have had before `time`. Logs without evidence are left out.
pub(super) fn find_sizes_known_before(
    local: &LocalLog,
    hub: &HubEntry,
    time: UnixSeconds,
) -> Result<BTreeMap<LogId, TreeSize>, StoreError> {
    // HEADS leaves keep their times through a restore, which stores objects anew.
    let witnessed = find_last_witnessed_heads(local, hub, time)?;
    let mut sizes = BTreeMap::from_iter(witnessed.iter().map(|head| (head.log, head.size)));

    // Arrivals are exact to the second.
    for_each_object(&local.store, |copies| {
        for copy in copies.iter().filter(|copy| copy.origin == hub.id && copy.stored < time) {
            raise_size(&mut sizes, copy.object.log, TreeSize(copy.object.index.0.saturating_add(1)));
        }
        Ok(())
    })?;

    // A generation of a log ends before the next one begins.
    let newest_known = hub.logs.iter().rposition(|log| sizes.contains_key(&log.id)).unwrap_or(0);
    for log in hub.logs.iter().take(newest_known) {
        raise_size(&mut sizes, log.id, load_stored_size(&local.store, &log.id)?);
    }
    Ok(sizes)
}

fn raise_size(sizes: &mut BTreeMap<LogId, TreeSize>, log: LogId, size: TreeSize) {
    let known = sizes.entry(log).or_insert(size);
    *known = size.max(*known);
}

/// The heads of `hub` in the last own HEADS leaf before `time` that names any.
fn find_last_witnessed_heads(local: &LocalLog, hub: &HubEntry, time: UnixSeconds) -> Result<Vec<LogHead>, StoreError> {
    let snapshot = local.membership.snapshot();
    let Some(me) = snapshot.roster.hub(&local.me) else { return Ok(Vec::new()) };

    for own_log in me.logs.iter().rev() {
        let mut end = load_stored_size(&local.store, &own_log.id)?.0;
        while end > 0 {
            let start = end.saturating_sub(ENTRIES_PER_READ);
            let entries = match local.store.logs.entries(&own_log.id, start..end) {
                // Damage must not prevent an emergency order.
                Err(StoreError::Gap { .. }) => Vec::new(),
                entries => entries?,
            };

            let earlier = entries.iter().rev().filter(|entry| entry.leaf.time < time);
            let mut named = earlier.map(|entry| decode_heads_of_hub(entry, &own_log.id, hub));
            if let Some(heads) = named.find(|heads| !heads.is_empty()) {
                return Ok(heads);
            }
            end = start;
        }
    }
    Ok(Vec::new())
}

/// The heads of `hub` that an entry of `own_log` confirms; none unless it is a HEADS leaf.
fn decode_heads_of_hub(entry: &Entry, own_log: &LogId, hub: &HubEntry) -> Vec<LogHead> {
    if entry.leaf.kind == LeafKind::Heads
        && let Some(opening) = &entry.opening
        && let Ok(PublicShare::Heads(share)) = PublicShare::decode(&entry.leaf, own_log, &opening.share)
    {
        return share.heads.into_iter().filter(|head| hub.logs.iter().any(|log| log.id == head.log)).collect();
    }
    Vec::new()
}

fn load_stored_size(store: &Store, log: &LogId) -> Result<TreeSize, StoreError> {
    match store.logs.log_size(log) {
        Err(StoreError::UnknownLog { .. }) => Ok(TreeSize(0)),
        size => size,
    }
}
