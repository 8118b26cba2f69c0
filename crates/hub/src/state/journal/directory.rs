//! The journal on disk: one file for each entry, so that a replaced value is gone at once. Copying it needs no key.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use cresset_protocol::domain::AT_REST;

use crate::state::folder::{DataDirError, StateDirectory, create_private_directory};
use crate::tables::JOURNALED_PREFIXES;

const DIRECTORY: &str = "journal";
const EXTENSION: &str = ".entry";
/// Marks a journal that a hub has written to directly, unlike a copy from a backup.
const LIVE: &str = "live";
/// Above the largest item, which is an imported warning list.
const ENTRY_BYTES_MAX: usize = 512 << 20;

/// The latest state of one item.
pub(super) struct SealedEntry {
    /// Of two entries for an item, the one with the higher revision counts.
    pub(super) revision: u64,
    pub(super) ciphertext: Vec<u8>,
}

/// The journal in an anti-rollback fence directory or in a backup directory.
pub(super) struct JournalDirectory(StateDirectory);

impl JournalDirectory {
    pub(super) fn from_parent(parent: &Path) -> Self {
        Self(StateDirectory::from(&parent.join(DIRECTORY)))
    }

    /// The ids of all entries. Sorted, because the account change log must be copied before the accounts file that it extends.
    pub(super) fn list_entry_ids(&self) -> Result<Vec<String>, DataDirError> {
        let names = match self.0.list_file_names() {
            Err(DataDirError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        let mut ids: Vec<_> = names.iter().filter_map(|name| name.strip_suffix(EXTENSION)).map(str::to_owned).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    pub(super) fn read(&self, id: &str) -> Result<SealedEntry, DataDirError> {
        let bytes = self.0.read(&file_name(id), ENTRY_BYTES_MAX)?;
        let verified = bytes.split_first_chunk().filter(|(stored, rest)| **stored == checksum(rest));
        let (revision, ciphertext) = verified
            .and_then(|(_, rest)| rest.split_first_chunk())
            .ok_or_else(|| DataDirError::Damaged { path: self.path(id), what: "a journal entry" })?;
        Ok(SealedEntry { revision: u64::from_be_bytes(*revision), ciphertext: ciphertext.to_vec() })
    }

    pub(super) fn write(&self, id: &str, entry: &SealedEntry) -> Result<(), DataDirError> {
        let content = [entry.revision.to_be_bytes().as_slice(), &entry.ciphertext].concat();
        create_private_directory(self.0.directory())?;
        self.0.write(&file_name(id), &[checksum(&content).as_slice(), &content].concat())
    }

    pub(super) fn remove(&self, id: &str) -> Result<(), DataDirError> {
        self.0.remove(&file_name(id))
    }

    pub(super) fn path(&self, id: &str) -> PathBuf {
        self.0.path(&file_name(id))
    }

    pub(super) const fn folder(&self) -> &StateDirectory {
        &self.0
    }

    /// Whether a hub has written every change to this journal.
    pub(super) fn is_complete(&self) -> bool {
        self.0.has_file(LIVE).unwrap_or(false)
    }

    /// Records whether this journal has every change.
    pub(super) fn set_completeness_marker(&self, is_live: bool) -> Result<(), DataDirError> {
        match (self.0.has_file(LIVE)?, is_live) {
            (false, true) => create_private_directory(self.0.directory()).and_then(|()| self.0.write(LIVE, b"")),
            (true, false) => self.0.remove(LIVE),
            _ => Ok(()),
        }
    }

    /// Copies all entries that are newer than the target's, except the `skipped` ones.
    pub(super) fn copy_newer_entries_to(&self, target: &Self, skipped: &[String]) -> Result<(), DataDirError> {
        let mut ids = self.list_entry_ids()?;
        ids.retain(|id| !skipped.contains(id));
        self.copy_entries_if_newer(target, &ids)
    }

    /// Copies those of these entries that are newer than the target's. One that fails does not stop the others.
    pub(super) fn copy_entries_if_newer(&self, target: &Self, ids: &[String]) -> Result<(), DataDirError> {
        let copy = |id: &String| {
            let entry = self.read(id)?;
            let is_known = target.read(id).is_ok_and(|known| known.revision >= entry.revision);
            if is_known { Ok(()) } else { target.write(id, &entry) }
        };
        let results: Vec<_> = ids.iter().map(copy).collect();
        results.into_iter().collect()
    }
}

pub(super) fn entry_id_for_file_path(path: &str) -> String {
    path.replace('/', "-")
}

fn file_name(id: &str) -> String {
    format!("{id}{EXTENSION}")
}

fn checksum(content: &[u8]) -> [u8; 32] {
    AT_REST.digest(&[b"journal", content])
}

/// Whether the anti-rollback fence directory has the journal that the hub last wrote to, undamaged.
pub fn is_journal_current_and_intact(fence_dir: &Path) -> bool {
    let directory = JournalDirectory::from_parent(fence_dir);
    directory.is_complete()
        && directory.list_entry_ids().is_ok_and(|ids| ids.iter().all(|id| directory.read(id).is_ok()))
}

/// Notes that the journal misses changes from now on, because another machine is the writer. A restore here then does not rely on it.
pub fn mark_outdated(fence_dir: &Path) -> Result<(), DataDirError> {
    JournalDirectory::from_parent(fence_dir).set_completeness_marker(false)
}

/// The revision of each entry of the journal's copy in a backup directory. Fails if one does not match its checksum.
pub fn list_backup_revisions(backups: &Path) -> Result<Vec<u64>, DataDirError> {
    let copy = JournalDirectory::from_parent(backups);
    copy.list_entry_ids()?.iter().map(|id| copy.read(id).map(|entry| entry.revision)).collect()
}

/// Merges the backup's copy into the journal before a restore. Skips files that are still in the data directory: they may be newer.
pub fn merge_from_backup(backups: &Path, fence_dir: &Path, data_dir: &Path) -> Result<(), DataDirError> {
    let has_survived = |path: &&str| match path.strip_prefix("fence/") {
        Some(name) => fence_dir.join(name).exists(),
        None => data_dir.join(path).exists(),
    };
    let kept: Vec<_> = FILES.into_iter().filter(has_survived).map(entry_id_for_file_path).collect();
    JournalDirectory::from_parent(backups).copy_newer_entries_to(&JournalDirectory::from_parent(fence_dir), &kept)
}

/// The files that the journal covers, by their path in the data directory. Rosters and suspensions come back from other hubs.
pub(super) const FILES: [&str; 6] = [
    "fence/erased-objects.cbor",
    "national/account-changes.cbor",
    "national/accounts.cbor",
    "roster/brake.cbor",
    "roster/leaving.cbor",
    "roster/revocations.cbor",
];

pub(super) fn is_journaled_item(item: &str) -> bool {
    JOURNALED_PREFIXES.iter().any(|prefix| item.starts_with(prefix)) || FILES.contains(&item)
}
