//! A hub's table of log heads, for comparison with peers.

use cresset_protocol::log::heads::{HeadsTable, LogHead};
use cresset_protocol::sync::comparison::{ComparisonFollowUp, HeadRangeDigest, HeadsComparison};

/// The newest complete head of each log, and a cached digest of them.
#[derive(Default)]
pub(super) struct AdvertisedHeads {
    table: HeadsTable,
    /// Pending updates, applied in one batch before the next read for cache locality.
    pending: Vec<LogHead>,
    cached_digest: Option<HeadRangeDigest>,
}

impl AdvertisedHeads {
    pub(super) fn queue_head(&mut self, head: LogHead) {
        self.pending.push(head);
    }

    pub(super) fn refresh_digest(&mut self) -> HeadRangeDigest {
        self.apply_queued_heads();
        *self.cached_digest.get_or_insert_with(|| HeadRangeDigest::whole(&self.table))
    }

    pub(super) fn answer_comparison_request(&mut self, request: &HeadRangeDigest) -> HeadsComparison {
        let whole = self.refresh_digest();
        if (whole.after, whole.through) != (request.after, request.through) {
            HeadsComparison::answer(&self.table, request)
        } else if whole == *request {
            HeadsComparison::Same
        } else {
            HeadsComparison::tell(&self.table, request)
        }
    }

    pub(super) fn follow_up_comparison(&mut self, answer: HeadsComparison) -> ComparisonFollowUp {
        self.apply_queued_heads();
        answer.follow_up(&self.table)
    }

    fn apply_queued_heads(&mut self) {
        for head in self.pending.drain(..) {
            if self.table.advance(head) {
                self.cached_digest = None;
            }
        }
    }
}

impl FromIterator<LogHead> for AdvertisedHeads {
    fn from_iter<I: IntoIterator<Item = LogHead>>(heads: I) -> Self {
        Self { table: heads.into_iter().collect(), ..Self::default() }
    }
}
