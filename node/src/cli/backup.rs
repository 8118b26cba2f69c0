//! `cresset hub backup` and `cresset hub restore`.
//!
//! `--verify` changes nothing in the backup directory, and needs no hub, so it can check an off-site copy.

use std::fs::{DirEntry, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::files::to_absolute_path;
use cresset_api::output::{format_byte_size, join_abridged, pluralise_count};
use cresset_api::{CommandError, ExitCode, Output, Table};
use cresset_control::disk;
use cresset_control::disk::backup::{
    BackupInventory, back_up, build_backup_response, describe_noted_source_damage, list_restore_warnings,
};
use cresset_control::disk::types::{BackupRequest, BackupResponse};
use cresset_control::status::backups::VerificationStage;
use cresset_gateway::accounts::merge_backup_revocations;
use cresset_hub::activity::record_offline_action;
use cresset_hub::config::{BackendKind, HubConfig};
use cresset_hub::lifecycle::enrol::recovery;
use cresset_hub::log::events::record_restore;
use cresset_hub::state::backend::StorageBackend;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError, wrapping_key_name};
use cresset_hub::state::escrow::{EscrowSeal, EscrowedKeys};
use cresset_hub::state::folder::StateDirectory;
use cresset_hub::state::journal;
use cresset_hub::state::journal::horizon::record_horizon;
use cresset_hub::state::orders::UNCONFIRMED_RESTORE;
use cresset_hub::state::shared_keys::StandbyKeySync;
use cresset_hub::state::software_keys::SoftwareKeys;
use cresset_hub::suppression::merge_from_backups;
use cresset_hub::text::escape_untrusted;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::log::events::ActionKind;
use cresset_provenance::backup::{
    BackupCheck, DecryptionCounts, RestoreError, StagedRestore, latest, restore, verify_all_backups,
};
use cresset_provenance::postgres::Lease;
use cresset_provenance::postgres::migrate::{
    EmbeddedStorePaths, MigrateError, delete_outdated_fences, prepare_restore,
};
use cresset_provenance::{Store, StoreError, StoreOptions};
use cresset_token::{KeyStore, KeyStoreError};
use serde::Serialize;

use super::error::{NodeCommandResult, NodeError};
use super::init;
use super::migrate::{self, MigrationTarget};
use super::recover::token_check::advise_after_restore;
use crate::config::Config;
use crate::key_stores;
use crate::storage::{self, StorageError};

#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// Backup directory, ideally on another disk. A running hub must be allowed to write there.
    pub(crate) directory: PathBuf,
    /// If the new backup is good, delete those older than this, such as 30d.
    #[arg(long, value_name = "DURATION", value_parser = cresset_hub::duration::parse_seconds, conflicts_with_all = ["verify", "token", "recovery_key"])]
    keep: Option<u64>,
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
    directory: PathBuf,
    /// Name of the backup [default: the newest].
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// The consortium id or a file that contains it. Needed if the data directory is empty.
    #[arg(long, value_name = "ID")]
    consortium: Option<String>,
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

    output.print(&response, disk::types::render_backup_summary);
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
    Ok(output
        .print_success(&response, |response| disk::types::render_restore(response, has_fence, advice.next_step))?)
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

    if storage::migration_marker_path(hub).exists() {
        delete_outdated_fences(&directories)?;
    }
    Ok(lease)
}

/// How many faults of one backup the text names. JSON has all.
const FAULTS_SHOWN_MAX: usize = 3;

#[derive(Serialize)]
struct VerificationReport {
    directory: String,
    /// Whether every check has passed.
    whole: bool,
    backups: Vec<CheckedBackup>,
    /// Faults of the attachments, the journal and the list of erased values, which all backups share.
    shared_faults: Vec<String>,
    /// `None` if no key was given, or no backup is whole.
    opened: Option<OpenedBackup>,
}

#[derive(Serialize)]
struct CheckedBackup {
    name: String,
    files: u64,
    bytes: u64,
    faults: Vec<String>,
}

#[derive(Serialize)]
struct OpenedBackup {
    name: String,
    objects: u64,
    unreadable: u64,
}

/// What the checks that need no key have found.
struct DigestFindings {
    checks: Vec<BackupCheck>,
    shared_faults: Vec<String>,
}

impl DigestFindings {
    fn is_whole(&self) -> bool {
        self.shared_faults.is_empty() && self.checks.iter().all(|check| check.faults.is_empty())
    }
}

/// Checks all backups of a directory, and succeeds only if all are whole. Only `--token` needs the configuration.
pub(crate) fn verify_backups(config_file: &Path, arguments: &BackupArguments, output: Output) -> NodeCommandResult {
    let directory = to_absolute_path(&arguments.directory)?;
    // Off site there is no hub to tell.
    let config = Config::load(config_file).ok();

    let findings = check_digests(&directory);
    let has_passed = findings.as_ref().is_ok_and(DigestFindings::is_whole);
    record_for_monitoring(config.as_ref(), &directory, VerificationStage::Digests, has_passed);
    let mut findings = findings?;

    let mut opened = None;
    let has_key = arguments.token || arguments.recovery_key.is_some();
    if has_key && let Some(newest) = findings.checks.iter_mut().rfind(|check| check.faults.is_empty()) {
        let outcome = open_objects_if_asked(config_file, arguments, newest);
        let has_passed = outcome.is_ok() && newest.faults.is_empty();
        let stage = if arguments.token { VerificationStage::Token } else { VerificationStage::RecoveryKey };
        record_for_monitoring(config.as_ref(), &directory, stage, has_passed);
        opened = outcome?;
    }

    let whole = findings.is_whole();
    let DigestFindings { checks, shared_faults } = findings;
    let backups = checks
        .into_iter()
        .map(|BackupCheck { name, files, bytes, faults, .. }| CheckedBackup { name, files, bytes, faults })
        .collect();
    let report =
        VerificationReport { directory: directory.display().to_string(), whole, backups, shared_faults, opened };

    if let Some(config) = config {
        let (kind, note) = if whole { (ActionKind::BackupCheck, "") } else { (ActionKind::OtherChange, " (failed)") };
        record_offline_action(&config.hub, kind, format!("backup --verify {}{note}", report.directory));
    }

    output.print(&report, render_report);
    Ok(if whole { ExitCode::Ok } else { ExitCode::Integrity })
}

fn check_digests(directory: &Path) -> Result<DigestFindings, NodeError> {
    let mut checks = verify_all_backups(directory)?;
    let inventory = BackupInventory::measure(directory);
    for check in &mut checks {
        check.faults.extend(describe_noted_source_damage(directory, &check.name));
        if let Ok(inventory) = &inventory {
            check.faults.extend(inventory.list_losses_since(&directory.join(&check.name)));
        }
    }

    let mut shared_faults = cresset_attachments::backup::find_damaged_copies(directory)?;
    shared_faults.extend(inventory.err().map(|error| error.to_string()));
    Ok(DigestFindings { checks, shared_faults })
}

/// Leaves the result of a stage where `status`, `doctor` and the metrics of this machine's hub find it.
fn record_for_monitoring(config: Option<&Config>, directory: &Path, stage: VerificationStage, has_passed: bool) {
    let Some(config) = config else { return };
    let fence_dir = config.hub.fence_dir();

    let recorded = if has_passed {
        stage.record_success(&fence_dir, directory)
    } else {
        stage.record_failure(&fence_dir, directory)
    };
    if let Err(error) = recorded {
        tracing::warn!(%error, directory = %fence_dir.display(), "the hub's status may not show this result");
    }
}

/// If the arguments name a key, restores the backup into a temporary directory and decrypts everything in it. What
/// prevents that becomes a fault of the backup.
fn open_objects_if_asked(
    config_file: &Path,
    arguments: &BackupArguments,
    backup: &mut BackupCheck,
) -> Result<Option<OpenedBackup>, NodeError> {
    let Some(manifest) = &backup.manifest else { return Ok(None) };
    let Some(keys) = open_keys(config_file, arguments, &backup.name)? else { return Ok(None) };

    let scratch = create_scratch_directory()?;
    restore(&arguments.directory, Some(&backup.name), scratch.path(), &manifest.identity.consortium)?;

    // The usual hints for these errors are about the hub's own database, and would mislead here.
    let fault = match decrypt_restored_store(scratch.path(), &*keys) {
        Ok(DecryptionCounts { opened, unreadable, .. }) => {
            if unreadable > 0 {
                backup.faults.push(format!("{unreadable} of its objects and documents cannot be decrypted"));
            }
            return Ok(Some(OpenedBackup { name: backup.name.clone(), objects: opened, unreadable }));
        }
        Err(StoreError::Damaged { detail }) => format!("it is a copy of a damaged database: {detail}"),
        Err(StoreError::KeyStore(KeyStoreError::NotAuthentic { .. } | KeyStoreError::NotFound { .. })) => {
            "this token or recovery file does not open its data keys".to_owned()
        }
        Err(error) => return Err(error.into()),
    };
    backup.faults.push(fault);
    Ok(None)
}

fn decrypt_restored_store(data_dir: &Path, keys: &dyn KeyStore) -> Result<DecryptionCounts, StoreError> {
    let store = Store::open(&data_dir.join("db"), &StoreOptions::default())?;
    store.attach_data_keys(store.open_data_keys(&data_dir.join("erase"), keys, &wrapping_key_name()?)?);

    store.read_every_row()?;
    store.decrypt_every_object()
}

/// Opens the token, or the keys that the named backup holds in escrow. `None` if the arguments ask for neither.
fn open_keys(
    config_file: &Path,
    arguments: &BackupArguments,
    backup: &str,
) -> Result<Option<Arc<dyn KeyStore>>, NodeError> {
    if arguments.token {
        let config = Config::load(config_file)?;
        super::owner::refuse_running_as_root(&config)?;
        return Ok(Some(key_stores::open(&config)?));
    }
    let Some(file) = &arguments.recovery_key else { return Ok(None) };

    let recovery_file = recovery::read(file).map_err(NodeError::UnreadableRecoveryFile)?;
    let folder = StateDirectory::from(&arguments.directory.join(backup).join("keys"));
    let wrapped_kek = std::fs::read(arguments.directory.join(backup).join("erase/kek")).ok();

    // `recover` needs every secret, not only the one that opens the objects.
    EscrowSeal::load_complete(&folder, wrapped_kek.as_deref())?;
    Ok(Some(Arc::new(EscrowedKeys::open(&folder, &recovery_file.pair)?)))
}

/// Creates a private directory that is deleted when it is dropped. It is not in /tmp, which is often in memory.
fn create_scratch_directory() -> Result<tempfile::TempDir, NodeError> {
    let parent = std::env::var_os("TMPDIR").map_or_else(|| PathBuf::from("/var/tmp"), PathBuf::from);
    let created = tempfile::Builder::new()
        .prefix("cresset-verify-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(&parent);
    Ok(created.map_err(|source| CommandError::file_error(&parent, source))?)
}

fn render_report(report: &VerificationReport) -> String {
    let mut table = Table::new(0);
    for backup in &report.backups {
        if backup.faults.is_empty() {
            table.add_row(["ok", &backup.name, &format!("{} files, {}", backup.files, format_byte_size(backup.bytes))]);
        } else {
            table.add_row(["FAIL", &backup.name, &join_abridged(&backup.faults, FAULTS_SHOWN_MAX)]);
        }
    }
    for fault in &report.shared_faults {
        table.add_row(["FAIL", "all backups", fault]);
    }

    let opening = match &report.opened {
        Some(OpenedBackup { name, objects, unreadable }) => {
            format!("Objects in {}: {objects} decrypted, {unreadable} unreadable.", escape_untrusted(name))
        }
        None => "Only digests were checked. With --token or --recovery-key, the newest whole backup is decrypted too."
            .to_owned(),
    };
    format!("{}\n{opening}\n{}\n", table.render(), describe_verdict(report))
}

fn describe_verdict(report: &VerificationReport) -> String {
    if report.whole {
        return format!("Checked {}, and found no damage.", pluralise_count(report.backups.len(), "backup"));
    }
    "Not all backups are whole. Make a new backup or copy, delete those that still fail, and verify again; see docs/guides/recovery.md.".to_owned()
}
