//! What a writer is told, and what it says.

use super::gate::{GateOpening, PeerView};
use super::start::{FenceValue, Head};
use crate::ids::{HubId, LeafIndex, NodeHash, TreeSize, UnixSeconds};
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};
use crate::log::merkle::Frontier;

/// How urgent an append is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Flushed at once, under a token bucket.
    Urgent,
    /// Flushed after an interval or when a flush is full.
    Normal,
    /// Flushed behind everything that waits, urgent or not, and before everything that comes: what was decided before a change
    /// of the policy stands before it in the log, and what is decided after it behind.
    Barrier,
}

/// Names one append until it is answered. Chosen by the executor, ascending, never re-used in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// Events for the writer.
#[derive(Clone, Debug)]
pub enum Input {
    /// Leaves of one caller, which stay together and in order.
    Append {
        /// The caller.
        ticket: Ticket,
        /// How urgent.
        lane: Lane,
        /// Leaf hashes.
        leaves: Vec<NodeHash>,
        /// Size of the entries in an announcement.
        announced_bytes: usize,
        /// Whether the durable queue holds it already.
        durability: Durability,
    },
    /// [`Output::Queue`] is synced.
    Queued(Ticket),
    /// [`Output::Persist`] is synced.
    Persisted(Head),
    /// [`Output::Fence`] is synced.
    Fenced(Head),
    /// [`Output::Sign`] is done.
    Signed(SignedCheckpoint),
    /// [`Output::PersistNote`] is synced.
    NotePersisted(Head),
    /// A command could not be carried out.
    Failed(Step),
    /// What a peer holds of this log.
    PeerHead {
        /// The peer's hub.
        hub: HubId,
        /// Its answer.
        view: PeerView,
    },
    /// Every connected peer was asked for its head of this log, and has answered or had its time.
    PeersAsked,
    /// Two local operators open the gate. The executor logs it.
    Override,
    /// Somebody proved that this log signed two histories; final.
    Convicted,
    /// Time passed.
    Tick,
}

/// Whether an append survives a crash before it has leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// In memory only.
    Volatile,
    /// In the durable queue, from this or an earlier run.
    Queued,
}

/// A command that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// [`Output::Queue`].
    Queue(Ticket),
    /// [`Output::Persist`].
    Persist,
    /// [`Output::Fence`]: it could not be read or written.
    Fence,
    /// [`Output::Fence`]: it held another value. Someone else writes this log; final.
    FenceConflict,
    /// [`Output::Sign`].
    Sign,
    /// [`Output::PersistNote`].
    PersistNote,
}

/// Commands of the writer.
#[derive(Clone, Debug)]
pub enum Output {
    /// Put the append into the durable queue.
    Queue(Ticket),
    /// Write leaves, tiles, frontier and pending head in one synced batch; drop the tickets from the durable queue.
    Persist(Flush),
    /// Exchange the fence if it holds `old`.
    Fence {
        /// Expected value.
        old: Option<FenceValue>,
        /// New value.
        new: FenceValue,
    },
    /// Sign with both keys over the same bytes.
    Sign {
        /// What to sign.
        checkpoint: Checkpoint,
        /// Time stamp for both lines.
        timestamp: UnixSeconds,
    },
    /// Write the note and clear the pending head in one synced batch.
    PersistNote(SignedCheckpoint),
    /// Tell the caller.
    Answer {
        /// The caller.
        ticket: Ticket,
        /// What happened.
        answer: Answer,
    },
    /// Tell the peers.
    Announce {
        /// The signed head.
        checkpoint: SignedCheckpoint,
        /// First leaf of the flush.
        first: LeafIndex,
        /// Frontier before it.
        before: Frontier,
    },
    /// Ask every reachable peer for the newest head that it holds of this log, then report [`Input::PeersAsked`]. Repeat it
    /// while the gate is closed, and when a peer connects.
    AskPeers,
    /// The gate is open.
    GateOpened(GateOpening),
    /// A peer holds more of this log than the disk does: pull it back, verify, and start a new writer from there.
    Restored {
        /// Who.
        hub: HubId,
        /// What it holds.
        head: Head,
    },
    /// A peer holds a head that contradicts the disk. The gate stays closed.
    Diverged {
        /// Who.
        hub: HubId,
        /// What it holds.
        head: Head,
    },
    /// The fence names a head beyond this disk, and enough peers have answered that none of them holds it. Signing could
    /// contradict it: the gate opens when somebody shows the leaves, or when two operators say that it was never released.
    Unaccounted {
        /// What the fence names.
        head: Head,
    },
    /// The fence belongs to another writer, or the log is convicted. Nothing is signed any more.
    Halted,
}

/// One flush.
#[derive(Clone, Debug)]
pub struct Flush {
    /// Index of the first leaf.
    pub first: LeafIndex,
    /// Appends in order; their leaves follow each other.
    pub tickets: Vec<Ticket>,
    /// Head after them.
    pub head: Head,
    /// Frontier before them.
    pub before: Frontier,
    /// Frontier after them.
    pub after: Frontier,
}

/// Answer to an append. Only the first three promise anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Under a persisted note.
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
    /// More leaves or bytes than one flush takes.
    TooLarge,
    /// Not durable in time; it may still happen, a repeat under the same idempotency key is harmless.
    Unavailable,
}
