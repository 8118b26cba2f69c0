//! `cresset hub backup` and `cresset hub restore`.

use std::fs::DirEntry;
use std::path::{Path, PathBuf};

use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::files::to_absolute_path;
use cresset_api::{CommandError, ExitCode, Output};
use cresset_control::disk;
use cresset_control::disk::backup::{
    BackupInventory, back_up, build_backup_response, describe_noted_source_damage, list_restore_warnings,
};
use cresset_control::disk::types::{BackupRequest, BackupResponse};
use cresset_gateway::accounts::merge_backup_revocations;
use cresset_hub::activity::record_offline_action;
use cresset_hub::config::{BackendKind, HubConfig};
use cresset_hub::log::events::record_restore;
use cresset_hub::state::backend::StorageBackend;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError};
use cresset_hub::state::folder::StateDirectory;
use cresset_hub::state::journal;
use cresset_hub::state::journal::horizon::record_horizon;
use cresset_hub::state::orders::UNCONFIRMED_RESTORE;
use cresset_hub::state::shared_keys::StandbyKeySync;
use cresset_hub::state::software_keys::SoftwareKeys;
use cresset_hub::suppression::merge_from_backups;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::log::events::ActionKind;
use cresset_provenance::backup::{RestoreError, StagedRestore, latest};
use cresset_provenance::postgres::Lease;
use cresset_provenance::postgres::migrate::{
    EmbeddedStorePaths, MigrateError, delete_outdated_fences, prepare_restore,
};
use cresset_provenance::{Store, StoreOptions};

use super::init;
use super::migrate::{self, MigrationTarget};
use super::recover::token_check::advise_after_restore;
use crate::cli::error::{NodeCommandResult, NodeError};
use crate::config::Config;
use crate::storage::{self, StorageError, files};

#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// Backup directory, ideally on another disk. A running hub must be allowed to write there.
    pub(crate) directory: PathBuf,
    /// If the new backup is good, delete those older than this, such as 30d.
    #[arg(long, value_name = "DURATION", value_parser = cresset_hub::duration::parse_seconds, conflicts_with_all = ["verify", "token", "recovery_key"])]
    pub(crate) keep: Option<u64>,
    /// Make no backup: check every digest of those in the directory. Needs no hub and no configuration.
    #[arg(long)]
    pub(crate) verify: bool,
    /// With --verify: also decrypt every object of the newest backup, with the hub's token.
    #[arg(long, requires = "verify", conflicts_with = "recovery_key")]
    pub(crate) token: bool,
    /// With --verify: also decrypt every object of the newest backup, with this recovery file.
    #[arg(long, value_name = "FILE", requires = "verify")]
    pub(crate) recovery_key: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArguments {
    /// Directory with backups.
    pub(crate) directory: PathBuf,
    /// Name of the backup [default: the newest].
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// The consortium id or a file that contains it. Needed if the data directory is empty.
    #[arg(long, value_name = "ID")]
    pub(crate) consortium: Option<String>,
}

/// Backs up through the daemon if it is running, otherwise directly from the store.
pub(crate) fn run_backup(config: &Config, arguments: &BackupArguments, output: Output) -> NodeCommandResult {
    let directory = to_absolute_path(&arguments.directory)?;
    let request = BackupRequest { directory: directory.to_string_lossy().into_owned(), keep_s: arguments.keep };
    let client = ControlClient::new(&config.api.socket);
    let response = match client.call(disk::BACK_UP, &request) {
        Err(ClientError::Unreachable { .. }) => {
            super::owner::refuse_running_as_root(config)?;
            let (store, data_dir) = open_store_and_data_dir(&config.hub)?;
            let made =
                back_up(&store, &data_dir, &config.attachments_dir(), &directory, system_clock()(), arguments.keep)?;
            record_offline_action(&config.hub, ActionKind::Backup, format!("backup {}", directory.display()));
            made
        }
        response => response.map_err(ClientError::with_write_hint)?,
    };

    output.print(&response, disk::text::render_backup_summary);
    let has_pruning_failed = arguments.keep.is_some() && response.pruned.is_none();
    Ok(if response.faulty || has_pruning_failed { ExitCode::Failure } else { ExitCode::Ok })
}

fn open_store_and_data_dir(hub: &HubConfig) -> Result<(Store, DataDir), NodeError> {
    if hub.storage.backend == BackendKind::Embedded {
        return Ok((Store::open(&hub.database_dir(), &StoreOptions::default())?, DataDir::new(hub)));
    }
    let lease = storage::acquire_lease(hub)?;
    let backend = StorageBackend::Writer(lease.clone());

    // Load the keys from the database, because the hub may last have run on another machine.
    StandbyKeySync::restore(&backend, hub)?;
    Ok((Store::open_postgres(&lease, &hub.database_dir())?, DataDir::from_backend(&backend, hub)))
}

/// Runs `cresset hub restore`: verifies the named backup, or else the newest, and installs it as the hub's data.
///
/// The fence, a record of the last log state that this machine signed, is kept, unless a move to PostgreSQL has
/// outdated it. From it the hub notices at start-up that its database has gone back in time, and avoids signing a
/// second history.
pub(crate) fn run_restore(config: &Config, arguments: &RestoreArguments, output: Output) -> NodeCommandResult {
    let directory = to_absolute_path(&arguments.directory)?;
    let name = match &arguments.name {
        Some(name) => name.clone(),
        None => latest(&directory)?.0,
    };
    let data_dir = DataDir::new(&config.hub);
    let consortium = determine_consortium(&data_dir, arguments)?;

    // The backup is verified first, because preparing the target moves surviving data keys out of PostgreSQL.
    let staged = StagedRestore::new(&directory, Some(&name), &config.hub.data_dir, &consortium)?;

    // Never restore over existing data. On PostgreSQL, also take the lease that keeps other writers out.
    let lease = prepare_restore_target(&config.hub)?;

    // Put the backup in place. Parts that the hub can run without cause only warnings.
    let mut warnings = restore_keys_and_security_state(&config.hub, &data_dir, &directory, &staged)?;
    let restored = staged.commit()?;
    warnings.extend(list_restore_warnings(&restored, &config.hub.data_dir));
    warnings.extend(describe_noted_source_damage(&directory, &name));
    if let Err(error) = cresset_attachments::backup::restore(&directory, &config.attachments_dir()) {
        let cause = error.with_causes();
        let target = config.attachments_dir().display().to_string();
        warnings.push(format!("not all attachments are restored: {cause}; copy the rest of attachments/ to {target}"));
    }
    if let Err(error) = record_restore(data_dir.fence_dir(), system_clock()(), restored.manifest.created) {
        warnings.push(format!("audit reports will not show this restore; tell your auditor: {error}"));
    }

    // The restored files could name another consortium than the backup's manifest claims. This call then fails.
    data_dir.set_consortium(&consortium)?;
    let has_fence = has_fence_file(&config.hub);

    let advice = advise_after_restore(config, &data_dir);
    warnings.extend(advice.warning);

    // A hub on PostgreSQL is first restored into the data directory, and migrated from there.
    if let Some(lease) = lease {
        move_into_postgres(&config.hub, &lease)?;
    }

    record_offline_action(&config.hub, ActionKind::OtherChange, format!("restore {}", directory.join(&name).display()));

    // Tell the operator which kinds of data have gone back to their older state.
    let rolled_back = cresset_hub::tables::restore_notes();
    let response =
        BackupResponse { warnings, rolled_back, ..build_backup_response(&directory, &name, &restored.manifest, 0) };
    Ok(output.print_success(&response, |response| disk::text::render_restore(response, has_fence, advice.next_step))?)
}

/// Returns the consortium id of the data directory, or else that of `--consortium`.
fn determine_consortium(data_dir: &DataDir, arguments: &RestoreArguments) -> Result<ConsortiumId, NodeError> {
    match (data_dir.load_consortium_id(), &arguments.consortium) {
        (Err(DataDirError::Missing { .. }), Some(argument)) => init::parse_or_load_consortium_id(argument),
        (Err(DataDirError::Missing { .. }), None) => Err(NodeError::ConsortiumUnknown),
        (known, _) => Ok(known?),
    }
}

/// Migrates the restored store to PostgreSQL, releases the lease, and deletes the local copy.
fn move_into_postgres(hub: &HubConfig, lease: &Lease) -> Result<(), NodeError> {
    migrate::migrate_hub(hub, lease, MigrationTarget::Postgres)?;
    lease.release();

    let copy = hub.database_dir();
    std::fs::remove_dir_all(&copy).map_err(|source| CommandError::file_error(&copy, source))?;
    Ok(())
}

/// Restores the hub's encrypted key files from the `staged` backup, and carries over what a restore must not undo.
/// Going back to Monday's backup must not revive an account that was disabled on Tuesday, for example. Fails if the
/// keys cannot be restored; anything that cannot be carried over is returned as a warning.
fn restore_keys_and_security_state(
    hub: &HubConfig,
    data_dir: &DataDir,
    backups: &Path,
    staged: &StagedRestore,
) -> Result<Vec<String>, NodeError> {
    // A restore does not overwrite this directory, so everything that must survive is merged into it.
    let fence_dir = hub.fence_dir();

    // The journal records what operators did, so that their actions stay in force.
    let (newest_name, _) = latest(backups)?;
    let newest = backups.join(newest_name);
    let mut warnings = restore_journal(hub, backups, &newest)?;

    let backup_keys = SoftwareKeys::from_backup(|name| staged.folder(name));
    if let Some(keys) = backup_keys.take_snapshot(staged.manifest().created)? {
        if !data_dir.software_keys().has_directories_for(&keys) {
            let warning = "the backup has wrapped keys for which the configuration names no `software_keys`; \
                       they are not restored";
            warnings.push(warning.into());
        }
        data_dir.software_keys().restore(&keys)?;
    }

    // Accounts that were disabled between this backup and the newest stay disabled.
    let accounts = StateDirectory::from(&newest.join("national"));
    if let Err(error) = merge_backup_revocations(&accounts, &StateDirectory::from(&fence_dir)) {
        warnings.push(format!("accounts and keys that were revoked after this backup may work again: {error}"));
    }

    // Values that were erased, such as personal data, must stay barred from being published again.
    if let Err(error) = merge_from_backups(backups, &fence_dir) {
        warnings.push(format!(
            "values that were erased after this backup may be published again; erase them again: {error}"
        ));
    }
    Ok(warnings)
}

/// Merges the backups' journal into this machine's, and returns warnings. Unless one of the two is current, the hub
/// will wait for an operator. `newest` is the folder of the newest backup.
fn restore_journal(hub: &HubConfig, backups: &Path, newest: &Path) -> Result<Vec<String>, NodeError> {
    let fence_dir = hub.fence_dir();

    // The merge may hide damage, by replacing an entry with an older one.
    if !journal::is_journal_current_and_intact(&fence_dir) {
        journal::mark_outdated(&fence_dir)?;
    }

    // A merge reports damaged entries, but cannot notice missing ones.
    let mut warnings = match BackupInventory::measure(backups) {
        Ok(inventory) => inventory.list_losses_since(newest),
        Err(error) => vec![error.to_string()],
    };
    if let Err(error) = journal::merge_from_backup(backups, &fence_dir, &hub.data_dir) {
        warnings.push(format!("the backups' journal cannot be restored: {error}"));
    }

    let whole_backups = warnings.is_empty().then_some(backups);
    if !record_horizon(&fence_dir, whole_backups)? {
        warnings.push(UNCONFIRMED_RESTORE.to_owned());
    }
    Ok(warnings)
}

fn has_fence_file(hub: &HubConfig) -> bool {
    let is_fence = |file: DirEntry| file.path().extension().is_some_and(|extension| extension == "fence");
    hub.fence_dir().read_dir().is_ok_and(|files| files.flatten().any(is_fence))
}

/// Checks that the target is empty, and deletes fences that a move to PostgreSQL has outdated. If the target is
/// PostgreSQL, also prepares it for the restore and returns its lease.
fn prepare_restore_target(hub: &HubConfig) -> Result<Option<Lease>, NodeError> {
    let database = hub.database_dir();
    let data_keys = hub.data_keys_dir();
    let fences = hub.fence_dir();
    let directories = EmbeddedStorePaths { database: &database, data_keys: &data_keys, fences: &fences };
    if database.exists() {
        return Err(RestoreError::Occupied { path: database }.into());
    }

    let lease = if hub.storage.backend == BackendKind::Postgres { Some(storage::acquire_lease(hub)?) } else { None };
    if let Some(lease) = &lease {
        match prepare_restore(lease, &directories) {
            Err(MigrateError::TargetInUse) => return Err(StorageError::Occupied.into()),
            prepared => prepared?,
        }
    }

    if files::migration_marker_path(hub).exists() {
        delete_outdated_fences(&directories)?;
    }
    Ok(lease)
}
