//! The copies of the suppression list that a restore cannot undo.
//!
//! One is in the anti-rollback fence directory, which a restore does not touch. Another is in the backup directory. All
//! backups share it, so restoring an older one loses no entries.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cresset_protocol::codec;
use cresset_provenance::Store;

use super::entry::SuppressionEntry;
use crate::error::ServiceError;
use crate::state::data_dir::{DataDirError, create_private_directory, write_atomically};
use crate::tables::Table;

const FILE: &str = "suppressed.cbor";

/// An append-only file of entries. It is only a second copy, so errors are logged and not fatal.
pub(super) struct SuppressionFile(PathBuf);

impl SuppressionFile {
    pub(super) fn new(directory: &Path) -> Self {
        Self(directory.to_owned())
    }

    pub(super) fn path(&self) -> PathBuf {
        self.0.join(FILE)
    }

    /// Returns the entries up to the first damaged one, and whether the file is intact.
    pub(super) fn read(&self) -> (Vec<SuppressionEntry>, bool) {
        let bytes = match fs::read(self.path()) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                tracing::warn!(%error, path = %self.path().display(), "cannot read a copy of the suppression list");
                return (Vec::new(), false);
            }
        };

        let mut decoder = minicbor::Decoder::new(&bytes);
        let mut entries = Vec::new();
        while decoder.position() < bytes.len() {
            let Ok(entry) = decoder.decode() else {
                tracing::warn!(path = %self.path().display(), "a copy of the suppression list is cut short or damaged");
                return (entries, false);
            };
            entries.push(entry);
        }
        (entries, true)
    }

    pub(super) fn append(&self, entries: &[SuppressionEntry]) {
        let append = || {
            create_private_directory(&self.0).map_err(io::Error::other)?;
            let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(self.path())?;
            let length = file.metadata()?.len();
            // Truncate after a failed write, because a partial entry would hide all later ones.
            file.write_all(&encode(entries)).inspect_err(|_| drop(file.set_len(length)))?;
            file.sync_all().and_then(|()| File::open(&self.0)?.sync_all())
        };
        append().unwrap_or_else(log_copy_failure);
    }

    pub(super) fn replace(&self, entries: &[SuppressionEntry]) -> Result<(), DataDirError> {
        create_private_directory(&self.0).and_then(|()| write_atomically(&self.path(), &encode(entries)))
    }
}

fn encode(entries: &[SuppressionEntry]) -> Vec<u8> {
    entries.iter().map(codec::encode).collect::<Vec<_>>().concat()
}

pub(super) fn log_copy_failure(error: impl std::fmt::Display) {
    tracing::warn!(%error, "cannot copy the suppression list; until the next start, a restore would lose its latest entries");
}

/// Writes the list of a store into a backup directory, unless it is empty.
pub fn copy_to_backups(store: &Store, directory: &Path) -> Result<(), ServiceError> {
    let rows = Table::Suppressions.open(store).read_range("", "", usize::MAX)?;
    let entries = rows.iter().filter_map(|(_, row)| minicbor::decode(row).ok()).collect();
    merge_entries(&SuppressionFile::new(directory), entries).map_err(ServiceError::internal)
}

/// Merges a backup directory's list into the copy in the anti-rollback fence directory, which the hub reads at its next start. If
/// the list is damaged, the entries before the damage are still added.
pub fn merge_from_backups(directory: &Path, fence_dir: &Path) -> Result<(), DataDirError> {
    let (entries, _) = SuppressionFile::new(directory).read();
    merge_entries(&SuppressionFile::new(fence_dir), entries)?;
    count_entries_in_backups(directory).map(drop)
}

/// Counts the entries of a backup directory's list. Fails if it cannot be read to its end.
pub fn count_entries_in_backups(directory: &Path) -> Result<usize, DataDirError> {
    let copy = SuppressionFile::new(directory);
    let (entries, is_intact) = copy.read();
    if is_intact {
        Ok(entries.len())
    } else {
        Err(DataDirError::Damaged { path: copy.path(), what: "a suppression list" })
    }
}

/// Merges entries into a journal, keeping the newer of two with the same name.
fn merge_entries(journal: &SuppressionFile, mut entries: Vec<SuppressionEntry>) -> Result<(), DataDirError> {
    if entries.is_empty() {
        return Ok(());
    }
    entries.extend(journal.read().0);
    entries.sort_by(|one, other| one.name.cmp(&other.name).then(other.changed.cmp(&one.changed)));
    entries.dedup_by(|older, newer| older.name == newer.name);
    journal.replace(&entries)
}
