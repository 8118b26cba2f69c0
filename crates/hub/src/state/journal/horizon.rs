//! The *horizon* of a restored journal: the time until which it is known to have every change.
//!
//! A backup disk that was unplugged looks current. Only the hub's log, which comes back from its peers, shows whether
//! the hub went on working after that time.

use std::path::Path;

use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, UnixSeconds};
use cresset_provenance::Store;

use super::directory::{JournalDirectory, is_journal_current_and_intact};
use super::stamp::{RENEWAL_PERIOD_S, read_stamp};
use crate::state::error::DataDirError;
use crate::state::folder::{StateDirectory, create_private_directory};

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
