//! `cresset hub migrate`: moves a stopped hub between RocksDB and PostgreSQL.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use cresset_api::Output;
use cresset_api::output::format_byte_size;
use cresset_hub::config::HubConfig;
use cresset_hub::state::backend::StorageBackend;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::shared_keys::StandbyKeySync;
use cresset_provenance::postgres::Lease;
use cresset_provenance::postgres::migrate::{
    self, EmbeddedStorePaths, MigrateError, MigrationPhase, MigrationProgress, MigrationTotals,
};
use cresset_provenance::{Store, StoreOptions};
use serde::Serialize;

use crate::cli::error::{NodeCommandResult, NodeError};
use crate::config::Config;
use crate::storage;

#[derive(Debug, Args)]
pub(crate) struct MigrateArguments {
    /// The back end to move to. The PostgreSQL database is the one in [storage.database].
    #[arg(long, value_name = "BACKEND")]
    to: MigrationTarget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum MigrationTarget {
    /// PostgreSQL.
    Postgres,
    /// RocksDB, in this machine's data directory.
    Embedded,
}

#[derive(Debug, Serialize)]
pub(super) struct MigrationSummary {
    backend: MigrationTarget,
    rows: u64,
    bytes: u64,
    files: usize,
}

pub(crate) fn run_migrate_command(config: &Config, arguments: &MigrateArguments, output: Output) -> NodeCommandResult {
    let lease = storage::acquire_lease(&config.hub)?;
    let migrated = migrate_hub(&config.hub, &lease, arguments.to)?;
    lease.release();
    Ok(output.print_success(&migrated, format_summary)?)
}

/// Moves the store, and then the hub's files, to the back end `to`. Running it again finishes an interrupted move.
pub(super) fn migrate_hub(hub: &HubConfig, lease: &Lease, to: MigrationTarget) -> Result<MigrationSummary, NodeError> {
    let database = StorageBackend::Writer(lease.clone());
    let disk = StorageBackend::Embedded;
    storage::require_same_hub(hub, &database)?;
    let (source, target) = match to {
        MigrationTarget::Postgres => (&disk, &database),
        MigrationTarget::Embedded => (&database, &disk),
    };
    storage::check_state_files_movable(hub, source, target)?;

    let (totals, file_count) = match move_store(hub, lease, to) {
        Ok(totals) => (totals, storage::move_files(hub, source, target)?),
        // An earlier run moved the store. Its files may follow only if that was to this target.
        Err(MigrateError::AlreadyMoved) if has_store(hub, lease, to) => {
            (MigrationTotals::default(), storage::resume_interrupted_file_move(hub, source, target)?)
        }
        Err(error) => return Err(error.into()),
    };

    // Only PostgreSQL needs the software keys for standbys, and the marker that keeps this disk from running the hub too.
    let software_keys = StandbyKeySync::restore(&database, hub)?;
    match to {
        MigrationTarget::Postgres => {
            if let Some(keys) = software_keys {
                keys.store_snapshot_if_changed(system_clock()())?;
            }
            storage::write_migration_marker(hub)?;
        }
        MigrationTarget::Embedded => {
            StandbyKeySync::restore_and_delete_snapshot(&database, hub)?;
            storage::remove_migration_marker(hub)?;
        }
    }

    Ok(MigrationSummary { backend: to, rows: totals.rows, bytes: totals.bytes, files: file_count })
}

/// Moves the store, with its data keys and fences, to the back end `to`.
fn move_store(hub: &HubConfig, lease: &Lease, to: MigrationTarget) -> Result<MigrationTotals, MigrateError> {
    let path = hub.database_dir();
    let data_keys = hub.data_keys_dir();
    let fences = hub.fence_dir();
    let embedded = EmbeddedStorePaths { database: &path, data_keys: &data_keys, fences: &fences };
    match to {
        MigrationTarget::Postgres => migrate::to_postgres(&embedded, lease, &mut new_progress_reporter()),
        MigrationTarget::Embedded => migrate::to_embedded(lease, &embedded, &mut new_progress_reporter()),
    }
}

/// Whether `backend` holds a hub's store. An empty store also opens, but has no identity.
fn has_store(hub: &HubConfig, lease: &Lease, backend: MigrationTarget) -> bool {
    let path = hub.database_dir();
    let store = match backend {
        MigrationTarget::Postgres => Store::open_postgres(lease, &path),
        // Opening would create a new store on a machine that is not the target.
        MigrationTarget::Embedded if !path.join("CURRENT").exists() => return false,
        MigrationTarget::Embedded => Store::open(&path, &StoreOptions::default()),
    };
    matches!(store.and_then(|store| store.identity()), Ok(Some(_)))
}

/// Reports on stderr: each phase at once, then every second at a terminal and less often in a log.
fn new_progress_reporter() -> impl FnMut(MigrationProgress) {
    let period = Duration::from_secs(if std::io::stderr().is_terminal() { 1 } else { 10 });
    let mut last: Option<(MigrationPhase, Instant)> = None;
    move |MigrationProgress { phase, part, done }| {
        if last.is_none_or(|(before, at)| before != phase || at.elapsed() >= period) {
            let verb = if phase == MigrationPhase::Copying { "copying" } else { "verifying" };
            eprintln!("{verb}: {} rows, {} (at `{part}`)", done.rows, format_byte_size(done.bytes));
            last = Some((phase, Instant::now()));
        }
    }
}

fn format_summary(summary: &MigrationSummary) -> String {
    let (place, setting, source) = match summary.backend {
        MigrationTarget::Postgres => ("PostgreSQL", "postgres", "db/ in the data directory"),
        MigrationTarget::Embedded => ("the data directory", "embedded", "the schema in PostgreSQL"),
    };
    let moved = match (summary.rows, summary.files) {
        (0, 0) => format!("The hub is already in {place}."),
        (rows, files) => {
            format!(
                "Moved and verified {rows} rows ({}) and {files} files into {place}.",
                format_byte_size(summary.bytes)
            )
        }
    };
    format!(
        "{moved}\nThe source can no longer sign and has no data keys; delete {source} when the hub runs.\nNext: set [storage] backend = \
         \"{setting}\" and start the hub.\n"
    )
}
