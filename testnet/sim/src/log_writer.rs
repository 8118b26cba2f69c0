//! Carries out the commands of the real writer over a simulated disk and token, as the node's writer thread does.
//!
//! The disk runs one command at a time, concurrently with the token. Power can fail around each command.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use cresset_protocol::ids::{LeafIndex, UnixSeconds};
use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::leaf::{LEAF_BYTES, LeafKind};
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::writer::{
    Answer, BootId, Durability, FenceValue, Flush, Head, Input, Lane, Moment, Output, Pace, Pending, Resume, Step,
    Ticket, Writer, WriterConfig,
};

use super::archive::{BranchNo, ReleasedHead};
use super::crash::{Boundary, Command, CrashPoint, command_of};
use super::disk::{Flushed, Journaled, OwnLog, Queued};
use super::event::{Boot, Event, Millis};
use super::fact::Fact;
use super::founding::HubNo;
use super::plan::Sabotage;
use super::pulse::Beat;
use super::random::SeededRandom;
use super::signature::{KeyedHash, sign};
use super::surroundings::Surroundings;

/// The hub state that a writer may access.
pub(super) struct Desk<'a> {
    pub(super) hub: HubNo,
    pub(super) now: Moment,
    pub(super) own: &'a mut Journaled<OwnLog>,
    pub(super) fence: &'a mut Journaled<Option<FenceValue>>,
    /// Where the power fails next.
    pub(super) armed: &'a mut Option<CrashPoint>,
    pub(super) random: &'a mut SeededRandom,
    pub(super) surroundings: &'a Surroundings,
}

/// An action that a writer asks its hub to perform.
pub(super) enum Act {
    At(Millis, Event),
    Announce(Announced),
    /// A heartbeat leaf was answered.
    Beat {
        beat: Beat,
        written: bool,
    },
    AskPeers,
    /// The log is to be pulled back from a peer.
    PullBack {
        from: HubNo,
        head: Head,
    },
    /// Power fails.
    Die(CrashPoint),
    Report(Fact),
}

/// A signed flush.
pub(super) struct Announced {
    pub(super) head: Arc<ReleasedHead>,
    pub(super) before: Frontier,
    pub(super) entries: Arc<[Arc<Entry>]>,
}

pub(super) struct LogWriter {
    boot: Boot,
    started: Millis,
    writer: Writer,
    messages: VecDeque<Input>,
    commands: VecDeque<Output>,
    writing: Option<Output>,
    signing: Option<(Checkpoint, UnixSeconds)>,
    appends: BTreeMap<Ticket, Append>,
    tickets: u64,
    wakes_at: Option<Millis>,
    dead: bool,
}

struct Append {
    entries: Arc<[Arc<Entry>]>,
    urgent: bool,
    row: Option<u64>,
    beat: Option<Beat>,
    answered: bool,
}

impl LogWriter {
    /// Starts from what the disk holds.
    pub(super) fn start(boot: Boot, desk: &mut Desk<'_>, acts: &mut Vec<Act>) -> Self {
        // Drop queued HEADS leaves, as the node does: the heartbeat regenerates them.
        let is_heads = |queued: &Queued| queued.entries.iter().all(|entry| entry.leaf.kind == LeafKind::Heads);
        if desk.own.read().queue.values().any(is_heads) {
            desk.own.write(|own| own.queue.retain(|_, queued| !is_heads(queued)));
            desk.own.sync();
        }
        let own = desk.own.read().clone();
        if let Some((flushed, head)) = &own.last {
            // The note may have been persisted just before a crash, without being released.
            release(desk, flushed, head, acts);
        }
        let pending = own.pending.map(|pending| Pending { head: pending.head, before: pending.before });
        let resume = Resume {
            frontier: own.frontier,
            signed: own.signed,
            // Clocks here jump by an hour, while hubs are off for minutes.
            signed_at: None,
            pending,
            fence: *desk.fence.read(),
        };
        let mut id = [0; 16];
        id[..4].copy_from_slice(&boot.0.to_be_bytes());
        let config = WriterConfig {
            origin: desk.hub.origin(),
            keys: vec![LogKeyPeriod::from_the_start(desk.surroundings.keys(desk.hub).clone())],
            boot: BootId(id),
            active_hubs: desk.surroundings.hubs,
            pace: Pace::default(),
            verifier: Arc::new(KeyedHash),
        };
        let (writer, commands) = Writer::start(config, resume, desk.now);
        let mut this = Self {
            boot,
            started: desk.now.millis,
            writer,
            messages: VecDeque::new(),
            commands: commands.into(),
            writing: None,
            signing: None,
            appends: BTreeMap::new(),
            tickets: 0,
            wakes_at: None,
            dead: false,
        };
        if desk.surroundings.sabotage == Some(Sabotage::Gate) {
            this.messages.push_back(Input::Override);
        }
        for (row, queued) in own.queue {
            let append =
                Append { entries: queued.entries, urgent: queued.urgent, row: Some(row), beat: None, answered: true };
            this.push_append(append, Durability::Queued);
        }
        this.work(desk, acts);
        this
    }

    pub(super) const fn boot(&self) -> Boot {
        self.boot
    }

    /// Whether signing is allowed.
    pub(super) fn gate_is_open(&self) -> bool {
        self.writer.gate_is_open()
    }

    /// Whether the start-up check is still waiting after the time in which a valid fence would have passed it.
    pub(super) fn waits_long(&self, now: Millis) -> bool {
        !self.gate_is_open() && now > self.started + Pace::default().gate_wait_ms
    }

    pub(super) fn is_idle(&self) -> bool {
        self.writer.outstanding() == 0 && self.writing.is_none() && self.signing.is_none()
    }

    pub(super) fn append(
        &mut self,
        desk: &mut Desk<'_>,
        entries: Vec<Entry>,
        urgent: bool,
        beat: Option<Beat>,
        acts: &mut Vec<Act>,
    ) {
        let entries = entries.into_iter().map(Arc::new).collect();
        self.push_append(Append { entries, urgent, row: None, beat, answered: false }, Durability::Volatile);
        self.work(desk, acts);
    }

    pub(super) fn tell(&mut self, desk: &mut Desk<'_>, input: Input, acts: &mut Vec<Act>) {
        self.messages.push_back(input);
        self.work(desk, acts);
    }

    /// The disk is done with the command under way.
    pub(super) fn disk_done(&mut self, desk: &mut Desk<'_>, acts: &mut Vec<Act>) {
        let Some(output) = self.writing.take() else { return };
        let Some(command) = command_of(&output) else { return };
        let input = if desk.random.chance(desk.surroundings.weather.disk_errors_per_mille) {
            Input::Failed(step_of(&output))
        } else {
            let input = self.write(desk, output);
            if self.dies(desk, command, Boundary::Torn, acts) {
                return;
            }
            // The `WriteOrder` bug skips the sync, so that a crash loses announced leaves.
            if desk.surroundings.sabotage != Some(Sabotage::WriteOrder) || command == Command::Fence {
                desk.own.sync();
                desk.fence.sync();
            }
            if self.dies(desk, command, Boundary::After, acts) {
                return;
            }
            if let (Command::PersistNote, Some((flushed, head))) = (command, desk.own.read().last.clone()) {
                release(desk, &flushed, &head, acts);
            }
            input
        };
        self.commands.extend(self.writer.step(desk.now, input));
        self.work(desk, acts);
    }

    pub(super) fn token_done(&mut self, desk: &mut Desk<'_>, acts: &mut Vec<Act>) {
        let Some((checkpoint, timestamp)) = self.signing.take() else { return };
        if [Boundary::Torn, Boundary::After].into_iter().any(|at| self.dies(desk, Command::Sign, at, acts)) {
            return;
        }
        let input = if desk.random.chance(desk.surroundings.weather.disk_errors_per_mille) {
            Input::Failed(Step::Sign)
        } else {
            Input::Signed(sign(desk.surroundings.keys(desk.hub), checkpoint, timestamp))
        };
        self.tell(desk, input, acts);
    }

    fn push_append(&mut self, append: Append, durability: Durability) {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.messages.push_back(Input::Append {
            ticket,
            lane: if append.urgent { Lane::Urgent } else { Lane::Normal },
            leaves: append.entries.iter().map(|entry| entry.leaf.hash()).collect(),
            announced_bytes: append.entries.iter().map(|entry| announced_bytes(entry)).sum(),
            durability,
        });
        self.appends.insert(ticket, append);
    }

    /// Processes commands first, then messages, until the disk is busy.
    fn work(&mut self, desk: &mut Desk<'_>, acts: &mut Vec<Act>) {
        while self.writing.is_none() && !self.dead {
            if let Some(output) = self.commands.pop_front() {
                self.carry_out(desk, output, acts);
            } else if let Some(input) = self.messages.pop_front() {
                self.commands.extend(self.writer.step(desk.now, input));
            } else {
                return self.sleep(desk, acts);
            }
        }
    }

    fn sleep(&mut self, desk: &Desk<'_>, acts: &mut Vec<Act>) {
        let Some(at) = self.writer.next_wakeup().map(|at| at.max(desk.now.millis + 1)) else { return };
        if self.wakes_at.is_none_or(|wakes| wakes <= desk.now.millis || at < wakes) {
            self.wakes_at = Some(at);
            acts.push(Act::At(at, Event::Wake(self.boot)));
        }
    }

    fn carry_out(&mut self, desk: &mut Desk<'_>, output: Output, acts: &mut Vec<Act>) {
        if command_of(&output).is_some_and(|command| self.dies(desk, command, Boundary::Before, acts)) {
            return;
        }
        let now = desk.now.millis;
        match output {
            Output::Queue(_) | Output::Persist(_) | Output::Fence { .. } | Output::PersistNote(_) => {
                self.writing = Some(output);
                acts.push(Act::At(now + desk.surroundings.weather.disk_ms(desk.random), Event::DiskDone(self.boot)));
            }
            Output::Sign { checkpoint, timestamp } => {
                self.signing = Some((checkpoint, timestamp));
                acts.push(Act::At(now + desk.surroundings.weather.token_ms(desk.random), Event::TokenDone(self.boot)));
            }
            Output::Answer { ticket, answer } => self.answer(desk, ticket, answer, acts),
            Output::Announce { before, .. } => {
                if let Some((flushed, head)) = &desk.own.read().last {
                    let entries = flushed.entries.clone();
                    acts.push(Act::Announce(Announced { head: head.clone(), before, entries }));
                }
            }
            Output::AskPeers => acts.push(Act::AskPeers),
            Output::GateOpened(opening) => acts.push(Act::Report(Fact::GateOpened(opening))),
            Output::Restored { hub, head } => acts.push(Act::PullBack { from: HubNo::of_hub(&hub), head }),
            Output::Diverged { hub, head } => {
                acts.push(Act::Report(Fact::Contradicted { peer: HubNo::of_hub(&hub), head }));
            }
            Output::Unaccounted { head } => acts.push(Act::Report(Fact::Unaccounted(head))),
            Output::Halted => acts.push(Act::Report(Fact::Halted)),
        }
    }

    /// Performs one atomic, unsynced write and returns the writer's completion event.
    fn write(&mut self, desk: &mut Desk<'_>, output: Output) -> Input {
        match output {
            Output::Queue(ticket) => {
                self.queue(desk, ticket);
                Input::Queued(ticket)
            }
            Output::Persist(flush) => {
                let head = flush.head;
                self.persist(desk, flush);
                Input::Persisted(head)
            }
            Output::Fence { old, new } => {
                let held = *desk.fence.read();
                let expected = held == old || held == Some(new);
                if !expected && desk.surroundings.sabotage != Some(Sabotage::Fence) {
                    return Input::Failed(Step::FenceConflict);
                }
                desk.fence.write(|fence| *fence = Some(new));
                Input::Fenced(new.head)
            }
            Output::PersistNote(signed) => {
                let head = Head { size: signed.checkpoint.size, root: signed.checkpoint.root };
                let note = signed.to_note(desk.surroundings.keys(desk.hub));
                desk.own.write(|own| {
                    own.last = own.pending.take().map(|flushed| (flushed, Arc::new(ReleasedHead { signed, note })));
                    own.signed = Some(head);
                });
                Input::NotePersisted(head)
            }
            _ => Input::Tick,
        }
    }

    fn queue(&mut self, desk: &mut Desk<'_>, ticket: Ticket) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        let row = desk.own.read().queue.last_key_value().map_or(0, |(row, _)| row + 1);
        append.row = Some(row);
        let queued = Queued { entries: append.entries.clone(), urgent: append.urgent };
        desk.own.write(|own| {
            own.queue.insert(row, queued);
        });
    }

    fn persist(&mut self, desk: &mut Desk<'_>, flush: Flush) {
        let appends = || flush.tickets.iter().filter_map(|ticket| self.appends.get(ticket));
        let rows: Vec<u64> = appends().filter_map(|append| append.row).collect();
        let entries = appends().flat_map(|append| append.entries.iter().cloned()).collect();
        desk.own.write(|own| {
            own.frontier = flush.after;
            own.pending = Some(Flushed { head: flush.head, before: flush.before, entries });
            rows.iter().for_each(|row| drop(own.queue.remove(row)));
        });
        for ticket in flush.tickets {
            if self.appends.get(&ticket).is_some_and(|append| append.answered) {
                self.appends.remove(&ticket);
            }
        }
    }

    fn answer(&mut self, desk: &Desk<'_>, ticket: Ticket, answer: Answer, acts: &mut Vec<Act>) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        append.answered = true;
        let promised = matches!(answer, Answer::Signed { .. } | Answer::Pending { .. } | Answer::Queued);
        if let Some(beat) = append.beat.take() {
            // A HEADS leaf that timed out may still be written, so the next one must account for it.
            let may_come = answer == Answer::Unavailable && matches!(beat, Beat::Heads(_));
            return acts.push(Act::Beat { beat, written: promised || may_come });
        }
        if let Answer::Signed { first, .. } = answer
            && !is_at(desk, first, &append.entries)
        {
            acts.push(Act::Report(Fact::Misplaced { first: first.0 }));
        }
        if promised {
            let leaves = append.entries.iter().map(|entry| entry.leaf.hash()).collect();
            acts.push(Act::Report(Fact::Promised { leaves, answer }));
        }
        if !matches!(answer, Answer::Pending { .. } | Answer::Queued | Answer::Unavailable) {
            self.appends.remove(&ticket);
        }
    }

    fn dies(&mut self, desk: &mut Desk<'_>, command: Command, boundary: Boundary, acts: &mut Vec<Act>) -> bool {
        let here = CrashPoint { command, boundary };
        self.dead |= desk.armed.take_if(|armed| *armed == here).is_some();
        if self.dead {
            acts.push(Act::Die(here));
        }
        self.dead
    }
}

fn release(desk: &Desk<'_>, flushed: &Flushed, head: &Arc<ReleasedHead>, acts: &mut Vec<Act>) {
    let forks = desk.surroundings.release(desk.hub, flushed.first(), &flushed.entries, head.as_ref().clone());
    let size = flushed.head.size.0;
    let leaves = flushed.entries.len();
    acts.push(Act::Report(Fact::Released { size, leaves, forks }));
}

fn is_at(desk: &Desk<'_>, first: LeafIndex, entries: &[Arc<Entry>]) -> bool {
    let archive = desk.surroundings.released(desk.hub);
    let there = archive.entries(BranchNo::default()).get(first.0 as usize..).unwrap_or_default();
    entries.len() <= there.len() && there.iter().zip(entries).all(|(there, entry)| there.leaf == entry.leaf)
}

const fn step_of(output: &Output) -> Step {
    match output {
        Output::Queue(ticket) => Step::Queue(*ticket),
        Output::Fence { .. } => Step::Fence,
        Output::PersistNote(_) => Step::PersistNote,
        _ => Step::Persist,
    }
}

/// Size of an entry in an announcement, as the node counts it.
fn announced_bytes(entry: &Entry) -> usize {
    const FRAMING: usize = 16;
    let opening = entry.opening.as_ref().map_or(0, |opening| opening.share.len() + 2 * 32 + FRAMING);
    LEAF_BYTES + FRAMING + opening
}
