//! Online repair: fetches from peers the leaves that an offline repair could not save, and detects when a full or
//! failed disk accepts writes again.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cresset_network::{EntriesRequest, RequestError};
use cresset_protocol::ids::{HubId, LeafIndex, LogId, TreeSize};
use cresset_protocol::log::entry::{Entry, EntryError};
use cresset_protocol::log::package::{Package, PackageError};
use cresset_provenance::{StorageProblem, StoreError};
use thiserror::Error;

use super::LifecycleService;
use crate::log::erasures;

/// How often to check for work. That is usually one read of an empty column family.
const PERIOD: Duration = Duration::from_secs(5);
/// After this time the next hub is tried.
const FILL_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs until the node stops.
pub async fn run(lifecycle: Arc<LifecycleService>) {
    let mut tick = tokio::time::interval(PERIOD);
    loop {
        tick.tick().await;
        if lifecycle.store.trouble() == Some(StorageProblem::Full) {
            match tokio::task::block_in_place(|| lifecycle.store.try_writing()) {
                Ok(()) => tracing::info!("there is room on the disk again"),
                Err(error) => tracing::error!(%error, "cannot write to the disk"),
            }
        }
        match tokio::task::block_in_place(|| lifecycle.store.logs.gaps()) {
            Ok(gaps) => {
                for (log, range) in gaps {
                    fill(&lifecycle, log, range).await;
                }
            }
            Err(error) => tracing::error!(%error, "cannot check the logs for gaps"),
        }
    }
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
            match tokio::task::block_in_place(|| lifecycle.store.try_disk()) {
                Ok(()) => return,
                Err(error) => tracing::error!(error = error.with_causes(), "cannot write to the disk"),
            }
        }
    }
}

/// Asks one connected hub after the other until one has the right leaves.
async fn fill(lifecycle: &LifecycleService, log: LogId, range: Range<u64>) {
    for peer in lifecycle.network.peers().into_iter().filter(|peer| !peer.limited) {
        let filled = tokio::time::timeout(FILL_TIMEOUT, fill_from(lifecycle, peer.hub, log, range.clone())).await;
        match filled.unwrap_or(Err(RepairError::Slow)) {
            Ok(()) => return tracing::info!(%log, ?range, hub = %peer.hub, "recovered damaged leaves from a peer"),
            Err(error) => {
                tracing::debug!(%log, ?range, hub = %peer.hub, %error, "cannot recover damaged leaves from a peer")
            }
        }
    }
}

async fn fill_from(lifecycle: &LifecycleService, hub: HubId, log: LogId, range: Range<u64>) -> Result<(), RepairError> {
    // No proof is needed with a tree head that ends at the gap: the store checks each leaf against its tree.
    let request =
        EntriesRequest { log, from: LeafIndex(range.start), to: LeafIndex(range.end), head: TreeSize(range.end) };
    let mut packages = lifecycle.network.fetch_entries(hub, request).await?;
    let mut entries: Vec<Entry> = Vec::new();
    while let Some(bytes) = packages.next().await? {
        let package = Package::decode(&bytes)?;
        let start = range.start + entries.len() as u64;
        let count = package.entries.len() as u64;
        if package.start.0 != start || count == 0 || count > range.end.saturating_sub(start) {
            return Err(RepairError::OtherRange);
        }
        for entry in package.entries {
            entries.push(entry.check(&lifecycle.log.consortium, &log)?.into_entry());
        }
    }
    tokio::task::block_in_place(|| {
        lifecycle.store.logs.fill_gap(&log, range, &entries)?;
        // The recovered leaves may include a WITHDRAW or ERASE.
        if log == lifecycle.log.id { erasures::apply(&lifecycle.log) } else { Ok(()) }
    })?;
    Ok(())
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
