//! The order in which the backups of a directory were made.
//!
//! Names are times, and a clock can be wrong. A new backup therefore marks those whose names sort after its own.

use std::path::Path;

use super::manifest::list_backup_names;
use crate::error::Result;
use crate::files::{sync_folder, write_synced};

/// An empty file in the folder of a backup that is older than its name suggests.
const SUPERSEDED: &str = "superseded";

/// Marks the backups that would otherwise be taken for newer than `newest`.
pub(super) fn mark_later_names_superseded(directory: &Path, newest: &str) -> Result<()> {
    for name in list_backup_names(directory)? {
        let folder = directory.join(&name);
        if name.as_str() > newest && !folder.join(SUPERSEDED).exists() {
            write_synced(&folder.join(SUPERSEDED), b"")?;
            sync_folder(&folder)?;
        }
    }
    Ok(())
}

/// The names of the backups in `directory`: first the superseded ones, then the others, each in the order of names.
pub(super) fn list_backups_newest_last(directory: &Path) -> Result<Vec<String>> {
    let mut names = list_backup_names(directory)?;
    names.sort_by_cached_key(|name| !directory.join(name).join(SUPERSEDED).exists());
    Ok(names)
}
