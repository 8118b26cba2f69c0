//! Until when a copy of the journal is known to have every change.
//!
//! The copy in a backup directory has a *stamp* with that time. The stamp names the directory, because a copy of the directory gets
//! no more changes. After a restore, that time is the journal's *horizon*. A backup disk that was unplugged looks current: only the
//! hub's log, which comes back from its peers, shows whether the hub went on working after the horizon.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, UnixSeconds};
use cresset_provenance::Store;

use super::directory::{JournalDirectory, is_journal_current_and_intact};
use crate::state::folder::{DataDirError, StateDirectory, create_private_directory, make_io_error_mapper};

const FILE: &str = "journal-horizon";
const FILE_BYTES_MAX: usize = 16;
/// The horizon of a journal that may lack any change.
pub(crate) const NO_HORIZON: UnixSeconds = UnixSeconds(0);

/// Notes how far the journal can be trusted after a restore from `backups`, or from no usable backup directory. Call it
/// before the hub starts and creates a new journal. Returns whether the journal is current, as far as this disk shows.
pub fn record_horizon(fence_dir: &Path, backups: Option<&Path>) -> Result<bool, DataDirError> {
    let recorded = load_horizon(fence_dir);
    if is_journal_current_and_intact(fence_dir) || (backups.is_none() && recorded.is_some()) {
        return Ok(recorded != Some(NO_HORIZON));
    }

    let stamp = backups.and_then(|backups| read_stamp(&JournalDirectory::from_parent(backups)));
    let horizon = stamp.unwrap_or(NO_HORIZON);
    create_private_directory(fence_dir)?;
    StateDirectory::from(fence_dir).write(FILE, &codec::encode(&horizon))?;
    Ok(horizon != NO_HORIZON)
}

/// The horizon, if the journal was restored and is not yet compared with the log.
pub(crate) fn load_horizon(fence_dir: &Path) -> Option<UnixSeconds> {
    StateDirectory::from(fence_dir).read_and_decode(FILE, FILE_BYTES_MAX).unwrap_or(Some(NO_HORIZON))
}

pub(crate) fn remove_horizon(fence_dir: &Path) -> Result<(), DataDirError> {
    StateDirectory::from(fence_dir).remove(FILE)
}

/// Whether the own log shows that the hub still ran when it should long have renewed the stamp with this time.
pub(crate) fn is_log_beyond_horizon(store: &Store, horizon: UnixSeconds) -> bool {
    newest_leaf_time(store).is_some_and(|time| time.0 > horizon.0.saturating_add(2 * RENEWAL_PERIOD_S))
}

/// The time of the newest leaf of the own log.
pub(super) fn newest_leaf_time(store: &Store) -> Option<UnixSeconds> {
    let log = store.identity().ok()??.log;
    let newest = LeafIndex(store.logs.log_size(&log).ok()?.0.checked_sub(1)?);
    Some(store.logs.entry(&log, newest).ok()?.leaf.time)
}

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
