//! Starts the next generation of the local log after a loss or a fork.
//!
//! The hub requests it with new keys, the officers list it in a roster, and the node restarts with it.

use std::sync::Arc;

use cresset_protocol::codec::Canonical;
use cresset_protocol::ids::{HubId, NodeHash, TreeSize};
use cresset_protocol::log::manifest::{EndReason, LogManifest, PreviousGeneration};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::succession::SuccessionRequest;
use cresset_provenance::StoreError;
use cresset_token::{KeyStore, KeyStoreError};
use thiserror::Error;

use super::LifecycleService;
use crate::lifecycle::common_prefix::{self, CommonPrefixError};
use crate::lifecycle::renewal::connection_keys::find_authentication_key_name;
use crate::log::log_keys;
use crate::log::status::LogStatus;
use crate::state::data_dir::{DataDir, DataDirError};
use crate::sync::gate;

/// A request to the officers for a new log generation.
pub struct NextGeneration {
    /// Bytes of the request file.
    pub request: Vec<u8>,
    pub manifest: Canonical<LogManifest>,
    /// Where the current log ends.
    pub before: PreviousGeneration,
}

/// Generates keys, manifest and request. It may be called again; the officers list one of the requests.
///
/// The request fixes where the log ends, so nothing more is signed, and publishes are queued for the next generation.
pub async fn request_next_generation(
    lifecycle: &Arc<LifecycleService>,
    keys: &dyn KeyStore,
    reason: EndReason,
) -> Result<NextGeneration, SuccessionError> {
    let previous_status = lifecycle.log.state.status();
    let was_signing = previous_status == LogStatus::Writer && !lifecycle.log.writer.status().halted;

    // Set first, so that nothing resumes the writer.
    lifecycle.log.state.set_status(LogStatus::Ending);
    cresset_tasks::block_in_place(|| lifecycle.log.writer.pause());
    let result = create_next_generation(lifecycle, keys, reason).await;

    // If no request was stored, the log goes on as before.
    if !lifecycle.log.data_dir.awaits_next_generation()? {
        lifecycle.log.state.set_status(previous_status);
        if was_signing {
            cresset_tasks::block_in_place(|| lifecycle.log.writer.resume())?;
        }
    }
    result
}

/// Generates the keys and the manifest of the next log generation, signs the request for it, and stores the
/// manifest.
///
/// A hub that cannot continue its log starts a new one, its next generation. The manifest names the new log's
/// keys and the point at which the old log ends.
async fn create_next_generation(
    lifecycle: &Arc<LifecycleService>,
    keys: &dyn KeyStore,
    reason: EndReason,
) -> Result<NextGeneration, SuccessionError> {
    // The old log ends at the last size and root hash that no peer contradicts.
    let (size, root) = find_last_common_tree(lifecycle).await?;

    // The new log gets the next name (origin), and signing keys for its first key period, number 0.
    let origin = lifecycle.log.origin.next_generation().map_err(|_| SuccessionError::Generations)?;
    let names = log_keys::key_names_for_period(&origin, 0)?;
    let new_keys = cresset_tasks::block_in_place(|| log_keys::ensure_log_keys(keys, &names))?;

    // The prologue links the new log to the end of the old one.
    let before = PreviousGeneration { log: lifecycle.log.id, origin: lifecycle.log.origin.clone(), size, root, reason };
    let manifest = Canonical::new(LogManifest {
        consortium: lifecycle.log.consortium,
        hub: lifecycle.me,
        origin,
        keys: new_keys,
        prologue: Some(before.clone()),
        created: lifecycle.log.now(),
    });

    // The request asks the consortium's officers to put the new log on the member list.
    // The listed authentication key shows who asks, and the new log keys prove their possession.
    let message = SuccessionRequest::signing_bytes(manifest.bytes());
    let authentication = cresset_tasks::block_in_place(|| find_authentication_key_name(lifecycle, keys))?;
    let request = cresset_tasks::block_in_place(|| -> Result<SuccessionRequest, KeyStoreError> {
        Ok(SuccessionRequest {
            manifest: manifest.bytes().to_vec(),
            authentication: keys.sign_ml_dsa_65(&authentication, &message)?,
            log: log_keys::sign(keys, &names, &message)?,
        })
    })?;

    // Keep the manifest. The hub switches to it at a restart, once it is listed.
    lifecycle.log.data_dir.add_next_manifest(&manifest)?;
    Ok(NextGeneration { request: request.to_bytes(), manifest, before })
}

/// Returns once the roster lists the requested next log generation.
pub async fn wait_for_next_generation_listing(lifecycle: &LifecycleService) {
    let mut changes = lifecycle.membership.subscribe();
    loop {
        let roster = changes.borrow_and_update().roster.clone();
        match find_listed_manifest(&lifecycle.log.data_dir, &roster, &lifecycle.me) {
            Ok(Some(_)) => return,
            Ok(None) => {}
            Err(error) => tracing::error!(%error, "the next generation's manifest cannot be read"),
        }
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Switches to a next generation that the roster lists. Call it before the log is opened.
pub fn adopt_listed_generation(data_dir: &DataDir, roster: &VerifiedRoster, me: &HubId) -> Result<(), DataDirError> {
    find_listed_manifest(data_dir, roster, me)?.map_or(Ok(()), |next| data_dir.adopt_next_manifest(&next))
}

fn find_listed_manifest(
    data_dir: &DataDir,
    roster: &VerifiedRoster,
    me: &HubId,
) -> Result<Option<Canonical<LogManifest>>, DataDirError> {
    let current = roster.hub(me).and_then(|hub| hub.current_log());
    current.map_or(Ok(None), |log| data_dir.load_next_manifest(&log.id))
}

/// The largest signed tree that neither a connected peer nor fork evidence contradicts.
async fn find_last_common_tree(lifecycle: &Arc<LifecycleService>) -> Result<(TreeSize, NodeHash), SuccessionError> {
    let signed = lifecycle.store.logs.head(&lifecycle.log.id)?.map_or(TreeSize(0), |head| head.head.size);
    let held = lifecycle.store.logs.log_size(&lifecycle.log.id)?;
    let mut size = lifecycle.store.logs.frozen_at(&lifecycle.log.id)?.unwrap_or(signed).min(signed).min(held);

    for peer in lifecycle.network.full_peers() {
        if let Ok(Some(head)) = gate::fetch_own_head_from(&lifecycle.sync, peer.hub).await {
            match common_prefix::find_common_log_prefix_size(lifecycle, peer.hub, &head, size).await {
                Ok(common) => size = common,
                // Treat it as not connected: one hub must not be able to block another.
                Err(error @ CommonPrefixError::NoAnswer(_)) => {
                    tracing::warn!(%error, "ignoring a peer's copy of the log")
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    Ok((size, lifecycle.store.logs.tree(&lifecycle.log.id)?.frontier_at(size)?.root()))
}

/// Why a new log generation cannot be requested.
#[derive(Debug, Error)]
pub enum SuccessionError {
    /// A peer contradicts this log without proving where the histories diverge.
    #[error(transparent)]
    Shared(#[from] CommonPrefixError),
    /// The generation numbers are used up.
    #[error("this log has reached the highest generation number")]
    Generations,
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}
