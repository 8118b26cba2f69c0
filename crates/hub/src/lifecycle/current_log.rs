//! Finds the log that this hub writes now. The recovery file and the welcome may be older than the last generation;
//! peers have the newest roster and the log's first leaf, which holds its manifest.

use std::time::Duration;

use cresset_network::transport::Clock;
use cresset_network::{EntriesRequest, NetworkHandle, RosterRequest, RosterResponse};
use cresset_protocol::codec::Canonical;
use cresset_protocol::ids::{ConsortiumId, HubId, LeafIndex, LogId, TreeSize};
use cresset_protocol::log::manifest::{LogManifest, log_id_of};
use cresset_protocol::log::package::Package;
use cresset_protocol::log::public::PublicShare;

use super::LifecycleService;
use crate::membership::Membership;
use crate::state::data_dir::{DataDir, DataDirError};

const LOOK_PERIOD: Duration = Duration::from_millis(500);

/// Finds out from peers which log the roster (the signed member list) names for this hub, and stores that log's
/// manifest for the next start. Retries until a peer answers. The log must not be open.
///
/// A hub restored from old files may have started a newer log since. The manifest is the record that identifies a
/// log and its keys. It is also the log's first entry (leaf), so peers have a copy.
pub async fn discover_and_store_manifest(
    data_dir: &DataDir,
    membership: &Membership,
    network: &NetworkHandle,
    clock: &Clock,
) -> Result<(), DataDirError> {
    loop {
        for peer in network.peers() {
            let Some(log) = sync_rosters_and_find_log(membership, network, peer.hub, clock).await else { continue };

            // The manifest on this disk may be the right one already. Only note that the log has begun, so that the
            // hub does not start it afresh.
            let stored_manifest = data_dir.load_manifest()?;
            if LogManifest::log_id(&stored_manifest) == log {
                return data_dir.mark_log_generation_signed(&stored_manifest.value().origin);
            }

            if let Some(manifest) = fetch_manifest(network, peer.hub, &membership.snapshot().consortium(), log).await {
                // A peer has the log's first leaf, so the log is not new, even if this disk is empty.
                data_dir.mark_log_generation_signed(&manifest.value().origin)?;
                return data_dir.add_next_manifest(&manifest);
            }
        }

        tokio::time::sleep(LOOK_PERIOD).await;
    }
}

/// Completes when a roster lists a different log for this hub than the one this node writes.
pub async fn wait_until_superseded(lifecycle: &LifecycleService) {
    let mut changes = lifecycle.membership.subscribe();
    while lifecycle.membership.own_log().is_none_or(|log| log == lifecycle.log.id) {
        changes.mark_unchanged();
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Fetches missing rosters from a peer, and returns the log that the newest one lists for this hub.
pub(crate) async fn sync_rosters_and_find_log(
    membership: &Membership,
    network: &NetworkHandle,
    peer: HubId,
    clock: &Clock,
) -> Option<LogId> {
    loop {
        let current_version = membership.snapshot().roster.version();
        let response = network.roster(peer, RosterRequest::After(current_version)).await.ok()?;
        let RosterResponse::Rosters(rosters) = response else { return None };

        let accepted = cresset_tasks::block_in_place(|| membership.verify_and_apply_rosters(&rosters, clock()));
        match accepted {
            // One response holds only a few versions.
            Ok(true) => continue,
            Ok(false) => return membership.own_log(),
            Err(error) => {
                tracing::warn!(hub = %peer, %error, "rejected a peer's roster");
                return None;
            }
        }
    }
}

/// The manifest in the first leaf of a log, as a peer holds it. The log's id is its digest.
async fn fetch_manifest(
    network: &NetworkHandle,
    hub: HubId,
    consortium: &ConsortiumId,
    log: LogId,
) -> Option<Canonical<LogManifest>> {
    let request = EntriesRequest { log, from: LeafIndex(0), to: LeafIndex(1), head: TreeSize(1) };
    let package = network.fetch_entries(hub, request).await.ok()?.next().await.ok()??;
    let first_entry = Package::decode(&package).ok()?.entries.into_iter().next()?;
    let genesis = first_entry.check(consortium, &log).ok()?.into_entry();

    match PublicShare::decode(&genesis.leaf, &log, &genesis.opening?.share).ok()? {
        PublicShare::Genesis(share) if log_id_of(&share.manifest) == log => LogManifest::decode(&share.manifest).ok(),
        _ => None,
    }
}
