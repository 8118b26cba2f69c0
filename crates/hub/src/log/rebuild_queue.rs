//! The ranges of this hub's logs whose rows have to be rebuilt, because openings or views of them have come back.

use std::ops::Range;

use cresset_protocol::codec;
use cresset_protocol::ids::LogId;
use cresset_provenance::StoreError;
use minicbor::{Decode, Encode};

use super::LocalLog;
use crate::tables::Table;

const LEAVES_PER_PAGE: u64 = 1_024;

#[derive(Clone, Copy, Encode, Decode)]
struct QueuedRange {
    #[n(0)]
    log: LogId,
    #[n(1)]
    next: u64,
    #[n(2)]
    end: u64,
}

/// Queues leaves of one of this hub's logs. Does nothing for another hub's log.
pub(crate) fn enqueue_own_leaves(local: &LocalLog, log: &LogId, leaves: Range<u64>) -> Result<(), StoreError> {
    let Some(generation) = list_own_log_ids(local).iter().position(|own| own == log) else { return Ok(()) };
    if leaves.is_empty() {
        return Ok(());
    }

    // The names sort in the order of logging, because the rows of a release depend on those of earlier ones.
    let name = format!("{generation:08x}/{:016x}/{:016x}", leaves.start, leaves.end);
    let range = QueuedRange { log: *log, next: leaves.start, end: leaves.end };

    let _turn = local.state.rebuilding.lock();
    Table::RebuildQueue.open(&local.store).commit_cbor(name, &range)?;
    local.state.rebuild_queued.notify_one();
    Ok(())
}

/// Queues all of this hub's logs, unless that was done before.
pub(crate) fn enqueue_own_logs_once(local: &LocalLog) -> Result<(), StoreError> {
    if Table::OwnLogsQueued.open(&local.store).contains("")? {
        return Ok(());
    }

    for log in list_own_log_ids(local) {
        // A hub that was recovered without a backup may lack an earlier generation.
        let size = local.store.logs.log_size(&log).or_else(StoreError::empty_if_unknown_log)?;
        enqueue_own_leaves(local, &log, 0..size.0)?;
    }
    Table::OwnLogsQueued.open(&local.store).set("", &[1])
}

/// Makes the next [`enqueue_own_logs_once`] queue all logs again.
pub(crate) fn reset_backfill_marker(local: &LocalLog) -> Result<(), StoreError> {
    Table::OwnLogsQueued.open(&local.store).commit("", None)
}

pub(crate) fn is_empty(local: &LocalLog) -> Result<bool, StoreError> {
    Table::RebuildQueue.open(&local.store).is_empty()
}

/// Passes the oldest page of leaves to `rebuild`, and dequeues it if that succeeds. Returns whether there was one.
pub(crate) fn rebuild_and_dequeue_page(
    local: &LocalLog,
    rebuild: impl FnOnce(&LogId, Range<u64>) -> Result<(), StoreError>,
) -> Result<bool, StoreError> {
    let _turn = local.state.rebuilding.lock();
    let Some((name, row)) = Table::RebuildQueue.open(&local.store).read_range("", "", 1)?.pop() else {
        return Ok(false);
    };
    let range: QueuedRange = Table::RebuildQueue.decode_cbor(&row)?;

    let next = range.end.min(range.next.saturating_add(LEAVES_PER_PAGE));
    rebuild(&range.log, range.next..next)?;

    let rest = (next < range.end).then(|| codec::encode(&QueuedRange { next, ..range }));
    Table::RebuildQueue.open(&local.store).commit(name, rest)?;
    Ok(true)
}

/// This hub's logs, oldest first.
fn list_own_log_ids(local: &LocalLog) -> Vec<LogId> {
    let snapshot = local.membership.snapshot();
    snapshot.roster.hub(&local.me).iter().flat_map(|hub| &hub.logs).map(|log| log.id).collect()
}
