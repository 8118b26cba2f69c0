//! The writer thread's loop, which feeds messages to the writer state machine and executes its commands.
//!
//! A flush has these steps: store the leaves, move the fence, sign, store the checkpoint, and announce it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use cresset_crypto::random_bytes;
use cresset_protocol::ids::{LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::checkpoint::{Checkpoint, SignedCheckpoint};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::leaf::{LEAF_BYTES, LeafKind};
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::writer::{
    AppendOutcome, AppendTicket, BootId, Durability, FenceValue, Flush, Head, Lane, LogWriterInput, LogWriterOutput,
    Writer, WriterConfig, WriterResumeState, WriterStep, WriterTime,
};
use cresset_protocol::signing::LogKeys;
use parking_lot::Mutex;

use super::signer::Signers;
use super::{
    AppendCallback, AppendResponse, LogWriterConfig, SigningFault, SigningHealth, SigningPeriod, WriterEvent,
    WriterMessage, WriterStatus,
};
use crate::error::{Result, StoreError};
use crate::fence::Fence;
use crate::log_writer::FlushSigned;
use crate::log_writer::signer::SigningOutcome;
use crate::logs::StoredHead;
use crate::own_log::{DurableAppend, PreparedLeaf, PublishKey};
use crate::store::Store;

pub(crate) struct WriterLoop {
    store: Arc<Store>,
    fence: Fence,
    signers: Signers,
    events: Arc<dyn Fn(WriterEvent) + Send + Sync>,
    status: Arc<Mutex<WriterStatus>>,
    health: Arc<SigningHealth>,
    clock: Arc<dyn Fn() -> UnixSeconds + Send + Sync>,
    started: Instant,
    log: LogId,
    keys: Vec<SigningPeriod>,
    /// The keys used for the current or most recent signature.
    signed_with: Option<LogKeys>,
    /// Time stamp of the newest stored note.
    newest_timestamp: Option<UnixSeconds>,
    writer: Writer,
    pending_outputs: VecDeque<LogWriterOutput>,
    next_ticket: u64,
    appends: BTreeMap<AppendTicket, InFlightAppend>,
    tickets_by_key: BTreeMap<PublishKey, AppendTicket>,
    /// The ticket of the newest HEADS leaf, in which this hub confirms other hubs' log heads.
    heads_ticket: Option<AppendTicket>,
    signing: Option<(Checkpoint, UnixSeconds)>,
    sign_us: u64,
    flushed_entries: Option<Vec<Entry>>,
    halted: bool,
}

/// An append in progress.
struct InFlightAppend {
    leaves: Vec<PreparedLeaf>,
    lane: Lane,
    replies: Vec<AppendCallback>,
    /// The response that callers received before the append was signed.
    sent_response: Option<AppendResponse>,
    intake: Option<u64>,
}

/// Longest sleep, so that a stopped clock elsewhere cannot stop the thread.
const NAP_MAX: Duration = Duration::from_secs(1);

impl WriterLoop {
    /// Sets up the loop that appends to this hub's signed log, continuing from the state on disk.
    ///
    /// A state machine, `Writer`, decides what to store and sign, and this loop carries out its commands. `fence`
    /// records what was last signed, outside the backups, so that a database restored to an older state is noticed.
    pub(crate) fn new(
        store: Arc<Store>,
        fence: Fence,
        config: LogWriterConfig,
        signers: Signers,
        events: Arc<dyn Fn(WriterEvent) + Send + Sync>,
        status: Arc<Mutex<WriterStatus>>,
        health: Arc<SigningHealth>,
    ) -> Result<Self> {
        // Find out when we last signed, and where the previous run stopped.
        let newest = store.logs.head(&config.log)?.map(|head| head.timestamp);
        let resume = load_resume_state(&store, &config.log, &fence)?;

        // Load the appends that were queued on disk but have not reached the log (intakes). First drop those that
        // confirm the state of other hubs' logs, because they would conflict with newer confirmations.
        store.delete_queued_log_confirmations()?;
        let intakes = store.load_queued_appends()?;

        // The state machine does no I/O. Its first commands wait in `pending_outputs` until the loop runs.
        let started = Instant::now();
        let writer_config = WriterConfig {
            origin: config.origin,
            keys: to_key_periods(&config.keys),

            // A random id tells this run apart from any other.
            boot: BootId(random_bytes()?),
            active_hubs: config.active_hubs,
            pace: config.pace,
            verifier: Arc::new(cresset_crypto::Verifier),
        };

        // `millis` is monotonic time, counted from `started`.
        let now = WriterTime { wall: (config.clock)(), millis: 0 };
        let (writer, first_outputs) = Writer::start(writer_config, resume, now);

        let mut executor = Self {
            store,
            fence,
            signers,
            events,
            status,
            health,
            clock: config.clock,
            started,
            log: config.log,
            keys: config.keys,
            signed_with: None,
            newest_timestamp: newest,
            writer,
            pending_outputs: first_outputs.into(),
            next_ticket: 0,
            appends: BTreeMap::new(),
            tickets_by_key: BTreeMap::new(),
            heads_ticket: None,
            signing: None,
            sign_us: 0,
            flushed_entries: None,
            halted: false,
        };

        // These appends were acknowledged before the restart, so they must still reach the log.
        for (number, intake) in intakes {
            executor.resume_queued_append(number, intake);
        }
        executor.publish_status();
        Ok(executor)
    }

    pub(crate) fn run(mut self, inbox: &Receiver<WriterMessage>) {
        loop {
            self.execute_outputs();
            self.publish_status();
            match inbox.recv_timeout(self.time_until_wakeup()) {
                Ok(WriterMessage::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(WriterMessage::Pause) => return self.queue_and_answer_waiting_appends(),
                Ok(message) => self.handle_message(message),
                Err(RecvTimeoutError::Timeout) => self.step_state_machine(LogWriterInput::Tick),
            }
        }
    }

    /// Handles one message to the thread that writes this hub's signed log, from a caller or from a signing thread.
    ///
    /// Most messages become an input of the state machine that decides what to store and sign. Its commands collect
    /// in `pending_outputs`, and are executed afterwards.
    fn handle_message(&mut self, message: WriterMessage) {
        match message {
            // New log entries (leaves), with their priority (lane).
            WriterMessage::Append { appends, lane } => {
                for (leaves, reply) in appends {
                    self.append_unless_duplicate(leaves, lane, reply);
                }
            }

            // Sign what is waiting, instead of collecting a larger batch.
            WriterMessage::FlushSoon => {
                let now = self.now();
                self.pending_outputs.extend(self.writer.flush_soon(now));
            }

            // At start-up, peers report how much of our log they hold. Their answers help decide when signing may
            // begin.
            WriterMessage::PeerHead { hub, view } => self.step_state_machine(LogWriterInput::PeerHead { hub, view }),
            WriterMessage::PeersAsked => self.step_state_machine(LogWriterInput::PeersAsked),

            // A new member list can change our signing keys and the number of peers.
            WriterMessage::RosterChanged { keys, active_hubs } => {
                self.writer.roster_changed(to_key_periods(&keys), active_hubs);
                self.keys = keys;
            }

            // Operators have chosen to skip that start-up check.
            WriterMessage::Override => self.step_state_machine(LogWriterInput::Override),

            // Our log is proven to have two histories, so the writer halts.
            WriterMessage::Convicted => self.step_state_machine(LogWriterInput::Convicted),
            // The log is signed with two algorithms, and this is one signature. There is an outcome once both arrive.
            WriterMessage::Half(half) => {
                if let Some(outcome) = self.signers.collect_signature_pair(half) {
                    self.handle_signing_outcome(outcome);
                }
            }
            // The caller ends the loop on these.
            WriterMessage::Pause | WriterMessage::Stop => {}
        }

        // Ticks normally come when waiting for a message times out. On a busy channel it never does, so check here.
        if self.writer.next_wakeup().is_some_and(|at| at <= self.elapsed_millis()) {
            self.step_state_machine(LogWriterInput::Tick);
        }
    }

    fn step_state_machine(&mut self, input: LogWriterInput) {
        let now = self.now();
        self.pending_outputs.extend(self.writer.step(now, input));
    }

    fn now(&self) -> WriterTime {
        WriterTime { wall: (self.clock)(), millis: self.elapsed_millis() }
    }

    /// Carries out the state machine's commands, including those that their results give rise to.
    fn execute_outputs(&mut self) {
        while let Some(output) = self.pending_outputs.pop_front() {
            match output {
                LogWriterOutput::Queue(ticket) => self.queue_durably(ticket),
                LogWriterOutput::Persist(flush) => self.persist_flush(flush),
                LogWriterOutput::Fence { old, new } => self.compare_and_swap_fence(old, new),
                LogWriterOutput::Sign { checkpoint, timestamp } => self.start_signing_checkpoint(checkpoint, timestamp),
                LogWriterOutput::PersistNote(note) => self.persist_signed_checkpoint(&note),
                LogWriterOutput::Answer { ticket, answer } => self.respond_and_release_append(ticket, answer),
                LogWriterOutput::Announce { checkpoint, first, before } => {
                    self.announce_flush(checkpoint, first, before)
                }
                LogWriterOutput::AskPeers => (self.events)(WriterEvent::AskPeers),
                LogWriterOutput::GateOpened(opening) => (self.events)(WriterEvent::GateOpened(opening)),
                LogWriterOutput::Restored { hub, head } => (self.events)(WriterEvent::Restored { hub, head }),
                LogWriterOutput::Diverged { hub, head } => (self.events)(WriterEvent::Diverged { hub, head }),
                LogWriterOutput::Unaccounted { head } => (self.events)(WriterEvent::Unaccounted { head }),
                LogWriterOutput::Halted => {
                    self.halted = true;
                    (self.events)(WriterEvent::Halted);
                }
            }
        }
    }

    fn report_storage_error(&mut self, fault: StoreError, step: WriterStep) {
        if matches!(step, WriterStep::Fence | WriterStep::PersistNote) {
            self.health.record_fault(SigningFault::Storage);
        }
        (self.events)(WriterEvent::StorageTrouble(fault));
        self.step_state_machine(LogWriterInput::Failed(step));
    }

    fn time_until_wakeup(&self) -> Duration {
        let until = self.writer.next_wakeup().map(|at| Duration::from_millis(at.saturating_sub(self.elapsed_millis())));
        until.unwrap_or(NAP_MAX).min(NAP_MAX)
    }

    fn elapsed_millis(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn publish_status(&self) {
        let heads = self.heads_ticket.and_then(|ticket| self.appends.get(&ticket));
        let status = WriterStatus {
            gate_open: self.writer.gate_is_open(),
            signed: self.writer.signed_head(),
            outstanding: self.writer.outstanding(),
            heads_wait: heads.is_some_and(|append| !append.leaves.is_empty()),
            halted: self.halted,
        };
        *self.status.lock() = status;
    }

    /// Submits new entries (leaves) for this hub's log with the priority `lane`, unless they repeat an earlier
    /// append.
    ///
    /// A caller may retry a publish whose answer it never saw, and that must not be logged twice. Such a retry is
    /// recognised by the leaves' idempotency keys. In every case `reply` gets the outcome, now or later.
    fn append_unless_duplicate(&mut self, leaves: Vec<PreparedLeaf>, lane: Lane, reply: AppendCallback) {
        let keys: Vec<PublishKey> = leaves.iter().filter_map(|leaf| leaf.publish_key).collect();
        if let Some(original) = self.find_identical_append(&keys) {
            // The original is still in progress. Repeat its response, or wait along with it if it has none yet.
            return match &original.sent_response {
                Some(response) => reply(response.clone()),
                None => original.replies.push(reply),
            };
        }

        // An earlier append that is no longer in progress has left its keys in the store.
        match self.store.find_earlier_publish(&keys) {
            Ok(None) => {}
            Ok(Some(state)) => return reply(AppendResponse::Repeated { first: state.index }),
            Err(error) => return reply(AppendResponse::Refused(Arc::new(error))),
        }

        self.submit_new_append(leaves, keys, lane, reply);
    }

    /// Submits an append that repeats no earlier one. `keys` are its idempotency keys.
    fn submit_new_append(
        &mut self,
        leaves: Vec<PreparedLeaf>,
        keys: Vec<PublishKey>,
        lane: Lane,
        reply: AppendCallback,
    ) {
        // Remember its keys under its ticket (its id while in progress), so that a retry finds it.
        let ticket = self.issue_ticket();
        self.tickets_by_key.extend(keys.into_iter().map(|key| (key, ticket)));
        let is_heads = leaves.iter().any(|leaf| leaf.entry.leaf.kind == LeafKind::Heads);

        // So far it exists only in memory: it is volatile, and has no number in the queue on disk (`intake`).
        let append = InFlightAppend { leaves, lane, replies: vec![reply], sent_response: None, intake: None };
        self.submit_append(ticket, append, Durability::Volatile);

        // A HEADS leaf confirms other hubs' logs, and the status shows whether one is pending.
        if is_heads {
            self.heads_ticket = Some(ticket);
            // Update the status before the caller gets its response and reads it.
            self.publish_status();
        }
    }

    /// Finds an append in progress that publishes exactly the same views.
    fn find_identical_append(&mut self, keys: &[PublishKey]) -> Option<&mut InFlightAppend> {
        let ticket = self.tickets_by_key.get(keys.first()?)?;
        let append = self.appends.get_mut(ticket)?;
        let append_keys = append.leaves.iter().filter_map(|leaf| leaf.publish_key.as_ref());
        append_keys.eq(keys.iter()).then_some(append)
    }

    fn resume_queued_append(&mut self, number: u64, intake: DurableAppend) {
        let ticket = self.issue_ticket();
        let lane = intake.lane();
        let append = InFlightAppend {
            leaves: intake.leaves,
            lane,
            replies: Vec::new(),
            sent_response: Some(AppendResponse::Queued),
            intake: Some(number),
        };
        self.submit_append(ticket, append, Durability::Queued);
    }

    fn submit_append(&mut self, ticket: AppendTicket, append: InFlightAppend, durability: Durability) {
        let input = LogWriterInput::Append {
            ticket,
            lane: append.lane,
            leaves: append.leaves.iter().map(|leaf| leaf.entry.leaf.hash()).collect(),
            announced_bytes: append.leaves.iter().map(|leaf| announced_entry_size(&leaf.entry)).sum(),
            durability,
        };
        self.appends.insert(ticket, append);
        self.step_state_machine(input);
    }

    fn issue_ticket(&mut self) -> AppendTicket {
        self.next_ticket += 1;
        AppendTicket(self.next_ticket)
    }

    fn queue_durably(&mut self, ticket: AppendTicket) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        let intake = DurableAppend { urgent: append.lane == Lane::Urgent, leaves: append.leaves.clone() };
        match self.store.enqueue_append(&intake) {
            Ok(number) => {
                append.intake = Some(number);
                self.step_state_machine(LogWriterInput::Queued(ticket));
            }
            Err(fault) => self.report_storage_error(fault, WriterStep::Queue(ticket)),
        }
    }

    /// Moves waiting appends to the durable queue before a pause. Persisted but unsigned leaves are requeued later by the store.
    fn queue_and_answer_waiting_appends(&mut self) {
        for append in self.appends.values_mut().filter(|append| !append.replies.is_empty()) {
            let intake =
                DurableAppend { urgent: append.lane == Lane::Urgent, leaves: std::mem::take(&mut append.leaves) };
            let queued = match append.intake {
                None if !intake.leaves.is_empty() => self.store.enqueue_append(&intake).map(drop),
                _ => Ok(()),
            };
            let response = match queued {
                Ok(()) => AppendResponse::Queued,
                Err(fault) => AppendResponse::Refused(Arc::new(fault)),
            };
            std::mem::take(&mut append.replies).into_iter().for_each(|reply| reply(response.clone()));
        }
    }

    /// Frees the memory of persisted leaves. The ticket is kept while a caller awaits a response.
    fn free_persisted_leaves(&mut self, ticket: AppendTicket) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        for key in append.leaves.drain(..).filter_map(|leaf| leaf.publish_key) {
            self.tickets_by_key.remove(&key);
        }
        if append.replies.is_empty() {
            self.appends.remove(&ticket);
        }
    }

    fn respond_and_release_append(&mut self, ticket: AppendTicket, outcome: AppendOutcome) {
        let Some(append) = self.appends.get_mut(&ticket) else { return };
        let response = to_append_response(outcome);
        for reply in std::mem::take(&mut append.replies) {
            reply(response.clone());
        }
        append.sent_response = Some(response);

        let refused = matches!(outcome, AppendOutcome::Busy | AppendOutcome::TooLarge);
        if refused {
            for key in append.leaves.iter().filter_map(|leaf| leaf.publish_key) {
                self.tickets_by_key.remove(&key);
            }
        }
        if refused || append.leaves.is_empty() {
            self.appends.remove(&ticket);
        }
    }

    fn persist_flush(&mut self, flush: Flush) {
        let appends = flush.tickets.iter().filter_map(|ticket| self.appends.get(ticket));
        let leaves: Vec<&PreparedLeaf> = appends.clone().flat_map(|append| &append.leaves).collect();
        let intakes: Vec<u64> = appends.filter_map(|append| append.intake).collect();

        match self.store.commit_unsigned_leaves(&self.log, flush.first, &leaves, flush.head, &intakes) {
            Ok(()) => {
                self.flushed_entries = Some(leaves.into_iter().map(|leaf| leaf.entry.clone()).collect());
                for ticket in &flush.tickets {
                    self.free_persisted_leaves(*ticket);
                }
                self.step_state_machine(LogWriterInput::Persisted(flush.head));
            }
            Err(fault) => self.report_storage_error(fault, WriterStep::Persist),
        }
    }

    fn compare_and_swap_fence(&mut self, old: Option<FenceValue>, new: FenceValue) {
        match self.fence.compare_and_swap(old.as_ref(), &new) {
            Ok(()) => self.step_state_machine(LogWriterInput::Fenced(new.head)),
            Err(fault @ StoreError::FenceConflict { .. }) => {
                self.report_storage_error(fault, WriterStep::FenceConflict)
            }
            Err(fault) => self.report_storage_error(fault, WriterStep::Fence),
        }
    }

    fn start_signing_checkpoint(&mut self, checkpoint: Checkpoint, timestamp: UnixSeconds) {
        let timestamp = timestamp.max(self.last_key_period_start());
        let Some(signing) = self.keys.iter().find(|signing| signing.period.covers(timestamp)) else {
            self.health.record_fault(SigningFault::NoKeys);
            (self.events)(WriterEvent::NoKeys { at: timestamp });
            return self.step_state_machine(LogWriterInput::Failed(WriterStep::Sign));
        };

        let message = checkpoint.bytes_to_sign(timestamp);
        self.signing = Some((checkpoint, timestamp));
        self.signed_with = Some(signing.period.keys.clone());
        self.health.record_attempt(Instant::now());
        if !self.signers.try_start_signing(&signing.names, message.as_bytes()) {
            self.step_state_machine(LogWriterInput::Failed(WriterStep::Sign));
        }
    }

    /// The start of the key period that signed last. If the clock goes back, older keys must not be reused: they may be destroyed,
    /// and peers no longer accept them.
    fn last_key_period_start(&self) -> UnixSeconds {
        let used =
            self.newest_timestamp.and_then(|newest| self.keys.iter().find(|signing| signing.period.covers(newest)));
        used.map_or(UnixSeconds(0), |signing| signing.period.from)
    }

    fn handle_signing_outcome(&mut self, (result, took): SigningOutcome) {
        let Some((checkpoint, timestamp)) = self.signing.take() else { return };
        match result {
            Ok(signatures) => {
                self.sign_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
                self.step_state_machine(LogWriterInput::Signed(SignedCheckpoint { checkpoint, timestamp, signatures }));
            }
            Err(error) => {
                self.health.record_fault(SigningFault::Token);
                (self.events)(WriterEvent::TokenTrouble(error));
                self.step_state_machine(LogWriterInput::Failed(WriterStep::Sign));
            }
        }
    }

    fn persist_signed_checkpoint(&mut self, note: &SignedCheckpoint) {
        let head = Head { size: note.checkpoint.size, root: note.checkpoint.root };
        let Some(keys) = &self.signed_with else {
            return self.step_state_machine(LogWriterInput::Failed(WriterStep::PersistNote));
        };
        let stored = StoredHead { head, timestamp: note.timestamp, note: note.to_note(keys) };
        match self.store.commit_signed_head(&self.log, &stored) {
            Ok(()) => {
                self.health.record_signed_checkpoint();
                self.newest_timestamp = Some(note.timestamp);
                self.step_state_machine(LogWriterInput::NotePersisted(head));
            }
            Err(fault) => self.report_storage_error(fault, WriterStep::PersistNote),
        }
    }

    fn announce_flush(&mut self, checkpoint: SignedCheckpoint, first: LeafIndex, before: Frontier) {
        let entries = match self.flushed_entries.take() {
            Some(entries) => entries,
            // The entries are not in memory if they were persisted before a restart, so read them from the store.
            None => match self.store.logs.entries(&self.log, first.0..checkpoint.checkpoint.size.0) {
                Ok(entries) => entries,
                Err(fault) => return (self.events)(WriterEvent::StorageTrouble(fault)),
            },
        };

        let Some(keys) = &self.signed_with else { return };
        let sign_us = self.sign_us;
        let note = checkpoint.to_note(keys);
        (self.events)(WriterEvent::FlushSigned(FlushSigned { checkpoint, note, first, before, entries, sign_us }));
    }
}

/// Reads where the log stood when the writer last ran.
fn load_resume_state(store: &Store, log: &LogId, fence: &Fence) -> Result<WriterResumeState> {
    let state = store.load_own_log_state(log)?;
    Ok(WriterResumeState {
        frontier: state.frontier,
        signed: state.signed.as_ref().map(|signed| signed.head),
        signed_at: state.signed.map(|signed| signed.timestamp),
        pending: state.pending,
        fence: fence.read()?,
    })
}

fn to_key_periods(keys: &[SigningPeriod]) -> Vec<LogKeyPeriod> {
    keys.iter().map(|signing| signing.period.clone()).collect()
}

fn to_append_response(answer: AppendOutcome) -> AppendResponse {
    match answer {
        AppendOutcome::Signed { first, size } => AppendResponse::Signed { first, size },
        AppendOutcome::Pending { first } => AppendResponse::Pending { first },
        AppendOutcome::Queued => AppendResponse::Queued,
        AppendOutcome::Busy => AppendResponse::Busy,
        AppendOutcome::TooLarge => AppendResponse::TooLarge,
        AppendOutcome::Unavailable => AppendResponse::Unavailable,
    }
}

/// Size of an entry in an announcement: leaf, header, public opening and CBOR heads.
fn announced_entry_size(entry: &Entry) -> usize {
    const FRAMING: usize = 16;
    let opening = entry.opening.as_ref().map_or(0, |opening| opening.share.len() + 2 * 32 + FRAMING);
    LEAF_BYTES + FRAMING + entry.header.as_ref().map_or(0, Vec::len) + opening
}
