//! Runs of the real writer, in terms that a state of the model can hold.
//!
//! A `Writer` can be neither copied nor compared. It is deterministic, so a state names it by its history: what it
//! started from, and every event since. Each history is replayed once.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use cresset_protocol::ids::{HubId, NodeHash, UnixSeconds};
use cresset_protocol::log::checkpoint::{Checkpoint, Origin, SignedCheckpoint};
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::writer::{
    AppendOutcome, AppendTicket, BootId, Durability, FenceValue, Head, Lane, LogWriterInput, LogWriterOutput,
    PeerHeadReport, UnsignedHead, Writer, WriterConfig, WriterResumeState, WriterStep, WriterTime, WriterTiming,
};
use cresset_protocol::signing::{
    LogKeys, LogSignatures, MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey,
    P384Signature, SignatureVerifier,
};

/// The wall clock stands still, so the last checkpoint is always recent. The gate then asks for the least.
const WALL: UnixSeconds = UnixSeconds(1_800_000_000);
const LEAVES_MAX: usize = 7;

/// The number of a leaf, which is also its ticket.
pub(super) type Leaf = u8;

/// A sequence of leaves. It also stands for its head.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Log {
    size: u8,
    leaves: [Leaf; LEAVES_MAX],
}

impl Log {
    /// The log that is signed, stored and known to both peers at the start.
    pub(super) const INITIAL: Self = Self { size: 1, leaves: [0; _] };

    pub(super) fn leaves(&self) -> &[Leaf] {
        &self.leaves[..usize::from(self.size)]
    }

    pub(super) fn starts_with(&self, other: &Self) -> bool {
        self.leaves().starts_with(other.leaves())
    }

    fn push(&mut self, leaf: Leaf) {
        self.leaves[usize::from(self.size)] = leaf;
        self.size += 1;
    }

    fn to_frontier(self) -> Frontier {
        let mut frontier = Frontier::new();
        for leaf in self.leaves() {
            frontier.append(to_hash(*leaf));
        }
        frontier
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.leaves())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Fence {
    pub(super) log: Log,
    pub(super) boot: u8,
}

/// What a writer starts from. Leaves beyond `signed` are the pending head.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Start {
    pub(super) stored: Log,
    pub(super) signed: Log,
    pub(super) fence: Option<Fence>,
    pub(super) boot: u8,
}

/// An output of the writer that has an effect in the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Command {
    Queue(Leaf),
    Persist(Log),
    Fence {
        old: Option<Fence>,
        new: Fence,
    },
    Sign(Log),
    PersistNote(Log),
    Acknowledge(Leaf, Promise),
    Announce(Log),
    /// A peer has this longer log.
    Recover(Log),
}

/// What a caller was told about its leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Promise {
    Queued,
    Pending { index: u8 },
    Signed { index: u8 },
}

/// An input of the writer.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Event {
    Append(Leaf),
    AppendFromQueue(Leaf),
    Done(Command),
    Failed(Command),
    FenceConflict,
    PeerHas {
        peer: u8,
        log: Log,
    },
    PeerContradicts {
        peer: u8,
        log: Log,
    },
    PeersAsked,
    /// Enough time passes for every timer of the writer.
    Timeout,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct RunId(usize);

/// A writer after an event, and what it asks for.
#[derive(Clone)]
pub(super) struct Step {
    pub(super) run: RunId,
    pub(super) commands: Vec<Command>,
    pub(super) is_gate_open: bool,
    pub(super) has_timer: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum History {
    Started(Start),
    Continued(RunId, Event),
}

#[derive(Default)]
pub(super) struct Runs(Mutex<Cache>);

impl Runs {
    pub(super) fn start(&self, start: Start) -> Step {
        self.0.lock().unwrap().find_or_replay(History::Started(start))
    }

    pub(super) fn step(&self, run: RunId, event: Event) -> Step {
        self.0.lock().unwrap().find_or_replay(History::Continued(run, event))
    }
}

#[derive(Default)]
struct Cache {
    histories: Vec<History>,
    steps: HashMap<History, Step>,
    heads: HashMap<Log, Head>,
    logs: HashMap<Head, Log>,
}

struct Replay {
    writer: Writer,
    now: WriterTime,
    outputs: Vec<LogWriterOutput>,
}

impl Cache {
    fn find_or_replay(&mut self, history: History) -> Step {
        if let Some(step) = self.steps.get(&history) {
            return step.clone();
        }

        let replay = self.replay(history);
        let step = Step {
            run: RunId(self.histories.len()),
            commands: replay.outputs.iter().filter_map(|output| self.translate_output(output)).collect(),
            is_gate_open: replay.writer.gate_is_open(),
            has_timer: replay.writer.next_wakeup().is_some(),
        };
        self.histories.push(history);
        self.steps.insert(history, step.clone());
        step
    }

    fn replay(&mut self, history: History) -> Replay {
        let (run, event) = match history {
            History::Started(start) => return self.start_writer(start),
            History::Continued(run, event) => (run, event),
        };

        let mut replay = self.replay(self.histories[run.0]);
        if event == Event::Timeout {
            replay.now.millis += 60_000;
        }
        replay.outputs = replay.writer.step(replay.now, self.translate_event(event));
        replay
    }

    fn start_writer(&mut self, start: Start) -> Replay {
        let keys = LogKeys { p384: [1; 97].into(), ml_dsa_65: [2; 1952].into() };
        let config = WriterConfig {
            origin: origin(),
            keys: vec![LogKeyPeriod::from_the_start(keys)],
            boot: BootId([start.boot; 16]),
            active_hubs: 3,
            pace: WriterTiming::default(),
            verifier: Arc::new(AcceptingVerifier),
        };

        let pending = UnsignedHead { head: self.register(start.stored), before: start.signed.to_frontier() };
        let fence = start.fence.map(|fence| FenceValue {
            generation: 1,
            head: self.register(fence.log),
            boot: BootId([fence.boot; 16]),
        });
        let resume = WriterResumeState {
            frontier: start.stored.to_frontier(),
            signed: Some(self.register(start.signed)),
            signed_at: Some(WALL),
            pending: (start.stored != start.signed).then_some(pending),
            fence,
        };

        let now = WriterTime { wall: WALL, millis: 0 };
        let (writer, outputs) = Writer::start(config, resume, now);
        Replay { writer, now, outputs }
    }

    /// Returns the head of a log, and remembers which log it stands for.
    fn register(&mut self, log: Log) -> Head {
        *self.heads.entry(log).or_insert_with(|| {
            let frontier = log.to_frontier();
            let head = Head { size: frontier.size(), root: frontier.root() };
            self.logs.insert(head, log);
            head
        })
    }

    fn translate_event(&mut self, event: Event) -> LogWriterInput {
        match event {
            Event::Append(leaf) => build_append(leaf, Durability::Volatile),
            Event::AppendFromQueue(leaf) => build_append(leaf, Durability::Queued),
            Event::Done(Command::Queue(leaf)) => LogWriterInput::Queued(AppendTicket(leaf.into())),
            Event::Done(Command::Persist(log)) => LogWriterInput::Persisted(self.register(log)),
            Event::Done(Command::Fence { new, .. }) => LogWriterInput::Fenced(self.register(new.log)),
            Event::Done(Command::Sign(log)) => LogWriterInput::Signed(build_note(self.register(log))),
            Event::Done(Command::PersistNote(log)) => LogWriterInput::NotePersisted(self.register(log)),
            Event::Failed(Command::Queue(leaf)) => LogWriterInput::Failed(WriterStep::Queue(AppendTicket(leaf.into()))),
            Event::Failed(Command::Persist(_)) => LogWriterInput::Failed(WriterStep::Persist),
            Event::Failed(Command::Fence { .. }) => LogWriterInput::Failed(WriterStep::Fence),
            Event::Failed(Command::Sign(_)) => LogWriterInput::Failed(WriterStep::Sign),
            Event::Failed(Command::PersistNote(_)) => LogWriterInput::Failed(WriterStep::PersistNote),
            Event::Done(command) | Event::Failed(command) => panic!("{command:?} has no result"),
            Event::FenceConflict => LogWriterInput::Failed(WriterStep::FenceConflict),
            Event::PeerHas { peer, log } => {
                LogWriterInput::PeerHead { hub: HubId([peer; 16]), view: PeerHeadReport::Head(self.register(log)) }
            }
            Event::PeerContradicts { peer, log } => {
                let view = PeerHeadReport::Contradicts(self.register(log));
                LogWriterInput::PeerHead { hub: HubId([peer; 16]), view }
            }
            Event::PeersAsked => LogWriterInput::PeersAsked,
            Event::Timeout => LogWriterInput::Tick,
        }
    }

    fn translate_output(&mut self, output: &LogWriterOutput) -> Option<Command> {
        let command = match output {
            LogWriterOutput::Queue(ticket) => Command::Queue(ticket.0 as Leaf),
            LogWriterOutput::Persist(flush) => {
                let mut log = self.logs[&Head { size: flush.before.size(), root: flush.before.root() }];
                assert_eq!(flush.first.0, u64::from(log.size));
                for ticket in &flush.tickets {
                    log.push(ticket.0 as Leaf);
                }
                assert_eq!(flush.head, self.register(log), "the head does not cover the leaves of its flush");
                Command::Persist(log)
            }
            LogWriterOutput::Fence { old, new } => {
                Command::Fence { old: old.map(|old| self.find_fence(old)), new: self.find_fence(*new) }
            }
            LogWriterOutput::Sign { checkpoint, .. } => Command::Sign(self.find_log(checkpoint)),
            LogWriterOutput::PersistNote(note) => Command::PersistNote(self.find_log(&note.checkpoint)),
            LogWriterOutput::Answer { ticket, answer } => Command::Acknowledge(ticket.0 as Leaf, to_promise(*answer)?),
            LogWriterOutput::Announce { checkpoint, .. } => Command::Announce(self.find_log(&checkpoint.checkpoint)),
            LogWriterOutput::Restored { head, .. } => Command::Recover(self.logs[head]),

            // The model ignores these reports, so that only the writer itself can keep its gate closed.
            LogWriterOutput::AskPeers
            | LogWriterOutput::GateOpened(_)
            | LogWriterOutput::Diverged { .. }
            | LogWriterOutput::Unaccounted { .. }
            | LogWriterOutput::Halted => return None,
        };
        Some(command)
    }

    fn find_log(&self, checkpoint: &Checkpoint) -> Log {
        self.logs[&Head { size: checkpoint.size, root: checkpoint.root }]
    }

    fn find_fence(&self, fence: FenceValue) -> Fence {
        Fence { log: self.logs[&fence.head], boot: fence.boot.0[0] }
    }
}

fn to_promise(answer: AppendOutcome) -> Option<Promise> {
    match answer {
        AppendOutcome::Signed { first, .. } => Some(Promise::Signed { index: first.0 as u8 }),
        AppendOutcome::Pending { first } => Some(Promise::Pending { index: first.0 as u8 }),
        AppendOutcome::Queued => Some(Promise::Queued),
        AppendOutcome::Busy | AppendOutcome::TooLarge | AppendOutcome::Unavailable => None,
    }
}

fn to_hash(leaf: Leaf) -> NodeHash {
    NodeHash([leaf; 32])
}

fn origin() -> Origin {
    Origin::new("at.example", 1).unwrap()
}

fn build_append(leaf: Leaf, durability: Durability) -> LogWriterInput {
    let ticket = AppendTicket(leaf.into());
    LogWriterInput::Append { ticket, lane: Lane::Urgent, leaves: vec![to_hash(leaf)], announced_bytes: 1, durability }
}

fn build_note(head: Head) -> SignedCheckpoint {
    let checkpoint = Checkpoint { origin: origin(), size: head.size, root: head.root };
    let signatures = LogSignatures { p384: [0; 96].into(), ml_dsa_65: [0; 3309].into() };
    SignedCheckpoint { checkpoint, timestamp: WALL, signatures }
}

/// The token of the model either signs correctly or reports a failure, so verifying would only cost time.
struct AcceptingVerifier;

impl SignatureVerifier for AcceptingVerifier {
    fn verify_p384(&self, _: &P384PublicKey, _: &[u8], _: &P384Signature) -> bool {
        true
    }
    fn verify_ml_dsa_65(&self, _: &MlDsa65PublicKey, _: &[u8], _: &MlDsa65Signature) -> bool {
        true
    }
    fn verify_ml_dsa_87(&self, _: &MlDsa87PublicKey, _: &[u8], _: &MlDsa87Signature) -> bool {
        true
    }
}
