//! Simulation events and their order.
//!
//! Events are ordered by time, sender and sequence number, not by insertion, so parallel runs are deterministic.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::{Arc, OnceLock};

use cresset_protocol::ids::{LeafIndex, NodeHash, TreeSize};
use cresset_protocol::log::evidence::LeafPath;
use cresset_protocol::sync::announcement::Announcement;
use cresset_protocol::sync::comparison::{HeadRangeDigest, HeadsComparison, WantedNote};
use cresset_protocol::sync::directory::LogDirectory;
use cresset_protocol::sync::engine::{AnnouncementCheck, MessageId, SyncEngineInput};

use super::archive::ReleasedHead;
use super::crash::CrashPoint;
use super::founding::HubNo;
use super::signature::KeyedHash;

/// Simulated milliseconds since the beginning.
pub(super) type Millis = u64;

/// Identifies one run of a writer. Increases with every restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BootNumber(pub(super) u32);

#[derive(Debug)]
pub(super) enum Event {
    /// Timer for the sync engine and the heartbeat.
    Tick(BootNumber),
    /// A writer wanted to be woken.
    Wake(BootNumber),
    /// The disk finished the writer's command.
    DiskDone(BootNumber),
    /// The token finished a signature.
    TokenDone(BootNumber),
    Publish {
        leaves: u32,
        urgent: bool,
    },
    /// Sets or clears the point at which power fails next.
    Arm(Option<CrashPoint>),
    /// Two operators open the start-up gate.
    OpenGate,
    SetClock {
        by_seconds: i64,
    },
    PeerUp {
        peer: HubNo,
        session: u32,
    },
    PeerDown(HubNo),
    /// A message from the hub that scheduled the event.
    Message {
        session: u32,
        body: SimMessage,
    },
}

/// What hubs send each other.
#[derive(Clone, Debug)]
pub(super) enum SimMessage {
    Gossip(Arc<Gossip>),
    /// The `log` request *heads*.
    AskHeads(Box<HeadRangeDigest>),
    Heads(Box<HeadsComparison>),
    /// The `log` request *notes*.
    AskNotes(Arc<[WantedNote]>),
    Notes(Arc<[(HubNo, Arc<ReleasedHead>)]>),
    /// The `log` request *checkpoint*, of the sender's own log.
    AskCheckpoint,
    /// Response to `AskCheckpoint`; `None` if the peer does not know the log.
    Checkpoint(Option<Arc<ReleasedHead>>),
    /// The `log` request *path*.
    AskPath(Box<PathRequest>),
    Path(Box<(HubNo, LeafIndex, Option<LeafPath>)>),
    /// The `entries` request.
    AskEntries(Box<EntriesRequest>),
    Package(Box<(HubNo, Vec<u8>)>),
    EntriesEnd(HubNo),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PathRequest {
    pub(super) log: HubNo,
    pub(super) index: LeafIndex,
    pub(super) size: TreeSize,
    pub(super) root: NodeHash,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct EntriesRequest {
    pub(super) log: HubNo,
    /// First index.
    pub(super) from: LeafIndex,
    /// End, exclusive.
    pub(super) to: LeafIndex,
    /// Size of the head that the packages must lead to.
    pub(super) head: TreeSize,
}

/// A gossip message, shared by all who hold it.
#[derive(Debug)]
pub(super) struct Gossip {
    /// The originating hub. Together with `number`, it identifies the message for deduplication.
    pub(super) maker: HubNo,
    /// See `maker`.
    pub(super) number: u32,
    /// SHA-256 of `bytes`.
    pub(super) id: MessageId,
    pub(super) bytes: Vec<u8>,
    /// Verification result, computed once for all hubs.
    examined: OnceLock<Option<AnnouncementCheck>>,
}

impl Gossip {
    pub(super) const fn new(maker: HubNo, number: u32, id: MessageId, bytes: Vec<u8>) -> Self {
        Self { maker, number, id, bytes, examined: OnceLock::new() }
    }

    /// Converts the message into an input for the sync engine.
    pub(super) fn verify_and_build_sync_input(&self, from: HubNo, directory: &LogDirectory) -> SyncEngineInput {
        let examine = || {
            let log = Announcement::peek_log(&self.bytes)?;
            Some(AnnouncementCheck { log, result: Announcement::verify(&self.bytes, directory, &KeyedHash) })
        };
        let from = from.id();
        let id = self.id;
        match self.examined.get_or_init(examine) {
            Some(examined) => SyncEngineInput::Examined { from, id, examined: Box::new(examined.clone()) },
            // The message has no log id, so let the engine handle the raw bytes.
            None => SyncEngineInput::Announcement { from, id, bytes: self.bytes.clone() },
        }
    }
}

/// An event with its place in the order.
#[derive(Debug)]
pub(super) struct ScheduledEvent {
    pub(super) at: Millis,
    pub(super) from: HubNo,
    pub(super) count: u32,
    pub(super) event: Event,
}

impl ScheduledEvent {
    fn sort_key(&self) -> (Millis, HubNo, u32) {
        (self.at, self.from, self.count)
    }
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &Self) -> bool {
        self.sort_key() == other.sort_key()
    }
}

impl Eq for ScheduledEvent {}

impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledEvent {
    /// Reversed, because `BinaryHeap` is a max-heap.
    fn cmp(&self, other: &Self) -> Ordering {
        other.sort_key().cmp(&self.sort_key())
    }
}

/// The pending events of one hub.
#[derive(Debug, Default)]
pub(super) struct SimEventQueue {
    ordered: BinaryHeap<ScheduledEvent>,
    /// Events added since the hub last ran. Sorting is deferred so that hubs do it in parallel.
    added: Vec<ScheduledEvent>,
    next_at: Option<Millis>,
}

impl SimEventQueue {
    pub(super) fn push(&mut self, scheduled: ScheduledEvent) {
        self.next_at = Some(self.next_at.map_or(scheduled.at, |next| next.min(scheduled.at)));
        self.added.push(scheduled);
    }

    pub(super) const fn next_at(&self) -> Option<Millis> {
        self.next_at
    }

    /// The next event before `end`.
    pub(super) fn pop_before(&mut self, end: Millis) -> Option<ScheduledEvent> {
        if self.next_at? >= end {
            return None;
        }
        self.ordered.extend(self.added.drain(..));
        let next = self.ordered.pop();
        self.next_at = self.ordered.peek().map(|next| next.at);
        next
    }
}
