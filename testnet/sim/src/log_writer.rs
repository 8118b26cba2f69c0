//! Carries out the commands of the real writer over a simulated disk and token, as the node's writer thread does.
//!
//! The disk runs one command at a time, concurrently with the token. Power can fail around each command.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::writer::{
    AppendOutcome, AppendTicket, Durability, Flush, Lane, LogWriterInput, LogWriterOutput, Writer, WriterStep,
    WriterTiming,
};

use super::crash::{CrashPoint, CrashTiming, CrashableCommand, to_crashable_command};
use super::disk::{FlushedBatch, QueuedLeaves};
use super::event::{BootNumber, Event, Millis};
use super::heartbeat::HeartbeatLeaf;
use super::plan::InjectedBug;
use super::signature::sign_checkpoint;
use super::writer_effects::{
    SimWriterAction, SimWriterContext, archive_and_report_flush, build_writer_config, compare_and_swap_fence,
    counts_as_written, disk_command_to_writer_step, drop_queued_heads_leaves, estimate_announced_size,
    read_resume_state, report_acknowledgement_and_misplacement, store_signed_head, sync_disk, to_hub_action,
};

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

        let own = context.own.latest_value().clone();
        if let Some((flushed, head)) = &own.last {
            // The note may have been persisted just before a crash, without being released.
            archive_and_report_flush(context, flushed, head, actions);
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

        let input = if context.random.next_bool_per_mille(context.environment.failure_rates.disk_errors_per_mille) {
            LogWriterInput::Failed(disk_command_to_writer_step(&output))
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
        if let (CrashableCommand::PersistNote, Some((flushed, head))) =
            (command, context.own.latest_value().last.clone())
        {
            archive_and_report_flush(context, &flushed, &head, actions);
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
        let input = if context.random.next_bool_per_mille(context.environment.failure_rates.disk_errors_per_mille) {
            LogWriterInput::Failed(WriterStep::Sign)
        } else {
            LogWriterInput::Signed(sign_checkpoint(context.environment.keys(context.hub), checkpoint, timestamp))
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
            announced_bytes: append.entries.iter().map(|entry| estimate_announced_size(entry)).sum(),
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
            LogWriterOutput::PersistNote(signed) => store_signed_head(context, signed),

            // No other command is given to the disk.
            _ => LogWriterInput::Tick,
        }
    }

    fn store_queued_append(&mut self, context: &mut SimWriterContext<'_>, ticket: AppendTicket) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        let row = context.own.latest_value().queue.last_key_value().map_or(0, |(row, _)| row + 1);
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
        report_acknowledgement_and_misplacement(context, &append.entries, answer, actions);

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
