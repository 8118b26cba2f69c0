//! What a hub does with other hubs' logs: drives the sync engine, keeps mirrors, serves them.

use std::sync::Arc;

use cresset_protocol::ids::{HubId, LogId, NodeHash, TreeSize};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::CheckedEntry;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::merkle::NodeSource;
use cresset_protocol::log::writer::{Head, LogWriterInput as WriterInput, PeerHeadReport};
use cresset_protocol::sync::comparison::{HeadRangeDigest, HeadsComparison, WantedNote};
use cresset_protocol::sync::engine::{GossipVerdict, MirrorCommit, StoredLogTrees, SyncEngineInput, SyncEngineOutput};

use super::super::archive::{BranchNo, ReleasedHead};
use super::super::disk::{Disk, Mirror};
use super::super::event::{EntriesRequest, Gossip, PathRequest, SimMessage};
use super::super::founding::HubNo;
use super::super::liar::MaliciousHub;
use super::super::log_writer::LogWriter;
use super::super::plan::InjectedBug;
use super::{ANSWER_MS, Hub, WriterInstance};
use crate::environment::SimEnvironment;
use crate::observation::HubObservation;

impl Hub {
    /// Handles a message from another simulated hub. Requests (`Ask...`) are answered. Responses go to the sync
    /// engine, which copies other hubs' logs, or to the writer of this hub's own log. A head is a log's size and
    /// root hash, and a note is a head with its owner's signature.
    pub(super) fn handle_peer_message(&mut self, environment: &SimEnvironment, from: HubNo, body: SimMessage) {
        let peer = from.id();
        match body {
            // An announcement that is passed from hub to hub.
            SimMessage::Gossip(message) => self.handle_gossip(environment, from, &message),

            // Comparing the heads of all logs, and fetching the signed notes of those that differ.
            SimMessage::AskHeads(digest) => self.serve_heads(environment, from, &digest),
            SimMessage::Heads(answer) => self.continue_heads_comparison(environment, from, *answer),
            SimMessage::AskNotes(wanted) => self.send_requested_signed_checkpoints(environment, from, &wanted),
            SimMessage::Notes(notes) => self.pass_notes_to_sync_engine(environment, from, &notes),

            // Finding the entry at which two histories of a log diverge. A malicious hub may refuse to help.
            SimMessage::AskPath(request) if !self.is_withholding() => {
                self.serve_fork_search_request(environment, from, &request)
            }
            SimMessage::AskPath(_) => {}
            SimMessage::Path(answer) => {
                let (log, index, path) = *answer;
                self.notify_sync_engine(
                    environment,
                    SyncEngineInput::Path { from: peer, log: log.log_id(), index, path },
                );
            }

            // The start-up check: before it signs, a hub asks how much of its own log the peers hold.
            SimMessage::AskCheckpoint => self.serve_checkpoint(environment, from),
            SimMessage::Checkpoint(Some(head)) => {
                self.check_and_report_own_head(environment, peer, head.signed.clone())
            }
            SimMessage::Checkpoint(None) => {
                self.notify_writers(environment, &WriterInput::PeerHead { hub: peer, view: PeerHeadReport::Nothing });
            }

            // Fetching entries. A hub fetches its own log only to recover it.
            SimMessage::AskEntries(request) => self.serve_entries(environment, from, &request),
            SimMessage::Package(package) => self.handle_package(environment, from, *package),
            SimMessage::EntriesEnd(log) if log == self.no => self.handle_recovery_response_end(environment, from),
            SimMessage::EntriesEnd(log) => {
                self.notify_sync_engine(environment, SyncEngineInput::FetchEnded { from: peer, log: log.log_id() })
            }
        }
    }

    /// Passes a gossip message to the sync engine, unless it has arrived before.
    fn handle_gossip(&mut self, environment: &SimEnvironment, from: HubNo, message: &Arc<Gossip>) {
        if self.card.mark_seen(from, message) {
            let input = message.verify_and_build_sync_input(from, &environment.directory);
            self.step_sync_engine(environment, input, Some(message));
        }
    }

    /// Tells a peer where our heads differ from its digest.
    fn serve_heads(&mut self, environment: &SimEnvironment, to: HubNo, digest: &HeadRangeDigest) {
        if !self.is_withholding() {
            let answer = self.holdings.answer_comparison_request(digest);
            self.send_possibly_tampered_message(environment, to, SimMessage::Heads(Box::new(answer)));
        }
    }

    /// Continues a comparison of heads, and passes those that are new to the sync engine.
    fn continue_heads_comparison(&mut self, environment: &SimEnvironment, from: HubNo, answer: HeadsComparison) {
        let follow_up = self.holdings.follow_up_comparison(answer);
        for question in follow_up.questions {
            self.send_possibly_tampered_message(environment, from, SimMessage::AskHeads(Box::new(question)));
        }
        if !follow_up.news.is_empty() {
            self.notify_sync_engine(environment, SyncEngineInput::Heads { from: from.id(), heads: follow_up.news });
        }
    }

    fn send_requested_signed_checkpoints(&mut self, environment: &SimEnvironment, to: HubNo, wanted: &[WantedNote]) {
        let notes = wanted.iter().filter_map(|wanted| self.find_requested_signed_head(environment, wanted)).collect();
        self.send_possibly_tampered_message(environment, to, SimMessage::Notes(notes));
    }

    /// Passes signed notes to the sync engine.
    fn pass_notes_to_sync_engine(
        &mut self,
        environment: &SimEnvironment,
        from: HubNo,
        notes: &[(HubNo, Arc<ReleasedHead>)],
    ) {
        let notes = notes.iter().map(|(log, head)| (log.log_id(), head.note.clone())).collect();
        self.notify_sync_engine(environment, SyncEngineInput::Notes { from: from.id(), notes });
    }

    /// Tells a peer the newest head of its own log that this hub holds, or claims to hold.
    fn serve_checkpoint(&mut self, environment: &SimEnvironment, to: HubNo) {
        let mirror = self.disk.mirrors[to.index()];
        let size = self.liar.as_ref().map_or(mirror.head, |liar| liar.claimed_mirror_size(mirror.head));
        let head = environment.read_archive(to).find_released_head(mirror.branch, size);
        self.send_possibly_tampered_message(environment, to, SimMessage::Checkpoint(head));
    }

    /// Passes entries of the hub's own log to its recovery, and those of any other to the sync engine.
    fn handle_package(&mut self, environment: &SimEnvironment, from: HubNo, (log, bytes): (HubNo, Vec<u8>)) {
        if log == self.no {
            self.handle_recovery_package(&bytes);
        } else {
            self.notify_sync_engine(
                environment,
                SyncEngineInput::Package { from: from.id(), log: log.log_id(), bytes },
            );
        }
    }

    /// Steps the engine with an input that did not come by gossip.
    fn notify_sync_engine(&mut self, environment: &SimEnvironment, input: SyncEngineInput) {
        self.step_sync_engine(environment, input, None);
    }

    /// Steps the engine and does what it says. `gossip` is the message that an announcement came in.
    pub(super) fn step_sync_engine(
        &mut self,
        environment: &SimEnvironment,
        input: SyncEngineInput,
        gossip: Option<&Arc<Gossip>>,
    ) {
        let now = self.wall_clock();
        let Some(node) = &mut self.node else { return };
        let stored_logs = StoredLogsView::new(environment, self.no, &self.disk);

        for output in node.engine.step(now, input, &stored_logs) {
            if self.node.is_none() {
                // Power failed while an earlier output was handled.
                return;
            }
            self.execute_sync_output(environment, output, gossip);
        }
    }

    /// Carries out one command of the sync engine in the simulation. The engine decides how to copy other hubs'
    /// logs but does no I/O, so its commands become simulated messages and disk writes here. `gossip` is the
    /// announcement that caused the command, if any.
    fn execute_sync_output(
        &mut self,
        environment: &SimEnvironment,
        output: SyncEngineOutput,
        gossip: Option<&Arc<Gossip>>,
    ) {
        match output {
            // Only gossip that the engine has accepted is forwarded.
            SyncEngineOutput::Report { verdict: GossipVerdict::Accept, from, .. } => {
                if let Some(message) = gossip {
                    self.send_gossip_to_peers(environment, Some(HubNo::from_hub_id(&from)), message);
                }
            }
            SyncEngineOutput::Report { .. } => {}

            // Requests become messages to the peer: for its logs' latest states (heads), the signatures on those
            // (notes), or the entries themselves.
            SyncEngineOutput::AskHeads(peer) => {
                self.request_checkpoint_if_signing_blocked(environment, HubNo::from_hub_id(&peer));
                let question = self.holdings.refresh_digest();
                self.send_possibly_tampered_message(
                    environment,
                    HubNo::from_hub_id(&peer),
                    SimMessage::AskHeads(Box::new(question)),
                );
            }
            SyncEngineOutput::AskNotes { peer, wanted } => {
                self.send_possibly_tampered_message(
                    environment,
                    HubNo::from_hub_id(&peer),
                    SimMessage::AskNotes(wanted.into()),
                );
            }
            SyncEngineOutput::Fetch { peer, log, from, to, head } => {
                let request = EntriesRequest { log: HubNo::from_log_id(&log), from, to, head };
                self.send_possibly_tampered_message(
                    environment,
                    HubNo::from_hub_id(&peer),
                    SimMessage::AskEntries(Box::new(request)),
                );
            }

            // Verified data goes to our copy of that log, or to the writer if it is about our own log.
            SyncEngineOutput::Commit(commit) => self.commit_to_mirror(environment, &commit),
            SyncEngineOutput::OwnHead { from, head, .. } => self.check_and_report_own_head(environment, from, *head),

            // Misbehaviour is reported. For a fork (two signed histories of one log), find where they diverge, then
            // store and publish the evidence.
            SyncEngineOutput::Misbehaviour { peer, what } => {
                self.record_observation(HubObservation::Accused { peer: HubNo::from_hub_id(&peer), what });
            }
            SyncEngineOutput::AskPath { peer, log, index, size, root } => {
                let request = PathRequest { log: HubNo::from_log_id(&log), index, size, root };
                self.send_possibly_tampered_message(
                    environment,
                    HubNo::from_hub_id(&peer),
                    SimMessage::AskPath(Box::new(request)),
                );
            }
            SyncEngineOutput::Convicted { at, evidence } => self.store_evidence(at, *evidence),
            SyncEngineOutput::Testify(evidence) => self.append_evidence_if_new(environment, *evidence),
        }
    }

    /// Extends a mirror by leaves that the sync engine has verified. Reports leaves that do not fit.
    fn commit_to_mirror(&mut self, environment: &SimEnvironment, commit: &MirrorCommit) {
        let log = HubNo::from_log_id(&commit.log);
        let previous = self.disk.mirrors[log.index()];
        let first = commit.first;
        if previous.size != first.0 {
            return self.record_observation(HubObservation::Disjoint { log, held: previous.size, first: first.0 });
        }

        // A simulated mirror stores no leaves, only its position in the archive of all released ones.
        let archive = environment.read_archive(log);
        let branch = archive.find_branch_containing_entries(
            previous.branch,
            first,
            commit.entries.iter().map(CheckedEntry::entry),
        );
        let Some(branch) = branch else { return self.record_observation(HubObservation::Invented(log)) };
        drop(archive);

        self.advance_mirror(log, branch, commit);
        self.notify_heartbeat_if_noteworthy(environment, commit);
    }

    /// Moves the mirror of `log` to the end of `commit`, and advertises its head.
    fn advance_mirror(&mut self, log: HubNo, branch: BranchNo, commit: &MirrorCommit) {
        let previous = self.disk.mirrors[log.index()];

        // The mirror's head advances only once all leaves under it have arrived.
        let size = commit.frontier.size().0;
        let checkpoint = &commit.checkpoint.checkpoint;
        let reaches_head = checkpoint.size.0 == size;
        let (head, root) = if reaches_head { (size, Some(checkpoint.root)) } else { (previous.head, previous.root) };
        let mirror = Mirror { branch, size, head, root };
        self.disk.mirrors[log.index()] = mirror;
        if let Some(head) = mirror.newest_head(log) {
            self.holdings.queue_head(head);
        }
    }

    /// Tells the heartbeat if `commit` has leaves that it must confirm.
    fn notify_heartbeat_if_noteworthy(&mut self, environment: &SimEnvironment, commit: &MirrorCommit) {
        // A HEADS leaf must not trigger another one, or hubs would confirm each other for ever.
        let is_noteworthy = |entry: &CheckedEntry| {
            entry.leaf().kind != LeafKind::Heads || environment.injected_bug == Some(InjectedBug::Heads)
        };
        if commit.entries.iter().any(is_noteworthy) {
            let now = self.wall_clock();
            if let Some(node) = &mut self.node {
                node.heartbeat.record_peer_log_growth(now);
            }
        }
    }

    /// Asks a peer for its checkpoint of this hub's log, if a start-up check is still running.
    pub(super) fn request_checkpoint_if_signing_blocked(&mut self, environment: &SimEnvironment, peer: HubNo) {
        let opens = |writer: &Option<LogWriter>| writer.as_ref().is_some_and(LogWriter::is_signing_allowed);
        let node_waits = self.node.as_ref().is_some_and(|node| !opens(&node.writer));
        if node_waits || self.twin.as_ref().is_some_and(|twin| !opens(&twin.writer)) {
            self.asked_at = self.now;
            self.send_possibly_tampered_message(environment, peer, SimMessage::AskCheckpoint);
        }
    }

    /// Starts a new round of checkpoint requests once the previous one has timed out.
    pub(super) fn repeat_checkpoint_requests(&mut self, environment: &SimEnvironment) {
        let peers = self.card.peers();
        if self.now >= self.asked_at + ANSWER_MS && !peers.is_empty() {
            self.notify_writers(environment, &WriterInput::PeersAsked);
            peers.into_iter().for_each(|peer| self.request_checkpoint_if_signing_blocked(environment, peer));
        }
    }

    /// Advertises the newest signed head after a restart.
    pub(super) fn advertise_signed_head(&mut self) {
        if let Some(head) = self.newest_signed_head() {
            self.advertise_own_head(head);
        }
    }

    /// Advertises a new head of the hub's own log.
    pub(super) fn advertise_own_head(&mut self, head: Head) {
        // A malicious hub may keep advertising an old head.
        if self.liar.as_ref().is_none_or(|liar| liar.claimed_size(head.size.0) == head.size.0) {
            self.holdings.queue_head(LogHead { log: self.no.log_id(), size: head.size, root: head.root });
        }
    }

    pub(super) fn stored_logs<'a>(&'a self, environment: &'a SimEnvironment) -> StoredLogsView<'a> {
        StoredLogsView::new(environment, self.no, &self.disk)
    }

    fn find_requested_signed_head(
        &self,
        environment: &SimEnvironment,
        wanted: &WantedNote,
    ) -> Option<(HubNo, Arc<ReleasedHead>)> {
        let log = HubNo::from_log_id(&wanted.log);
        let (branch, newest) = if log == self.no {
            (BranchNo::default(), self.claimed_size())
        } else {
            let mirror = self.disk.mirrors[log.index()];
            (mirror.branch, mirror.head)
        };
        let size = wanted.size.map_or(newest, |size| size.0);
        if size > newest {
            return None;
        }

        let head = environment.read_archive(log).find_released_head(branch, size)?;
        Some((log, head))
    }

    fn claimed_size(&self) -> u64 {
        let own = self.signed_own_log_size();
        self.liar.as_ref().map_or(own, |liar| liar.claimed_size(own))
    }

    /// Size of the own log that peers can get here.
    fn signed_own_log_size(&self) -> u64 {
        self.newest_signed_head().map_or(0, |head| head.size.0)
    }

    /// The newest head signed by either writer, since peers can reach both.
    fn newest_signed_head(&self) -> Option<Head> {
        let processes = [Some(&self.disk.own), self.twin.as_ref().map(|twin| &twin.own)];
        processes.into_iter().flatten().filter_map(|own| own.latest_value().signed).max()
    }

    fn is_withholding(&self) -> bool {
        self.liar.as_ref().is_some_and(MaliciousHub::is_withholding)
    }

    fn serve_entries(&mut self, environment: &SimEnvironment, to: HubNo, request: &EntriesRequest) {
        if self.is_withholding() {
            return;
        }
        let (branch, held) = if request.log == self.no {
            (BranchNo::default(), self.signed_own_log_size())
        } else {
            let mirror = self.disk.mirrors[request.log.index()];
            (mirror.branch, mirror.size)
        };
        if held >= request.head.0 {
            let range = request.from.0..request.to.0;
            let packages = environment.read_archive(request.log).encode_packages(branch, range, request.head);
            for bytes in packages {
                self.send_possibly_tampered_message(
                    environment,
                    to,
                    SimMessage::Package(Box::new((request.log, bytes))),
                );
            }
        }
        self.send_possibly_tampered_message(environment, to, SimMessage::EntriesEnd(request.log));
    }

    /// Compares a head of the own log with the disk, as the node does, and tells the gate.
    fn check_and_report_own_head(&mut self, environment: &SimEnvironment, from: HubId, head: SignedCheckpoint) {
        let reported = Head { size: head.checkpoint.size, root: head.checkpoint.root };
        self.reported_heads.insert(HubNo::from_hub_id(&from), head);
        let own = self.disk.own.latest_value();
        let signed = own.signed.map_or(0, |head| head.size.0);
        let prefix = (reported.size.0 <= signed)
            .then(|| environment.read_archive(self.no).compute_frontier(BranchNo::default(), reported.size.0));
        let view = match prefix {
            Some(prefix) if prefix.root() != reported.root => PeerHeadReport::Contradicts(reported),
            _ => PeerHeadReport::Head(reported),
        };
        self.notify_writers(environment, &WriterInput::PeerHead { hub: from, view });
    }

    fn notify_writers(&mut self, environment: &SimEnvironment, input: &WriterInput) {
        for instance in [WriterInstance::Node, WriterInstance::Twin] {
            self.run_writer_and_perform_actions(environment, instance, |writer, context, actions| {
                writer.handle_input(context, input.clone(), actions)
            });
        }
    }
}

/// Read-only view of a hub's stored logs, for the sync engine.
pub(super) struct StoredLogsView<'a> {
    environment: &'a SimEnvironment,
    no: HubNo,
    own: u64,
    mirrors: &'a [Mirror],
}

/// Read-only view of one stored log.
pub(super) struct StoredLogView<'a> {
    environment: &'a SimEnvironment,
    log: HubNo,
    branch: BranchNo,
    size: u64,
}

impl<'a> StoredLogsView<'a> {
    fn new(environment: &'a SimEnvironment, no: HubNo, disk: &'a Disk) -> Self {
        let own = disk.own.latest_value().signed.map_or(0, |head| head.size.0);
        Self { environment, no, own, mirrors: &disk.mirrors }
    }

    pub(super) fn find_log(&self, log: &LogId) -> Option<StoredLogView<'a>> {
        let log = HubNo::from_log_id(log);
        let mirror = self.mirrors.get(log.index())?;
        let (branch, size) =
            if log == self.no { (BranchNo::default(), self.own) } else { (mirror.branch, mirror.size) };
        (size > 0).then_some(StoredLogView { environment: self.environment, log, branch, size })
    }
}

impl StoredLogView<'_> {
    pub(super) const fn branch(&self) -> BranchNo {
        self.branch
    }
}

impl StoredLogTrees for StoredLogsView<'_> {
    fn tree(&self, log: &LogId) -> Option<Box<dyn NodeSource + '_>> {
        Some(Box::new(self.find_log(log)?))
    }

    fn root(&self, log: &LogId, size: TreeSize) -> Option<NodeHash> {
        let volume = self.find_log(log).filter(|volume| volume.size >= size.0)?;
        self.environment.read_archive(volume.log).root(volume.branch, size.0)
    }

    fn contradicted(&self, heads: &[LogHead]) -> Vec<LogHead> {
        let forked = self.environment.forked_logs();
        if forked.is_empty() {
            return Vec::new();
        }
        let suspects = heads.iter().filter(|head| forked.contains(&HubNo::from_log_id(&head.log)));
        let differs = |head: &&LogHead| self.root(&head.log, head.size).is_some_and(|root| root != head.root);
        suspects.filter(differs).copied().collect()
    }
}

impl NodeSource for StoredLogView<'_> {
    fn node(&self, level: u8, index: u64) -> Option<NodeHash> {
        let end = index.checked_add(1)?.checked_mul(1u64.checked_shl(u32::from(level))?)?;
        if end <= self.size { self.environment.read_archive(self.log).node(self.branch, level, index) } else { None }
    }
}
