//! Carries out the commands of the real writer over a simulated disk and token, as the node's writer thread does.
//!
//! The disk runs one command at a time, concurrently with the token. Power can fail around each command.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use cresset_protocol::ids::{LeafIndex, UnixSeconds};
use cresset_protocol::log::checkpoint::{Checkpoint, SignedCheckpoint};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::leaf::{LEAF_BYTES, LeafKind};
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::writer::{
    AppendOutcome, AppendTicket, BootId, Durability, FenceValue, Flush, Head, Lane, LogWriterInput, LogWriterOutput,
    UnsignedHead, Writer, WriterConfig, WriterResumeState, WriterStep, WriterTime, WriterTiming,
};

use super::archive::{BranchNo, ReleasedHead};
use super::crash::{CrashPoint, CrashTiming, CrashableCommand, to_crashable_command};
use super::disk::{FlushedBatch, JournaledValue, OwnLog, QueuedLeaves};
use super::environment::SimEnvironment;
use super::event::{BootNumber, Event, Millis};
use super::founding::HubNo;
use super::heartbeat::HeartbeatLeaf;
use super::observation::HubObservation;
use super::plan::InjectedBug;
use super::random::SeededRandom;
use super::signature::{KeyedHash, sign};

/// The hub state that a writer may access.
pub(super) struct SimWriterContext<'a> {
    pub(super) hub: HubNo,
    pub(super) now: WriterTime,
    pub(super) own: &'a mut JournaledValue<OwnLog>,
    pub(super) fence: &'a mut JournaledValue<Option<FenceValue>>,
    /// Where the power fails next.
    pub(super) armed: &'a mut Option<CrashPoint>,
    pub(super) random: &'a mut SeededRandom,
    pub(super) environment: &'a SimEnvironment,
}

/// An action that a writer asks its hub to perform.
pub(super) enum SimWriterAction {
    At(Millis, Event),
    Announce(SignedFlush),
    /// A heartbeat leaf was answered.
    Beat {
        beat: HeartbeatLeaf,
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
    Report(HubObservation),
}

/// A signed flush.
pub(super) struct SignedFlush {
    pub(super) head: Arc<ReleasedHead>,
    pub(super) before: Frontier,
    pub(super) entries: Arc<[Arc<Entry>]>,
}

pub(super) struct LogWriter {
    boot: BootNumber,
    started: Millis,
    writer: Writer,
    messages: VecDeque<LogWriterInput>,
    commands: VecDeque<LogWriterOutput>,
    writing: Option<LogWriterOutput>,
    signing: Option<(Checkpoint, UnixSeconds)>,
    appends: BTreeMap<AppendTicket, Append>,
    tickets: u64,
    wakes_at: Option<Millis>,
    dead: bool,
}

struct Append {
    entries: Arc<[Arc<Entry>]>,
    urgent: bool,
    row: Option<u64>,
    beat: Option<HeartbeatLeaf>,
    answered: bool,
}

impl LogWriter {
    /// Starts a writer from what the disk holds, and resubmits the appends of the durable queue.
    pub(super) fn start(
        boot: BootNumber,
        context: &mut SimWriterContext<'_>,
        actions: &mut Vec<SimWriterAction>,
    ) -> Self {
        drop_queued_heads_leaves(context.own);

        let own = context.own.read().clone();
        if let Some((flushed, head)) = &own.last {
            // The note may have been persisted just before a crash, without being released.
            release_flush(context, flushed, head, actions);
        }

        let mut this = Self::resume(boot, context);
        if context.environment.injected_bug == Some(InjectedBug::Gate) {
            this.messages.push_back(LogWriterInput::Override);
        }
        for (row, queued) in own.queue {
            this.resubmit_append(row, queued);
        }

        this.run_until_blocked(context, actions);
        this
    }

    /// Creates a writer that continues from the log on disk.
    fn resume(boot: BootNumber, context: &SimWriterContext<'_>) -> Self {
        let config = build_writer_config(boot, context);
        let (writer, commands) = Writer::start(config, read_resume_state(context), context.now);
        Self {
            boot,
            started: context.now.millis,
            writer,
            messages: VecDeque::new(),
            commands: commands.into(),
            writing: None,
            signing: None,
            appends: BTreeMap::new(),
            tickets: 0,
            wakes_at: None,
            dead: false,
        }
    }

    /// Submits a row of the durable queue again. Its publisher needs no second answer.
    fn resubmit_append(&mut self, row: u64, queued: QueuedLeaves) {
        let append =
            Append { entries: queued.entries, urgent: queued.urgent, row: Some(row), beat: None, answered: true };
        self.push_append(append, Durability::Queued);
    }

    pub(super) const fn boot(&self) -> BootNumber {
        self.boot
    }

    /// Whether signing is allowed.
    pub(super) fn is_signing_allowed(&self) -> bool {
        self.writer.gate_is_open()
    }

    /// Whether the start-up check is still waiting after the time in which a valid fence would have passed it.
    pub(super) fn is_startup_check_overdue(&self, now: Millis) -> bool {
        !self.is_signing_allowed() && now > self.started + WriterTiming::default().gate_wait_ms
    }

    pub(super) fn is_idle(&self) -> bool {
        self.writer.outstanding() == 0 && self.writing.is_none() && self.signing.is_none()
    }

    pub(super) fn append(
        &mut self,
        context: &mut SimWriterContext<'_>,
        entries: Vec<Entry>,
        urgent: bool,
        beat: Option<HeartbeatLeaf>,
        actions: &mut Vec<SimWriterAction>,
    ) {
        let entries = entries.into_iter().map(Arc::new).collect();
        self.push_append(Append { entries, urgent, row: None, beat, answered: false }, Durability::Volatile);
        self.run_until_blocked(context, actions);
    }

    pub(super) fn handle_input(
        &mut self,
        context: &mut SimWriterContext<'_>,
        input: LogWriterInput,
        actions: &mut Vec<SimWriterAction>,
    ) {
        self.messages.push_back(input);
        self.run_until_blocked(context, actions);
    }

    /// Completes the disk command under way, unless the disk or the power fails, and lets the writer continue.
    pub(super) fn complete_disk_write(
        &mut self,
        context: &mut SimWriterContext<'_>,
        actions: &mut Vec<SimWriterAction>,
    ) {
        let Some(output) = self.writing.take() else { return };
        let Some(command) = to_crashable_command(&output) else { return };

        let input = if context.random.chance(context.environment.failure_rates.disk_errors_per_mille) {
            LogWriterInput::Failed(to_writer_step(&output))
        } else {
            let input = self.perform_unsynced_write(context, output);
            if self.sync_or_crash(context, command, actions).is_break() {
                return;
            }
            input
        };

        self.commands.extend(self.writer.step(context.now, input));
        self.run_until_blocked(context, actions);
    }

    /// Makes the write of `command` durable. Breaks if power fails just before or after that.
    fn sync_or_crash(
        &mut self,
        context: &mut SimWriterContext<'_>,
        command: CrashableCommand,
        actions: &mut Vec<SimWriterAction>,
    ) -> ControlFlow<()> {
        if self.crash_if_armed(context, command, CrashTiming::Torn, actions) {
            return ControlFlow::Break(());
        }
        sync_disk(context, command);
        if self.crash_if_armed(context, command, CrashTiming::After, actions) {
            return ControlFlow::Break(());
        }

        // Others may see a head as soon as its note is on disk.
        if let (CrashableCommand::PersistNote, Some((flushed, head))) = (command, context.own.read().last.clone()) {
            release_flush(context, &flushed, &head, actions);
        }
        ControlFlow::Continue(())
    }

    pub(super) fn complete_signature(
        &mut self,
        context: &mut SimWriterContext<'_>,
        actions: &mut Vec<SimWriterAction>,
    ) {
        let Some((checkpoint, timestamp)) = self.signing.take() else { return };
        if [CrashTiming::Torn, CrashTiming::After]
            .into_iter()
            .any(|at| self.crash_if_armed(context, CrashableCommand::Sign, at, actions))
        {
            return;
        }
        let input = if context.random.chance(context.environment.failure_rates.disk_errors_per_mille) {
            LogWriterInput::Failed(WriterStep::Sign)
        } else {
            LogWriterInput::Signed(sign(context.environment.keys(context.hub), checkpoint, timestamp))
        };
        self.handle_input(context, input, actions);
    }

    fn push_append(&mut self, append: Append, durability: Durability) {
        self.tickets += 1;
        let ticket = AppendTicket(self.tickets);
        self.messages.push_back(LogWriterInput::Append {
            ticket,
            lane: if append.urgent { Lane::Urgent } else { Lane::Normal },
            leaves: append.entries.iter().map(|entry| entry.leaf.hash()).collect(),
            announced_bytes: append.entries.iter().map(|entry| announced_bytes(entry)).sum(),
            durability,
        });
        self.appends.insert(ticket, append);
    }

    /// Processes commands first, then messages, until the disk is busy.
    fn run_until_blocked(&mut self, context: &mut SimWriterContext<'_>, actions: &mut Vec<SimWriterAction>) {
        while self.writing.is_none() && !self.dead {
            if let Some(output) = self.commands.pop_front() {
                self.execute_command(context, output, actions);
            } else if let Some(input) = self.messages.pop_front() {
                self.commands.extend(self.writer.step(context.now, input));
            } else {
                return self.schedule_wakeup(context, actions);
            }
        }
    }

    fn schedule_wakeup(&mut self, context: &SimWriterContext<'_>, actions: &mut Vec<SimWriterAction>) {
        let Some(at) = self.writer.next_wakeup().map(|at| at.max(context.now.millis + 1)) else { return };
        if self.wakes_at.is_none_or(|wakes| wakes <= context.now.millis || at < wakes) {
            self.wakes_at = Some(at);
            actions.push(SimWriterAction::At(at, Event::Wake(self.boot)));
        }
    }

    /// Executes one command of the real log writer on simulated hardware, and appends what the hub must do next to
    /// `actions`. The writer does no I/O itself, so the simulation can delay its writes and signatures, or cut the
    /// power between them.
    fn execute_command(
        &mut self,
        context: &mut SimWriterContext<'_>,
        output: LogWriterOutput,
        actions: &mut Vec<SimWriterAction>,
    ) {
        // If a power failure is planned just before this command, the command never runs.
        if to_crashable_command(&output)
            .is_some_and(|command| self.crash_if_armed(context, command, CrashTiming::Before, actions))
        {
            return;
        }

        let now = context.now.millis;
        match output {
            // The disk and the signing device (token) take time. Remember the command, and schedule its completion.
            LogWriterOutput::Queue(_)
            | LogWriterOutput::Persist(_)
            | LogWriterOutput::Fence { .. }
            | LogWriterOutput::PersistNote(_) => {
                self.writing = Some(output);
                let done_at = now + context.environment.failure_rates.sample_disk_write_ms(context.random);
                actions.push(SimWriterAction::At(done_at, Event::DiskDone(self.boot)));
            }
            LogWriterOutput::Sign { checkpoint, timestamp } => {
                self.signing = Some((checkpoint, timestamp));
                let done_at = now + context.environment.failure_rates.sample_signing_ms(context.random);
                actions.push(SimWriterAction::At(done_at, Event::TokenDone(self.boot)));
            }

            // The others become actions of the hub at once.
            LogWriterOutput::Answer { ticket, answer } => self.report_append_outcome(context, ticket, answer, actions),
            other => actions.extend(to_hub_action(context, other)),
        }
    }

    /// Performs one atomic, unsynced write and returns the writer's completion event.
    fn perform_unsynced_write(
        &mut self,
        context: &mut SimWriterContext<'_>,
        output: LogWriterOutput,
    ) -> LogWriterInput {
        match output {
            LogWriterOutput::Queue(ticket) => {
                self.store_queued_append(context, ticket);
                LogWriterInput::Queued(ticket)
            }
            LogWriterOutput::Persist(flush) => {
                let head = flush.head;
                self.persist_flush(context, flush);
                LogWriterInput::Persisted(head)
            }
            LogWriterOutput::Fence { old, new } => compare_and_swap_fence(context, old, new),
            LogWriterOutput::PersistNote(signed) => persist_note(context, signed),

            // No other command is given to the disk.
            _ => LogWriterInput::Tick,
        }
    }

    fn store_queued_append(&mut self, context: &mut SimWriterContext<'_>, ticket: AppendTicket) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        let row = context.own.read().queue.last_key_value().map_or(0, |(row, _)| row + 1);
        append.row = Some(row);
        let queued = QueuedLeaves { entries: append.entries.clone(), urgent: append.urgent };
        context.own.apply_unsynced_change(|own| {
            own.queue.insert(row, queued);
        });
    }

    fn persist_flush(&mut self, context: &mut SimWriterContext<'_>, flush: Flush) {
        let appends = || flush.tickets.iter().filter_map(|ticket| self.appends.get(ticket));
        let rows: Vec<u64> = appends().filter_map(|append| append.row).collect();
        let entries = appends().flat_map(|append| append.entries.iter().cloned()).collect();
        context.own.apply_unsynced_change(|own| {
            own.frontier = flush.after;
            own.pending = Some(FlushedBatch { head: flush.head, before: flush.before, entries });
            rows.iter().for_each(|row| drop(own.queue.remove(row)));
        });
        for ticket in flush.tickets {
            if self.appends.get(&ticket).is_some_and(|append| append.answered) {
                self.appends.remove(&ticket);
            }
        }
    }

    /// Reports the outcome of an append: to the heartbeat for its own leaves, otherwise to the invariant checks.
    fn report_append_outcome(
        &mut self,
        context: &SimWriterContext<'_>,
        ticket: AppendTicket,
        answer: AppendOutcome,
        actions: &mut Vec<SimWriterAction>,
    ) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        append.answered = true;

        if let Some(beat) = append.beat.take() {
            let written = counts_as_written(&beat, answer);
            return actions.push(SimWriterAction::Beat { beat, written });
        }
        report_promise(context, &append.entries, answer, actions);

        // An append that the writer may still flush has to keep its entries.
        if !matches!(answer, AppendOutcome::Pending { .. } | AppendOutcome::Queued | AppendOutcome::Unavailable) {
            self.appends.remove(&ticket);
        }
    }

    fn crash_if_armed(
        &mut self,
        context: &mut SimWriterContext<'_>,
        command: CrashableCommand,
        boundary: CrashTiming,
        actions: &mut Vec<SimWriterAction>,
    ) -> bool {
        let here = CrashPoint { command, boundary };
        self.dead |= context.armed.take_if(|armed| *armed == here).is_some();
        if self.dead {
            actions.push(SimWriterAction::Die(here));
        }
        self.dead
    }
}

/// Drops queued HEADS leaves, as the node does: the heartbeat regenerates them.
fn drop_queued_heads_leaves(own: &mut JournaledValue<OwnLog>) {
    let is_heads = |queued: &QueuedLeaves| queued.entries.iter().all(|entry| entry.leaf.kind == LeafKind::Heads);
    if own.read().queue.values().any(is_heads) {
        own.apply_unsynced_change(|own| own.queue.retain(|_, queued| !is_heads(queued)));
        own.sync();
    }
}

/// Reads from the disk what a writer needs to continue the log.
fn read_resume_state(context: &SimWriterContext<'_>) -> WriterResumeState {
    let own = context.own.read();
    WriterResumeState {
        frontier: own.frontier.clone(),
        signed: own.signed,
        // Clocks here jump by an hour, while hubs are off for minutes.
        signed_at: None,
        pending: own.pending.clone().map(|pending| UnsignedHead { head: pending.head, before: pending.before }),
        fence: *context.fence.read(),
    }
}

/// Configures the real writer with simulated keys and signatures.
fn build_writer_config(boot: BootNumber, context: &SimWriterContext<'_>) -> WriterConfig {
    let mut boot_id = [0; 16];
    boot_id[..4].copy_from_slice(&boot.0.to_be_bytes());
    WriterConfig {
        origin: context.hub.origin(),
        keys: vec![LogKeyPeriod::from_the_start(context.environment.keys(context.hub).clone())],
        boot: BootId(boot_id),
        active_hubs: context.environment.hubs,
        pace: WriterTiming::default(),
        verifier: Arc::new(KeyedHash),
    }
}

/// Syncs log and fence. The `WriteOrder` bug skips this, so that a crash loses announced leaves.
fn sync_disk(context: &mut SimWriterContext<'_>, command: CrashableCommand) {
    if context.environment.injected_bug != Some(InjectedBug::WriteOrder) || command == CrashableCommand::Fence {
        context.own.sync();
        context.fence.sync();
    }
}

/// Translates a command of the log writer into what the simulated hub must do: talk to its peers, or report to the
/// simulator's checks. Returns `None` for commands that are handled elsewhere, or if there is nothing to announce.
fn to_hub_action(context: &SimWriterContext<'_>, output: LogWriterOutput) -> Option<SimWriterAction> {
    Some(match output {
        // Tell the peers about the batch of entries that was signed last.
        LogWriterOutput::Announce { before, .. } => {
            let (flushed, head) = context.own.read().last.as_ref()?;
            SimWriterAction::Announce(SignedFlush { head: head.clone(), before, entries: flushed.entries.clone() })
        }

        // Ask how much of our log the peers hold. If one has more, as after a restore, fetch it back.
        LogWriterOutput::AskPeers => SimWriterAction::AskPeers,
        LogWriterOutput::Restored { hub, head } => SimWriterAction::PullBack { from: HubNo::from_hub_id(&hub), head },

        // These are only reported. In order: signing may begin, a peer contradicts our log, a state that we recorded
        // for signing cannot be found, and another process has taken over.
        LogWriterOutput::GateOpened(opening) => SimWriterAction::Report(HubObservation::GateOpened(opening)),
        LogWriterOutput::Diverged { hub, head } => {
            SimWriterAction::Report(HubObservation::Contradicted { peer: HubNo::from_hub_id(&hub), head })
        }
        LogWriterOutput::Unaccounted { head } => SimWriterAction::Report(HubObservation::Unaccounted(head)),
        LogWriterOutput::Halted => SimWriterAction::Report(HubObservation::Halted),

        // `execute_command` carries these out itself.
        LogWriterOutput::Queue(_)
        | LogWriterOutput::Persist(_)
        | LogWriterOutput::Fence { .. }
        | LogWriterOutput::PersistNote(_)
        | LogWriterOutput::Sign { .. }
        | LogWriterOutput::Answer { .. } => return None,
    })
}

/// Compares and swaps the fence. Any value but `old` or `new` was written by a second process.
fn compare_and_swap_fence(
    context: &mut SimWriterContext<'_>,
    old: Option<FenceValue>,
    new: FenceValue,
) -> LogWriterInput {
    let stored = *context.fence.read();
    let is_expected = stored == old || stored == Some(new);
    if !is_expected && context.environment.injected_bug != Some(InjectedBug::Fence) {
        return LogWriterInput::Failed(WriterStep::FenceConflict);
    }

    context.fence.apply_unsynced_change(|fence| *fence = Some(new));
    LogWriterInput::Fenced(new.head)
}

/// Stores the signed head of the pending flush.
fn persist_note(context: &mut SimWriterContext<'_>, signed: SignedCheckpoint) -> LogWriterInput {
    let head = Head { size: signed.checkpoint.size, root: signed.checkpoint.root };
    let note = signed.to_note(context.environment.keys(context.hub));
    context.own.apply_unsynced_change(|own| {
        own.last = own.pending.take().map(|flushed| (flushed, Arc::new(ReleasedHead { signed, note })));
        own.signed = Some(head);
    });
    LogWriterInput::NotePersisted(head)
}

/// Whether the writer has promised that the leaves will be in the log.
const fn is_acknowledged(answer: AppendOutcome) -> bool {
    matches!(answer, AppendOutcome::Signed { .. } | AppendOutcome::Pending { .. } | AppendOutcome::Queued)
}

/// Whether the heartbeat must take its leaf for written. A HEADS leaf that timed out may still be.
fn counts_as_written(beat: &HeartbeatLeaf, answer: AppendOutcome) -> bool {
    let may_be_written = answer == AppendOutcome::Unavailable && matches!(beat, HeartbeatLeaf::Heads(_));
    is_acknowledged(answer) || may_be_written
}

/// Tells the invariant checks what a publisher was promised, and whether the promised index is wrong.
fn report_promise(
    context: &SimWriterContext<'_>,
    entries: &[Arc<Entry>],
    answer: AppendOutcome,
    actions: &mut Vec<SimWriterAction>,
) {
    if let AppendOutcome::Signed { first, .. } = answer
        && !is_released_at(context, first, entries)
    {
        actions.push(SimWriterAction::Report(HubObservation::Misplaced { first: first.0 }));
    }
    if is_acknowledged(answer) {
        let leaves = entries.iter().map(|entry| entry.leaf.hash()).collect();
        actions.push(SimWriterAction::Report(HubObservation::Promised { leaves, answer }));
    }
}

fn release_flush(
    context: &SimWriterContext<'_>,
    flushed: &FlushedBatch,
    head: &Arc<ReleasedHead>,
    actions: &mut Vec<SimWriterAction>,
) {
    let forks = context.environment.archive_and_detect_fork(
        context.hub,
        flushed.first_leaf_index(),
        &flushed.entries,
        head.as_ref().clone(),
    );
    let size = flushed.head.size.0;
    let leaves = flushed.entries.len();
    actions.push(SimWriterAction::Report(HubObservation::Released { size, leaves, forks }));
}

fn is_released_at(context: &SimWriterContext<'_>, first: LeafIndex, entries: &[Arc<Entry>]) -> bool {
    let archive = context.environment.read_archive(context.hub);
    let there = archive.entries(BranchNo::default()).get(first.0 as usize..).unwrap_or_default();
    entries.len() <= there.len() && there.iter().zip(entries).all(|(there, entry)| there.leaf == entry.leaf)
}

const fn to_writer_step(output: &LogWriterOutput) -> WriterStep {
    match output {
        LogWriterOutput::Queue(ticket) => WriterStep::Queue(*ticket),
        LogWriterOutput::Fence { .. } => WriterStep::Fence,
        LogWriterOutput::PersistNote(_) => WriterStep::PersistNote,
        _ => WriterStep::Persist,
    }
}

/// Size of an entry in an announcement, as the node counts it.
fn announced_bytes(entry: &Entry) -> usize {
    const FRAMING: usize = 16;
    let opening = entry.opening.as_ref().map_or(0, |opening| opening.share.len() + 2 * 32 + FRAMING);
    LEAF_BYTES + FRAMING + opening
}
