//! Deletes old backups, and the shared files that no remaining backup uses.
//!
//! Everything is read before anything is deleted. Manifests go first and shared files last, so that an interruption
//! leaves no backup that seems complete and is not.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::UnixSeconds;
use data_encoding::HEXLOWER;

use super::data_keys::read_key_copy_name;
use super::manifest::{
    self, BackupManifest, ONE_AT_A_TIME, POOL, StoredManifest, is_generated_name, list_backup_names,
};
use super::restore::BackupCheck;
use crate::error::{Result, StoreError};
use crate::files::{DIGEST_BYTES, list_entries, remove_folder, sync_folder};

/// What [`prune_backups`] did.
#[derive(Clone, Debug, Default)]
pub struct PruneOutcome {
    /// The names of the deleted backups.
    pub deleted: Vec<String>,
    /// The names of the backups that remain.
    pub kept: Vec<String>,
}

/// Deletes the backups in `directory` that were made before `cutoff`, and interrupted ones. `successor` is the check
/// of the backup that replaces them.
///
/// These stay: the successor, later backups, those that somebody has renamed, and those with data keys that the
/// successor lacks.
///
/// # Errors
/// Nothing is deleted if the successor is not whole, a manifest cannot be read, or another hub uses the directory.
pub fn prune_backups(directory: &Path, successor: &BackupCheck, cutoff: UnixSeconds) -> Result<PruneOutcome> {
    let _turn = ONE_AT_A_TIME.lock();
    let (Some(newest), []) = (&successor.manifest, successor.faults.as_slice()) else {
        return Err(StoreError::Unusable(Problem::new("the newest backup is not whole")));
    };
    let cutoff = cutoff.min(newest.created);
    let current_keys = read_key_copy_name(directory, &successor.name)?;

    let mut outcome = PruneOutcome::default();
    let mut used_digests = BTreeSet::new();
    let mut is_past_cutoff = false;
    for name in list_backup_names(directory)?.into_iter().rev() {
        let stored = StoredManifest::read(&directory.join(&name))?;
        let is_obsolete = match &stored {
            _ if !is_generated_name(&name) => false,
            StoredManifest::Missing => true,
            // Its time is unknown, but it is older than the backups with later names.
            StoredManifest::Damaged => is_past_cutoff,
            StoredManifest::Intact(backup) => {
                check_same_hub(&name, backup, newest)?;
                is_past_cutoff = backup.created < cutoff;
                is_past_cutoff && (!backup.has_data_keys() || read_key_copy_name(directory, &name)? == current_keys)
            }
        };

        if is_obsolete {
            outcome.deleted.push(name);
            continue;
        }
        if let StoredManifest::Intact(backup) = stored {
            used_digests.extend(backup.files.iter().map(|file| HEXLOWER.encode(&file.digest)));
        }
        outcome.kept.push(name);
    }
    outcome.deleted.reverse();
    outcome.kept.reverse();

    for name in &outcome.deleted {
        delete_backup(&directory.join(name))?;
    }
    sync_folder(directory)?;
    delete_unused_pool_files(&directory.join(POOL), &used_digests)?;
    Ok(outcome)
}

/// Deletes the backup called `failed`, the interrupted ones in `directory`, and the shared files that only they used.
///
/// # Errors
/// I/O errors. Nothing is deleted if a manifest cannot be read.
pub fn discard_unfinished_backups(directory: &Path, failed: Option<&str>) -> Result<()> {
    let _turn = ONE_AT_A_TIME.lock();

    let mut unfinished = Vec::new();
    let mut used_digests = BTreeSet::new();
    let mut are_all_uses_known = true;
    for name in list_backup_names(directory)? {
        let folder = directory.join(&name);
        match StoredManifest::read(&folder)? {
            _ if failed == Some(name.as_str()) => unfinished.push(folder),
            StoredManifest::Missing => unfinished.push(folder),
            StoredManifest::Damaged => are_all_uses_known = false,
            StoredManifest::Intact(backup) => {
                used_digests.extend(backup.files.iter().map(|file| HEXLOWER.encode(&file.digest)));
            }
        }
    }

    unfinished.iter().try_for_each(|folder| delete_backup(folder))?;
    if unfinished.is_empty() || !are_all_uses_known {
        return Ok(());
    }
    delete_unused_pool_files(&directory.join(POOL), &used_digests)
}

/// Refuses another hub's backup. That hub may be writing one right now, whose files no manifest lists yet.
fn check_same_hub(name: &str, backup: &BackupManifest, newest: &BackupManifest) -> Result<()> {
    if backup.identity.hub == newest.identity.hub && backup.identity.consortium == newest.identity.consortium {
        return Ok(());
    }
    let problem = Problem::hinted(format!("{name} is a backup of another hub"), "give each hub its own directory");
    Err(StoreError::Unusable(problem))
}

fn delete_backup(folder: &Path) -> Result<()> {
    // Of a link, only the link is removed: its target is outside this directory.
    let manifest = folder.join(manifest::FILE);
    if !folder.is_symlink() && manifest.exists() {
        fs::remove_file(&manifest).map_err(StoreError::from_io(&manifest))?;
    }
    remove_folder(folder)
}

/// Deletes unused and half-written files. One that is not named after a digest is not ours, and stays.
fn delete_unused_pool_files(pool: &Path, used_digests: &BTreeSet<String>) -> Result<()> {
    for entry in list_entries(pool)? {
        let name = entry.file_name().to_string_lossy().into_owned();
        let digest = HEXLOWER.decode(name.trim_end_matches(".new").as_bytes()).unwrap_or_default();
        if digest.len() == DIGEST_BYTES && !used_digests.contains(&name) {
            let path = entry.path();
            fs::remove_file(&path).map_err(StoreError::from_io(&path))?;
        }
    }
    sync_folder(pool)
}
