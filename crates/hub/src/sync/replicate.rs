//! Drives the sync engine: network in, store and network out. One task owns the engine.
//!
//! The engine decides when a fork needs an EVIDENCE leaf in the local log, on the URGENT lane. Each hub that replicates that leaf
//! verifies it and writes its own, so it reaches every honest hub.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_crypto::Verifier;
use cresset_network::{EntriesRequest, NetworkEvent, NetworkHandle, PathRequest, RequestError};
use cresset_protocol::ids::{Binding, HubId, LeafIndex, LogId, TreeSize, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::entry::{CheckedEntry, Entry};
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::manifest::log_id_of;
use cresset_protocol::log::public::{HeadsShare, PublicShare, RosterShare};
use cresset_protocol::log::writer::Head;
use cresset_protocol::sync::comparison::WantedNote;
use cresset_protocol::sync::engine::{
    MirrorCommit, MirrorState, ProtocolViolation, STALE_S, SyncEngine, SyncEngineInput, SyncEngineOutput,
};
use cresset_protocol::sync::envelope_queue::QueueInput;
use cresset_protocol::{codec, domain};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::logs::peers::HeadObservation;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{NewLeaf, StoreError};
use cresset_tasks::block_in_place;
use tokio::sync::mpsc;

use super::envelopes::FetchLanes;
use super::{ReplicationStatus, Replicator, SeenCheckpoint, gate, heads};
use crate::log::LocalLog;
use crate::log::relay::may_fetch_envelope;
use crate::sync::roster_push::PushTask;

const RESULTS_WAITING_MAX: usize = 256;
const BAD_GENESIS: &str = "genesis leaf of a mirror";
const TICK: Duration = Duration::from_secs(1);

/// The state of the replication task.
pub struct ReplicationTask {
    sync: Arc<Replicator>,
    engine: SyncEngine,
    lanes: FetchLanes,
    response_sender: mpsc::Sender<SyncEngineInput>,
    responses: mpsc::Receiver<SyncEngineInput>,
    noteworthy: mpsc::Sender<()>,
    status: tokio::sync::watch::Sender<ReplicationStatus>,
}

impl ReplicationTask {
    pub(crate) fn resume(
        sync: Arc<Replicator>,
        lanes: FetchLanes,
        noteworthy: mpsc::Sender<()>,
        status: tokio::sync::watch::Sender<ReplicationStatus>,
    ) -> Result<Self, StoreError> {
        let engine = load_engine(&sync)?;
        let (arrived, inbox) = mpsc::channel(RESULTS_WAITING_MAX);
        Ok(Self { sync, engine, lanes, response_sender: arrived, responses: inbox, noteworthy, status })
    }

    /// Feeds the sync engine with network events, responses, membership changes and ticks, until the network ends.
    ///
    /// The engine is the state machine that decides how the other hubs' logs are copied and checked. It does no I/O
    /// of its own.
    pub async fn run(
        mut self,
        mut events: mpsc::Receiver<NetworkEvent>,
        mut seen_notes: mpsc::Receiver<SeenCheckpoint>,
    ) {
        let mut tick = tokio::time::interval(TICK);
        let mut changes = self.sync.membership.subscribe();

        // One task for each connected peer keeps its member list in step with ours.
        let mut roster_pushes = BTreeMap::new();

        loop {
            tokio::select! {
                // A peer has connected, left, or announced new log entries.
                event = events.recv() => match event {
                    Some(event) => self.handle_network_event(event, &mut roster_pushes).await,
                    None => return,
                },

                // The response to a request that the engine has made.
                Some(input) = self.responses.recv() => self.step_engine(input).await,

                // A signed log state that came with a direct message. It may reveal that its sender keeps two
                // histories.
                Some((from, log, note)) = seen_notes.recv() => {
                    self.step_engine(SyncEngineInput::Notes { from, notes: vec![(log, note)] }).await;
                }

                // The member list has changed, and with it perhaps the logs and keys that are valid.
                Ok(()) = changes.changed() => {
                    let directory = changes.borrow_and_update().directory.clone();
                    self.step_engine(SyncEngineInput::Directory(directory)).await;
                }
                _ = tick.tick() => self.run_periodic_maintenance().await,
            }
        }
    }

    /// Passes a network event to the sync engine, and keeps one roster push running for each connected peer.
    ///
    /// The engine copies the other hubs' logs, and the lanes fetch the content of their entries. A roster push is a
    /// task that keeps a peer's member list in step with this hub's.
    async fn handle_network_event(&mut self, event: NetworkEvent, roster_pushes: &mut BTreeMap<HubId, PushTask>) {
        match event {
            NetworkEvent::PeerUp(peer) => {
                // The push restarts when a session begins or changes: the hub may have restarted.
                roster_pushes.insert(peer.hub, PushTask::start(self.sync.clone(), peer.hub));
                tracing::info!(hub = %peer.hub, limited = peer.limited, "peer connected");

                // A limited session only exchanges membership state. With a full one, start copying logs, fetching
                // content and delivering the messages that wait for this peer.
                if !peer.limited {
                    self.step_engine(SyncEngineInput::PeerUp(peer.hub)).await;
                    self.lanes.notify_peer_change(QueueInput::PeerUp(peer.hub)).await;
                    self.sync.log.outbox.notify_one();
                }
            }
            NetworkEvent::PeerDown(hub) => {
                // Dropping the task stops it.
                roster_pushes.remove(&hub);
                tracing::info!(%hub, "peer gone");
                self.step_engine(SyncEngineInput::PeerDown(hub)).await;
                self.lanes.notify_peer_change(QueueInput::PeerDown(hub)).await;
            }

            // A hub says that a log has new entries. The engine verifies that.
            NetworkEvent::Announcement { id, from, bytes } => {
                self.step_engine(SyncEngineInput::Announcement { from, id, bytes }).await;
            }
        }
    }

    async fn run_periodic_maintenance(&mut self) {
        self.sync.membership.expire_suspensions(self.sync.log.now());
        self.step_engine(SyncEngineInput::Tick).await;
        let lag = self.engine.lag();
        self.status.send_modify(|status| status.lag = lag);
    }

    async fn step_engine(&mut self, input: SyncEngineInput) {
        for output in self.engine.step(self.sync.log.now(), input, &*self.sync.store.logs) {
            self.execute_output(output).await;
        }
    }

    /// Carries out one instruction of the sync engine, which itself neither sends nor stores anything.
    ///
    /// The engine is the state machine that keeps a verified copy (mirror) of every other hub's log. A head is the
    /// size and root hash of a log, and a note is a head with its owner's signatures.
    async fn execute_output(&mut self, output: SyncEngineOutput) {
        match output {
            // Tell the gossip layer whether an announcement was valid, and may be passed on.
            SyncEngineOutput::Report { id, from, verdict } => {
                // The network may be stopping; then nobody waits for a verdict.
                let _ = self.sync.network.report_validation(id, from, verdict).await;
            }

            // Requests run in their own tasks, and their responses come back as inputs of the engine.
            SyncEngineOutput::AskHeads(hub) => self.request_heads(hub),
            SyncEngineOutput::AskNotes { peer, wanted } => self.request_checkpoints(peer, wanted),
            SyncEngineOutput::Fetch { peer, log, from, to, head } => {
                self.spawn_entries_fetch(peer, log, from, to, head)
            }
            SyncEngineOutput::AskPath { peer, log, index, size, root } => {
                self.request_leaf_path(peer, PathRequest { log, index, size, root });
            }

            // Store verified entries in the mirror, and only then start fetching their encrypted content.
            SyncEngineOutput::Commit(commit) => match block_in_place(|| self.commit_to_mirror(&commit)) {
                Ok(()) => self.lanes.dispatch_envelopes(&commit).await,
                Err(error) => self.refuse_log_or_restart_engine(&commit.log, &error).await,
            },

            // A peer's view of this hub's log can reveal a restored disk or a second node.
            SyncEngineOutput::OwnHead { from, log, head } => {
                if log == self.sync.log.id {
                    block_in_place(|| gate::compare_and_report_peer_head(&self.sync, from, &head));
                }
            }

            // A peer has broken the protocol.
            SyncEngineOutput::Misbehaviour { peer, what } => {
                tracing::warn!(%peer, ?what, "a peer broke the protocol");
                self.count_refusal(format!("{what:?}").to_lowercase());
                if matches!(what, ProtocolViolation::Head) {
                    let _ = self.sync.network.disconnect(peer).await;
                }
            }

            // A hub has provably signed two histories of its log (a fork). Stop trusting that log where they part.
            SyncEngineOutput::Convicted { at, evidence } => self.freeze_forked_log(at, &evidence),

            // Put such a proof into our own log, for all to see.
            SyncEngineOutput::Testify(evidence) => block_in_place(|| append_evidence_leaf(&self.sync.log, &evidence)),
        }
    }

    async fn refuse_log_or_restart_engine(&mut self, log: &LogId, error: &StoreError) {
        // These errors must not restart the engine for every further leaf of that log.
        if matches!(error, StoreError::Inconsistent { what: BAD_GENESIS } | StoreError::Closed) {
            tracing::error!(%log, %error, "a log is permanently invalid; no more of its leaves are accepted");
            self.engine.refuse(log);
            return;
        }

        // Memory is ahead of the disk now: start again from the disk.
        tracing::error!(%log, %error, "cannot store verified leaves");

        // The new engine fetches the same leaves at once, and the database may refuse them again.
        tokio::time::sleep(TICK).await;
        self.restart_engine();
    }

    fn freeze_forked_log(&self, at: TreeSize, evidence: &EvidenceShare) {
        self.count_refusal("forked-log".into());

        let result = block_in_place(|| {
            // Hold the ingest lock, so that no object passes the fork check and is then stored after the log is frozen.
            let _intake = self.sync.ingest.ingest_lock.lock();
            record_fork(&self.sync.log, at, evidence)
        });
        if let Err(error) = result {
            tracing::error!(log = %evidence.log, %error, "evidence of a fork cannot be stored");
        }
    }

    /// Appends verified leaves to this hub's copy of another log, and lists their envelopes in the inbox.
    fn commit_to_mirror(&self, commit: &MirrorCommit) -> Result<(), StoreError> {
        let entries: Vec<Entry> = commit.entries.iter().map(|entry| entry.entry().clone()).collect();
        self.register_new_log(commit)?;

        // The checkpoint is stored only once the mirror has all the leaves that it covers.
        let reaches_checkpoint = commit.frontier.size() == commit.checkpoint.checkpoint.size;
        let head = if reaches_checkpoint { self.sync.to_stored_head(&commit.log, &commit.checkpoint) } else { None };

        let inbox_rows = self.list_leaves_to_fetch(commit);
        self.sync.store.logs.commit_mirror(&commit.log, commit.first, &entries, head.as_ref(), &inbox_rows)?;
        self.sync.withdrawals.wake_on_withdrawal_leaves(entries.iter().map(|entry| &entry.leaf));

        // HEADS leaves do not wake the heartbeat, or hubs would answer each other's without end.
        let mut noteworthy = false;
        for (index, entry) in (commit.first.0..).map(LeafIndex).zip(&commit.entries) {
            noteworthy |= entry.leaf().kind != LeafKind::Heads;
            self.record_heads_or_raise_alarm(&commit.log, index, entry)?;
        }
        if noteworthy {
            // A full channel means that the heartbeat is already notified.
            let _ = self.noteworthy.try_send(());
        }
        Ok(())
    }

    /// Lists the leaves of `commit` whose envelopes this hub has to fetch.
    fn list_leaves_to_fetch(&self, commit: &MirrorCommit) -> Vec<LeafIndex> {
        let mut rows = Vec::new();
        for (index, entry) in (commit.first.0..).map(LeafIndex).zip(&commit.entries) {
            if !entry.leaf().flags.header_follows {
                continue;
            }
            // A header that this version cannot read goes to the inbox too, which defers it.
            if entry.header().is_none_or(|header| may_fetch_envelope(&self.sync.log, header.terms().relay)) {
                rows.push(index);
            }
        }
        rows
    }

    /// Registers another hub's log when its first leaf arrives, which carries the log's manifest.
    fn register_new_log(&self, commit: &MirrorCommit) -> Result<(), StoreError> {
        if commit.first.0 != 0 {
            return Ok(());
        }
        let directory = self.sync.membership.snapshot().directory.clone();
        let Some(known) = directory.log(&commit.log) else { return Ok(()) };
        let Some(genesis) = commit.entries.first() else { return Ok(()) };

        match genesis.share() {
            Some(PublicShare::Genesis(share)) if log_id_of(&share.manifest) == commit.log => {
                self.sync.store.logs.register_log(&commit.log, &known.origin, &share.manifest)
            }
            _ => Err(StoreError::Inconsistent { what: BAD_GENESIS }),
        }
    }

    /// Records the confirmations in a HEADS leaf. Raises an alarm for a ROSTER leaf that consents to replacing the
    /// officers.
    fn record_heads_or_raise_alarm(
        &self,
        log: &LogId,
        index: LeafIndex,
        entry: &CheckedEntry,
    ) -> Result<(), StoreError> {
        match entry.share() {
            Some(PublicShare::Heads(share)) => self.record_witnessed_heads(log, index, share),
            Some(PublicShare::Roster(RosterShare { version, successor: Some(successor), .. })) => {
                // The successor of an outdated roster can no longer come into force.
                if *version >= self.sync.membership.snapshot().roster.version() {
                    tracing::error!(%log, %version, %successor, "a hub agrees to replace the officers without their quorum");
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Records the tree heads that the owner of `log` confirms in its leaf `index`.
    fn record_witnessed_heads(&self, log: &LogId, index: LeafIndex, share: &HeadsShare) -> Result<(), StoreError> {
        let snapshot = self.sync.membership.snapshot();
        let Some(hub) = snapshot.roster.hub_by_log(log) else { return Ok(()) };

        for head in &share.heads {
            let observation = HeadObservation {
                head: Head { size: head.size, root: head.root },
                heard: self.sync.log.now(),
                confirmed_by: Some(index.0),
            };
            // The hub may witness a log that is not mirrored here yet.
            self.sync
                .store
                .logs
                .put_observation(&hub.id, &head.log, &observation)
                .or_else(StoreError::empty_if_unknown_log)?;
        }
        Ok(())
    }

    fn request_heads(&self, hub: HubId) {
        let sync = self.sync.clone();
        let arrived = self.response_sender.clone();
        cresset_tasks::spawn(async move {
            // The start-up check needs a response from the peer. A connection alone says nothing about our log.
            if !sync.log.is_gate_open() {
                sync.log.state.heads_wanted.notify_one();
            }
            match heads::find_differing_peer_heads(&sync, hub).await {
                Ok(heads) if heads.is_empty() => {}
                Ok(heads) => drop(arrived.send(SyncEngineInput::Heads { from: hub, heads }).await),
                Err(error) => tracing::debug!(%hub, %error, "heads were not compared"),
            }
        });
    }

    fn request_checkpoints(&self, hub: HubId, wanted: Vec<WantedNote>) {
        let network = self.sync.network.clone();
        let arrived = self.response_sender.clone();
        cresset_tasks::spawn(async move {
            match network.request_notes(hub, wanted).await {
                Ok(notes) => {
                    let notes = notes.into_iter().map(|head| (head.log, head.note)).collect();
                    let _ = arrived.send(SyncEngineInput::Notes { from: hub, notes }).await;
                }
                Err(error) => tracing::debug!(%hub, %error, "cannot fetch checkpoints"),
            }
        });
    }

    fn request_leaf_path(&self, hub: HubId, request: PathRequest) {
        let network = self.sync.network.clone();
        let arrived = self.response_sender.clone();
        cresset_tasks::spawn(async move {
            let path = network.request_path(hub, request).await;
            let path = path.inspect_err(|error| tracing::debug!(%hub, %error, "peer gave no Merkle path")).ok();
            let _ =
                arrived.send(SyncEngineInput::Path { from: hub, log: request.log, index: request.index, path }).await;
        });
    }

    fn spawn_entries_fetch(&self, hub: HubId, log: LogId, from: LeafIndex, to: LeafIndex, head: TreeSize) {
        let network = self.sync.network.clone();
        let arrived = self.response_sender.clone();
        cresset_tasks::spawn(async move {
            let request = EntriesRequest { log, from, to, head };
            if let Err(error) = forward_entry_packages(&network, hub, request, &arrived).await {
                tracing::debug!(%hub, %log, %error, "a fetch of entries ended early");
            }
            let _ = arrived.send(SyncEngineInput::FetchEnded { from: hub, log }).await;
        });
    }

    fn count_refusal(&self, reason: String) {
        self.status.send_modify(|status| *status.refused.entry(reason).or_default() += 1);
    }

    fn restart_engine(&mut self) {
        self.engine = match load_engine(&self.sync) {
            Ok(engine) => engine,
            Err(error) => return tracing::error!(%error, "replication cannot resume from the store"),
        };

        // The new engine knows no peers.
        for peer in self.sync.network.full_peers() {
            let input = SyncEngineInput::PeerUp(peer.hub);
            for output in self.engine.step(self.sync.log.now(), input, &*self.sync.store.logs) {
                if let SyncEngineOutput::AskHeads(hub) = output {
                    self.request_heads(hub);
                }
            }
        }
    }
}

/// Fetches log entries from `hub`, and passes each package on to the engine as it arrives.
async fn forward_entry_packages(
    network: &NetworkHandle,
    hub: HubId,
    request: EntriesRequest,
    engine_inputs: &mpsc::Sender<SyncEngineInput>,
) -> Result<(), RequestError> {
    let log = request.log;
    let mut packages = network.fetch_entries(hub, request).await?;
    while let Some(bytes) = packages.next().await? {
        let _ = engine_inputs.send(SyncEngineInput::Package { from: hub, log, bytes }).await;
    }
    Ok(())
}

fn load_engine(sync: &Replicator) -> Result<SyncEngine, StoreError> {
    let directory = sync.membership.snapshot().directory.clone();
    let mut stored = BTreeMap::new();
    for record in sync.store.logs.logs()? {
        if record.id != sync.log.id {
            stored.insert(record.id, load_mirror_state(sync, &record.id)?);
        }
    }
    let mut engine = SyncEngine::new(sync.me, directory, Arc::new(Verifier), stored);
    restore_frozen_logs(&sync.log, &mut engine)?;
    Ok(engine)
}

fn load_mirror_state(sync: &Replicator, log: &LogId) -> Result<MirrorState, StoreError> {
    let frontier = sync.store.logs.frontier(log)?;
    let directory = sync.membership.snapshot().directory.clone();
    let stored = sync.store.logs.head(log)?;
    let note = stored.and_then(|head| directory.log(log)?.parse_note(&head.note).ok());
    let head = note.and_then(|note| directory.log(log)?.verify_note(note, &Verifier).ok());
    Ok(MirrorState { frontier, head })
}

/// The status of another hub's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirroredLogStatus {
    /// The log is growing normally.
    Growing,
    /// No larger head for half an hour: its hub is down, or somebody holds its checkpoints back.
    Stale,
    /// It forked, and is valid up to this size.
    Frozen(TreeSize),
    /// It ended with CLOSE: its hub has left.
    Closed,
}

fn restore_frozen_logs(local: &LocalLog, engine: &mut SyncEngine) -> Result<(), StoreError> {
    for (_, _, bytes) in local.store.logs.all_evidence()? {
        let Ok(share) = codec::decode::<EvidenceShare>(&bytes, SHARE_BYTES_MAX) else { continue };
        engine.resume_frozen(&share);
        if share.log == local.id {
            local.writer.convicted();
        }
    }
    Ok(())
}

/// Stores new evidence and logs an alarm.
pub fn record_fork(local: &LocalLog, at: TreeSize, share: &EvidenceShare) -> Result<(), StoreError> {
    local.store.logs.put_evidence(&share.log, at, &codec::encode(share))?;
    let directory = local.membership.snapshot().directory.clone();
    let origin = directory.log(&share.log).map_or_default(|known| known.origin.clone());
    if share.log == local.id {
        local.writer.convicted();
        tracing::error!(%origin, %at, "THIS HUB'S LOG signed two histories: two nodes run with one key, or its database was restored; nothing more is signed until officers list its next generation");
    } else {
        tracing::error!(%origin, %at, "a log signed two histories; it is frozen here until officers list its next generation (`cresset audit evidence` has the proof)");
    }
    Ok(())
}

/// The status of a log, from the store.
pub fn mirrored_log_status(local: &LocalLog, log: &LogId, head_time: Option<UnixSeconds>) -> MirroredLogStatus {
    match local.store.logs.frozen_at(log) {
        Ok(Some(at)) => MirroredLogStatus::Frozen(at),
        _ if matches!(local.store.logs.is_closed(log), Ok(true)) => MirroredLogStatus::Closed,
        _ if head_time.is_some_and(|time| local.now().0.saturating_sub(time.0) > STALE_S) => MirroredLogStatus::Stale,
        _ => MirroredLogStatus::Growing,
    }
}

impl std::fmt::Display for MirroredLogStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Growing => f.write_str("growing"),
            Self::Stale => f.write_str("stale"),
            Self::Frozen(at) => write!(f, "frozen at {at}"),
            Self::Closed => f.write_str("closed"),
        }
    }
}

/// Writes the EVIDENCE leaf, once.
fn append_evidence_leaf(local: &LocalLog, share: &EvidenceShare) {
    let key = PublishKey(domain::LOG.digest(&[b"evidence", &codec::encode(share)]));
    match local.leaf_maker(true).build_public_leaf(&PublicShare::Evidence(Box::new(share.clone())), Binding([0; 32])) {
        Ok(leaf) => {
            let leaves = vec![NewLeaf { publish_key: Some(key), ..leaf }];
            local.writer.append(leaves, Lane::Urgent, Box::new(|answer| tracing::info!(?answer, "evidence logged")));
        }
        Err(error) => tracing::error!(%error, "evidence cannot be logged"),
    }
}
