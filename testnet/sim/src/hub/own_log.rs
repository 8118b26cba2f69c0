//! Drives the writer of the hub's own log, and the duplicate writer if there is one.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_protocol::ids::{LeafIndex, NodeHash};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::writer::{Head, LogWriterInput as WriterInput};
use cresset_protocol::sync::announcement::Announcement;

use super::{DuplicateWriter, Hub, Node, WriterInstance};
use crate::archive::{BranchNo, ReleasedHead};
use crate::disk::{JournaledValue, Mirror, OwnLog, QueuedLeaves};
use crate::environment::SimEnvironment;
use crate::event::{BootNumber, Gossip, SimMessage};
use crate::founding::HubNo;
use crate::heartbeat::HeartbeatLeaf;
use crate::liar::MaliciousHub;
use crate::log_writer::LogWriter;
use crate::observation::HubObservation;
use crate::recovery::Recovery;
use crate::writer_effects::{SignedFlush, SimWriterAction, SimWriterContext};

impl Hub {
    /// Starts the node's writer on what the disk holds.
    pub(super) fn start_writer(&mut self, environment: &SimEnvironment) {
        self.start_writer_instance(environment, WriterInstance::Node);
    }

    /// Starts a second process on a copy of the database. It finds the same fence.
    pub(crate) fn start_duplicate_writer(&mut self, environment: &SimEnvironment) {
        let own = JournaledValue::new(self.disk.own.latest_value().clone());
        self.twin = Some(DuplicateWriter { own, writer: None });
        self.record_observation(HubObservation::TwinStarted);
        self.start_writer_instance(environment, WriterInstance::Twin);
    }

    /// Ends the second process. What it had accepted and not signed goes into the node's durable queue.
    pub(crate) fn stop_duplicate_writer_and_requeue(&mut self) {
        let Some(twin) = self.twin.take() else { return };
        let left: Vec<QueuedLeaves> = list_unsigned_appends(twin.own.latest_value()).collect();
        self.disk.own.apply_unsynced_change(|own| left.into_iter().for_each(|queued| enqueue(own, queued)));
        self.disk.own.sync();
        self.record_observation(HubObservation::TwinStopped);
    }

    /// Whether everything that this hub accepted is signed, and it could sign more.
    pub(crate) fn is_idle_and_can_sign(&self) -> bool {
        let writer =
            |writer: &Option<LogWriter>| writer.as_ref().is_some_and(|w| w.is_signing_allowed() && w.is_idle());
        let queue_is_empty = self.disk.own.latest_value().queue.is_empty();
        queue_is_empty && self.node.as_ref().is_some_and(|node| node.recovery.is_none() && writer(&node.writer))
    }

    /// Whether the start-up check needs responses from more hubs than the neighbours.
    pub(crate) fn startup_check_needs_all_peers(&self) -> bool {
        let waits = |node: &Node| node.writer.as_ref().is_none_or(|writer| !writer.is_signing_allowed());
        self.node.as_ref().is_some_and(|node| node.asks_everybody && waits(node))
    }

    /// Extends the start-up check to all hubs if it is still waiting after the time in which a valid fence would have passed it.
    pub(super) fn widen_startup_check_if_overdue(&mut self) {
        let now = self.now;
        let Some(node) = self.node.as_mut().filter(|node| !node.asks_everybody) else { return };
        if node.writer.as_ref().is_some_and(|writer| writer.is_startup_check_overdue(now)) {
            node.asks_everybody = true;
            self.record_observation(HubObservation::Waits);
        }
    }

    /// Whether the second process has nothing left to do, or may do nothing.
    pub(crate) fn is_duplicate_idle_or_blocked(&self) -> bool {
        let writer = self.twin.as_ref().and_then(|twin| twin.writer.as_ref());
        writer.is_none_or(|writer| writer.is_idle() || !writer.is_signing_allowed())
    }

    /// Appends the next heartbeat leaf that is due.
    pub(super) fn append_due_heartbeat(&mut self, environment: &SimEnvironment) {
        let no = self.no;
        let now = self.wall_clock();
        let Some(node) = &mut self.node else { return };
        if !node.writer.as_ref().is_some_and(LogWriter::is_signing_allowed) {
            return;
        }

        // Frozen logs are no longer confirmed.
        let engine = &node.engine;
        let heads = list_complete_mirror_heads(&self.disk.mirrors).filter(|head| engine.frozen_at(&head.log).is_none());
        let Some((entry, beat)) = node.heartbeat.begin_next_due_leaf(no, now, heads, &mut self.random) else { return };

        self.run_writer_and_perform_actions(environment, WriterInstance::Node, |writer, context, actions| {
            writer.append(context, vec![entry], false, Some(beat), actions);
        });
    }

    pub(super) fn tick_writer(&mut self, environment: &SimEnvironment, boot: BootNumber) {
        self.run_writer_matching_boot_number(environment, boot, |writer, context, actions| {
            writer.handle_input(context, WriterInput::Tick, actions)
        });
    }

    /// Overrides the start-up check, as two operators can.
    pub(super) fn override_startup_check(&mut self, environment: &SimEnvironment) {
        self.run_writer_and_perform_actions(environment, WriterInstance::Node, |writer, context, actions| {
            writer.handle_input(context, WriterInput::Override, actions)
        });
    }

    pub(super) fn complete_writer_disk_write(&mut self, environment: &SimEnvironment, boot: BootNumber) {
        self.run_writer_matching_boot_number(environment, boot, LogWriter::complete_disk_write);
    }

    pub(super) fn complete_writer_signature(&mut self, environment: &SimEnvironment, boot: BootNumber) {
        self.run_writer_matching_boot_number(environment, boot, LogWriter::complete_signature);
    }

    /// Runs `work` on a writer, then performs the actions that it requested.
    pub(super) fn run_writer_and_perform_actions(
        &mut self,
        environment: &SimEnvironment,
        instance: WriterInstance,
        work: impl FnOnce(&mut LogWriter, &mut SimWriterContext<'_>, &mut Vec<SimWriterAction>),
    ) {
        let Some(mut writer) = self.writer_slot_mut(instance).and_then(Option::take) else { return };
        let mut actions = Vec::new();
        self.with_writer_context(environment, instance, |context| work(&mut writer, context, &mut actions));
        if let Some(place) = self.writer_slot_mut(instance) {
            *place = Some(writer);
        }
        self.perform_actions(environment, instance, actions);
    }

    /// Handles a package of the hub's own log during recovery.
    pub(super) fn handle_recovery_package(&mut self, bytes: &[u8]) {
        let no = self.no;
        let now = self.now;
        if let Some(recovery) = self.node.as_mut().and_then(|node| node.recovery.as_mut()) {
            recovery.append_package_if_valid(no, bytes, now);
        }
    }

    /// Handles the end of a recovery response. Asks the same peer for more only if it made progress.
    pub(super) fn handle_recovery_response_end(&mut self, environment: &SimEnvironment, from: HubNo) {
        let recovery = self.node.as_ref().and_then(|node| node.recovery.as_ref());
        if recovery.is_some_and(Recovery::has_progressed) {
            self.continue_or_finish_recovery(environment, from);
        }
    }

    /// Asks a peer for what is still missing of the own log, or finishes the recovery if nothing is.
    fn continue_or_finish_recovery(&mut self, environment: &SimEnvironment, from: HubNo) {
        let no = self.no;
        let now = self.now;
        let Some(recovery) = self.node.as_mut().and_then(|node| node.recovery.as_mut()) else { return };
        match recovery.begin_next_request(no, now) {
            Some(request) => {
                self.send_possibly_tampered_message(environment, from, SimMessage::AskEntries(Box::new(request)))
            }
            None => self.finish_recovery(environment),
        }
    }

    /// Asks another peer if the one that was asked keeps silent.
    pub(super) fn retry_stalled_recovery(&mut self, environment: &SimEnvironment) {
        let now = self.now;
        let recovery = self.node.as_ref().and_then(|node| node.recovery.as_ref());
        if recovery.is_some_and(|recovery| recovery.is_stalled(now)) {
            let peers = self.card.peers();
            if !peers.is_empty() {
                let peer = *self.random.pick(&peers);
                self.continue_or_finish_recovery(environment, peer);
            }
        }
    }

    fn start_writer_instance(&mut self, environment: &SimEnvironment, instance: WriterInstance) {
        let boot = self.allocate_boot_number();
        let mut actions = Vec::new();
        let mut writer = None;
        self.with_writer_context(environment, instance, |context| {
            writer = Some(LogWriter::start(boot, context, &mut actions))
        });
        if let Some(place) = self.writer_slot_mut(instance) {
            *place = writer;
        }
        self.perform_actions(environment, instance, actions);
    }

    fn writer_slot_mut(&mut self, instance: WriterInstance) -> Option<&mut Option<LogWriter>> {
        match instance {
            WriterInstance::Node => self.node.as_mut().map(|node| &mut node.writer),
            WriterInstance::Twin => self.twin.as_mut().map(|twin| &mut twin.writer),
        }
    }

    fn run_writer_matching_boot_number(
        &mut self,
        environment: &SimEnvironment,
        boot: BootNumber,
        work: impl FnOnce(&mut LogWriter, &mut SimWriterContext<'_>, &mut Vec<SimWriterAction>),
    ) {
        let runs = |writer: Option<&mut Option<LogWriter>>| {
            writer.and_then(|writer| writer.as_ref()).is_some_and(|writer| writer.boot() == boot)
        };
        let instance = [WriterInstance::Node, WriterInstance::Twin]
            .into_iter()
            .find(|instance| runs(self.writer_slot_mut(*instance)));
        if let Some(instance) = instance {
            self.run_writer_and_perform_actions(environment, instance, work);
        }
    }

    fn with_writer_context(
        &mut self,
        environment: &SimEnvironment,
        instance: WriterInstance,
        work: impl FnOnce(&mut SimWriterContext<'_>),
    ) {
        let hub = self.no;
        let now = self.writer_time();
        // Power fails at the node's machine only.
        let mut never = None;
        let (own, armed) = match (instance, &mut self.twin) {
            (WriterInstance::Twin, Some(twin)) => (&mut twin.own, &mut never),
            _ => (&mut self.disk.own, &mut self.armed),
        };
        let fence = &mut self.disk.fence;
        work(&mut SimWriterContext { hub, now, own, fence, armed, random: &mut self.random, environment });
    }

    /// Carries out a writer's actions in order, up to a power failure.
    fn perform_actions(
        &mut self,
        environment: &SimEnvironment,
        instance: WriterInstance,
        actions: Vec<SimWriterAction>,
    ) {
        for act in actions {
            match act {
                SimWriterAction::At(at, event) => self.schedule_event(at, event),
                SimWriterAction::Announce(announced) => self.announce_flush_to_peers(environment, &announced),
                SimWriterAction::Beat { beat, written } => self.handle_heartbeat_outcome(beat, written),
                SimWriterAction::AskPeers => self.request_checkpoints(environment),
                SimWriterAction::PullBack { from, head } => self.start_recovery(environment, instance, from, head),
                SimWriterAction::Die(point) => {
                    self.record_observation(HubObservation::Crashed(point));
                    return self.simulate_power_off(self.now);
                }
                SimWriterAction::Report(fact) => self.record_observation(fact),
            }
        }
    }

    /// Asks every connected peer how much of this hub's log it holds.
    fn request_checkpoints(&mut self, environment: &SimEnvironment) {
        self.asked_at = self.now;
        for peer in self.card.peers() {
            self.send_possibly_tampered_message(environment, peer, SimMessage::AskCheckpoint);
        }
    }

    /// Tells the peers about `flush`, a batch of log entries that this simulated hub has just signed. An honest hub
    /// gossips one announcement. A malicious one (`liar`) may stay silent, or forge a second history of its log,
    /// which the other hubs must then detect.
    fn announce_flush_to_peers(&mut self, environment: &SimEnvironment, flush: &SignedFlush) {
        // Update the log state that this hub reports when asked.
        let checkpoint = &flush.head.signed.checkpoint;
        self.advertise_own_head(Head { size: checkpoint.size, root: checkpoint.root });

        // A frozen liar pretends that its log has not grown.
        if self.liar.as_ref().is_some_and(MaliciousHub::is_frozen) {
            return;
        }

        // Unless the hub forges another history, sending the true announcement is all there is to do.
        let message = self.card.create_gossip(build_announcement(self.no, flush).to_bytes());
        match self.liar.as_ref().and_then(|liar| liar.forge_history(self.no, flush, &mut self.random)) {
            None => self.send_gossip_to_peers(environment, None, &message),
            Some(forged) => {
                self.archive_forged_flush(environment, &forged);
                self.send_conflicting_announcements(environment, &message, &forged);
            }
        }
    }

    /// Records a forged history with the simulator, so that its checks know of the fork.
    fn archive_forged_flush(&mut self, environment: &SimEnvironment, forged: &SignedFlush) {
        let first = LeafIndex(forged.before.size().0);
        let forks =
            environment.archive_and_detect_fork(self.no, first, &forged.entries, ReleasedHead::clone(&forged.head));
        let size = forged.head.signed.checkpoint.size.0;
        self.record_observation(HubObservation::Released { size, leaves: forged.entries.len(), forks });
    }

    /// Shows the genuine history to half of the peers, and the forged one to the others.
    fn send_conflicting_announcements(
        &mut self,
        environment: &SimEnvironment,
        genuine: &Arc<Gossip>,
        forged: &SignedFlush,
    ) {
        let forged = self.card.create_gossip(build_announcement(self.no, forged).to_bytes());
        for (index, peer) in self.card.peers().into_iter().enumerate() {
            let message = if index % 2 == 0 { genuine } else { &forged };
            self.send_possibly_tampered_message(environment, peer, SimMessage::Gossip(message.clone()));
        }
    }

    fn handle_heartbeat_outcome(&mut self, beat: HeartbeatLeaf, written: bool) {
        if written {
            self.record_observation(HubObservation::Beat(beat.to_due_leaf()));
            if let HeartbeatLeaf::Slot(start) = beat {
                self.disk.own.apply_unsynced_change(|own| own.last_slot = Some(start));
                self.disk.own.sync();
            }
        }
        if let Some(node) = &mut self.node {
            node.heartbeat.complete_append(beat, written);
        }
    }

    fn start_recovery(&mut self, environment: &SimEnvironment, instance: WriterInstance, peer: HubNo, head: Head) {
        self.record_observation(HubObservation::Behind { peer, head });
        let now = self.now;
        // Only the node recovers. A duplicate writer halts until an operator stops it.
        let (WriterInstance::Node, Some(reported_head)) = (instance, self.reported_heads.get(&peer).cloned()) else {
            return;
        };
        let own = self.disk.own.latest_value();
        let from = own.pending.as_ref().map_or(&own.frontier, |pending| &pending.before).clone();
        if let Some(node) = self.node.as_mut().filter(|node| node.recovery.is_none()) {
            node.recovery = Some(Recovery::new(from, reported_head, now));
            self.continue_or_finish_recovery(environment, peer);
        }
    }

    /// Adopts the recovered leaves, and queues again any unsigned local leaves that they do not include.
    fn finish_recovery(&mut self, environment: &SimEnvironment) {
        let Some(recovery) = self.node.as_mut().and_then(|node| node.recovery.take()) else { return };
        let old_size = self.disk.own.latest_value().signed.map_or(0, |head| head.size.0);
        self.record_observation(HubObservation::PulledBack { from: old_size, to: recovery.target_size().0 });
        let signed = self.store_recovered_log(environment, recovery);

        // Heartbeat and writer still have the state of the old log, so both start anew.
        self.advertise_own_head(signed);
        let heartbeat = self.resume_heartbeat(environment);
        if let Some(node) = &mut self.node {
            node.heartbeat = heartbeat;
        }
        self.start_writer(environment);
    }

    /// Replaces the log on disk by the recovered one, and returns its head.
    fn store_recovered_log(&mut self, environment: &SimEnvironment, recovery: Recovery) -> Head {
        let recovered_leaves: BTreeSet<NodeHash> = {
            let archive = environment.read_archive(self.no);
            let entries = archive.entries(BranchNo::default()).iter().take(recovery.target_size().0 as usize);
            entries.map(|entry| entry.leaf.hash()).collect()
        };

        let checkpoint = &recovery.head.checkpoint;
        let signed = Head { size: checkpoint.size, root: checkpoint.root };
        self.disk.own.apply_unsynced_change(|own| {
            requeue_unrecovered_unsigned_leaves(own, &recovered_leaves);
            own.frontier = recovery.frontier;
            own.signed = Some(signed);
            own.pending = None;
            own.last = None;
        });
        self.disk.own.sync();
        signed
    }
}

/// Lists the head of each mirror that ends exactly at a signed head.
fn list_complete_mirror_heads(mirrors: &[Mirror]) -> impl Iterator<Item = LogHead> + '_ {
    let complete = (0..).map(HubNo).zip(mirrors).filter(|(_, mirror)| mirror.ends_at_signed_head());
    complete.filter_map(|(log, mirror)| mirror.newest_head(log))
}

/// Rebuilds the queue from the unsigned leaves that are not among `recovered_leaves`.
fn requeue_unrecovered_unsigned_leaves(own: &mut OwnLog, recovered_leaves: &BTreeSet<NodeHash>) {
    let appends: Vec<QueuedLeaves> = list_unsigned_appends(own).collect();
    own.queue.clear();

    for queued in appends {
        let is_missing = |entry: &&Arc<Entry>| !recovered_leaves.contains(&entry.leaf.hash());
        let entries: Arc<[_]> = queued.entries.iter().filter(is_missing).cloned().collect();
        if !entries.is_empty() {
            enqueue(own, QueuedLeaves { entries, ..queued });
        }
    }
}

/// Returns accepted but unsigned leaves: the pending flush, then the queue. Omits HEADS leaves, which are regenerated.
fn list_unsigned_appends(own: &OwnLog) -> impl Iterator<Item = QueuedLeaves> + '_ {
    let pending = own.pending.iter().map(|pending| QueuedLeaves { entries: pending.entries.clone(), urgent: false });
    let lasting = |entry: &&Arc<Entry>| entry.leaf.kind != LeafKind::Heads;
    let without_heads = move |queued: QueuedLeaves| {
        let entries: Arc<[_]> = queued.entries.iter().filter(lasting).cloned().collect();
        (!entries.is_empty()).then_some(QueuedLeaves { entries, ..queued })
    };
    pending.chain(own.queue.values().cloned()).filter_map(without_heads)
}

fn enqueue(own: &mut OwnLog, queued: QueuedLeaves) {
    let row = own.queue.last_key_value().map_or(0, |(row, _)| row + 1);
    own.queue.insert(row, queued);
}

fn build_announcement(hub: HubNo, flush: &SignedFlush) -> Announcement {
    Announcement {
        log: hub.log_id(),
        note: flush.head.note.clone(),
        first: LeafIndex(flush.before.size().0),
        frontier: flush.before.hashes().to_vec(),
        entries: flush.entries.iter().map(|entry| entry.as_ref().clone()).collect(),
        inline: Vec::new(),
    }
}
