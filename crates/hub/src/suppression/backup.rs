//! The copy of the suppression list in a backup directory. All backups share it, so an older one does not take entries back.

use std::path::Path;

use cresset_provenance::Store;

use super::ENTRY;
use super::entry::Entry;
use super::journal::Journal;
use crate::error::ServiceError;
use crate::state::data_dir::DataDirError;

/// Writes the list of a store into a backup directory, unless it is empty.
pub fn copy_to_backups(store: &Store, directory: &Path) -> Result<(), ServiceError> {
    let rows = store.cursors.cursors_from(ENTRY, "", usize::MAX)?;
    let entries = rows.iter().filter_map(|(_, row)| minicbor::decode(row).ok()).collect();
    add(&Journal::new(directory), entries).map_err(ServiceError::internal)
}

/// Adds the list in a backup directory to the copy beside the fence, which the hub reads at its next start. If it is damaged, the entries
/// before the damage are added all the same.
pub fn learn_from_backups(directory: &Path, fence_dir: &Path) -> Result<(), DataDirError> {
    let copy = Journal::new(directory);
    let (entries, is_intact) = copy.read();
    add(&Journal::new(fence_dir), entries)?;
    if is_intact { Ok(()) } else { Err(DataDirError::Damaged { path: copy.path(), what: "suppression list" }) }
}

/// Of two copies of an entry the later one stays.
fn add(journal: &Journal, mut entries: Vec<Entry>) -> Result<(), DataDirError> {
    if entries.is_empty() {
        return Ok(());
    }
    entries.extend(journal.read().0);
    entries.sort_by(|one, other| one.name.cmp(&other.name).then(other.changed.cmp(&one.changed)));
    entries.dedup_by(|older, newer| older.name == newer.name);
    journal.replace(&entries)
}
