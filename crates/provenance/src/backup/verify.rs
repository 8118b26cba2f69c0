//! Checks that backups are whole, without changing them.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::data_keys::list_needed_segments;
use super::manifest::{self, BackedUpFile, BackupManifest, StoredManifest};
use super::order::list_backups_newest_last;
use super::restore::{RestoreError, is_valid_backup_file_path};
use crate::db::decode_row;
use crate::error::{Result, StoreError};
use crate::files::{DIGEST_BYTES, hash_file, read_checksummed};
use crate::record::ObjectRecord;
use crate::schema::{Cf, SCHEMA_VERSION};
use crate::store::Store;

/// The result of checking one backup against its digests.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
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
#[non_exhaustive]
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

        for row in self.db.scan(Cf::Object, &[], None) {
            let record = decode_row::<ObjectRecord>(Cf::Object, &row?.1)?;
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
