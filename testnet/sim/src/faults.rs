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
        for hub in founding::hubs(self.plan.hubs) {
            self.control(0, SimIntervention::Start(hub));
        }
        for _ in 0..self.plan.publishes {
            let at = self.random.below(active);
            let hub = self.any_hub();
            // Now and then more than one package's worth, so that catching up crosses package boundaries.
            let most = if self.random.chance(20) { self.plan.leaves_max } else { self.plan.leaves_max.min(8) };
            let leaves = 1 + self.random.below(most);
            let urgent = self.random.chance(300);
            self.hubs[hub.index()].schedule(at, Event::Publish { leaves: leaves as u32, urgent });
        }
        self.schedule_liars();
        self.schedule_faults();
        self.control(active, SimIntervention::Calm);
    }

    /// Carries out an intervention that has become due. A fault that would be unrecoverable now is postponed.
    pub(super) fn do_control(&mut self, intervention: SimIntervention) {
        match intervention {
            // Drop postponed faults once the fault phase has ended.
            fault if self.is_calm && fault.is_fault() => {}

            SimIntervention::Start(hub) => self.start(hub),
            SimIntervention::Leave(hub) => self.leave(hub),

            // A restored hub needs its peers, so a partition waits until it has recovered.
            SimIntervention::Split(side) if self.somebody_is_fragile() => self.later(SimIntervention::Split(side)),
            SimIntervention::Split(side) => {
                self.note(None, format!("split: {} of {} hubs on one side", side.len(), self.plan.hubs));
                self.side = side;
                self.dial();
            }
            SimIntervention::Heal => self.heal(),

            SimIntervention::Copy(hub) => self.back_up_disk(hub),
            SimIntervention::Restore { hub, with_fence } => self.restore(hub, with_fence),
            SimIntervention::AddTwin(hub) => self.add_twin(hub),
            SimIntervention::EndTwin(hub) => self.end_twin(hub),
            SimIntervention::OpenGate(hub) => self.open_gate(hub),
            SimIntervention::Lie(hub, behaviour) => {
                let size = self.hubs[hub.index()].disk.own.read().signed.map_or(0, |head| head.size.0);
                self.hubs[hub.index()].liar = Some(MaliciousHub::new(behaviour, size));
                self.tell(hub, HubObservation::Lies(behaviour.name()));
            }
            SimIntervention::Redial(a, b) => {
                self.hung_up.remove(&(a, b));
                self.dial();
            }

            SimIntervention::Calm => self.end_fault_phase(),
            SimIntervention::Look => self.look(),
        }
    }

    /// Saves a copy of the hub's disk, for a later restore.
    fn back_up_disk(&mut self, hub: HubNo) {
        let disk = &self.hubs[hub.index()].disk;
        let copy = Disk {
            own: JournaledValue::new(disk.own.read().clone()),
            mirrors: disk.mirrors.clone(),
            evidence: disk.evidence.clone(),
            fence: JournaledValue::new(*disk.fence.read()),
        };
        self.copies.insert(hub, copy);
    }

    /// Heals the network, starts all hubs, and begins to watch for convergence.
    fn end_fault_phase(&mut self) {
        self.is_calm = true;
        self.heal();
        for hub in founding::hubs(self.plan.hubs) {
            self.hubs[hub.index()].schedule(self.now, Event::Arm(None));
            self.start(hub);
        }

        self.control(self.now + RETRY_MS, SimIntervention::Look);
    }

    fn schedule_liars(&mut self) {
        let active = self.plan.active_ms;
        for _ in 0..self.plan.faults.liars {
            let mut liars = self.judge.liars.clone();
            liars.insert(self.any_hub());
            // Honest hubs cannot converge if they are connected only through a malicious one.
            if self.environment.links.connected_without(&liars) {
                self.judge.liars = liars;
            }
        }
        for hub in self.judge.liars.clone() {
            let at = self.random.below(active);
            let vice = *self.random.pick(&MaliciousBehaviour::ALL);
            self.control(at, SimIntervention::Lie(hub, vice));
        }
    }

    /// Schedules the plan's faults at random times of the active phase.
    ///
    /// The order of the random draws is part of what a seed means: the regression seeds depend on it.
    fn schedule_faults(&mut self) {
        let active_ms = self.plan.active_ms;
        let faults = self.plan.faults;

        for _ in 0..faults.crashes {
            let at = self.random.below(active_ms);
            let hub = self.any_hub();
            let point = *self.random.pick(&CrashPoint::ALL);
            self.hubs[hub.index()].schedule(at, Event::Arm(Some(point)));
        }

        for _ in 0..faults.absences {
            let at = self.random.below(active_ms);
            let hub = self.any_hub();
            self.control(at, SimIntervention::Leave(hub));
        }

        for _ in 0..faults.partitions {
            let at = self.random.below(active_ms);
            let mut side = BTreeSet::new();
            for hub in founding::hubs(self.plan.hubs) {
                if self.random.chance(500) {
                    side.insert(hub);
                }
            }
            self.control(at, SimIntervention::Split(side));
            self.control_within(at, 5_000..60_000, SimIntervention::Heal);
        }

        // A clock jumps by up to an hour in either direction.
        for _ in 0..faults.clock_jumps {
            let at = self.random.below(active_ms);
            let hub = self.any_hub();
            let by_seconds = self.random.below(7_200) as i64 - 3_600;
            self.hubs[hub.index()].schedule(at, Event::SetClock { by_seconds });
        }

        // The backup is made in the first half, so that the restore is due within the active phase too.
        for _ in 0..faults.restores {
            let hub = self.any_honest_hub();
            let with_fence = self.random.chance(500);
            let copied_at = self.random.below(active_ms / 2);
            self.control(copied_at, SimIntervention::Copy(hub));
            self.control_within(copied_at, 5_000..active_ms / 2, SimIntervention::Restore { hub, with_fence });
        }

        // A twin is a second process that writes the same log.
        for _ in 0..faults.twins {
            let at = self.random.below(active_ms);
            let hub = self.any_honest_hub();
            self.control(at, SimIntervention::AddTwin(hub));
            self.control_within(at, 10_000..60_000, SimIntervention::EndTwin(hub));
        }
    }

    fn leave(&mut self, hub: HubNo) {
        if self.somebody_is_fragile() {
            return self.later(SimIntervention::Leave(hub));
        }
        if self.hubs[hub.index()].node.is_some() {
            self.hubs[hub.index()].stop(self.now);
            self.dial();
            self.control_within(self.now, 1_000..60_000, SimIntervention::Start(hub));
        }
    }

    fn heal(&mut self) {
        if !self.side.is_empty() {
            self.note(None, "partition healed".into());
            self.side.clear();
        }
        self.dial();
    }

    fn restore(&mut self, hub: HubNo, with_fence: bool) {
        let needed = if with_fence { 1 } else { answers_needed(self.plan.hubs) };
        let alone = self.hubs[hub.index()].twin.is_none() && self.side.is_empty();
        let ready = alone && self.hubs[hub.index()].is_at_rest() && self.all_run() && !self.somebody_is_fragile();
        if !ready || !self.others_would_tell(hub, needed) {
            return self.later(SimIntervention::Restore { hub, with_fence });
        }

        let Some(copy) = self.copies.remove(&hub) else { return };
        self.hubs[hub.index()].stop(self.now);
        let disk = &mut self.hubs[hub.index()].disk;
        let fence = if with_fence { copy.fence } else { disk.fence.clone() };
        *disk = Disk { fence, ..copy };
        let size = disk.own.read().signed.map_or(0, |head| head.size.0);
        self.tell(hub, HubObservation::Restored { size, with_fence });

        self.fragile = Some(hub);
        self.dial();
        self.control_within(self.now, 500..5_000, SimIntervention::Start(hub));
    }

    fn add_twin(&mut self, hub: HubNo) {
        let environment = &self.environment;
        let this = &mut self.hubs[hub.index()];
        if this.node.is_some() && this.twin.is_none() {
            this.start_twin(environment);
        }
    }

    fn end_twin(&mut self, hub: HubNo) {
        if self.hubs[hub.index()].twin.is_none() {
            return;
        }
        if !self.hubs[hub.index()].twin_is_idle() || !self.others_would_tell(hub, answers_needed(self.plan.hubs)) {
            // People wait for a second process to finish, however long it takes.
            return self.control(self.now + RETRY_MS, SimIntervention::EndTwin(hub));
        }
        let this = &mut self.hubs[hub.index()];
        this.stop(self.now);
        this.stop_twin();
        self.dial();
        self.control(self.now + RETRY_MS, SimIntervention::Start(hub));
    }

    /// Overrides the start-up check, but only if the missing head was never released.
    fn open_gate(&mut self, hub: HubNo) {
        let this = &self.hubs[hub.index()];
        if this.node.is_none() || this.is_at_rest() {
            return;
        }
        let signed = this.disk.own.read().signed.map_or(0, |head| head.size.0);
        if this.twin.is_none() && signed == self.environment.released(hub).size(BranchNo::default()) {
            self.hubs[hub.index()].schedule(self.now, Event::OpenGate);
        } else {
            self.control(self.now + RETRY_MS, SimIntervention::OpenGate(hub));
        }
    }

    /// Whether any `answers` of the other hubs include one that is honest and holds everything that this hub released.
    fn others_would_tell(&self, hub: HubNo, answers: usize) -> bool {
        let released = self.environment.released(hub).size(BranchNo::default());
        let knows = |other: &&super::hub::Hub| {
            other.no != hub && !self.judge.liars.contains(&other.no) && other.disk.mirrors[hub.index()].head == released
        };
        let others = self.plan.hubs - 1;
        self.hubs.iter().filter(knows).count() + answers > others
    }

    fn all_run(&self) -> bool {
        self.hubs.iter().all(|hub| hub.node.is_some())
    }

    /// Whether a restored hub is still recovering.
    fn somebody_is_fragile(&mut self) -> bool {
        self.fragile = self.fragile.filter(|hub| !self.hubs[hub.index()].is_at_rest());
        self.fragile.is_some()
    }

    fn later(&mut self, control: SimIntervention) {
        if !self.is_calm {
            self.control(self.now + RETRY_MS, control);
        }
    }

    fn any_hub(&mut self) -> HubNo {
        HubNo(self.random.below(self.plan.hubs as u64) as u32)
    }

    fn any_honest_hub(&mut self) -> HubNo {
        let honest: Vec<HubNo> = founding::hubs(self.plan.hubs).filter(|hub| !self.judge.liars.contains(hub)).collect();
        *self.random.pick(&honest)
    }
}
