//! The inputs and outputs of the log writer.

use super::gate::{FenceValue, GateOpenReason, Head, PeerHeadReport};
use crate::ids::{HubId, LeafIndex, NodeHash, TreeSize, UnixSeconds};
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
