//! What happens to a hub, when, and in which order.
//!
//! Events are ordered by time, sender and the sender's count, never by who pushed first: hubs can run side by side and the
//! run stays the same.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::{Arc, OnceLock};

use cresset_protocol::ids::{LeafIndex, NodeHash, TreeSize};
use cresset_protocol::log::evidence::LeafPath;
use cresset_protocol::sync::announcement::Announcement;
use cresset_protocol::sync::comparison::{Comparison, Stretch, WantedNote};
use cresset_protocol::sync::directory::Directory;
use cresset_protocol::sync::engine::{Examined, Input, MessageId};

use super::archive::ReleasedHead;
use super::crash::CrashPoint;
use super::founding::HubNo;
use super::signature::KeyedHash;

/// Simulated milliseconds since the beginning.
pub(super) type Millis = u64;

/// One run of a writer. Ascends with every start of the hub's programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Boot(pub(super) u32);

/// What happens to a hub.
#[derive(Debug)]
pub(super) enum Event {
    /// Time passes for engine and heartbeat.
    Tick(Boot),
    /// A writer wanted to be woken.
    Wake(Boot),
    /// The disk finished the writer's command.
    DiskDone(Boot),
    /// The token finished a signature.
    TokenDone(Boot),
    /// Somebody publishes.
    Publish { leaves: u32, urgent: bool },
    /// The power fails at the next moment of this kind, or does not any more.
    Arm(Option<CrashPoint>),
    /// Two operators open the start-up gate.
    OpenGate,
    /// The wall clock is set.
    SetClock { by_seconds: i64 },
    /// A session with a neighbour begins.
    PeerUp { peer: HubNo, session: u32 },
    /// It ends.
    PeerDown(HubNo),
    /// Something arrives from whoever caused the event.
    Message { session: u32, body: Body },
}

/// What hubs send each other.
#[derive(Clone, Debug)]
pub(super) enum Body {
    /// A gossip message.
    Gossip(Arc<Gossip>),
    /// The `log` request *heads*.
    AskHeads(Box<Stretch>),
    /// Its answer.
    Heads(Box<Comparison>),
    /// The `log` request *notes*.
    AskNotes(Arc<[WantedNote]>),
    /// Its answer.
    Notes(Arc<[(HubNo, Arc<ReleasedHead>)]>),
    /// The `log` request *checkpoint*, of the sender's own log.
    AskCheckpoint,
    /// Its answer; nothing if the log is unknown there.
    Checkpoint(Option<Arc<ReleasedHead>>),
    /// The `log` request *path*.
    AskPath(Box<PathRequest>),
    /// Its answer.
    Path(Box<(HubNo, LeafIndex, Option<LeafPath>)>),
    /// The `entries` request.
    AskEntries(Box<EntriesRequest>),
    /// A package of its answer.
    Package(Box<(HubNo, Vec<u8>)>),
    /// The end of its answer.
    EntriesEnd(HubNo),
}

/// Which leaf of which tree somebody asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct PathRequest {
    /// Whose log.
    pub(super) log: HubNo,
    /// The leaf.
    pub(super) index: LeafIndex,
    /// Size of the tree.
    pub(super) size: TreeSize,
    /// Its root.
    pub(super) root: NodeHash,
}

/// Which entries somebody asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntriesRequest {
    /// Whose log.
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
    /// Who made these octets, and its how many-th message this is: stands for the id when duplicates are dropped.
    pub(super) maker: HubNo,
    /// See `maker`.
    pub(super) number: u32,
    /// SHA-256 of the octets.
    pub(super) id: MessageId,
    /// The octets.
    pub(super) bytes: Vec<u8>,
    /// What they are; found once for all hubs.
    examined: OnceLock<Option<Examined>>,
}

impl Gossip {
    /// A message that nobody has looked at.
    pub(super) const fn new(maker: HubNo, number: u32, id: MessageId, bytes: Vec<u8>) -> Self {
        Self { maker, number, id, bytes, examined: OnceLock::new() }
    }

    /// What an engine is told of it.
    pub(super) fn input(&self, from: HubNo, directory: &Directory) -> Input {
        let examine = || {
            let log = Announcement::peek_log(&self.bytes)?;
            Some(Examined { log, result: Announcement::verify(&self.bytes, directory, &KeyedHash) })
        };
        let from = from.id();
        let id = self.id;
        match self.examined.get_or_init(examine) {
            Some(examined) => Input::Examined { from, id, examined: Box::new(examined.clone()) },
            // It names no log: the engine says what follows.
            None => Input::Announcement { from, id, bytes: self.bytes.clone() },
        }
    }
}

/// An event with its place in the order.
#[derive(Debug)]
pub(super) struct Scheduled {
    pub(super) at: Millis,
    pub(super) from: HubNo,
    pub(super) count: u32,
    pub(super) event: Event,
}

impl Scheduled {
    fn key(&self) -> (Millis, HubNo, u32) {
        (self.at, self.from, self.count)
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    /// The earliest is the greatest, because a heap gives the greatest first.
    fn cmp(&self, other: &Self) -> Ordering {
        other.key().cmp(&self.key())
    }
}

/// What is going to happen to one hub.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    ordered: BinaryHeap<Scheduled>,
    /// What was added since the hub last lived. It puts this in order itself, side by side with the others.
    added: Vec<Scheduled>,
    next_at: Option<Millis>,
}

impl Agenda {
    /// Adds an event.
    pub(super) fn push(&mut self, scheduled: Scheduled) {
        self.next_at = Some(self.next_at.map_or(scheduled.at, |next| next.min(scheduled.at)));
        self.added.push(scheduled);
    }

    /// When the next event is.
    pub(super) const fn next_at(&self) -> Option<Millis> {
        self.next_at
    }

    /// The next event before `end`.
    pub(super) fn pop_before(&mut self, end: Millis) -> Option<Scheduled> {
        if self.next_at? >= end {
            return None;
        }
        self.ordered.extend(self.added.drain(..));
        let next = self.ordered.pop();
        self.next_at = self.ordered.peek().map(|next| next.at);
        next
    }
}
