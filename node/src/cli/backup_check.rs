//! `cresset hub backup --verify`. It changes nothing in the backup directory, and needs no hub, so it can check an
//! off-site copy.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cresset_api::files::to_absolute_path;
use cresset_api::output::{format_byte_size, join_abridged, pluralise_count};
use cresset_api::{CommandError, ExitCode, Output, Table};
use cresset_control::disk::backup::{BackupInventory, describe_noted_source_damage};
use cresset_control::status::backups::VerificationStage;
use cresset_hub::activity::record_offline_action;
use cresset_hub::lifecycle::enrol::recovery;
use cresset_hub::state::data_dir::wrapping_key_name;
use cresset_hub::state::escrow::{EscrowSeal, EscrowedKeys};
use cresset_hub::state::folder::StateDirectory;
use cresset_hub::text::escape_untrusted;
use cresset_protocol::log::events::ActionKind;
use cresset_provenance::backup::{BackupCheck, DecryptionCounts, restore, verify_all_backups};
use cresset_provenance::{Store, StoreError, StoreOptions};
use cresset_token::{KeyStore, KeyStoreError};
use serde::Serialize;

use super::backup::BackupArguments;
use crate::cli::error::{NodeCommandResult, NodeError};
use crate::config::Config;
use crate::key_stores;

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
