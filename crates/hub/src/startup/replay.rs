//! Makes up for what a crash, a restore or a repair has undone, before the hub serves anything.
//!
//! Leaves of this hub's log that a repair dropped are fetched first, because the start reads the policy and the
//! erasures from them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_network::NetworkHandle;
use cresset_network::transport::Clock;
use cresset_protocol::ids::LogId;
use cresset_provenance::{Store, StoreError};
use cresset_token::KeyStore;

use super::error::StartError;
use super::wiring::HubServices;
use crate::config::HubConfig;
use crate::ingest::prepare_admission;
use crate::jobs::Job;
use crate::lifecycle::repair::GapFiller;
use crate::lifecycle::{current_log, rebuild};
use crate::log::erasures;
use crate::membership::Membership;
use crate::policy::history;
use crate::state::backend::RestoreDetector;
use crate::state::data_dir::DataDir;
use crate::state::folder::StateDirectory;
use crate::state::journal::Journal;
use crate::supervisor::Supervisor;
use crate::tables::Table;

/// Allows for a connection attempt that times out, and the pause before the next.
const WAIT_MAX: Duration = Duration::from_secs(40);
/// After this time the next hub is asked.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PERIOD: Duration = Duration::from_secs(1);

/// Merges the journal into the database and the state directories. Returns whether they had been restored from a backup.
pub(super) fn replay_and_attach_journal(
    config: &HubConfig,
    data_dir: &DataDir,
    accounts_folder: &StateDirectory,
    store: &Arc<Store>,
    keys: &dyn KeyStore,
    clock: &Clock,
) -> Result<bool, StartError> {
    let folders = [
        ("national", accounts_folder.clone()),
        ("roster", data_dir.roster_folder().clone()),
        ("fence", data_dir.fence_folder().clone()),
    ];
    let secret = data_dir.load_or_create_pseudonym_key(keys)?;
    Ok(Journal::new(&config.fence_dir(), &secret, folders.into(), clock.clone())?.reconcile_and_observe_store(store)?)
}

/// Applies again the exclusions, withdrawals and reviews that a restore has undone.
pub(super) fn replay_facts(services: &HubServices) -> Result<(), StoreError> {
    let HubServices { ingest, withdrawals, .. } = services;
    ingest
        .serving
        .replay_journal(|cases, update| withdrawals.reopen_cases(cases, update), |copy| prepare_admission(ingest, copy))
}

/// Erases again what the log and the erasure ledger record.
pub(super) fn reapply_erasures(services: &HubServices) -> Result<(), StartError> {
    let HubServices { log, publisher, subjects, lifecycle, .. } = services;

    publisher.suppressions().load_and_reconcile()?;
    erasures::apply_new_erasures(log)?;
    rebuild::start_catalog_rebuild(lifecycle);

    if let Err(error) = subjects.reapply_pending_erasures() {
        tracing::warn!(%error, "cannot reapply an erasure yet");
    }
    Ok(())
}

/// Stops the publishes on hold and ends the console's sessions, because either may have been ended after the backup.
pub(super) fn end_holds_and_sessions(store: &Store) -> Result<(), StoreError> {
    crate::review::stop_restored_entries(store)?;
    crate::migrate::waiting_room::stop_restored_holds(store)?;

    let sessions = Table::ConsoleSessions.open(store);
    sessions.commit_removals(sessions.list_names("")?)
}

pub(super) fn detect_and_handle_restores(
    tasks: &mut Supervisor,
    services: &HubServices,
    config: &HubConfig,
) -> Result<(), StartError> {
    let HubServices { store, log, .. } = services;
    store.after_restore(&config.data_keys_dir(), || end_holds_and_sessions(store))?;

    // PostgreSQL is restored with its own tools, so the hub has to detect that.
    let Some(detector) = RestoreDetector::from_backend(&services.backend, config) else { return Ok(()) };
    if detector.was_database_rolled_back()? {
        tracing::warn!("PostgreSQL was restored from a backup; publishes on hold are stopped");
        end_holds_and_sessions(store)?;
    }

    detector.advance_counters(log.now())?;
    let job = Job::new(&log.jobs, "restore detection");
    tasks.spawn_essential("restore detection", detector.advance_counters_periodically(log.clock.clone(), job));
    Ok(())
}

/// Fetches from peers the leaves that are missing in `own_log`. Returns when it has no gap, or after [`WAIT_MAX`].
///
/// # Errors
/// [`StoreError::Gap`] if the policy in force is still unknown then: readers must not be served without it.
pub(super) async fn fetch_missing_own_log_leaves(
    store: &Store,
    network: &NetworkHandle,
    membership: &Membership,
    clock: &Clock,
    own_log: LogId,
) -> Result<(), StoreError> {
    // A database repair may have dropped damaged entries (leaves) of our own log. Start-up reads the policy and the
    // erasures from that log, so first try to get them back from the copies that peers keep.
    let filler = GapFiller { store, network, consortium: membership.snapshot().consortium() };
    let deadline = Instant::now() + WAIT_MAX;

    loop {
        let mut is_complete = true;
        // The newest leaves first, because the start mostly reads those.
        for (log, range) in store.logs.gaps()?.into_iter().rev() {
            if log == own_log {
                is_complete &= Instant::now() < deadline && filler.fill(log, range, PEER_TIMEOUT).await;
            }
        }
        if is_complete {
            return Ok(());
        }

        if Instant::now() >= deadline {
            tracing::warn!(
                "no peer has sent the damaged leaves of this hub's log; check the connections, or restore a backup"
            );
            // The hub can start with gaps, as long as the history of its policy is readable. Load it only to check
            // that.
            history::load_logged_and_queued_changes(store, &own_log)?;
            return Ok(());
        }

        // A peer with a newer member list (roster) sends no leaves until we have that list too, so fetch it.
        for peer in network.peers() {
            if peer.limited && Instant::now() < deadline {
                current_log::sync_rosters_and_find_log(membership, network, peer.hub, clock).await;
            }
        }
        tokio::time::sleep(RETRY_PERIOD).await;
    }
}
