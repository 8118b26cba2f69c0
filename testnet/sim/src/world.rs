//! The simulation loop: advances all hubs by the minimum link latency, delivers their messages and checks the invariants.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::log::writer::GateOpenReason;
use cresset_protocol::sync::engine::ProtocolViolation;
use rayon::iter::{IndexedParallelIterator, IntoParallelIterator, ParallelIterator};

use super::archive::BranchNo;
use super::disk::Disk;
use super::environment::SimEnvironment;
use super::event::{Event, Millis};
use super::founding::{self, HubNo};
use super::hub::Hub;
use super::invariants::InvariantChecker;
use super::liar::MaliciousBehaviour;
use super::links::LATENCY_MIN_MS;
use super::observation::HubObservation;
use super::outcome::{InvariantViolation, SHOWN_DEFAULT, SimulationFailure, SimulationStats, Trace};
use super::plan::SimulationPlan;
use super::random::SeededRandom;

const PART: u64 = 0x0077_6f72_6c64;
/// Interval between convergence checks.
const LOOK_MS: Millis = 1_000;
/// Delay before a dropped connection is reopened.
const REDIAL_MS: Millis = 10_000;
/// Chance that a client publishes before the start-up check has finished.
const IMPATIENT_PER_MILLE: u64 = 500;
/// Reaction time of the simulated operators.
const PEOPLE_MS: Millis = 30_000;
/// Minimum number of busy hubs per parallel task.
const BUSY_PER_TASK_MIN: usize = 8;

/// A scheduled intervention in the simulation.
#[derive(Clone, Debug)]
pub(super) enum SimIntervention {
    Start(HubNo),
    /// Stops a hub temporarily.
    Leave(HubNo),
    /// The network splits in two.
    Split(BTreeSet<HubNo>),
    /// Ends the partition.
    Heal,
    /// Somebody copies a database with its fence.
    Copy(HubNo),
    /// Restores the copy made by `Copy`.
    Restore {
        hub: HubNo,
        with_fence: bool,
    },
    /// A second process starts.
    AddTwin(HubNo),
    EndTwin(HubNo),
    /// Operators override the start-up check of a hub whose fence names a head that no peer has.
    OpenGate(HubNo),
    /// A hub begins to lie.
    Lie(HubNo, MaliciousBehaviour),
    /// Two hubs dial each other again.
    Redial(HubNo, HubNo),
    /// No more faults.
    Calm,
    /// Checks for convergence.
    Look,
}

pub(crate) struct World {
    pub(super) plan: SimulationPlan,
    pub(super) environment: SimEnvironment,
    pub(super) hubs: Vec<Hub>,
    pub(super) now: Millis,
    pub(super) random: SeededRandom,
    pub(super) checker: InvariantChecker,
    /// One side of a split network; empty if it is whole.
    pub(super) side: BTreeSet<HubNo>,
    /// Neighbours that do not talk at the moment.
    pub(super) hung_up: BTreeSet<(HubNo, HubNo)>,
    pub(super) copies: BTreeMap<HubNo, Disk>,
    /// A restored hub whose gate has not opened yet.
    pub(super) recovering_hub: Option<HubNo>,
    pub(super) is_calm: bool,
    interventions: BTreeMap<(Millis, u32), SimIntervention>,
    intervention_count: u32,
    sessions: BTreeMap<(HubNo, HubNo), u32>,
    session_count: u32,
    stage: SimulationPhase,
    outcome: SimulationStats,
    trace: Trace,
    is_parallel: bool,
}

/// The phases after fault injection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SimulationPhase {
    /// Waiting for the hubs to converge.
    Settling,
    /// Observing the idle network.
    Quiet {
        until: Millis,
    },
    /// Waiting for the hubs to converge again.
    Closing,
    Over,
}

impl World {
    /// Sets up one simulation run: creates the hubs, all switched off, and schedules the plan's starts, publishes
    /// and faults. All randomness derives from the plan's seed, so that a failed run can be repeated exactly.
    pub(crate) fn new(plan: SimulationPlan) -> Self {
        let environment = SimEnvironment::new(&plan);
        let hubs = founding::hub_numbers(plan.hubs).map(|no| Hub::new(no, &environment, plan.seed)).collect();

        let mut world = Self {
            environment,
            hubs,
            now: 0,

            // `PART` gives the world a random stream apart from those of the hubs.
            random: SeededRandom::derive(plan.seed, PART),
            checker: InvariantChecker::new(),

            // No faults yet: the network is not split, no connection is dropped, and no disk is copied.
            side: BTreeSet::new(),
            hung_up: BTreeSet::new(),
            copies: BTreeMap::new(),
            recovering_hub: None,
            is_calm: false,
            interventions: BTreeMap::new(),
            intervention_count: 0,
            sessions: BTreeMap::new(),
            session_count: 0,
            stage: SimulationPhase::Settling,
            outcome: SimulationStats::default(),
            trace: Trace::new(SHOWN_DEFAULT),
            is_parallel: false,
            plan,
        };

        world.schedule_plan();
        world
    }

    /// Runs hubs in parallel on the thread pool that calls [`World::run`]. The result does not change.
    pub(crate) const fn with_parallel_execution(mut self) -> Self {
        self.is_parallel = true;
        self
    }

    pub(crate) fn with_trace_line_limit(mut self, lines: usize) -> Self {
        self.trace = Trace::new(lines);
        self
    }

    /// Runs to completion, passing the simulated time to `progress`.
    ///
    /// # Errors
    /// The first invariant that broke, with what happened before.
    pub(crate) fn run(mut self, mut progress: impl FnMut(Millis)) -> Result<SimulationStats, SimulationFailure> {
        match self.run_event_loop(&mut progress) {
            Ok(()) => {
                self.outcome.leaves =
                    self.honest_hubs().map(|hub| self.environment.read_archive(hub).size(BranchNo::default())).sum();
                self.outcome.lost = self.hubs.iter().map(|hub| hub.card.lost).sum();
                self.outcome.events = self.hubs.iter().map(|hub| hub.events).sum();
                self.outcome.trace = self.trace.finish(self.hubs.iter().map(|hub| hub.trace));
                Ok(self.outcome)
            }
            Err(violation) => Err(SimulationFailure { violation, trace: self.trace.render() }),
        }
    }

    pub(super) fn schedule_intervention(&mut self, at: Millis, control: SimIntervention) {
        self.intervention_count += 1;
        self.interventions.insert((at, self.intervention_count), control);
    }

    /// Schedules `control` a random time in `wait` after `from`.
    pub(super) fn schedule_after_delay(
        &mut self,
        from: Millis,
        wait: std::ops::Range<Millis>,
        control: SimIntervention,
    ) {
        let at = from + self.random.next_in_range(wait);
        self.schedule_intervention(at, control);
    }

    pub(super) fn start_hub_if_stopped(&mut self, hub: HubNo) {
        if self.hubs[hub.index()].node.is_none() {
            self.hubs[hub.index()].start(self.now, &self.environment);
            self.update_sessions();
            if !self.is_calm && self.random.next_bool_per_mille(IMPATIENT_PER_MILLE) {
                self.hubs[hub.index()].schedule_event(self.now + 1, Event::Publish { leaves: 1, urgent: true });
            }
        }
    }

    /// Opens every session that should be open and closes every other.
    ///
    /// Real hubs form a full mesh. In a large simulation, hubs connect only to a few neighbours, unless their start-up check needs
    /// responses from a majority.
    pub(super) fn update_sessions(&mut self) {
        let mut pairs = BTreeSet::new();
        for a in founding::hub_numbers(self.plan.hubs) {
            let pair = |b: HubNo| (a.min(b), a.max(b));
            match self.hubs[a.index()].startup_check_needs_all_peers() {
                true => pairs.extend(founding::hub_numbers(self.plan.hubs).filter(|b| *b != a).map(pair)),
                false => pairs.extend(self.environment.links.neighbours(a).iter().copied().map(pair)),
            }
        }

        pairs.retain(|pair| self.can_hubs_connect(*pair));
        let over: Vec<_> = self.sessions.keys().filter(|pair| !pairs.contains(pair)).copied().collect();
        over.into_iter().for_each(|(a, b)| self.close_session(a, b));
        pairs.retain(|pair| !self.sessions.contains_key(pair));
        pairs.into_iter().for_each(|(a, b)| self.open_session(a, b));
    }

    /// Records something that the simulator did to a hub.
    pub(super) fn record_observation(&mut self, hub: HubNo, fact: HubObservation) {
        self.outcome.count_observation(&fact);
        self.record_trace_line(Some(hub), fact.to_string());
    }

    pub(super) fn record_trace_line(&mut self, hub: Option<HubNo>, what: String) {
        self.trace.record(self.now, hub, what);
    }

    pub(super) fn update_phase_and_schedule_recheck(&mut self) {
        self.stage = match self.stage {
            SimulationPhase::Settling if self.describe_first_unconverged_state().is_none() => {
                self.outcome.settled_ms = self.now - self.plan.active_ms;
                self.checker.start_idle_phase(self.plan.hubs);
                self.record_trace_line(None, "hubs converged; idle phase begins".into());
                SimulationPhase::Quiet { until: self.now + self.plan.quiet_ms }
            }
            SimulationPhase::Quiet { until } if self.now >= until => SimulationPhase::Closing,
            SimulationPhase::Closing if self.describe_first_unconverged_state().is_none() => SimulationPhase::Over,
            stage => stage,
        };
        self.schedule_intervention(self.now + LOOK_MS, SimIntervention::Look);
    }

    /// Advances simulated time until the last phase is over, then checks the final state. Fails if an invariant
    /// breaks, or if the hubs do not converge in time.
    fn run_event_loop(&mut self, progress: &mut impl FnMut(Millis)) -> Result<(), InvariantViolation> {
        while self.stage != SimulationPhase::Over {
            let intervention_at = self.interventions.first_key_value().map(|((at, _), _)| *at);
            let event_at = self.hubs.iter().filter_map(|hub| hub.agenda.next_at()).min();
            let Some(next) = intervention_at.into_iter().chain(event_at).min() else { break };
            self.check_convergence_deadlines(next)?;

            self.now = next;
            progress(next);
            self.run_next_step(intervention_at);
            self.deliver_messages_and_check_observations()?;
        }

        // Each clock jump may give one hub its slots at a time of its own.
        let slot_times = 1 + self.plan.faults.clock_jumps as u32;
        self.checker.check_final_state(&self.environment, self.plan.quiet_ms, slot_times)
    }

    /// Fails if the hubs should have converged before the time `next`.
    fn check_convergence_deadlines(&self, next: Millis) -> Result<(), InvariantViolation> {
        let settled_by = self.plan.active_ms + self.plan.settle_ms;
        let end = settled_by + self.plan.quiet_ms + self.plan.settle_ms;

        let settles_late = self.stage == SimulationPhase::Settling && next > settled_by;
        if settles_late || next > end {
            let what =
                self.describe_first_unconverged_state().unwrap_or_else(|| "converged only after the last check".into());
            return Err(InvariantViolation::Unequal(what));
        }
        Ok(())
    }

    /// Applies the next intervention if it is due now. Otherwise runs the hubs, at most until it is.
    fn run_next_step(&mut self, intervention_at: Option<Millis>) {
        if intervention_at != Some(self.now) {
            // No message arrives within the minimum latency, so the hubs are independent for that long.
            let until = (self.now + LATENCY_MIN_MS).min(intervention_at.unwrap_or(Millis::MAX));
            self.run_hubs_until(until);
        } else if let Some((_, intervention)) = self.interventions.pop_first() {
            self.apply_intervention(intervention);
        }
    }

    /// Runs every hub up to `until`. No new message can arrive before then, so the order does not matter.
    fn run_hubs_until(&mut self, until: Millis) {
        let environment = &self.environment;
        let busy = self.hubs.iter_mut().filter(|hub| hub.agenda.next_at().is_some_and(|at| at < until));
        if self.is_parallel {
            let busy: Vec<&mut Hub> = busy.collect();
            busy.into_par_iter()
                .with_min_len(BUSY_PER_TASK_MIN)
                .for_each(|hub| hub.process_events_before(until, environment));
        } else {
            busy.for_each(|hub| hub.process_events_before(until, environment));
        }
    }

    /// Delivers outgoing messages and checks the hubs' observations.
    fn deliver_messages_and_check_observations(&mut self) -> Result<(), InvariantViolation> {
        let mut facts = Vec::new();
        for index in 0..self.hubs.len() {
            let hub = &mut self.hubs[index];
            facts.extend(hub.facts.drain(..).map(|(at, fact)| (at, hub.no, fact)));
            self.deliver_outbox(index);
        }

        facts.sort_by_key(|(at, hub, _)| (*at, *hub));
        for (at, hub, fact) in facts {
            self.trace.record(at, Some(hub), fact.to_string());
            self.checker.check_and_record_observation(hub, &fact, &mut self.outcome)?;
            self.react_to_hub_observation(hub, &fact);
        }
        Ok(())
    }

    /// Moves the outgoing messages of one hub into the event queues of their recipients.
    fn deliver_outbox(&mut self, sender: usize) {
        let mut outbox = std::mem::take(&mut self.hubs[sender].card.outbox);
        for (to, scheduled) in outbox.drain(..) {
            self.hubs[to.index()].agenda.push(scheduled);
        }

        // Reuse the allocation.
        self.hubs[sender].card.outbox = outbox;
    }

    fn react_to_hub_observation(&mut self, hub: HubNo, fact: &HubObservation) {
        match fact {
            HubObservation::Crashed(_) => {
                self.update_sessions();
                self.schedule_after_delay(self.now + LATENCY_MIN_MS, 500..30_000, SimIntervention::Start(hub));
            }
            HubObservation::Waits
            | HubObservation::GateOpened(GateOpenReason::MajorityConfirmed | GateOpenReason::Override) => {
                self.update_sessions()
            }
            HubObservation::Unaccounted(_) => {
                self.schedule_intervention(self.now + PEOPLE_MS, SimIntervention::OpenGate(hub))
            }
            // The node closes the connection over a head that does not verify.
            HubObservation::Accused { peer, what: ProtocolViolation::Head } => {
                let pair = (hub.min(*peer), hub.max(*peer));
                self.hung_up.insert(pair);
                self.update_sessions();
                self.schedule_intervention(self.now + REDIAL_MS, SimIntervention::Redial(pair.0, pair.1));
            }
            _ => {}
        }
    }

    fn can_hubs_connect(&self, (a, b): (HubNo, HubNo)) -> bool {
        let up = [a, b].iter().all(|hub| self.hubs[hub.index()].node.is_some());
        up && self.side.contains(&a) == self.side.contains(&b) && !self.hung_up.contains(&(a, b))
    }

    fn open_session(&mut self, a: HubNo, b: HubNo) {
        self.session_count += 1;
        let session = self.session_count;
        self.sessions.insert((a, b), session);
        let at = self.now + LATENCY_MIN_MS;
        self.hubs[a.index()].schedule_event(at, Event::PeerUp { peer: b, session });
        self.hubs[b.index()].schedule_event(at, Event::PeerUp { peer: a, session });
    }

    fn close_session(&mut self, a: HubNo, b: HubNo) {
        self.sessions.remove(&(a, b));
        let at = self.now + LATENCY_MIN_MS;
        self.hubs[a.index()].schedule_event(at, Event::PeerDown(b));
        self.hubs[b.index()].schedule_event(at, Event::PeerDown(a));
    }

    fn honest_hubs(&self) -> impl Iterator<Item = HubNo> + '_ {
        founding::hub_numbers(self.plan.hubs).filter(|hub| !self.checker.liars.contains(hub))
    }

    /// What still differs between honest hubs, or keeps one of them busy.
    fn describe_first_unconverged_state(&self) -> Option<String> {
        let truth: Vec<(HubNo, u64)> =
            self.honest_hubs().map(|log| (log, self.environment.read_archive(log).size(BranchNo::default()))).collect();
        for (no, released) in &truth {
            let hub = &self.hubs[no.index()];
            let signed = hub.disk.own.latest_value().signed.map_or(0, |head| head.size.0);
            if hub.twin.is_some() || !hub.is_idle_and_can_sign() || signed != *released {
                return Some(format!("{no} has signed {signed} of {released} leaves and is {}", hub.describe_state()));
            }
            for (log, size) in truth.iter().filter(|(log, _)| log != no) {
                let held = hub.disk.mirrors[log.index()].head;
                if held != *size {
                    return Some(format!("{no} holds {held} of {size} leaves of {log}"));
                }
            }
        }
        self.find_disputed_fork()
    }

    /// Describes a fork on whose existence or position honest hubs disagree.
    fn find_disputed_fork(&self) -> Option<String> {
        for log in &self.checker.liars {
            let frozen = || self.honest_hubs().map(|hub| (hub, self.hubs[hub.index()].frozen_log_size(&log.log_id())));
            let Some(at) = frozen().filter_map(|(_, at)| at).min() else { continue };
            if let Some((hub, other)) = frozen().find(|(_, other)| *other != Some(at)) {
                return Some(format!("{hub} counts the forked log of {log} up to {other:?}, others up to {at}"));
            }
        }
        None
    }
}
