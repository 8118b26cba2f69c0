//! The writer thread's loop, which feeds messages to the writer state machine and executes its commands.

mod appends;
mod flush;

use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use cresset_crypto::random_bytes;
use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::writer::{
    AppendTicket, BootId, Lane, LogWriterInput, LogWriterOutput, Writer, WriterConfig, WriterResumeState, WriterStep,
    WriterTime,
};
use cresset_protocol::signing::LogKeys;

use super::health::{SigningFault, SigningHealth};
use super::message::WriterMessage;
use super::signer::Signers;
use super::{AppendCallback, AppendResponse, LogWriterConfig, SigningPeriod, WriterEvent, WriterStatus};
use crate::error::{Result, StoreError};
use crate::fence::Fence;
use crate::own_log::{PreparedLeaf, PublishKey};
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
            boot: BootId(random_bytes().map_err(|_| StoreError::Inconsistent { what: "random source" })?),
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
        *self.status.lock().unwrap_or_else(PoisonError::into_inner) = status;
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
