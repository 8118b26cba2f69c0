//! The options of a store check, and the progress that it reports.

use cresset_protocol::ids::{ConsortiumId, LogId};

use crate::logs::StoredHead;

/// Parameters of a store check.
pub struct FsckOptions<'a> {
    pub consortium: ConsortiumId,
    /// The log that this hub writes.
    pub own: LogId,
    /// Returns whether a checkpoint is signed by the keys that the roster lists for its log.
    pub is_signed: &'a (dyn Fn(&LogId, &StoredHead) -> bool + Sync),
    /// Called with progress updates.
    pub progress: &'a (dyn Fn(FsckProgress<'_>) + Sync),
}

/// The progress of a store check.
#[derive(Clone, Copy, Debug)]
pub struct FsckProgress<'a> {
    /// The part being checked: a log's origin, `envelopes`, `objects` or `indexes`.
    pub part: &'a str,
    /// Leaves, envelopes or objects seen.
    pub done: u64,
    /// The total, if known in advance.
    pub total: Option<u64>,
}
