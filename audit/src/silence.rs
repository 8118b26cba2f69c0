//! Finds the periods in which a hub logged nothing.

use cresset_protocol::log::leaf::{Leaf, LeafKind};
use minicbor::{Decode, Encode};

/// A log is stale if its newest checkpoint is more than this many seconds older than the bundle.
pub const STALE_SECONDS: u64 = 30 * 60;

/// Follows the times of a log's leaves.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct SilenceDetector {
    #[n(0)]
    latest: Option<u64>,
}

impl SilenceDetector {
    /// Takes the next leaf, and returns the start and end of the silence before it, if there is one.
    pub(crate) fn record_leaf_and_detect_inactivity(&mut self, leaf: &Leaf) -> Option<(u64, u64)> {
        let time = leaf.time.0;
        let before = self.latest.unwrap_or(time);
        // Queued leaves may be out of order. The periodic HEADS leaves are not, so they also undo a date in the future.
        self.latest = Some(if leaf.kind == LeafKind::Heads { time } else { time.max(before) });
        (time.saturating_sub(before) > STALE_SECONDS).then_some((before, time))
    }
}
