//! Makes up for what a crash or a restore has undone, before the hub serves anything.

use std::sync::Arc;

use cresset_network::transport::Clock;
use cresset_provenance::{Store, StoreError};
use cresset_token::KeyStore;

use super::error::StartError;
use super::services::HubServices;
use crate::config::HubConfig;
use crate::jobs::Job;
use crate::lifecycle::rebuild;
use crate::log::erasures;
use crate::state::data_dir::DataDir;
use crate::state::folder::StateDirectory;
use crate::state::journal::Journal;
use crate::state::stamp::RestoreDetector;
use crate::supervisor::Supervisor;
use crate::tables::Table;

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

/// Hides and erases again what the log, the journal and the erasure ledger record. Returns the names of the journaled
/// withdrawals that still have to be completed.
pub(super) fn reapply_withdrawals_and_erasures(services: &HubServices) -> Result<Vec<String>, StartError> {
    let HubServices { log, publisher, withdrawals, subjects, lifecycle, .. } = services;

    publisher.suppressions().load_and_reconcile()?;
    erasures::apply_new_erasures(log)?;
    rebuild::start_catalog_rebuild(lifecycle);

    let unapplied = withdrawals.hide_copies_of_unapplied_requests()?;
    withdrawals.hide_superseded();
    if let Err(error) = subjects.reapply_pending_erasures() {
        tracing::warn!(%error, "cannot reapply an erasure yet");
    }
    Ok(unapplied)
}

/// Stops the publishes on hold and ends the console's sessions, because either may have been ended after the backup.
pub(super) fn end_holds_and_sessions(store: &Store) -> Result<(), StoreError> {
    crate::review::stop_restored_entries(store)?;
    crate::migrate::holds::stop_restored_holds(store)?;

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
