//! The sync engine: keeps one verified mirror of every foreign log, I/O-free (`protocol-spec/09-sync.md`).
//!
//! Inputs are peer messages and timer ticks. The caller executes the outputs in order. If a [`SyncEngineOutput::Commit`] fails, it must
//! discard the engine and resume a new one from the store.
//!
//! The fast path is an announcement that directly extends a mirror. Gaps are fetched in packages and checked against a verified
//! checkpoint. If two signed histories conflict, the engine finds the fork point and freezes the log there.

mod fetch;
mod freeze;
mod heads;
mod io;
mod mirror;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use indexmap::IndexMap;

use crate::ids::{HubId, LogId, TreeSize, UnixSeconds};
use crate::log::checkpoint::SignedCheckpoint;
use crate::signing::SignatureVerifier;
use crate::sync::directory::LogDirectory;
use crate::sync::steady::SteadyClock;
use mirror::{FrozenLogState, Mirror, SyncTokenBucket};

pub use self::heads::INQUIRY_STALL_S;
pub use self::io::{
    AnnouncementCheck, GossipVerdict, MessageId, MirrorCommit, MirrorState, ProtocolViolation, StoredLogTrees,
    SyncEngineInput, SyncEngineOutput,
};
pub use self::mirror::{
    CHECKPOINT_BURST, CHECKPOINTS_PER_S, EVIDENCE_BURST, EVIDENCE_PER_S, FETCH_STALL_S, FORK_PAUSE_S, FORK_PAUSE_S_MAX,
    INQUIRY_S, NEIGHBOUR_BURST, UNJUDGED_MAX,
};

/// Heads are compared with each peer at this interval, in seconds.
pub const HEADS_COMPARE_S: u64 = 60;
/// A log whose newest head is older than this is shown as stale, in seconds.
pub const STALE_S: u64 = 1_800;

/// The state machine that mirrors and verifies the logs of all other hubs.
pub struct SyncEngine {
    me: HubId,
    verifier: Arc<dyn SignatureVerifier + Send + Sync>,
    directory: Arc<LogDirectory>,
    /// An `IndexMap` gives fast look-ups and a deterministic iteration order.
    mirrors: IndexMap<LogId, Mirror>,
    /// Logs with a running fetch, a fork search or pending evidence.
    busy: BTreeSet<LogId>,
    frozen: BTreeMap<LogId, FrozenLogState>,
    peers: BTreeMap<HubId, SyncPeerState>,
    clock: SteadyClock,
}

/// The context for processing one input.
struct StepContext<'a> {
    /// Monotonic time, for intervals.
    now: UnixSeconds,
    /// Wall-clock time, for comparing time stamps.
    wall: UnixSeconds,
    history: &'a dyn StoredLogTrees,
    out: Vec<SyncEngineOutput>,
}

struct SyncPeerState {
    heads_asked: UnixSeconds,
    reports: IndexMap<LogId, PeerLogReport>,
}

/// What one peer has reported about one log.
struct PeerLogReport {
    /// The largest verified size that the peer reported.
    size: TreeSize,
    /// The peer's latest verified head that was ahead of the local copy.
    head: Option<Arc<SignedCheckpoint>>,
    /// Rate limit for the peer's announcements, applied before verification.
    budget: SyncTokenBucket,
}

impl Default for PeerLogReport {
    fn default() -> Self {
        Self { size: TreeSize(0), head: None, budget: SyncTokenBucket::new(NEIGHBOUR_BURST, CHECKPOINTS_PER_S) }
    }
}

impl SyncEngine {
    /// Resumes with the mirrors that the store holds.
    pub fn new(
        me: HubId,
        directory: Arc<LogDirectory>,
        verifier: Arc<dyn SignatureVerifier + Send + Sync>,
        stored: BTreeMap<LogId, MirrorState>,
    ) -> Self {
        let mirrors = stored.into_iter().map(|(log, state)| (log, Mirror::resume(state))).collect();
        let busy = BTreeSet::new();
        let frozen = BTreeMap::new();
        let peers = BTreeMap::new();
        Self { me, verifier, directory, mirrors, busy, frozen, peers, clock: SteadyClock::default() }
    }

    /// Processes one peer message or timer tick, and returns the commands that the caller must carry out in order.
    ///
    /// The engine keeps our copies of the other hubs' signed logs up to date, but does no I/O itself. It reads the
    /// stored copies through `history`, which must reflect all earlier outputs.
    pub fn step(
        &mut self,
        now: UnixSeconds,
        input: SyncEngineInput,
        history: &dyn StoredLogTrees,
    ) -> Vec<SyncEngineOutput> {
        // Timeouts use a steady clock, and key validity the wall clock. The handlers collect their commands in
        // `out`.
        let mut step = StepContext { now: self.clock.read(now), wall: now, history, out: Vec::new() };

        match input {
            // Changes of membership and connections.
            SyncEngineInput::Directory(directory) => {
                self.directory = directory;
                // Evidence against a log may be waiting for keys that only the new member list has.
                self.unblock_pending_evidence();
                self.verify_and_apply_all_evidence(&mut step);
            }
            SyncEngineInput::PeerUp(hub) => {
                // Ask a new peer at once how far its copy of each log reaches.
                self.peers.insert(hub, SyncPeerState { heads_asked: step.now, reports: IndexMap::default() });
                step.out.push(SyncEngineOutput::AskHeads(hub));
            }
            SyncEngineInput::PeerDown(hub) => self.remove_peer_and_reassign_work(&mut step, hub),

            // New log entries that arrive by gossip, either as raw bytes or already checked outside the engine.
            SyncEngineInput::Announcement { from, id, bytes } => {
                self.verify_and_apply_announcement(&mut step, from, id, &bytes)
            }
            SyncEngineInput::Examined { from, id, examined } => {
                self.handle_checked_announcement(&mut step, from, id, *examined)
            }

            // What peers report about their copies of the logs: sizes and root hashes (heads), the same with the
            // owner's signature (notes), and Merkle proofs that help to locate a contradiction (paths).
            SyncEngineInput::Heads { from, heads } => {
                self.compare_heads_and_request_checkpoints(&mut step, from, &heads)
            }
            SyncEngineInput::Notes { from, notes } => self.reconcile_peer_checkpoints(&mut step, from, notes),
            SyncEngineInput::Path { from, log, index, path } => {
                self.advance_fork_search_with_proof(&mut step, from, log, index, path)
            }

            // Answers to our requests for missing entries.
            SyncEngineInput::Package { from, log, bytes } => {
                self.verify_and_commit_package(&mut step, from, log, &bytes)
            }
            SyncEngineInput::FetchEnded { from, log } => self.finish_or_continue_fetch(&mut step, from, log),

            SyncEngineInput::Tick => self.run_periodic_tasks(&mut step),
        }

        step.out
    }

    pub fn mirror_size(&self, log: &LogId) -> TreeSize {
        self.mirrors.get(log).map_or(TreeSize(0), |mirror| mirror.frontier.size())
    }

    /// Head that the mirror of a log is known to be consistent with.
    pub fn mirror_head(&self, log: &LogId) -> Option<&SignedCheckpoint> {
        self.mirrors.get(log).and_then(|mirror| mirror.head.as_deref())
    }

    /// Stops mirroring a log that does not match its id. This is not persisted.
    pub fn refuse(&mut self, log: &LogId) {
        if let Some(mirror) = self.mirrors.get_mut(log) {
            mirror.refused = true;
            mirror.cancel_pending_work();
        }
    }

    /// How many leaves are known to exist and not yet held, over all logs.
    pub fn lag(&self) -> u64 {
        self.mirrors.values().map(Mirror::entries_behind_target).sum()
    }

    fn remove_peer_and_reassign_work(&mut self, step: &mut StepContext<'_>, hub: HubId) {
        self.peers.remove(&hub);
        for log in self.prune_and_list_busy_logs() {
            if let Some(mirror) = self.mirrors.get_mut(&log).filter(|mirror| mirror.is_fetching_from(hub)) {
                mirror.fetch = None;
                self.start_fetch_if_needed(step, log);
            }
        }
        self.retry_stalled_searches(step);
    }

    fn run_periodic_tasks(&mut self, step: &mut StepContext<'_>) {
        self.request_due_peer_heads(step);
        self.restart_stalled_fetches(step);
        self.retry_stalled_searches(step);
        self.verify_and_apply_all_evidence(step);
        self.search_earlier_fork_points(step);
        self.start_fetches_for_frozen_logs(step);
        self.request_logging_of_due_evidence(step);
    }

    /// Asks for the heads of each peer that was last asked at least [`HEADS_COMPARE_S`] seconds ago.
    fn request_due_peer_heads(&mut self, step: &mut StepContext<'_>) {
        for (hub, peer) in &mut self.peers {
            if step.now.0.saturating_sub(peer.heads_asked.0) >= HEADS_COMPARE_S {
                peer.heads_asked = step.now;
                step.out.push(SyncEngineOutput::AskHeads(*hub));
            }
        }
    }

    /// Gives each fetch that makes no progress to another peer.
    fn restart_stalled_fetches(&mut self, step: &mut StepContext<'_>) {
        for log in self.prune_and_list_busy_logs() {
            if let Some(peer) = self.mirrors.get(&log).and_then(|mirror| mirror.find_stalled_peer(step.now)) {
                self.stop_fetching_from(peer, log);
                self.start_fetch_if_needed(step, log);
            }
        }
    }

    /// The logs with a running fetch, fork search or pending evidence. Tracked so that a tick need not scan all mirrors; code that
    /// starts such work must add the log to the set.
    fn prune_and_list_busy_logs(&mut self) -> Vec<LogId> {
        self.busy.retain(|log| self.mirrors.get(log).is_some_and(Mirror::is_busy));
        self.busy.iter().copied().collect()
    }

    /// Whether the log is rejected or frozen, so that its announcements are ignored.
    fn is_rejected_or_frozen(&self, log: &LogId) -> bool {
        self.frozen.contains_key(log) || self.mirrors.get(log).is_some_and(|mirror| mirror.refused)
    }

    fn try_take_neighbour_token(&mut self, from: HubId, log: LogId, now: UnixSeconds) -> bool {
        self.get_or_create_peer_report(from, log).is_some_and(|report| report.budget.try_take_token(now))
    }

    fn get_or_create_peer_report(&mut self, hub: HubId, log: LogId) -> Option<&mut PeerLogReport> {
        self.peers.get_mut(&hub).map(|peer| peer.reports.entry(log).or_default())
    }
}
