//! The writer of a hub's own log: sequencer, lanes and start-up gate, without any I/O (`protocol-spec/08-storage.md`).
//!
//! One rule above all: **never two roots for one size.** Every flush runs through
//! persist (leaves and pending head, synced) -> fence -> sign -> verify -> persist note (synced) -> answer and announce,
//! one flush at a time, and a crash resumes by signing exactly the pending head. The executor carries out one command
//! after the other and reports back; commands it cannot carry out are reported as [`LogWriterInput::Failed`] and repeated later
//! with the same content.
//!
//! Knows nothing about entries, databases, tokens or peers' addresses: a leaf is its hash, a caller is an [`AppendTicket`].

mod gate;
mod io;

use std::collections::BTreeMap;
use std::mem;

use crate::ids::{HubId, LeafIndex, TreeSize};
use crate::limits::{FLUSH_BYTES_MAX, FLUSH_LEAVES_MAX, WRITER_OUTSTANDING_MAX, WRITER_URGENT_RESERVE};
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};
use crate::log::key_period::LogKeyPeriod;
use crate::log::merkle::Frontier;
use gate::{GateVerdict, StartupGate};
use io::{LaneQueues, QueuedAppend};

pub use self::gate::{
    BootId, FenceValue, GateOpenReason, Head, PeerHeadReport, UnsignedHead, WriterConfig, WriterResumeState,
    WriterTime, WriterTiming, answers_needed,
};
pub use io::{AppendOutcome, AppendTicket, Durability, Flush, Lane, LogWriterInput, LogWriterOutput, WriterStep};

enum FlushStage {
    Idle,
    Persisting(InFlightFlush),
    Fencing(InFlightFlush),
    Signing(InFlightFlush),
    PersistingNote(InFlightFlush, SignedCheckpoint),
    Halted,
}

struct InFlightFlush {
    flush: Flush,
    /// When to repeat the command that failed.
    retry_at: Option<u64>,
}

impl InFlightFlush {
    /// Rebuilds a flush that a crash interrupted. No caller waits for it any more.
    fn from_unsigned_head(pending: UnsignedHead, after: Frontier) -> Self {
        let first = LeafIndex(pending.before.size().0);
        let flush = Flush { first, tickets: Vec::new(), head: pending.head, before: pending.before, after };
        Self { flush, retry_at: None }
    }
}

/// An append that has been accepted but not yet signed.
struct PendingAppend {
    since: u64,
    leaves: usize,
    state: AppendState,
    answered: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AppendState {
    Volatile,
    Queueing,
    Queued,
    Flushing { first: LeafIndex, persisted: bool },
}

/// The state machine that orders, persists and signs the leaves of the hub's own log.
pub struct Writer {
    config: WriterConfig,
    gate: StartupGate,
    lanes: LaneQueues,
    frontier: Frontier,
    signed: Option<Head>,
    fence: Option<FenceValue>,
    stage: FlushStage,
    waiting: BTreeMap<AppendTicket, PendingAppend>,
    /// Start time of the oldest unanswered append. Cached, because every append computes the next wake-up.
    unanswered_since: Option<u64>,
    outstanding: usize,
}

impl Writer {
    /// Creates the state machine that appends to this hub's signed log, from the stored state in `resume`.
    ///
    /// The writer does no I/O itself, so it also returns the first commands for the caller to execute.
    pub fn start(config: WriterConfig, resume: WriterResumeState, now: WriterTime) -> (Self, Vec<LogWriterOutput>) {
        // The gate blocks signing until our database appears to be current. After a restore from an old backup, we
        // could otherwise sign a history that contradicts what other hubs already hold.
        let gate = StartupGate::new(&config, &resume, now);

        // A head (the log's size and root hash) that was stored before a crash may already have been signed. Resume
        // with exactly that head, so that the log never has two roots for one size. Its next stage is "fencing":
        // recording it in a place that backups leave out.
        let stage = match resume.pending {
            Some(pending) => FlushStage::Fencing(InFlightFlush::from_unsigned_head(pending, resume.frontier.clone())),
            None => FlushStage::Idle,
        };

        let mut writer = Self {
            lanes: LaneQueues::new(&config.pace, now),
            gate,
            frontier: resume.frontier,
            signed: resume.signed,
            fence: resume.fence,
            stage,
            waiting: BTreeMap::new(),
            unanswered_since: None,
            outstanding: 0,
            config,
        };

        // The gate starts open only if there is no other hub to ask. Otherwise ask the peers whether they hold more
        // of our log than our own database does.
        let mut out = Vec::new();
        if writer.gate.is_open() {
            out.push(LogWriterOutput::GateOpened(GateOpenReason::OnlyHub));
            writer.resume_or_start_flush(now, &mut out);
        } else {
            out.push(LogWriterOutput::AskPeers);
        }
        (writer, out)
    }

    /// Advances the writer of this hub's signed log by one event, and returns the I/O commands that the caller must
    /// execute, in order. Their results come back as further events.
    ///
    /// Entries are written in batches, called flushes, one at a time. Each is stored, fenced (its root hash is
    /// recorded where backups do not reach) and signed, and then the signature (the note) is stored too.
    pub fn step(&mut self, now: WriterTime, input: LogWriterInput) -> Vec<LogWriterOutput> {
        let mut out = Vec::new();
        let is_append = matches!(input, LogWriterInput::Append { .. });

        match input {
            // New entries from callers.
            LogWriterInput::Append { ticket, lane, leaves, announced_bytes, durability } => {
                self.enqueue_or_refuse_append(
                    now,
                    QueuedAppend { ticket, lane, leaves, announced_bytes },
                    durability,
                    &mut out,
                );
            }

            LogWriterInput::Queued(ticket) => self.record_and_report_queueing_result(ticket, true, &mut out),

            // Progress of the batch that is being stored and signed (the flush).
            LogWriterInput::Persisted(head) => self.advance_to_fencing(head, &mut out),
            LogWriterInput::Fenced(head) => self.advance_to_signing(now, head, &mut out),
            LogWriterInput::Signed(note) => self.persist_signature_or_schedule_retry(now, note, &mut out),
            LogWriterInput::NotePersisted(head) => self.finish_and_announce_flush(head, &mut out),
            LogWriterInput::Failed(step) => self.handle_failed_command(now, step, &mut out),

            // The start-up gate, which blocks signing until peers confirm that our copy of the log is current.
            LogWriterInput::PeerHead { hub, view } => self.handle_peer_head(now, hub, view, &mut out),
            LogWriterInput::PeersAsked => {
                if let Some(reason) = self.gate.open_reason_from_confirmations() {
                    self.open_gate_and_start_signing(now, reason, &mut out);
                }
            }

            // Two operators have decided to sign without waiting for the peers.
            LogWriterInput::Override => self.open_gate_and_start_signing(now, GateOpenReason::Override, &mut out),

            // Our log is proven to have two histories, so nothing more may be signed.
            LogWriterInput::Convicted => self.halt(&mut out),
            LogWriterInput::Tick => self.handle_tick(now, &mut out),
        }

        // Any event may have queued leaves, opened the gate or finished the previous flush.
        self.start_flush_if_due(now, &mut out);

        // Recompute since when the oldest caller has waited for an answer. An append keeps this time up to date
        // itself, which spares the most frequent event a scan.
        if !is_append {
            let unanswered = self.waiting.values().filter(|append| !append.answered);
            self.unanswered_since = unanswered.map(|append| append.since).min();
        }
        out
    }

    /// Flushes the normal lane early, subject to the rate limit of urgent flushes. Use it after submitting a complete batch.
    /// Returns commands like [`Writer::step`].
    pub fn flush_soon(&mut self, now: WriterTime) -> Vec<LogWriterOutput> {
        let mut out = Vec::new();
        self.lanes.expedite_normal_appends();
        self.start_flush_if_due(now, &mut out);
        out
    }

    /// When the writer next wants a [`LogWriterInput::Tick`], in [`WriterTime::millis`].
    pub fn next_wakeup(&self) -> Option<u64> {
        let retry = self.current_flush().and_then(|flight| flight.retry_at);
        let flush = match self.stage {
            FlushStage::Idle if self.gate.is_open() => self.lanes.next_flush_time(),
            _ => None,
        };
        let answers = self.unanswered_since.map(|since| since.saturating_add(self.config.pace.sign_wait_ms));
        [retry, flush, answers, self.gate.next_wakeup()].into_iter().flatten().min()
    }

    /// Whether signing is allowed.
    pub fn gate_is_open(&self) -> bool {
        self.gate.is_open()
    }

    /// The newest head that is signed and persisted.
    pub fn signed_head(&self) -> Option<Head> {
        self.signed
    }

    /// Leaves accepted and not yet signed.
    pub fn outstanding(&self) -> usize {
        self.outstanding
    }

    /// Updates the log's keys and the number of active hubs after a roster change.
    pub fn roster_changed(&mut self, keys: Vec<LogKeyPeriod>, active_hubs: usize) {
        self.config.keys = keys;
        self.config.active_hubs = active_hubs;
        self.gate.set_active_hubs(active_hubs);
    }

    fn halt(&mut self, out: &mut Vec<LogWriterOutput>) {
        self.stage = FlushStage::Halted;
        self.gate.close_permanently();
        out.push(LogWriterOutput::Halted);
    }

    fn handle_peer_head(&mut self, now: WriterTime, hub: HubId, view: PeerHeadReport, out: &mut Vec<LogWriterOutput>) {
        if self.gate.is_open() {
            return self.halt_on_conflicting_head(hub, view, out);
        }
        match self.gate.record_peer_head_and_decide(hub, view) {
            GateVerdict::Wait => {}
            GateVerdict::Open(opening) => self.open_gate_and_start_signing(now, opening, out),
            GateVerdict::Restored(head) => out.push(LogWriterOutput::Restored { hub, head }),
            GateVerdict::Diverged(head) => out.push(LogWriterOutput::Diverged { hub, head }),
            GateVerdict::Unaccounted(head) => out.push(LogWriterOutput::Unaccounted { head }),
        }
    }

    /// Heads are persisted before they are announced, so a peer that is ahead proves a restore that the start-up check missed.
    /// Signing stops; the executor fetches the missing leaves and starts a new writer.
    fn halt_on_conflicting_head(&mut self, hub: HubId, view: PeerHeadReport, out: &mut Vec<LogWriterOutput>) {
        let command = match view {
            PeerHeadReport::Nothing => return,
            PeerHeadReport::Contradicts(head) => LogWriterOutput::Diverged { hub, head },
            PeerHeadReport::Head(head) => match self.signed {
                Some(signed) if head == signed || head.size < signed.size => return,
                Some(signed) if head.size == signed.size => LogWriterOutput::Diverged { hub, head },
                _ => LogWriterOutput::Restored { hub, head },
            },
        };
        self.stage = FlushStage::Halted;
        self.gate.close_permanently();
        out.push(command);
    }

    fn open_gate_and_start_signing(&mut self, now: WriterTime, reason: GateOpenReason, out: &mut Vec<LogWriterOutput>) {
        if self.gate.try_open() {
            out.push(LogWriterOutput::GateOpened(reason));
            self.resume_or_start_flush(now, out);
        }
    }

    /// Starts signing, beginning with the pending head if there is one.
    fn resume_or_start_flush(&mut self, now: WriterTime, out: &mut Vec<LogWriterOutput>) {
        match &self.stage {
            FlushStage::Fencing(flight) => out.push(self.build_fence_command(flight.flush.head)),
            _ => self.start_flush_if_due(now, out),
        }
    }

    fn handle_tick(&mut self, now: WriterTime, out: &mut Vec<LogWriterOutput>) {
        if let Some(opening) = self.gate.open_reason_from_timeout(now) {
            self.open_gate_and_start_signing(now, opening, out);
        }
        self.retry_failed_command(now, out);
        self.answer_or_queue_overdue_appends(now, out);
    }

    /// Queues a caller's log entries (leaves) for the next flush, which stores and signs them as a batch.
    ///
    /// Refuses them at once if they cannot fit in one flush, or if too many leaves already await a signature.
    /// Answers and I/O commands go to `out`.
    fn enqueue_or_refuse_append(
        &mut self,
        now: WriterTime,
        append: QueuedAppend,
        durability: Durability,
        out: &mut Vec<LogWriterOutput>,
    ) {
        let ticket = append.ticket;
        let leaves = append.leaves.len();
        if leaves == 0 || leaves > FLUSH_LEAVES_MAX || append.announced_bytes > FLUSH_BYTES_MAX {
            return out.push(LogWriterOutput::Answer { ticket, answer: AppendOutcome::TooLarge });
        }

        // The limit applies only to volatile appends, because durable ones were already acknowledged in an earlier run.
        if durability == Durability::Volatile && self.outstanding + leaves > outstanding_leaves_max(append.lane) {
            return out.push(LogWriterOutput::Answer { ticket, answer: AppendOutcome::Busy });
        }

        let state = self.choose_state_and_request_storage(ticket, durability, out);

        let answered = durability == Durability::Queued;
        self.track_pending(ticket, PendingAppend { since: now.millis, leaves, state, answered });
        self.lanes.push(now, append);
    }

    /// Returns the state in which an accepted append begins, and asks for it to be stored if it cannot be signed yet.
    fn choose_state_and_request_storage(
        &self,
        ticket: AppendTicket,
        durability: Durability,
        out: &mut Vec<LogWriterOutput>,
    ) -> AppendState {
        match durability {
            Durability::Queued => AppendState::Queued,
            Durability::Volatile if self.gate.is_open() => AppendState::Volatile,
            Durability::Volatile => {
                // Signing may stay blocked for long, so write the append to the durable queue now.
                out.push(LogWriterOutput::Queue(ticket));
                AppendState::Queueing
            }
        }
    }

    /// Registers an append that awaits its signature.
    fn track_pending(&mut self, ticket: AppendTicket, pending: PendingAppend) {
        // Remember the oldest caller without an answer, so that the writer wakes up in time to give one.
        if !pending.answered {
            let oldest = self.unanswered_since.unwrap_or(pending.since);
            self.unanswered_since = Some(oldest.min(pending.since));
        }

        self.outstanding += pending.leaves;
        self.waiting.insert(ticket, pending);
    }

    /// Reports whether queueing succeeded. After a failure, the leaves stay in the lane and may still be written.
    fn record_and_report_queueing_result(
        &mut self,
        ticket: AppendTicket,
        is_queued: bool,
        out: &mut Vec<LogWriterOutput>,
    ) {
        let Some(waiting) = self.waiting.get_mut(&ticket) else { return };
        if waiting.state == AppendState::Queueing {
            waiting.state = if is_queued { AppendState::Queued } else { AppendState::Volatile };
        }
        if !waiting.answered {
            waiting.answered = true;
            let answer = if is_queued { AppendOutcome::Queued } else { AppendOutcome::Unavailable };
            out.push(LogWriterOutput::Answer { ticket, answer });
        }
    }

    /// Reports the status to each caller that has waited for `sign_wait_ms`, or first queues its append durably.
    fn answer_or_queue_overdue_appends(&mut self, now: WriterTime, out: &mut Vec<LogWriterOutput>) {
        for (ticket, append) in &mut self.waiting {
            if append.answered || append.since.saturating_add(self.config.pace.sign_wait_ms) > now.millis {
                continue;
            }

            let answer = match append.state {
                AppendState::Flushing { first, persisted: true } => AppendOutcome::Pending { first },
                // The write to disk did not finish in time.
                AppendState::Flushing { persisted: false, .. } | AppendState::Queueing => AppendOutcome::Unavailable,
                AppendState::Queued => AppendOutcome::Queued,
                AppendState::Volatile => {
                    // Make the append durable first. The caller is answered when that ends.
                    append.state = AppendState::Queueing;
                    append.since = now.millis;
                    out.push(LogWriterOutput::Queue(*ticket));
                    continue;
                }
            };

            append.answered = true;
            out.push(LogWriterOutput::Answer { ticket: *ticket, answer });
        }
    }

    fn finish_append(&mut self, ticket: AppendTicket, size: TreeSize, out: &mut Vec<LogWriterOutput>) {
        let Some(waiting) = self.waiting.remove(&ticket) else { return };
        self.outstanding = self.outstanding.saturating_sub(waiting.leaves);
        if !waiting.answered
            && let AppendState::Flushing { first, .. } = waiting.state
        {
            out.push(LogWriterOutput::Answer { ticket, answer: AppendOutcome::Signed { first, size } });
        }
    }

    /// Begins to persist the queued appends, if they are due, signing is allowed, and no other flush is running.
    fn start_flush_if_due(&mut self, now: WriterTime, out: &mut Vec<LogWriterOutput>) {
        if !self.gate.is_open() || !matches!(self.stage, FlushStage::Idle) {
            return;
        }
        let Some(appends) = self.lanes.take_batch_if_due(now) else { return };

        let flush = self.sequence_appends(appends);
        out.push(LogWriterOutput::Persist(flush.clone()));
        self.stage = FlushStage::Persisting(InFlightFlush { flush, retry_at: None });
    }

    /// Gives the leaves of `appends` their positions in the log, and computes the resulting head.
    fn sequence_appends(&mut self, appends: Vec<QueuedAppend>) -> Flush {
        // Extend a copy of the tree's frontier. The writer adopts it only after the leaves are on disk.
        let before = self.frontier.clone();
        let first = LeafIndex(before.size().0);
        let mut after = before.clone();
        let mut tickets = Vec::with_capacity(appends.len());
        for append in appends {
            let index = LeafIndex(after.size().0);
            for leaf in append.leaves {
                after.append(leaf);
            }
            if let Some(pending) = self.waiting.get_mut(&append.ticket) {
                pending.state = AppendState::Flushing { first: index, persisted: false };
            }
            tickets.push(append.ticket);
        }

        let head = Head { size: after.size(), root: after.root() };
        Flush { first, tickets, head, before, after }
    }

    fn advance_to_fencing(&mut self, head: Head, out: &mut Vec<LogWriterOutput>) {
        self.stage = match mem::replace(&mut self.stage, FlushStage::Idle) {
            FlushStage::Persisting(flight) if flight.flush.head == head => {
                self.frontier = flight.flush.after.clone();
                for ticket in &flight.flush.tickets {
                    if let Some(PendingAppend { state: AppendState::Flushing { persisted, .. }, .. }) =
                        self.waiting.get_mut(ticket)
                    {
                        *persisted = true;
                    }
                }
                out.push(self.build_fence_command(head));
                FlushStage::Fencing(InFlightFlush { retry_at: None, ..flight })
            }
            other => other,
        };
    }

    fn advance_to_signing(&mut self, now: WriterTime, head: Head, out: &mut Vec<LogWriterOutput>) {
        self.stage = match mem::replace(&mut self.stage, FlushStage::Idle) {
            FlushStage::Fencing(flight) if flight.flush.head == head => {
                self.fence =
                    Some(FenceValue { generation: self.config.origin.generation(), head, boot: self.config.boot });
                out.push(self.build_sign_command(now, head));
                FlushStage::Signing(InFlightFlush { retry_at: None, ..flight })
            }
            other => other,
        };
    }

    fn persist_signature_or_schedule_retry(
        &mut self,
        now: WriterTime,
        note: SignedCheckpoint,
        out: &mut Vec<LogWriterOutput>,
    ) {
        self.stage = match mem::replace(&mut self.stage, FlushStage::Idle) {
            FlushStage::Signing(flight) if self.is_valid_checkpoint_for_head(&note, flight.flush.head) => {
                out.push(LogWriterOutput::PersistNote(note.clone()));
                FlushStage::PersistingNote(InFlightFlush { retry_at: None, ..flight }, note)
            }
            FlushStage::Signing(mut flight) => {
                // Never publish an invalid signature from a faulty token. Retry later instead.
                flight.retry_at = Some(now.millis.saturating_add(self.config.pace.retry_ms));
                FlushStage::Signing(flight)
            }
            other => other,
        };
    }

    /// Whether `note` states `head` for this log, and is signed by the keys for its time stamp.
    fn is_valid_checkpoint_for_head(&self, note: &SignedCheckpoint, head: Head) -> bool {
        let checkpoint = &note.checkpoint;
        if checkpoint.origin != self.config.origin || checkpoint.size != head.size || checkpoint.root != head.root {
            return false;
        }

        let keys = LogKeyPeriod::keys_at(&self.config.keys, note.timestamp);
        keys.is_some_and(|keys| note.verify(keys, &*self.config.verifier).is_ok())
    }

    fn finish_and_announce_flush(&mut self, head: Head, out: &mut Vec<LogWriterOutput>) {
        self.stage = match mem::replace(&mut self.stage, FlushStage::Idle) {
            FlushStage::PersistingNote(flight, note) if flight.flush.head == head => {
                self.signed = Some(head);
                for ticket in &flight.flush.tickets {
                    self.finish_append(*ticket, head.size, out);
                }
                out.push(LogWriterOutput::Announce {
                    checkpoint: note,
                    first: flight.flush.first,
                    before: flight.flush.before,
                });
                FlushStage::Idle
            }
            other => other,
        };
    }

    fn handle_failed_command(&mut self, now: WriterTime, step: WriterStep, out: &mut Vec<LogWriterOutput>) {
        let retry_at = now.millis.saturating_add(self.config.pace.retry_ms);
        let flight = match (&mut self.stage, step) {
            (_, WriterStep::FenceConflict) => return self.halt(out),
            (_, WriterStep::Queue(ticket)) => return self.record_and_report_queueing_result(ticket, false, out),
            (FlushStage::Persisting(flight), WriterStep::Persist)
            | (FlushStage::Fencing(flight), WriterStep::Fence)
            | (FlushStage::Signing(flight), WriterStep::Sign)
            | (FlushStage::PersistingNote(flight, _), WriterStep::PersistNote) => flight,
            _ => return,
        };
        flight.retry_at = Some(retry_at);
    }

    fn retry_failed_command(&mut self, now: WriterTime, out: &mut Vec<LogWriterOutput>) {
        let Some(flight) = self.current_flush_mut() else { return };
        if flight.retry_at.is_none_or(|at| at > now.millis) {
            return;
        }

        flight.retry_at = None;
        let command = match &self.stage {
            FlushStage::Persisting(flight) => LogWriterOutput::Persist(flight.flush.clone()),
            FlushStage::Fencing(flight) => self.build_fence_command(flight.flush.head),
            FlushStage::Signing(flight) => self.build_sign_command(now, flight.flush.head),
            FlushStage::PersistingNote(_, note) => LogWriterOutput::PersistNote(note.clone()),
            FlushStage::Idle | FlushStage::Halted => return,
        };
        out.push(command);
    }

    fn build_fence_command(&self, head: Head) -> LogWriterOutput {
        let new = FenceValue { generation: self.config.origin.generation(), head, boot: self.config.boot };
        LogWriterOutput::Fence { old: self.fence, new }
    }

    fn build_sign_command(&self, now: WriterTime, head: Head) -> LogWriterOutput {
        let checkpoint = Checkpoint { origin: self.config.origin.clone(), size: head.size, root: head.root };
        LogWriterOutput::Sign { checkpoint, timestamp: now.wall }
    }

    fn current_flush(&self) -> Option<&InFlightFlush> {
        match &self.stage {
            FlushStage::Persisting(f)
            | FlushStage::Fencing(f)
            | FlushStage::Signing(f)
            | FlushStage::PersistingNote(f, _) => Some(f),
            FlushStage::Idle | FlushStage::Halted => None,
        }
    }

    fn current_flush_mut(&mut self) -> Option<&mut InFlightFlush> {
        match &mut self.stage {
            FlushStage::Persisting(f)
            | FlushStage::Fencing(f)
            | FlushStage::Signing(f)
            | FlushStage::PersistingNote(f, _) => Some(f),
            FlushStage::Idle | FlushStage::Halted => None,
        }
    }
}

/// How many leaves may await a signature. The normal lane leaves a reserve for urgent appends.
const fn outstanding_leaves_max(lane: Lane) -> usize {
    match lane {
        Lane::Urgent | Lane::Barrier => WRITER_OUTSTANDING_MAX,
        Lane::Normal => WRITER_OUTSTANDING_MAX - WRITER_URGENT_RESERVE,
    }
}
