//! Restores a backup, or only checks that it is whole.
//!
//! A check changes nothing. In a restore, every file is verified against the manifest before the database is moved into place.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use cresset_protocol::ids::ConsortiumId;
use thiserror::Error;

use super::data_keys::{self, list_needed_segments};
use super::manifest::{self, BackedUpFile, BackupManifest, StoredManifest, list_backups_newest_last};
use super::{LAYOUT_OF_ROWS, rows};
use crate::erasure::RESTORED;
use crate::error::{Result, StoreError};
use crate::files::{
    DIGEST_BYTES, copy_synced, create_private_folder, hash_file, list_files, read_checksummed, remove_folder,
    sync_folder, write_synced,
};
use crate::record::ObjectRecord;
use crate::schema::{Cf, SCHEMA_VERSION};
use crate::store::Store;

/// Directories allowed in a backup. Without this list, a crafted backup could overwrite the anti-rollback fence file.
const FOLDERS: [&str; 8] =
    ["db", rows::FOLDER, "erase", "roster", "keys", "national", "software-keys", "former-software-keys"];

/// Why a backup is not restored.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// No backup with a valid manifest was found.
    #[error("there is no complete backup in `{}`", directory.display())]
    Absent {
        /// The directory that was searched.
        directory: PathBuf,
    },
    /// The destination already exists.
    #[error("`{}` already exists and is not overwritten\nhint: move it away first; keep it until the node runs again", path.display())]
    Occupied {
        /// The existing path.
        path: PathBuf,
    },
    /// The backup belongs to another consortium.
    #[error("the backup belongs to consortium `{found}`, which is not this hub's consortium")]
    OtherConsortium {
        /// The backup's consortium.
        found: ConsortiumId,
    },
    /// The directory contains an anti-rollback fence file, so it is a copy of a data directory, not a backup.
    #[error("`{}` contains a fence file, which would keep the node from noticing that it was restored\nhint: delete the fence there, and use `cresset hub backup` the next time", directory.display())]
    Fence { directory: PathBuf },
    /// A file is missing or does not match the manifest.
    #[error(
        "`{file}` of the backup is missing or damaged\nhint: use another backup; an earlier one may share this file"
    )]
    Damaged {
        /// The file name.
        file: String,
    },
    /// A storage error, or the backup has a newer schema.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The name and manifest of the backup that was made last, even if a wrong clock gave another one a later name.
///
/// # Errors
/// [`RestoreError::Absent`].
pub fn latest(directory: &Path) -> Result<(String, BackupManifest), RestoreError> {
    let names = list_backups_newest_last(directory).unwrap_or_default();
    let read = |name: String| BackupManifest::read(&directory.join(&name)).map(|manifest| (name, manifest));
    let newest = names.into_iter().rev().find_map(read);
    newest.ok_or_else(|| RestoreError::Absent { directory: directory.to_owned() })
}

/// Restores a backup of this consortium below `data_dir`: [`StagedRestore::new`], then [`StagedRestore::commit`]. Returns the manifest.
///
/// # Errors
/// A [`RestoreError`]. The database is then not installed.
pub fn restore(
    directory: &Path,
    name: Option<&str>,
    data_dir: &Path,
    consortium: &ConsortiumId,
) -> Result<BackupManifest, RestoreError> {
    Ok(StagedRestore::new(directory, name, data_dir, consortium)?.commit()?.manifest)
}

/// A verified copy of a backup that is not installed yet. Dropping it deletes the copy.
#[derive(Debug)]
pub struct StagedRestore {
    manifest: BackupManifest,
    data_dir: PathBuf,
    staging: PathBuf,
    faulty_key_files: Vec<PathBuf>,
}

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct RestoreOutcome {
    pub manifest: BackupManifest,
    /// Directories and files of the data directory that differ from the backup and stayed as they were.
    pub kept: Vec<String>,
    /// Whether the data keys came from the backup.
    pub data_keys: bool,
    /// Where the existing data key directory (`erase/`) was moved, if it lacked keys that the backup has.
    pub replaced_keys: Option<PathBuf>,
    /// Missing or damaged files of the backup's data keys. Some objects may be unreadable.
    pub faulty_key_files: Vec<PathBuf>,
}

/// Returns the name and manifest of the named backup, or else of the newest.
fn find_backup(directory: &Path, name: Option<&str>) -> Result<(String, BackupManifest), RestoreError> {
    if directory.join("fence").exists() {
        return Err(RestoreError::Fence { directory: directory.to_owned() });
    }
    let Some(name) = name else { return latest(directory) };

    let folder = directory.join(name);
    let manifest = BackupManifest::read(&folder).ok_or(RestoreError::Absent { directory: folder })?;
    Ok((name.to_owned(), manifest))
}

/// Refuses a backup of another consortium or a newer schema, and a data directory that has a database.
fn check_restorable(manifest: &BackupManifest, data_dir: &Path, consortium: &ConsortiumId) -> Result<(), RestoreError> {
    if manifest.identity.consortium != *consortium {
        return Err(RestoreError::OtherConsortium { found: manifest.identity.consortium });
    }
    if manifest.schema > SCHEMA_VERSION {
        return Err(StoreError::NewerSchema { found: manifest.schema, known: SCHEMA_VERSION }.into());
    }

    let db = data_dir.join("db");
    if db.exists() {
        return Err(RestoreError::Occupied { path: db });
    }
    Ok(())
}

impl StagedRestore {
    /// Copies a backup, the newest unless one is named, into the data directory and verifies every file.
    ///
    /// # Errors
    /// A [`RestoreError`]; nothing is changed then.
    pub fn new(
        directory: &Path,
        name: Option<&str>,
        data_dir: &Path,
        consortium: &ConsortiumId,
    ) -> Result<Self, RestoreError> {
        let (name, manifest) = find_backup(directory, name)?;
        check_restorable(&manifest, data_dir, consortium)?;

        // From here on, an error drops `staged`, which deletes the staging directory.
        let staging = data_dir.join("restoring");
        remove_folder(&staging)?;
        let mut staged = Self { manifest, data_dir: data_dir.to_owned(), staging, faulty_key_files: Vec::new() };
        for file in &staged.manifest.files {
            staged.copy_and_verify(file, &file.path(directory, &directory.join(&name)))?;
        }

        // A backup of PostgreSQL holds rows, from which the embedded database is built.
        if staged.manifest.layout == LAYOUT_OF_ROWS {
            rows::import_and_delete_staged_files(&staged.staging, &staged.manifest.files)?;
        }
        staged.faulty_key_files = data_keys::stage_key_segments_for_restore(directory, &staged.staging.join("erase"))?;
        Ok(staged)
    }

    /// Copies one file of the backup to the staging directory, and checks the copy against the manifest.
    fn copy_and_verify(&self, file: &BackedUpFile, source: &Path) -> Result<(), RestoreError> {
        let damaged = || RestoreError::Damaged { file: file.name.clone() };
        let target = self.staging.join(&file.name);
        let folder = target.parent().ok_or_else(damaged)?;
        if !is_valid_backup_file_path(&file.name) || !source.is_file() {
            return Err(damaged());
        }

        create_private_folder(folder)?;
        copy_synced(source, &target)?;
        // Backup media may not keep file modes.
        fs::set_permissions(&target, fs::Permissions::from_mode(0o600)).map_err(StoreError::from_io(&target))?;

        if hash_file(&target)? != file.digest {
            return Err(damaged());
        }
        Ok(())
    }

    pub const fn manifest(&self) -> &BackupManifest {
        &self.manifest
    }

    /// The path of a staged directory, which may not exist. For directories that belong outside the data directory.
    pub fn folder(&self, name: &str) -> PathBuf {
        self.staging.join(name)
    }

    /// Moves a backup that was already copied and verified from its staging folder into the hub's data directory.
    ///
    /// Files that survived there may be newer than the backup, so they are kept. The outcome lists them for the
    /// operator.
    ///
    /// # Errors
    /// I/O errors; the database comes last, so that the restore can be repeated.
    pub fn commit(self) -> Result<RestoreOutcome, RestoreError> {
        let mut outcome = RestoreOutcome {
            manifest: self.manifest.clone(),
            kept: Vec::new(),
            data_keys: false,
            replaced_keys: None,
            faulty_key_files: Vec::new(),
        };

        // The member lists and the hub's keys are each completed only if no surviving file differs from the backup.
        for name in ["roster", "keys"] {
            // If the directory has changed since the backup, a missing file was removed on purpose.
            if self.list_differing_files(name)?.is_empty() {
                self.add_missing_files(name)?;
            } else {
                outcome.kept.push(format!("{name}/"));
            }
        }

        // The national policy's directory is merged file by file: changed files stay, and missing ones are restored.
        // No backup has the HTTPS key as a file.
        let differing = self.list_differing_files("national")?.into_iter().filter(|file| file != "key.pem");
        outcome.kept.extend(differing.map(|file| format!("national/{file}")));
        self.add_missing_files("national")?;

        // The data keys decrypt the stored objects, so they must be on disk before the database appears.
        self.install_data_keys(&mut outcome)?;
        sync_folder(&self.data_dir)?;
        self.install_folder("db")?;
        Ok(outcome)
    }

    /// Installs the data keys of the backup, unless the keys that survived on disk make them unnecessary. Those are
    /// preferred, because they reflect erasures since the backup.
    fn install_data_keys(&self, outcome: &mut RestoreOutcome) -> Result<(), StoreError> {
        let staged = self.folder("erase");
        let live = self.data_dir.join("erase");
        if !self.manifest.has_data_keys() {
            return Ok(());
        }

        let faulty = data_keys::replace_faulty_segments(&live, &staged, &self.faulty_key_files)?;
        if data_keys::live_keys_supersede_staged(&live, &staged)? {
            return Ok(());
        }

        // The existing directory may hold keys that exist nowhere else, so rename it instead of deleting it.
        if !list_files(&live)?.is_empty() {
            outcome.replaced_keys = Some(rename_as_replaced(&live)?);
        }

        remove_folder(&live)?;
        write_synced(&staged.join(RESTORED), b"")?;
        outcome.data_keys = true;
        outcome.faulty_key_files = faulty;
        self.install_folder("erase")
    }

    /// Files in a subdirectory of the data directory that are missing from the backup or differ from it.
    fn list_differing_files(&self, name: &str) -> Result<Vec<String>, StoreError> {
        let mut files = list_files(&self.data_dir.join(name))?;
        files.retain(|(file, path)| hash_file(path).ok() != hash_file(&self.folder(name).join(file)).ok());
        Ok(files.into_iter().map(|(file, _)| file).collect())
    }

    fn add_missing_files(&self, name: &str) -> Result<(), StoreError> {
        let files = list_files(&self.folder(name))?;
        let folder = self.data_dir.join(name);
        if files.is_empty() {
            return Ok(());
        }
        create_private_folder(&folder)?;
        for (file, staged) in files.into_iter().filter(|(file, _)| !folder.join(file).exists()) {
            fs::rename(&staged, folder.join(file)).map_err(StoreError::from_io(&folder))?;
        }
        sync_folder(&folder)
    }

    fn install_folder(&self, name: &str) -> Result<(), StoreError> {
        let staged = self.folder(name);
        let target = self.data_dir.join(name);
        sync_folder(&staged)?;
        fs::rename(&staged, &target).map_err(StoreError::from_io(&target))?;
        sync_folder(&self.data_dir)
    }
}

impl Drop for StagedRestore {
    fn drop(&mut self) {
        if let Err(error) = remove_folder(&self.staging) {
            tracing::warn!(%error, "cannot remove the temporary files of the restore");
        }
    }
}

/// Renames a directory with the first unused extension `replaced-N`, and returns its new path.
fn rename_as_replaced(folder: &Path) -> Result<PathBuf, StoreError> {
    let mut names = (1..).map(|number: u32| folder.with_extension(format!("replaced-{number}")));
    let unused_path = names.find(|path| !path.exists()).unwrap_or_default();
    fs::rename(folder, &unused_path).map_err(StoreError::from_io(&unused_path))?;
    Ok(unused_path)
}

fn is_valid_backup_file_path(name: &str) -> bool {
    let is_file = |file: &str| !file.is_empty() && !file.contains('/') && file != "." && file != "..";
    name.split_once('/').is_some_and(|(folder, file)| FOLDERS.contains(&folder) && is_file(file))
}

/// The result of checking one backup against its digests.
#[derive(Clone, Debug, Default)]
pub struct BackupCheck {
    /// The name of its folder.
    pub name: String,
    /// `None` if the manifest is missing or damaged.
    pub manifest: Option<BackupManifest>,
    /// The number of intact files, including those that it shares with other backups.
    pub files: u64,
    /// The total size of those files.
    pub bytes: u64,
    /// What is wrong; empty if the backup is whole.
    pub faults: Vec<String>,
}

/// How much of a store could be decrypted. Erased items are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DecryptionCounts {
    /// Versions of objects that were decrypted and authenticated to their end.
    pub opened: u64,
    /// Versions of objects, and waiting documents, that could not be.
    pub unreadable: u64,
}

/// Checks every backup in `directory`, the newest last. A file that they share is read once.
///
/// # Errors
/// If the directory cannot be listed, has no backup, or would be refused by a restore.
pub fn verify_all_backups(directory: &Path) -> Result<Vec<BackupCheck>, RestoreError> {
    if directory.join("fence").exists() {
        return Err(RestoreError::Fence { directory: directory.to_owned() });
    }
    let names = list_backups_newest_last(directory)?;
    if names.is_empty() {
        return Err(RestoreError::Absent { directory: directory.to_owned() });
    }

    let mut verifier = BackupVerifier { directory, checked: BTreeMap::new() };
    Ok(names.iter().map(|name| verifier.verify(name)).collect())
}

/// Checks the backup called `name` in `directory`.
pub fn verify_backup(directory: &Path, name: &str) -> BackupCheck {
    BackupVerifier { directory, checked: BTreeMap::new() }.verify(name)
}

/// The size of an intact file, or what is wrong with it.
type FileVerdict = Result<u64, String>;

/// Where the digest of a file is recorded.
#[derive(Clone, Copy)]
enum ExpectedDigest {
    InManifest([u8; DIGEST_BYTES]),
    AtStartOfFile,
}

struct BackupVerifier<'a> {
    directory: &'a Path,
    checked: BTreeMap<PathBuf, FileVerdict>,
}

impl BackupVerifier<'_> {
    fn verify(&mut self, name: &str) -> BackupCheck {
        let mut check = BackupCheck { name: name.to_owned(), ..BackupCheck::default() };
        match StoredManifest::read(&self.directory.join(name)) {
            Ok(StoredManifest::Intact(intact)) => {
                self.verify_content(&intact, &mut check);
                check.manifest = Some(*intact);
            }
            Ok(StoredManifest::Damaged) => check.faults.push(format!("{name}/{} is damaged", manifest::FILE)),
            Ok(StoredManifest::Missing) => {
                check.faults.push("it has no manifest: it is still being written, or was interrupted".to_owned());
            }
            Err(error) => check.faults.push(error.with_causes()),
        }
        check
    }

    fn verify_content(&mut self, manifest: &BackupManifest, check: &mut BackupCheck) {
        if manifest.schema > SCHEMA_VERSION {
            check.faults.push("a later release wrote it, and only such a release can check or restore it".to_owned());
            return;
        }
        if !manifest.has_data_keys() {
            check.faults.push("it has no data keys, so none of its objects can be read".to_owned());
        }

        for file in &manifest.files {
            self.verify_listed_file(file, check);
        }

        match list_needed_segments(self.directory, &check.name) {
            Ok(segments) => {
                for segment in &segments {
                    self.verify_file(segment, ExpectedDigest::AtStartOfFile, check);
                }
            }
            Err(error) => check.faults.push(error.with_causes()),
        }
    }

    fn verify_listed_file(&mut self, file: &BackedUpFile, check: &mut BackupCheck) {
        if !is_valid_backup_file_path(&file.name) {
            check.faults.push(format!("its manifest lists `{}`, which no backup may contain", file.name));
            return;
        }
        let path = file.path(self.directory, &self.directory.join(&check.name));
        self.verify_file(&path, ExpectedDigest::InManifest(file.digest), check);
    }

    fn verify_file(&mut self, path: &Path, expected: ExpectedDigest, check: &mut BackupCheck) {
        let relative = path.strip_prefix(self.directory).unwrap_or(path);
        match self.checked.entry(path.to_owned()).or_insert_with(|| compare_with_digest(path, expected)) {
            Ok(bytes) => {
                check.files += 1;
                check.bytes += *bytes;
            }
            Err(fault) => check.faults.push(format!("{} {fault}", relative.display())),
        }
    }
}

fn compare_with_digest(path: &Path, expected: ExpectedDigest) -> FileVerdict {
    let bytes = match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() => metadata.len(),
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(format!("cannot be read: {error}")),
        _ => return Err("is missing".to_owned()),
    };

    let is_intact = match expected {
        ExpectedDigest::InManifest(digest) => hash_file(path).map(|found| found == digest),
        ExpectedDigest::AtStartOfFile => read_checksummed(path).map(|file| file.is_some_and(|file| file.is_intact)),
    };
    match is_intact {
        Ok(true) => Ok(bytes),
        Ok(false) => Err("is damaged".to_owned()),
        Err(error) => Err(format!("cannot be read: {}", error.with_causes())),
    }
}

impl Store {
    /// Reads every row, so that the database checks its own checksums. A backup's digests cannot reveal that a file
    /// was damaged before it was copied.
    ///
    /// # Errors
    /// [`StoreError::Damaged`], or another error of the database.
    pub fn read_every_row(&self) -> Result<()> {
        for cf in Cf::ALL {
            for row in self.db.scan(*cf, &[], None) {
                row?;
            }
        }
        Ok(())
    }

    /// Decrypts every object and waiting document.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if no data keys are attached, or an error of the database.
    pub fn decrypt_every_object(&self) -> Result<DecryptionCounts> {
        self.keys.data_keys()?;
        self.record_unreadable_documents()?;
        let mut counts = DecryptionCounts { opened: 0, unreadable: self.unreadable().documents };

        for record in self.db.scan_rows::<ObjectRecord>(Cf::Object, &[], None) {
            let record = record?;
            if record.data_key.is_none() {
                continue;
            }

            let decrypted = match self.objects.read_payload(&record.object) {
                Ok(Some(payload)) => payload.authenticate(),
                Ok(None) => continue,
                Err(error) => Err(error),
            };
            match decrypted {
                Ok(()) => counts.opened += 1,
                Err(StoreError::Erased) => {}
                Err(_) => counts.unreadable += 1,
            }
        }
        Ok(counts)
    }
}
