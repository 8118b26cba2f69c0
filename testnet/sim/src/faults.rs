//! Schedules and injects faults.
//!
//! Three unrecoverable faults are never injected (see `protocol-spec/08-storage.md`): restoring a database when no honest
//! responding peer has its newest leaves; restoring the fence too while any peer is behind; and stopping a second writer before
//! peers have its leaves.

use std::collections::BTreeSet;

use cresset_protocol::log::writer::answers_needed;

use super::archive::BranchNo;
use super::crash::CrashPoint;
use super::disk::{Disk, JournaledValue};
use super::event::{Event, Millis};
use super::founding::{self, HubNo};
use super::liar::{MaliciousBehaviour, MaliciousHub};
use super::observation::HubObservation;
use super::world::{SimIntervention, World};

impl SimIntervention {
    const fn is_fault(&self) -> bool {
        matches!(
            self,
            Self::Leave(_) | Self::Split(_) | Self::Restore { .. } | Self::AddTwin(_) | Self::Lie(..) | Self::Copy(_)
        )
    }
}

/// Delay before a postponed fault is tried again.
const RETRY_MS: Millis = 1_000;

impl World {
    pub(super) fn schedule_plan(&mut self) {
        let active = self.plan.active_ms;
        for hub in founding::hub_numbers(self.plan.hubs) {
            self.schedule_intervention(0, SimIntervention::Start(hub));
        }
        for _ in 0..self.plan.publishes {
            let at = self.random.next_below(active);
            let hub = self.pick_random_hub();
            // Now and then more than one package's worth, so that catching up crosses package boundaries.
            let most =
                if self.random.next_bool_per_mille(20) { self.plan.leaves_max } else { self.plan.leaves_max.min(8) };
            let leaves = 1 + self.random.next_below(most);
            let urgent = self.random.next_bool_per_mille(300);
            self.hubs[hub.index()].schedule_event(at, Event::Publish { leaves: leaves as u32, urgent });
        }
        self.pick_and_schedule_malicious_hubs();
        self.schedule_faults();
        self.schedule_intervention(active, SimIntervention::Calm);
    }

    /// Carries out one scheduled step of the simulation's script, such as stopping a hub, splitting the network or
    /// restoring an old disk. A run has a phase with faults, then a calm one in which the hubs must come to agree.
    /// A fault from which the hubs could not recover now is postponed.
    pub(super) fn apply_intervention(&mut self, intervention: SimIntervention) {
        match intervention {
            // Drop postponed faults once the fault phase has ended.
            fault if self.is_calm && fault.is_fault() => {}

            SimIntervention::Start(hub) => self.start_hub_if_stopped(hub),
            SimIntervention::Leave(hub) => self.take_hub_offline_temporarily(hub),

            // A restored hub needs its peers, so a partition waits until it has recovered.
            SimIntervention::Split(side) if self.refresh_recovery_status() => {
                self.postpone_unless_faults_ended(SimIntervention::Split(side))
            }
            SimIntervention::Split(side) => self.start_partition(side),
            SimIntervention::Heal => self.heal_partition(),

            // Operating mistakes and attacks. A twin is a second process that writes the same log.
            SimIntervention::Copy(hub) => self.back_up_disk(hub),
            SimIntervention::Restore { hub, with_fence } => self.restore_disk_or_postpone(hub, with_fence),
            SimIntervention::AddTwin(hub) => self.start_duplicate_writer_if_possible(hub),
            SimIntervention::EndTwin(hub) => self.stop_duplicate_writer_when_safe(hub),

            // An operator lets a hub sign without waiting for its peers to check its log.
            SimIntervention::OpenGate(hub) => self.override_startup_check_if_safe(hub),
            SimIntervention::Lie(hub, behaviour) => self.make_malicious(hub, behaviour),

            // Two hubs whose connection was dropped may connect again.
            SimIntervention::Redial(a, b) => {
                self.hung_up.remove(&(a, b));
                self.update_sessions();
            }

            // The run's own progress: end the faults, and check periodically whether the hubs agree.
            SimIntervention::Calm => self.end_fault_phase(),
            SimIntervention::Look => self.update_phase_and_schedule_recheck(),
        }
    }

    /// Cuts the hubs of `side` off from all others.
    fn start_partition(&mut self, side: BTreeSet<HubNo>) {
        self.record_trace_line(None, format!("split: {} of {} hubs on one side", side.len(), self.plan.hubs));
        self.side = side;
        self.update_sessions();
    }

    /// Lets a hub misbehave from the current size of its log on.
    fn make_malicious(&mut self, hub: HubNo, behaviour: MaliciousBehaviour) {
        let size = self.hubs[hub.index()].disk.own.latest_value().signed.map_or(0, |head| head.size.0);
        self.hubs[hub.index()].liar = Some(MaliciousHub::new(behaviour, size));
        self.record_observation(hub, HubObservation::Lies(behaviour.description()));
    }

    /// Saves a copy of the hub's disk, for a later restore.
    fn back_up_disk(&mut self, hub: HubNo) {
        let disk = &self.hubs[hub.index()].disk;
        let copy = Disk {
            own: JournaledValue::new(disk.own.latest_value().clone()),
            mirrors: disk.mirrors.clone(),
            evidence: disk.evidence.clone(),
            fence: JournaledValue::new(*disk.fence.latest_value()),
        };
        self.copies.insert(hub, copy);
    }

    /// Heals the network, starts all hubs, and begins to watch for convergence.
    fn end_fault_phase(&mut self) {
        self.is_calm = true;
        self.heal_partition();
        for hub in founding::hub_numbers(self.plan.hubs) {
            self.hubs[hub.index()].schedule_event(self.now, Event::Arm(None));
            self.start_hub_if_stopped(hub);
        }

        self.schedule_intervention(self.now + RETRY_MS, SimIntervention::Look);
    }

    fn pick_and_schedule_malicious_hubs(&mut self) {
        let active = self.plan.active_ms;
        for _ in 0..self.plan.faults.liars {
            let mut liars = self.checker.liars.clone();
            liars.insert(self.pick_random_hub());
            // Honest hubs cannot converge if they are connected only through a malicious one.
            if self.environment.links.is_connected_without(&liars) {
                self.checker.liars = liars;
            }
        }
        for hub in self.checker.liars.clone() {
            let at = self.random.next_below(active);
            let vice = *self.random.pick(&MaliciousBehaviour::ALL);
            self.schedule_intervention(at, SimIntervention::Lie(hub, vice));
        }
    }

    /// Schedules the plan's faults at random times of the active phase.
    ///
    /// The order of the random draws is part of what a seed means: the regression seeds depend on it.
    fn schedule_faults(&mut self) {
        let active_ms = self.plan.active_ms;
        let faults = self.plan.faults;

        self.schedule_crashes(faults.crashes, active_ms);
        self.schedule_hub_outages(faults.absences, active_ms);
        self.schedule_partitions(faults.partitions, active_ms);
        self.schedule_clock_jumps(faults.clock_jumps, active_ms);
        self.schedule_restores(faults.restores, active_ms);
        self.schedule_duplicate_writers(faults.twins, active_ms);
    }

    /// Schedules power failures, each at a random step of a hub's writer.
    fn schedule_crashes(&mut self, count: usize, active_ms: Millis) {
        for _ in 0..count {
            let at = self.random.next_below(active_ms);
            let hub = self.pick_random_hub();
            let point = *self.random.pick(&CrashPoint::ALL);
            self.hubs[hub.index()].schedule_event(at, Event::Arm(Some(point)));
        }
    }

    /// Schedules hubs to go offline.
    fn schedule_hub_outages(&mut self, count: usize, active_ms: Millis) {
        for _ in 0..count {
            let at = self.random.next_below(active_ms);
            let hub = self.pick_random_hub();
            self.schedule_intervention(at, SimIntervention::Leave(hub));
        }
    }

    /// Schedules partitions into random halves, each of which heals within a minute.
    fn schedule_partitions(&mut self, count: usize, active_ms: Millis) {
        for _ in 0..count {
            let at = self.random.next_below(active_ms);
            let mut side = BTreeSet::new();
            for hub in founding::hub_numbers(self.plan.hubs) {
                if self.random.next_bool_per_mille(500) {
                    side.insert(hub);
                }
            }
            self.schedule_intervention(at, SimIntervention::Split(side));
            self.schedule_after_delay(at, 5_000..60_000, SimIntervention::Heal);
        }
    }

    /// Schedules clocks to jump by up to an hour in either direction.
    fn schedule_clock_jumps(&mut self, count: usize, active_ms: Millis) {
        for _ in 0..count {
            let at = self.random.next_below(active_ms);
            let hub = self.pick_random_hub();
            let by_seconds = self.random.next_below(7_200) as i64 - 3_600;
            self.hubs[hub.index()].schedule_event(at, Event::SetClock { by_seconds });
        }
    }

    /// Schedules backups in the first half of the active phase, so that their restores are due within it too.
    fn schedule_restores(&mut self, count: usize, active_ms: Millis) {
        for _ in 0..count {
            let hub = self.pick_honest_hub();
            let with_fence = self.random.next_bool_per_mille(500);
            let copied_at = self.random.next_below(active_ms / 2);
            self.schedule_intervention(copied_at, SimIntervention::Copy(hub));
            self.schedule_after_delay(copied_at, 5_000..active_ms / 2, SimIntervention::Restore { hub, with_fence });
        }
    }

    /// Schedules twins: second processes that write a hub's log for up to a minute.
    fn schedule_duplicate_writers(&mut self, count: usize, active_ms: Millis) {
        for _ in 0..count {
            let at = self.random.next_below(active_ms);
            let hub = self.pick_honest_hub();
            self.schedule_intervention(at, SimIntervention::AddTwin(hub));
            self.schedule_after_delay(at, 10_000..60_000, SimIntervention::EndTwin(hub));
        }
    }

    fn take_hub_offline_temporarily(&mut self, hub: HubNo) {
        if self.refresh_recovery_status() {
            return self.postpone_unless_faults_ended(SimIntervention::Leave(hub));
        }
        if self.hubs[hub.index()].node.is_some() {
            self.hubs[hub.index()].simulate_power_off(self.now);
            self.update_sessions();
            self.schedule_after_delay(self.now, 1_000..60_000, SimIntervention::Start(hub));
        }
    }

    fn heal_partition(&mut self) {
        if !self.side.is_empty() {
            self.record_trace_line(None, "partition healed".into());
            self.side.clear();
        }
        self.update_sessions();
    }

    /// Stops a hub and puts its old disk back, or tries again later if the hub could not recover from that now.
    fn restore_disk_or_postpone(&mut self, hub: HubNo, with_fence: bool) {
        let needed = if with_fence { 1 } else { answers_needed(self.plan.hubs) };
        if !self.is_idle_in_healthy_network(hub)
            || self.refresh_recovery_status()
            || !self.can_recover_from_peers(hub, needed)
        {
            return self.postpone_unless_faults_ended(SimIntervention::Restore { hub, with_fence });
        }

        let Some(copy) = self.copies.remove(&hub) else { return };
        self.hubs[hub.index()].simulate_power_off(self.now);
        self.replace_disk(hub, copy, with_fence);

        self.recovering_hub = Some(hub);
        self.update_sessions();
        self.schedule_after_delay(self.now, 500..5_000, SimIntervention::Start(hub));
    }

    /// Whether the hub has a single, idle writer, while all hubs run and the network is not split.
    fn is_idle_in_healthy_network(&self, hub: HubNo) -> bool {
        let hub = &self.hubs[hub.index()];
        hub.twin.is_none() && self.side.is_empty() && hub.is_idle_and_can_sign() && self.are_all_hubs_running()
    }

    /// Replaces the hub's database by that of `copy`, and its fence too if `with_fence`.
    fn replace_disk(&mut self, hub: HubNo, copy: Disk, with_fence: bool) {
        let disk = &mut self.hubs[hub.index()].disk;
        let fence = if with_fence { copy.fence } else { disk.fence.clone() };
        *disk = Disk { fence, ..copy };

        let size = disk.own.latest_value().signed.map_or(0, |head| head.size.0);
        self.record_observation(hub, HubObservation::Restored { size, with_fence });
    }

    fn start_duplicate_writer_if_possible(&mut self, hub: HubNo) {
        let environment = &self.environment;
        let this = &mut self.hubs[hub.index()];
        if this.node.is_some() && this.twin.is_none() {
            this.start_duplicate_writer(environment);
        }
    }

    fn stop_duplicate_writer_when_safe(&mut self, hub: HubNo) {
        if self.hubs[hub.index()].twin.is_none() {
            return;
        }
        if !self.hubs[hub.index()].is_duplicate_idle_or_blocked()
            || !self.can_recover_from_peers(hub, answers_needed(self.plan.hubs))
        {
            // People wait for a second process to finish, however long it takes.
            return self.schedule_intervention(self.now + RETRY_MS, SimIntervention::EndTwin(hub));
        }
        let this = &mut self.hubs[hub.index()];
        this.simulate_power_off(self.now);
        this.stop_duplicate_writer_and_requeue();
        self.update_sessions();
        self.schedule_intervention(self.now + RETRY_MS, SimIntervention::Start(hub));
    }

    /// Overrides the start-up check, but only if the missing head was never released.
    fn override_startup_check_if_safe(&mut self, hub: HubNo) {
        let this = &self.hubs[hub.index()];
        if this.node.is_none() || this.is_idle_and_can_sign() {
            return;
        }
        let signed = this.disk.own.latest_value().signed.map_or(0, |head| head.size.0);
        if this.twin.is_none() && signed == self.environment.read_archive(hub).size(BranchNo::default()) {
            self.hubs[hub.index()].schedule_event(self.now, Event::OpenGate);
        } else {
            self.schedule_intervention(self.now + RETRY_MS, SimIntervention::OpenGate(hub));
        }
    }

    /// Whether any `answers` of the other hubs include one that is honest and holds everything that this hub released.
    fn can_recover_from_peers(&self, hub: HubNo, answers: usize) -> bool {
        let released = self.environment.read_archive(hub).size(BranchNo::default());
        let knows = |other: &&super::hub::Hub| {
            other.no != hub
                && !self.checker.liars.contains(&other.no)
                && other.disk.mirrors[hub.index()].head == released
        };
        let others = self.plan.hubs - 1;
        self.hubs.iter().filter(knows).count() + answers > others
    }

    fn are_all_hubs_running(&self) -> bool {
        self.hubs.iter().all(|hub| hub.node.is_some())
    }

    /// Forgets a restored hub once it has recovered. Returns whether one is still recovering.
    fn refresh_recovery_status(&mut self) -> bool {
        self.recovering_hub = self.recovering_hub.filter(|hub| !self.hubs[hub.index()].is_idle_and_can_sign());
        self.recovering_hub.is_some()
    }

    fn postpone_unless_faults_ended(&mut self, control: SimIntervention) {
        if !self.is_calm {
            self.schedule_intervention(self.now + RETRY_MS, control);
        }
    }

    fn pick_random_hub(&mut self) -> HubNo {
        HubNo(self.random.next_below(self.plan.hubs as u64) as u32)
    }

    fn pick_honest_hub(&mut self) -> HubNo {
        let honest: Vec<HubNo> =
            founding::hub_numbers(self.plan.hubs).filter(|hub| !self.checker.liars.contains(hub)).collect();
        *self.random.pick(&honest)
    }
}
