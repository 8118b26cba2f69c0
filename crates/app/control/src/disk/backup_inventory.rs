//! How much the journal and the list of erased values held when a backup was made.
//!
//! All backups of a directory share those two, and later backups change them, so no manifest can have their digests.
//! But they only grow: a copy that holds less than a backup has noted is incomplete.

use std::path::Path;

use cresset_hub::state::data_dir::DataDirError;
use cresset_hub::state::folder::StateDirectory;
use cresset_hub::state::journal;
use cresset_hub::suppression::count_entries_in_backups;

const FILE: &str = "inventory";
const FILE_BYTES_MAX: usize = 128;

/// The extent of the journal and of the list of erased values in a backup directory.
#[derive(Debug)]
pub struct BackupInventory {
    journal_entries: usize,
    /// Falls short if an entry is there, but outdated.
    journal_revision_sum: u128,
    suppression_entries: usize,
}

impl BackupInventory {
    /// Reads what `directory` holds now. Fails if an entry is damaged.
    pub fn measure(directory: &Path) -> Result<Self, DataDirError> {
        let revisions = journal::list_backup_revisions(directory)?;
        Ok(Self {
            journal_entries: revisions.len(),
            journal_revision_sum: revisions.into_iter().map(u128::from).sum(),
            suppression_entries: count_entries_in_backups(directory)?,
        })
    }

    /// Notes this inventory in the `folder` of a backup.
    pub(super) fn write(&self, folder: &Path) -> Result<(), DataDirError> {
        let line = format!("{} {} {}\n", self.journal_entries, self.journal_revision_sum, self.suppression_entries);
        StateDirectory::from(folder).write(FILE, line.as_bytes())
    }

    /// Says what is lost since the backup in `folder` was made. Releases up to 0.4.0 noted nothing to compare with.
    pub fn list_losses_since(&self, folder: &Path) -> Vec<String> {
        let noted = match Self::read(folder) {
            Ok(Some(noted)) => noted,
            Ok(None) => return Vec::new(),
            Err(error) => return vec![error.to_string()],
        };

        let mut losses = Vec::new();
        if self.journal_entries < noted.journal_entries || self.journal_revision_sum < noted.journal_revision_sum {
            losses.push("the backups' journal/ lacks entries, so a restore may undo operator actions".to_owned());
        }
        if self.suppression_entries < noted.suppression_entries {
            losses.push("the backups' suppressed.cbor lacks entries, so a restore may undo erasures".to_owned());
        }
        losses
    }

    fn read(folder: &Path) -> Result<Option<Self>, DataDirError> {
        let Some(bytes) = StateDirectory::from(folder).read_optional(FILE, FILE_BYTES_MAX)? else { return Ok(None) };
        match Self::parse(&bytes) {
            Some(inventory) => Ok(Some(inventory)),
            None => Err(DataDirError::Damaged { path: folder.join(FILE), what: "the inventory of a backup" }),
        }
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut numbers = str::from_utf8(bytes).ok()?.strip_suffix('\n')?.split(' ');
        Some(Self {
            journal_entries: numbers.next()?.parse().ok()?,
            journal_revision_sum: numbers.next()?.parse().ok()?,
            suppression_entries: numbers.next()?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_files_may_grow_but_not_shrink() {
        let folder = tempfile::tempdir().unwrap();
        let inventory = |line: &str| BackupInventory::parse(line.as_bytes()).unwrap();
        let losses = |line: &str| inventory(line).list_losses_since(folder.path()).concat();
        assert_eq!(losses("0 0 0\n"), "");

        inventory("2 50 1\n").write(folder.path()).unwrap();
        assert_eq!(losses("2 50 1\n"), "");
        assert_eq!(losses("3 90 2\n"), "");
        assert!(losses("1 50 1\n").contains("journal/ lacks"));
        assert!(losses("2 49 1\n").contains("journal/ lacks"));
        assert!(losses("2 50 0\n").contains("suppressed.cbor lacks"));

        std::fs::write(folder.path().join(FILE), "2 50 1").unwrap();
        assert!(losses("2 50 1\n").contains("does not hold the inventory"));
    }
}
