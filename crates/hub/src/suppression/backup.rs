//! The copy of the suppression list in a backup directory. All backups share it, so restoring an older one loses no entries.

use std::path::Path;

use cresset_provenance::Store;

use super::entry::SuppressionEntry;
use super::journal::SuppressionFile;
use crate::error::ServiceError;
use crate::state::data_dir::DataDirError;
use crate::tables::Table;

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
