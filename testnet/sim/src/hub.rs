//! One simulated hub: the real writer, sync engine and heartbeat over a simulated disk, clock and network card.
//!
//! A hub mutates only its own state. `World` collects its outgoing messages and reports.

mod evidence;
mod mirroring;
mod own_log;

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::writer::WriterTime;
use cresset_protocol::sync::engine::{MirrorState, SyncEngine, SyncEngineInput};

use super::advertised_heads::AdvertisedHeads;
use super::archive::BranchNo;
use super::crash::CrashPoint;
use super::disk::{Disk, JournaledValue, OwnLog};
use super::environment::SimEnvironment;
use super::event::{BootNumber, Event, Gossip, Millis, ScheduledEvent, SimEventQueue, SimMessage};
use super::founding::HubNo;
use super::heartbeat::{SimHeartbeat, random_private_entry};
use super::liar::MaliciousHub;
use super::log_writer::LogWriter;
use super::network_card::NetworkCard;
use super::observation::HubObservation;
use super::random::SeededRandom;
use super::recovery::Recovery;
use super::signature::KeyedHash;

/// Simulated POSIX time at the beginning.
const EPOCH_S: u64 = 1_800_000_000;
/// How often engine and heartbeat are told that time passes.
const TICK_MS: Millis = 5_000;
/// Time after which a peer that has not answered a checkpoint request counts as offline.
const ANSWER_MS: Millis = 2_000;
/// Neighbours that a gossip message is passed on to.
const GOSSIP_MESH: usize = 4;

pub(super) struct Hub {
    pub(super) no: HubNo,
    pub(super) disk: Disk,
    /// `None` while the hub is stopped.
    pub(super) node: Option<Node>,
    /// A second process with the same key and fence, and a database of its own.
    pub(super) twin: Option<DuplicateWriter>,
    pub(super) agenda: SimEventQueue,
    pub(super) card: NetworkCard,
    /// Observations that `World` has not collected yet.
    pub(super) facts: Vec<(Millis, HubObservation)>,
    /// Number of events processed.
    pub(super) events: u64,
    /// Digest of the events processed.
    pub(super) trace: u64,
    pub(super) liar: Option<MaliciousHub>,
    now: Millis,
    clock_offset_s: i64,
    random: SeededRandom,
    armed: Option<CrashPoint>,
    boots: u32,
    holdings: AdvertisedHeads,
    /// The head of this hub's log that each peer last reported.
    reported_heads: BTreeMap<HubNo, SignedCheckpoint>,
    /// Time of the last checkpoint request.
    asked_at: Millis,
}

/// The in-memory state of a running hub.
pub(super) struct Node {
    boot: BootNumber,
    engine: SyncEngine,
    heartbeat: SimHeartbeat,
    /// Temporarily `None` inside `run_writer_and_perform_actions`.
    writer: Option<LogWriter>,
    recovery: Option<Recovery>,
    /// Set if the neighbours' responses did not complete the start-up check.
    asks_everybody: bool,
}

/// A second writer process for the same log.
pub(super) struct DuplicateWriter {
    own: JournaledValue<OwnLog>,
    writer: Option<LogWriter>,
}

/// Selects the node's writer or the duplicate writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriterInstance {
    Node,
    Twin,
}

impl Hub {
    /// Creates simulated hub number `no`, switched off and with an empty disk. Its random choices derive from
    /// `seed`, so that a run can be repeated exactly.
    pub(super) fn new(no: HubNo, environment: &SimEnvironment, seed: u64) -> Self {
        // The disk has room for a copy (mirror) of each hub's log.
        let disk = Disk { mirrors: vec![Default::default(); environment.hubs], ..Disk::default() };

        // Hub and network card draw from separate random streams: the lowest bit tells them apart.
        Self {
            no,
            disk,

            // Neither the hub's process nor a duplicate of it is running.
            node: None,
            twin: None,
            agenda: SimEventQueue::default(),
            card: NetworkCard::new(no, environment.hubs, SeededRandom::derive(seed, u64::from(no.0) << 1 | 1)),
            facts: Vec::new(),
            events: 0,
            trace: 0,
            liar: None,
            now: 0,
            clock_offset_s: 0,
            random: SeededRandom::derive(seed, u64::from(no.0) << 1),

            // No crash is planned yet.
            armed: None,
            boots: 0,
            holdings: AdvertisedHeads::default(),
            reported_heads: BTreeMap::new(),
            asked_at: 0,
        }
    }

    /// Processes all events before `end`.
    pub(super) fn process_events_before(&mut self, end: Millis, environment: &SimEnvironment) {
        while let Some(scheduled) = self.agenda.pop_before(end) {
            self.now = scheduled.at;
            self.events += 1;
            self.trace = mix_into_digest(
                self.trace ^ scheduled.at,
                u64::from(scheduled.from.0) << 32 | u64::from(scheduled.count),
            );
            self.handle_event(environment, scheduled.from, scheduled.event);
        }
    }

    /// Boots the node from what its disk holds.
    pub(super) fn start(&mut self, at: Millis, environment: &SimEnvironment) {
        self.now = at;
        let boot = self.allocate_boot_number();

        let mirrors = self.load_mirrors(environment);
        let mut engine = SyncEngine::new(self.no.id(), environment.directory.clone(), Arc::new(KeyedHash), mirrors);
        self.disk.evidence.iter().for_each(|share| engine.resume_frozen(share));

        self.holdings =
            (0..).map(HubNo).zip(&self.disk.mirrors).filter_map(|(log, held)| held.newest_head(log)).collect();
        self.advertise_signed_head();

        let pulse = self.resume_heartbeat(environment);
        self.node = Some(Node { boot, engine, heartbeat: pulse, writer: None, recovery: None, asks_everybody: false });
        self.record_observation(HubObservation::Started);

        let first_tick = at + 1 + self.random.next_below(TICK_MS);
        self.schedule_event(first_tick, Event::Tick(boot));
        self.start_writer(environment);
    }

    /// Returns the state of every mirror that is not empty.
    fn load_mirrors(&self, environment: &SimEnvironment) -> BTreeMap<LogId, MirrorState> {
        let mut states = BTreeMap::new();
        for (log, _) in environment.directory.logs() {
            let mirror = &self.disk.mirrors[HubNo::from_log_id(log).index()];
            let archive = environment.read_archive(HubNo::from_log_id(log));
            let head = archive.find_released_head(mirror.branch, mirror.head).map(|head| head.signed.clone());
            if mirror.size > 0 {
                states
                    .insert(*log, MirrorState { frontier: archive.compute_frontier(mirror.branch, mirror.size), head });
            }
        }
        states
    }

    /// Stops the node as if power had failed. `World` notifies its peers.
    pub(super) fn simulate_power_off(&mut self, at: Millis) {
        self.now = at;
        self.node = None;
        self.card.clear_sessions_and_seen_gossip();
        self.disk.own.simulate_power_failure(&mut self.random);
        self.disk.fence.simulate_power_failure(&mut self.random);
        self.record_observation(HubObservation::Stopped);
    }

    pub(super) fn schedule_event(&mut self, at: Millis, event: Event) {
        let from = self.no;
        let count = self.card.next_sequence_number();
        self.agenda.push(ScheduledEvent { at, from, count, event });
    }

    pub(super) fn record_observation(&mut self, fact: HubObservation) {
        self.facts.push((self.now, fact));
    }

    /// Describes the hub's state for failure reports.
    pub(super) fn describe_state(&self) -> &'static str {
        match &self.node {
            None => "switched off",
            Some(Node { recovery: Some(_), .. }) => "pulling its log back",
            Some(Node { writer: Some(writer), .. }) if !writer.is_signing_allowed() => "not allowed to sign",
            Some(_) if self.twin.is_some() => "one of two processes",
            Some(_) if !self.is_idle_and_can_sign() => "busy",
            Some(_) => "idle",
        }
    }

    /// Delivers one event of the simulation to this hub: a timer, a finished disk write or signature, a scripted
    /// input, or something from the network. `from` is the hub that scheduled it, which for a message is its
    /// sender.
    fn handle_event(&mut self, environment: &SimEnvironment, from: HubNo, event: Event) {
        match event {
            // Timers and devices name the boot that scheduled them, so that events from before a crash can be ignored.
            // The token is the signing device.
            Event::Tick(boot) if self.node.as_ref().is_some_and(|node| node.boot == boot) => {
                self.run_periodic_tasks(environment)
            }
            Event::Wake(boot) => self.tick_writer(environment, boot),
            Event::DiskDone(boot) => self.complete_writer_disk_write(environment, boot),
            Event::TokenDone(boot) => self.complete_writer_signature(environment, boot),

            // The simulation's own inputs: load, an operator's action, a planned crash or a clock jump.
            Event::Publish { leaves, urgent } => self.publish_random_leaves(environment, leaves, urgent),
            Event::OpenGate => self.override_startup_check(environment),
            Event::Arm(point) => self.armed = point,
            Event::SetClock { by_seconds } => {
                self.clock_offset_s += by_seconds;
                self.record_observation(HubObservation::ClockSet(by_seconds));
            }

            // The network. The sync engine, which copies other hubs' logs, must know which peers are connected.
            Event::PeerUp { peer, session } if self.node.is_some() => {
                self.card.open_session(peer, session);
                self.step_sync_engine(environment, SyncEngineInput::PeerUp(peer.id()), None);
            }
            Event::PeerDown(peer) => {
                self.card.close_session(peer);
                self.step_sync_engine(environment, SyncEngineInput::PeerDown(peer.id()), None);
            }
            Event::Message { session, body } if self.card.is_session_open(from, session) => {
                self.handle_peer_message(environment, from, body)
            }

            // These belong to a process or a session that has ended since.
            Event::Tick(_) | Event::PeerUp { .. } | Event::Message { .. } => {}
        }
    }

    fn run_periodic_tasks(&mut self, environment: &SimEnvironment) {
        let wall = self.wall_clock();
        if let Some(node) = &mut self.node {
            node.heartbeat.queue_due_leaves(wall);
            let boot = node.boot;
            self.schedule_event(self.now + TICK_MS, Event::Tick(boot));
        }
        self.step_sync_engine(environment, SyncEngineInput::Tick, None);
        self.repeat_checkpoint_requests(environment);
        self.widen_startup_check_if_overdue();
        self.retry_stalled_recovery(environment);
        self.append_due_heartbeat(environment);
        if let Some(old) = self.liar.as_ref().and_then(|liar| liar.maybe_pick_message_to_replay(&mut self.random)) {
            let message = self.card.create_gossip(old);
            self.send_gossip_to_peers(environment, None, &message);
        }
    }

    fn publish_random_leaves(&mut self, environment: &SimEnvironment, leaves: u32, urgent: bool) {
        let wall = self.wall_clock();
        let entries = (0..leaves).map(|_| random_private_entry(wall, &mut self.random)).collect();
        let instance = if self.twin.is_some() && self.random.next_bool_per_mille(500) {
            WriterInstance::Twin
        } else {
            WriterInstance::Node
        };
        self.run_writer_and_perform_actions(environment, instance, |writer, context, actions| {
            writer.append(context, entries, urgent, None, actions)
        });
    }

    fn send_gossip_to_peers(&mut self, environment: &SimEnvironment, except: Option<HubNo>, message: &Arc<Gossip>) {
        if self.liar.as_ref().is_some_and(MaliciousHub::is_withholding) {
            return;
        }
        let mut peers = self.card.peers();
        peers.retain(|peer| Some(*peer) != except && !self.card.is_last_gossip_from(*peer, message));
        while peers.len() > GOSSIP_MESH {
            peers.swap_remove(self.random.next_below(peers.len() as u64) as usize);
        }
        for peer in peers {
            self.send_possibly_tampered_message(environment, peer, SimMessage::Gossip(message.clone()));
        }
    }

    fn send_possibly_tampered_message(&mut self, environment: &SimEnvironment, to: HubNo, body: SimMessage) {
        let body = match &mut self.liar {
            Some(liar) => liar.tamper_with_message(&mut self.card, body, &mut self.random),
            None => body,
        };
        self.card.send(environment, self.now, to, body);
    }

    fn resume_heartbeat(&self, environment: &SimEnvironment) -> SimHeartbeat {
        let own = self.disk.own.latest_value();
        let archive = environment.read_archive(self.no);
        let released =
            archive.entries(BranchNo::default()).iter().take(own.signed.map_or(0, |head| head.size.0 as usize));
        let pending = own.pending.iter().flat_map(|pending| pending.entries.iter());
        // Power may have failed before the newest flush was released.
        let last = own.last.iter().flat_map(|(flushed, _)| flushed.entries.iter());
        SimHeartbeat::resume(self.no, released.chain(last).chain(pending).map(Arc::as_ref), own.last_slot)
    }

    fn allocate_boot_number(&mut self) -> BootNumber {
        self.boots += 1;
        BootNumber(self.boots)
    }

    fn writer_time(&self) -> WriterTime {
        WriterTime { wall: self.wall_clock(), millis: self.now }
    }

    /// What the hub's own clock shows.
    fn wall_clock(&self) -> UnixSeconds {
        UnixSeconds((EPOCH_S + self.now / 1_000).saturating_add_signed(self.clock_offset_s))
    }
}

/// Folds a number into a digest.
fn mix_into_digest(digest: u64, number: u64) -> u64 {
    SeededRandom::new(digest ^ number.rotate_left(17)).next()
}
