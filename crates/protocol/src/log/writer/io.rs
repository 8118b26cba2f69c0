//! The inputs and outputs of the log writer, and the urgent and normal queues in which appends wait for a flush.

use std::collections::VecDeque;

use super::gate::{FenceValue, GateOpenReason, Head, PeerHeadReport};
use super::{WriterTime, WriterTiming};
use crate::ids::{HubId, LeafIndex, NodeHash, TreeSize, UnixSeconds};
use crate::limits::{FLUSH_BYTES_MAX, FLUSH_LEAVES_MAX};
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};
use crate::log::merkle::Frontier;

/// How urgent an append is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Flushed immediately, rate-limited by a token bucket.
    Urgent,
    /// Flushed after an interval or when a flush is full.
    Normal,
    /// Flushed after all earlier appends and before all later ones, so that decisions are never reordered across a policy change.
    Barrier,
}

/// Identifies an append request. Chosen by the executor, ascending and unique within a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AppendTicket(pub u64);

/// Events for the writer.
#[derive(Clone, Debug)]
pub enum LogWriterInput {
    /// Leaves of one caller, which stay together and in order.
    Append {
        /// Identifies the request.
        ticket: AppendTicket,
        /// The priority.
        lane: Lane,
        /// Leaf hashes.
        leaves: Vec<NodeHash>,
        /// Size of the entries in an announcement.
        announced_bytes: usize,
        /// Whether the durable queue holds it already.
        durability: Durability,
    },
    /// [`LogWriterOutput::Queue`] is synced.
    Queued(AppendTicket),
    /// [`LogWriterOutput::Persist`] is synced.
    Persisted(Head),
    /// [`LogWriterOutput::Fence`] is synced.
    Fenced(Head),
    /// [`LogWriterOutput::Sign`] is done.
    Signed(SignedCheckpoint),
    /// [`LogWriterOutput::PersistNote`] is synced.
    NotePersisted(Head),
    /// A command could not be carried out.
    Failed(WriterStep),
    /// A peer reported its latest head of this log.
    PeerHead {
        /// The peer's hub.
        hub: HubId,
        /// The peer's response.
        view: PeerHeadReport,
    },
    /// Every connected peer has reported its head of this log or timed out.
    PeersAsked,
    /// Two local operators override the start-up check, so that signing begins. The caller must log this.
    Override,
    /// A fork of this log was proven. The writer halts permanently.
    Convicted,
    /// Time passed.
    Tick,
}

/// Whether an append survives a crash before it is added to the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// In memory only.
    Volatile,
    /// In the durable queue, from this or an earlier run.
    Queued,
}

/// A command that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterStep {
    /// [`LogWriterOutput::Queue`].
    Queue(AppendTicket),
    /// [`LogWriterOutput::Persist`].
    Persist,
    /// [`LogWriterOutput::Fence`]: the anti-rollback fence could not be read or written.
    Fence,
    /// [`LogWriterOutput::Fence`] found an unexpected value, so another process is writing this log. The writer halts permanently.
    FenceConflict,
    /// [`LogWriterOutput::Sign`].
    Sign,
    /// [`LogWriterOutput::PersistNote`].
    PersistNote,
}

/// Commands of the writer.
#[derive(Clone, Debug)]
pub enum LogWriterOutput {
    /// Put the append into the durable queue.
    Queue(AppendTicket),
    /// Write leaves, tiles, frontier and pending head in one synced batch; drop the tickets from the durable queue.
    Persist(Flush),
    /// Atomically replace the anti-rollback fence, if it still has the expected value.
    Fence {
        /// Expected value.
        old: Option<FenceValue>,
        new: FenceValue,
    },
    /// Sign with both keys over the same bytes.
    Sign {
        /// What to sign.
        checkpoint: Checkpoint,
        /// The time stamp that both signatures cover.
        timestamp: UnixSeconds,
    },
    /// Store the signed checkpoint and clear the pending head in one synced batch.
    PersistNote(SignedCheckpoint),
    /// Report the outcome of an append to its caller.
    Answer {
        /// Identifies the request.
        ticket: AppendTicket,
        answer: AppendOutcome,
    },
    /// Announce a new checkpoint to the peers.
    Announce {
        /// The signed head.
        checkpoint: SignedCheckpoint,
        /// First leaf of the flush.
        first: LeafIndex,
        /// The frontier before the flush.
        before: Frontier,
    },
    /// Ask every reachable peer for the newest head that it holds of this log, then report [`LogWriterInput::PeersAsked`]. Repeat it
    /// while the gate is closed, and when a peer connects.
    AskPeers,
    /// The start-up check passed, so signing may begin.
    GateOpened(GateOpenReason),
    /// A peer has more of this log than the local database. Fetch and verify the rest, then start a new writer.
    Restored {
        /// The peer.
        hub: HubId,
        /// The peer's head.
        head: Head,
    },
    /// A peer's head contradicts the local log. Signing stays disabled.
    Diverged {
        /// The peer.
        hub: HubId,
        /// The peer's head.
        head: Head,
    },
    /// The fence records a head that neither the database nor the responding peers have, so signing could fork the log. Signing
    /// stays disabled until the leaves are found, or two operators confirm that the head was never announced.
    Unaccounted {
        /// The head recorded in the anti-rollback fence.
        head: Head,
    },
    /// Signing has stopped, because another writer changed the anti-rollback fence or a fork was proven.
    Halted,
}

/// A batch of appends that is persisted and signed together.
#[derive(Clone, Debug)]
pub struct Flush {
    pub first: LeafIndex,
    /// Appends in order; their leaves follow each other.
    pub tickets: Vec<AppendTicket>,
    /// The head after the flush.
    pub head: Head,
    pub before: Frontier,
    pub after: Frontier,
}

/// The outcome of an append. Only the first three variants guarantee durability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOutcome {
    /// Covered by a signed and persisted checkpoint.
    Signed {
        /// Index of the caller's first leaf.
        first: LeafIndex,
        /// Size of the signed tree.
        size: TreeSize,
    },
    /// Durable with an index, not yet signed.
    Pending {
        /// Index of the caller's first leaf.
        first: LeafIndex,
    },
    /// Durable, not yet in the tree.
    Queued,
    /// Too much is outstanding; try later.
    Busy,
    /// The leaves do not fit in one flush.
    TooLarge,
    /// Not persisted in time, but may still be. Retrying with the same idempotency key is safe.
    Unavailable,
}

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
