//! Online repair: fetches from peers the leaves that an offline repair could not save, and detects when a full or
//! failed disk accepts writes again.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cresset_network::{EntriesRequest, NetworkHandle, RequestError};
use cresset_protocol::ids::{ConsortiumId, HubId, LeafIndex, LogId, TreeSize};
use cresset_protocol::log::entry::{CheckedEntry, Entry, EntryError};
use cresset_protocol::log::package::{Package, PackageError};
use cresset_provenance::{StorageProblem, Store, StoreError};
use cresset_tasks::block_in_place;
use thiserror::Error;

use super::LifecycleService;
use crate::jobs::{Job, Next};
use crate::log::erasures;

/// How often to check for work. That is usually one read of an empty column family.
const PERIOD: Duration = Duration::from_secs(5);
/// After this time the next hub is tried.
const FILL_TIMEOUT: Duration = Duration::from_secs(60);

/// Periodically retries a full disk and fills the gaps in stored logs, until the node stops.
pub async fn run_repair_loop(lifecycle: Arc<LifecycleService>, mut job: Job<'_>) {
    loop {
        let written = retry_full_disk(&lifecycle);
        let repaired = repair_gaps(&lifecycle).await;
        job.record(written.and(repaired));
        job.wait(Next::After(PERIOD)).await;
    }
}

fn retry_full_disk(lifecycle: &LifecycleService) -> Result<(), StoreError> {
    if lifecycle.store.trouble() == Some(StorageProblem::Full) {
        block_in_place(|| lifecycle.store.try_writing())?;
        tracing::info!("there is room on the disk again");
    }
    Ok(())
}

async fn repair_gaps(lifecycle: &Arc<LifecycleService>) -> Result<(), StoreError> {
    for (log, range) in block_in_place(|| lifecycle.store.logs.gaps())? {
        // Fetch the leaves of one gap from peers.
        let filler =
            GapFiller { store: &lifecycle.store, network: &lifecycle.network, consortium: lifecycle.log.consortium };
        let is_filled = filler.fill(log, range, FILL_TIMEOUT).await;
        if !is_filled || log != lifecycle.log.id {
            continue;
        }

        // The recovered leaves may include a WITHDRAW or ERASE.
        if let Err(error) = block_in_place(|| erasures::apply_new_erasures(&lifecycle.log)) {
            tracing::error!(%error, "cannot apply the erasures in the recovered leaves");
        }
    }
    Ok(())
}

/// Waits for a fatal database error, then at least `pause`, then until the disk works again. The database must then be reopened.
pub async fn wait_for_disk_recovery(lifecycle: &LifecycleService, pause: Duration) {
    let refused = || matches!(lifecycle.store.trouble(), Some(StorageProblem::Refused { .. }));
    let mut tick = tokio::time::interval(PERIOD);
    while !refused() {
        tick.tick().await;
    }

    tokio::time::sleep(pause).await;
    loop {
        tick.tick().await;
        if refused() {
            match block_in_place(|| lifecycle.store.try_disk()) {
                Ok(()) => return,
                Err(error) => tracing::error!(error = error.with_causes(), "cannot write to the disk"),
            }
        }
    }
}

/// Fetches lost leaves from peers. It needs none of the hub's services, so it also works before they start.
pub(crate) struct GapFiller<'a> {
    pub(crate) store: &'a Store,
    pub(crate) network: &'a NetworkHandle,
    pub(crate) consortium: ConsortiumId,
}

impl GapFiller<'_> {
    /// Asks one connected hub after the other until one has the right leaves. Returns whether one had them.
    pub(crate) async fn fill(&self, log: LogId, range: Range<u64>, peer_timeout: Duration) -> bool {
        for peer in self.network.full_peers() {
            let filled = tokio::time::timeout(peer_timeout, self.fill_from_peer(peer.hub, log, range.clone())).await;
            match filled.unwrap_or(Err(RepairError::Slow)) {
                Ok(()) => {
                    tracing::info!(%log, ?range, hub = %peer.hub, "recovered damaged leaves from a peer");
                    return true;
                }
                Err(error) => {
                    tracing::debug!(%log, ?range, hub = %peer.hub, %error, "cannot recover damaged leaves from a peer")
                }
            }
        }
        false
    }

    /// Fetches the damaged leaves of `gap` from one hub, and stores them.
    async fn fill_from_peer(&self, hub: HubId, log: LogId, gap: Range<u64>) -> Result<(), RepairError> {
        // A gap covers a whole bundle, whose newest leaves may be intact here and not yet at any peer.
        let read = |index| self.store.logs.entry(&log, LeafIndex(index)).ok()?.check(&self.consortium, &log).ok();
        let intact: Vec<_> = block_in_place(|| (gap.start + 1..gap.end).rev().map_while(read).collect());
        let range = gap.start..gap.end - intact.len() as u64;

        let mut entries = self.fetch_range(hub, log, range).await?;
        entries.extend(intact.into_iter().rev().map(CheckedEntry::into_entry));
        Ok(block_in_place(|| self.store.logs.fill_gap(&log, gap, &entries))?)
    }

    /// Fetches and checks the entries of `range` from one hub.
    async fn fetch_range(&self, hub: HubId, log: LogId, range: Range<u64>) -> Result<Vec<Entry>, RepairError> {
        // No proof is needed with a tree head that ends at the gap: the store checks each leaf against its tree.
        let request =
            EntriesRequest { log, from: LeafIndex(range.start), to: LeafIndex(range.end), head: TreeSize(range.end) };
        let mut packages = self.network.fetch_entries(hub, request).await?;

        let mut entries: Vec<Entry> = Vec::new();
        while let Some(bytes) = packages.next().await? {
            let package = Package::decode(&bytes)?;

            // Packages must follow each other without a hole, and stay within the range.
            let start = range.start + entries.len() as u64;
            let count = package.entries.len() as u64;
            if package.start.0 != start || count == 0 || count > range.end.saturating_sub(start) {
                return Err(RepairError::OtherRange);
            }

            for entry in package.entries {
                entries.push(entry.check(&self.consortium, &log)?.into_entry());
            }
        }
        Ok(entries)
    }
}

#[derive(Debug, Error)]
enum RepairError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Package(#[from] PackageError),
    #[error(transparent)]
    Entry(#[from] EntryError),
    #[error("the hub took too long")]
    Slow,
    #[error("the hub sent the wrong range")]
    OtherRange,
    #[error(transparent)]
    Store(#[from] StoreError),
}
