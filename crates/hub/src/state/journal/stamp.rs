//! The *stamp* of the journal's copy in a backup directory: it names that directory, and the time until which the copy
//! has every change. A copy of the directory gets no more changes, so the stamp is not valid there.

use std::os::unix::fs::MetadataExt;
use std::time::UNIX_EPOCH;

use cresset_protocol::ids::UnixSeconds;

use super::directory::JournalDirectory;
use crate::state::error::DataDirError;
use crate::state::folder::make_io_error_mapper;

const STAMP: &str = "current";
const STAMP_BYTES_MAX: usize = 8 << 10;
/// How often the stamps are renewed, and directories that failed are tried again.
pub(super) const RENEWAL_PERIOD_S: u64 = 60;

/// Removes the stamp if the copy lacks a change, which works on a full disk too. Otherwise sets it to the given time.
pub(super) fn update_stamp(
    journal: &JournalDirectory,
    copy: &JournalDirectory,
    copied: Result<(), DataDirError>,
    renewal: Option<UnixSeconds>,
) -> Result<(), DataDirError> {
    if copied.is_err() || !journal.is_complete() {
        return copied.and(copy.folder().remove(STAMP));
    }
    let Some(time) = renewal else { return Ok(()) };
    copy.folder().write(STAMP, format!("{}{}", identify(copy)?, time.0).as_bytes())
}

/// The time until which a copy has every change. `None` if it has missed one, or is not where the hub wrote it.
pub(super) fn read_stamp(copy: &JournalDirectory) -> Option<UnixSeconds> {
    if was_moved_or_locked_since_stamp(copy).unwrap_or(true) {
        return None;
    }
    let stamp = String::from_utf8(copy.folder().read(STAMP, STAMP_BYTES_MAX).ok()?).ok()?;
    stamp.strip_prefix(&identify(copy).ok()?)?.parse().ok().map(UnixSeconds)
}

/// Whether the copy or its backup directory was renamed or got other permissions, which may have kept the hub from
/// removing the stamp. Unlike a write, that changes a directory's status time and not its modification time.
fn was_moved_or_locked_since_stamp(copy: &JournalDirectory) -> std::io::Result<bool> {
    let stamp = copy.folder().path(STAMP).metadata()?;
    let stamped = (stamp.mtime(), stamp.mtime_nsec());

    for directory in copy.folder().directory().ancestors().take(2) {
        let metadata = directory.metadata()?;
        let changed = (metadata.ctime(), metadata.ctime_nsec());
        if changed >= stamped && changed != (metadata.mtime(), metadata.mtime_nsec()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Describes a directory by its path and by what copying cannot preserve: its inode and its time of birth.
pub(super) fn identify(copy: &JournalDirectory) -> Result<String, DataDirError> {
    let path = copy.folder().directory();
    let metadata = path.metadata().map_err(make_io_error_mapper(path))?;
    let resolved = path.canonicalize().map_err(make_io_error_mapper(path))?;

    // Not every file system records that time.
    let birth = metadata.created().unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(format!("{}\n{}\n{}\n", resolved.display(), metadata.ino(), birth.as_nanos()))
}
