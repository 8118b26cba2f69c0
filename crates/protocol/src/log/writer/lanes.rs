//! The urgent and normal append queues, and flush scheduling.

use std::collections::VecDeque;

use crate::limits::{FLUSH_BYTES_MAX, FLUSH_LEAVES_MAX};

use super::io::Lane;
use super::{AppendTicket, WriterTime, WriterTiming};
use crate::ids::NodeHash;

/// Up to this many normal leaves are included in an urgent flush, because they barely delay it.
const TAKEN_ALONG_MAX: usize = 64;

/// The leaves that one caller wants to append.
pub(super) struct QueuedAppend {
    pub(super) ticket: AppendTicket,
    pub(super) lane: Lane,
    pub(super) leaves: Vec<NodeHash>,
    pub(super) announced_bytes: usize,
}

pub(super) struct LaneQueues {
    urgent: VecDeque<QueuedAppend>,
    normal: VecDeque<(u64, QueuedAppend)>,
    normal_leaves: usize,
    normal_bytes: usize,
    normal_interval_ms: u64,
    /// Appends at the front of the normal lane that are flushed as soon as the token bucket allows.
    expedited: usize,
    /// The last flush skipped the normal lane, so the next one must include it.
    skipped_normal_lane: bool,
    bucket: FlushTokenBucket,
}

impl LaneQueues {
    pub(super) fn new(pace: &WriterTiming, now: WriterTime) -> Self {
        Self {
            urgent: VecDeque::new(),
            normal: VecDeque::new(),
            normal_leaves: 0,
            normal_bytes: 0,
            normal_interval_ms: pace.normal_interval_ms,
            expedited: 0,
            skipped_normal_lane: false,
            bucket: FlushTokenBucket::new(pace.urgent_burst, pace.urgent_per_second, now.millis),
        }
    }

    pub(super) fn push(&mut self, now: WriterTime, append: QueuedAppend) {
        match append.lane {
            Lane::Urgent => self.urgent.push_back(append),
            Lane::Normal => {
                self.normal_leaves += append.leaves.len();
                self.normal_bytes += append.announced_bytes;
                self.normal.push_back((now.millis, append));
            }
            Lane::Barrier => {
                self.urgent.extend(self.normal.drain(..).map(|(_, append)| append));
                self.normal_leaves = 0;
                self.normal_bytes = 0;
                self.expedited = 0;
                self.urgent.push_back(append);
            }
        }
    }

    /// Makes all queued normal-priority appends due now. Urgent appends still go first.
    pub(super) fn expedite_normal_appends(&mut self) {
        self.expedited = self.normal.len();
    }

    /// The time at which the next flush is due, if anything is queued.
    pub(super) fn next_flush_time(&self) -> Option<u64> {
        let urgent = self.has_urgent_work().then(|| self.bucket.next_token_time());
        let normal = self.normal.front().map(|(since, _)| {
            if self.is_normal_lane_full() { *since } else { since.saturating_add(self.normal_interval_ms) }
        });
        urgent.into_iter().chain(normal).min()
    }

    /// Removes and returns the appends for one flush, urgent ones first. Returns `None` while neither lane is due.
    pub(super) fn take_batch_if_due(&mut self, now: WriterTime) -> Option<Vec<QueuedAppend>> {
        // Urgent flushes are rate-limited.
        let urgent_due = self.has_urgent_work() && self.bucket.try_take_token(now.millis);
        if !urgent_due && !self.is_normal_lane_due(now) {
            return None;
        }

        let mut batch = Vec::new();
        let mut capacity = FlushCapacity { leaves: FLUSH_LEAVES_MAX, bytes: FLUSH_BYTES_MAX };
        while let Some(append) = self.urgent.pop_front_if(|append| capacity.try_reserve(append)) {
            batch.push(append);
        }

        // Peers store a whole flush before they process it, so keep bulk data out of an urgent flush. Never do so twice in a
        // row, or the normal lane could starve.
        self.skipped_normal_lane =
            !self.skipped_normal_lane && !batch.is_empty() && self.normal_leaves > TAKEN_ALONG_MAX;

        // Never overtake a remaining urgent append, because it may be a barrier.
        if !self.skipped_normal_lane && self.urgent.is_empty() {
            self.fill_batch_from_normal_lane(capacity, &mut batch);
        }
        Some(batch)
    }

    /// Whether the normal lane is full, or its oldest append has waited a whole interval.
    fn is_normal_lane_due(&self, now: WriterTime) -> bool {
        let is_overdue = |since: &u64| since.saturating_add(self.normal_interval_ms) <= now.millis;
        self.is_normal_lane_full() || self.normal.front().is_some_and(|(since, _)| is_overdue(since))
    }

    /// Moves as many appends from the normal lane to `batch` as fit in `capacity`.
    fn fill_batch_from_normal_lane(&mut self, mut capacity: FlushCapacity, batch: &mut Vec<QueuedAppend>) {
        while let Some((_, append)) = self.normal.pop_front_if(|(_, append)| capacity.try_reserve(append)) {
            self.expedited = self.expedited.saturating_sub(1);
            self.normal_leaves -= append.leaves.len();
            self.normal_bytes -= append.announced_bytes;
            batch.push(append);
        }
    }

    fn has_urgent_work(&self) -> bool {
        !self.urgent.is_empty() || self.expedited > 0
    }

    fn is_normal_lane_full(&self) -> bool {
        self.normal_leaves >= FLUSH_LEAVES_MAX || self.normal_bytes >= FLUSH_BYTES_MAX
    }
}

/// The remaining capacity of a flush.
struct FlushCapacity {
    leaves: usize,
    bytes: usize,
}

impl FlushCapacity {
    fn try_reserve(&mut self, append: &QueuedAppend) -> bool {
        match (self.leaves.checked_sub(append.leaves.len()), self.bytes.checked_sub(append.announced_bytes)) {
            (Some(leaves), Some(bytes)) => {
                self.leaves = leaves;
                self.bytes = bytes;
                true
            }
            _ => false,
        }
    }
}

/// A token bucket in milliseconds; the level counts thousandths of a token.
struct FlushTokenBucket {
    burst_milli: u64,
    per_second: u64,
    level_milli: u64,
    refilled_at: u64,
}

const MILLI: u64 = 1_000;

impl FlushTokenBucket {
    fn new(burst: u32, per_second: u32, at: u64) -> Self {
        let burst_milli = u64::from(burst.max(1)) * MILLI;
        Self { burst_milli, per_second: u64::from(per_second.max(1)), level_milli: burst_milli, refilled_at: at }
    }

    fn try_take_token(&mut self, now: u64) -> bool {
        // One millisecond refills `per_second` thousandths.
        let refill = now.saturating_sub(self.refilled_at).saturating_mul(self.per_second);
        self.level_milli = self.level_milli.saturating_add(refill).min(self.burst_milli);
        self.refilled_at = self.refilled_at.max(now);

        let enough = self.level_milli >= MILLI;
        if enough {
            self.level_milli -= MILLI;
        }
        enough
    }

    fn next_token_time(&self) -> u64 {
        let missing = MILLI.saturating_sub(self.level_milli);
        self.refilled_at.saturating_add(missing.div_ceil(self.per_second))
    }
}
