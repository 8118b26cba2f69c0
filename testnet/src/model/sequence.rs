//! Runs one sequence on a new consortium, beside the model.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;

use super::clock::TestClock;
use super::compare::{self, Fault, FaultKind};
use super::consortium::{Consortium, FOUNDERS, Platform};
use super::deliveries::Deliveries;
use super::disturb;
use super::hubs::{Hubs, Uuids, map_concurrently};
use super::outputs::Output;
use super::perform::Performer;
use super::polling::PollingClient;
use super::reference::{Model, Operation};
use super::step::{Action, Channel, Disturbance, Member, Object, Step, to_word};
use crate::browser::Browser;
use crate::full_disk::FillableDisk;
use crate::network::Network;
use crate::officers::Officers;
use crate::process::{DaemonLifetime, Programs};
use crate::topology::Topology;

/// People who act at once, on different objects. They share the hub's signatures, which cost the most.
const PERFORMERS: usize = 12;
/// The idle time in which an action must take effect at all connected hubs.
const ACTION_TIME: Duration = Duration::from_secs(8);
/// The idle time in which hubs must catch up after a disturbance. An embargo's timer takes 30 s to notice a clock step.
const RECOVERY_TIME: Duration = Duration::from_secs(40);

/// The first fault of an object, and the number of steps that had begun by then.
pub(super) type Finding = (Fault, usize);

/// Runs possible steps on new hubs, whose files it leaves in `directory`. An error is a fault that does not belong to a single
/// object.
pub(super) fn run(directory: &Path, platform: &mut Platform, steps: &[Step]) -> Result<Vec<Finding>> {
    let consortium = platform.provide_consortium()?;
    let findings = run_in_consortium(platform, consortium, steps);

    std::fs::rename(platform.hubs_directory(), directory)?;
    std::fs::write(directory.join("steps"), String::from_iter(steps.iter().map(|step| format!("{step}\n"))))?;
    findings
}

fn run_in_consortium(platform: &Platform, consortium: Consortium, steps: &[Step]) -> Result<Vec<Finding>> {
    let Platform { programs, clock, .. } = platform;
    let Consortium { topology, id, clients, pollers: [at_poller, lu_poller], puller, .. } = consortium;
    let origin = prepare_machine(programs, clock, &topology, Member::At, steps)?;
    let recipient = prepare_machine(&platform.recipient, clock, &topology, Member::Lu, steps)?;

    let mut network = Network::new_stopped(programs, &topology, DaemonLifetime::Story);
    network.set_programs(Member::At as usize, &origin);
    network.set_programs(Member::Lu as usize, &recipient);
    let officers = Officers { programs, topology: &topology, consortium: &id, version: 1 };

    let mut hubs = Hubs::new(network, officers, clock, clients)?;
    hubs.connect_copies(puller)?;
    hubs.start(&FOUNDERS)?;
    hubs.wait_until_connected()?;

    let pollers = [PollingClient::new(Member::At, at_poller), PollingClient::new(Member::Lu, lu_poller)];
    let mut run = Run {
        hubs,
        pollers,
        model: Model::default(),
        uuids: BTreeMap::new(),
        deliveries: Deliveries::default(),
        findings: BTreeMap::new(),
        begun: 0,
        is_settled: true,
    };
    run.execute_steps(steps)?;
    run.run_final_checks(steps)?;
    Ok(run.findings.into_values().collect())
}

/// Returns the programs of one hub, with a wall clock of its own, and a disk of its own if a step fills it.
fn prepare_machine(
    programs: &Programs,
    clock: &TestClock,
    topology: &Topology,
    member: Member,
    steps: &[Step],
) -> Result<Programs> {
    let site = &topology.hubs[member as usize];
    let mut programs = programs.clone();
    programs.clock = Some(clock.shifted.create_for_machine(&site.directory)?);

    let fills_disk =
        |step: &Step| step.begun().is_some_and(|begun| begun.is_full_disk() && begun.affected_member() == member);
    if steps.iter().any(fills_disk) {
        programs.disk = Some(FillableDisk::create(site)?);
    }
    Ok(programs)
}

/// Lists each object's actions, in the order of `steps`.
fn group_actions_by_object(steps: &[Step]) -> BTreeMap<Object, Vec<Action>> {
    let mut by_object = BTreeMap::<Object, Vec<Action>>::new();
    for step in steps {
        if let Step::Act(object, action) = step {
            by_object.entry(*object).or_default().push(*action);
        }
    }
    by_object
}

struct Run<'a> {
    hubs: Hubs<'a>,
    pollers: [PollingClient; 2],
    model: Model,
    uuids: BTreeMap<u32, Uuids>,
    deliveries: Deliveries,
    findings: BTreeMap<u32, Finding>,
    begun: usize,
    /// Whether the hubs have had their time since the last step.
    is_settled: bool,
}

impl Run<'_> {
    fn execute_steps(&mut self, steps: &[Step]) -> Result<()> {
        for group in steps.chunk_by(|one, next| matches!((one, next), (Step::Act(..), Step::Act(..)))) {
            match group[0] {
                Step::Act(..) => self.perform_actions_in_rounds(group)?,
                Step::Begin(disturbance) | Step::Meanwhile(disturbance) => self.begin_disturbance(disturbance)?,
                Step::End => self.end_disturbance(self.model.situation.ongoing.len().saturating_sub(1))?,
                Step::EndFirst => self.end_disturbance(0)?,
            }
        }
        Ok(())
    }

    /// Performs actions in rounds, each with at most one action for an object.
    fn perform_actions_in_rounds(&mut self, steps: &[Step]) -> Result<()> {
        self.begun += steps.len();
        let by_object = group_actions_by_object(steps);

        let uses_console = by_object.keys().any(|object| object.channel == Channel::Console);
        let sign_in = || self.hubs.runtime.block_on(Browser::sign_in(self.hubs.hub(Member::At)));
        let browser = uses_console.then(sign_in).transpose()?;

        for round in 0..by_object.values().map(Vec::len).max().unwrap_or_default() {
            self.settle_last_step()?;
            let jobs = self.apply_round_to_model(&by_object, round)?;
            self.perform_jobs_concurrently(&jobs, browser.as_ref());
            self.is_settled = false;
        }
        Ok(())
    }

    /// Applies one round to the model, and returns what to do at the hubs. Objects with a fault take no further part.
    fn apply_round_to_model(
        &mut self,
        by_object: &BTreeMap<Object, Vec<Action>>,
        round: usize,
    ) -> Result<Vec<(Object, Action, Operation)>> {
        let mut jobs = Vec::new();
        for (&object, actions) in by_object.iter().filter(|(object, _)| !self.findings.contains_key(&object.number)) {
            let Some(&action) = actions.get(round) else { continue };
            let operation = self.model.apply_action(object, action);
            jobs.push((object, action, operation.with_context(|| format!("{action:?} of {object} is impossible"))?));
        }
        Ok(jobs)
    }

    fn perform_jobs_concurrently(&mut self, jobs: &[(Object, Action, Operation)], browser: Option<&Browser>) {
        let holds = self.model.situation.has(Disturbance::Hold);
        let outcomes = map_concurrently(PERFORMERS, jobs, |(object, _, operation)| {
            let uuids = self.uuids.get(&object.number).cloned().unwrap_or_default();
            let mut performer = Performer { hubs: &self.hubs, browser, object: *object, uuids, holds };
            performer.perform_operation(operation).map(|()| performer.uuids)
        });

        for ((object, action, operation), outcome) in jobs.iter().zip(outcomes) {
            self.deliveries.record_operation(operation);
            match outcome {
                Ok(uuids) => drop(self.uuids.insert(object.number, uuids)),
                Err(error) => {
                    let detail = format!("{} fails: {error:#}", to_word(action));
                    self.record_faults_and_untrack_objects(vec![Fault {
                        object: object.number,
                        kind: FaultKind::Refusal,
                        detail,
                    }]);
                }
            }
        }
    }

    fn begin_disturbance(&mut self, disturbance: Disturbance) -> Result<()> {
        // A crash interrupts the work on the last actions.
        if !disturbance.is_crash() {
            self.settle_last_step()?;
        }

        self.begun += 1;
        self.model.advance_to(self.hubs.clock.shifted.now()?);
        self.model.begin_disturbance(disturbance);
        self.is_settled = false;
        disturb::begin(&mut self.hubs, disturbance).with_context(|| format!("cannot begin {}", to_word(&disturbance)))
    }

    fn end_disturbance(&mut self, position: usize) -> Result<()> {
        self.settle_last_step()?;
        let &(disturbance, since) = self.model.situation.ongoing.get(position).context("no disturbance has begun")?;
        if disturbance.is_breach() {
            disturb::quarantine(&self.hubs, disturbance.affected_member(), since)?;
        }

        // A breach counts as a quarantine only once that is ordered.
        let is_unsettled = self.model.situation.has_any(|ongoing| {
            !ongoing.allows_origin_actions_meanwhile() || (ongoing.is_breach() && ongoing != disturbance)
        });
        if !is_unsettled && disturbance.has_quarantine() {
            // It is lifted before the final comparison of all outputs. Reading MISP's feed counts as a pull, after
            // which an erasure destroys the whole object (`docs/reference/sensitive-content.md`).
            let mut outputs = Output::value_variants().to_vec();
            // A MISP server keeps what a quarantine hides, because that makes no new version (`docs/guides/misp.md`).
            outputs.retain(|output| !matches!(output, Output::MispFeed | Output::MispServer | Output::Siem));
            self.check_outputs_and_record_faults(&outputs)?;

            // The hub's own outputs follow an order at once, but a SIEM has to be sent its withdrawals.
            self.hubs.clock.wait_until_idle(ACTION_TIME)?;
            self.model.advance_to(self.hubs.clock.shifted.now()?);
            self.check_outputs_and_record_faults(&[Output::Siem])?;
        } else if !is_unsettled {
            self.check_outputs_and_record_faults(Output::QUICK)?;
        }

        self.begun += 1;
        if disturbance == Disturbance::RestoreRecipientAlone {
            self.model.isolate_restored_lu();
            disturb::restore_without_peers(&mut self.hubs).context("cannot start LU without peers")?;
            self.await_idle_and_advance_model(RECOVERY_TIME)?;
            self.check_outputs_and_record_faults(Output::QUICK)?;
        }

        self.model.end_disturbance(position);
        disturb::end(&mut self.hubs, disturbance).with_context(|| format!("cannot end {}", to_word(&disturbance)))?;
        if !self.model.situation.has_any(Disturbance::cuts_connections) {
            self.hubs.wait_until_connected()?;
        }

        self.await_idle_and_advance_model(RECOVERY_TIME)?;
        self.check_outputs_and_record_faults(Output::QUICK)
    }

    fn run_final_checks(&mut self, steps: &[Step]) -> Result<()> {
        let has_begun = |disturbance| steps.iter().any(|step| step.begun() == Some(disturbance));

        // So many withdrawals count as a mass withdrawal, and their receipts are overdue until a person confirms it.
        if has_begun(Disturbance::DaysPass) {
            for member in [Member::Lu, Member::Ee] {
                self.hubs.run_command(member, "object withdrawals confirm --from AT")?;
            }
        }

        self.await_idle_and_advance_model(disturb::SIGHTINGS_DELAY)?;
        self.check_outputs_and_record_faults(Output::value_variants())?;
        self.check_polled_copies()?;
        self.record_faults_and_untrack_objects(compare::find_receipt_faults(&self.hubs, &self.model, &self.uuids)?);
        self.record_faults_and_untrack_objects(compare::find_undestroyed_copies(&self.hubs, &self.model, &self.uuids)?);

        // A slot that ended between two exports would make the first bundle incomplete.
        disturb::advance_clock_to_slot_end(&self.hubs)?;

        // A lost disk takes the records of its last minutes, and of an emergency stop, with it (`docs/limits.md`).
        let loses_records = has_begun(Disturbance::RestoreOriginEarly) || loses_disk_during_stop(steps);
        compare::export_and_audit_bundles(&self.hubs, &self.deliveries, loses_records)?;

        // An expiry shows only then, and nothing else may change.
        self.execute_steps(&[Step::Begin(Disturbance::DaysPass), Step::End])?;
        self.check_outputs_and_record_faults(Output::COPIES)?;
        self.check_polled_copies()
    }

    /// Gives the hubs the time in which the last step must take effect, unless they have had it.
    fn settle_last_step(&mut self) -> Result<()> {
        if !self.is_settled {
            return self.await_idle_and_advance_model(ACTION_TIME);
        }
        self.model.advance_to(self.hubs.clock.shifted.now()?);
        Ok(())
    }

    fn await_idle_and_advance_model(&mut self, idle_time: Duration) -> Result<()> {
        self.hubs.clock.wait_until_idle(idle_time)?;
        self.poll_running_hubs()?;
        self.is_settled = true;
        self.model.advance_to(self.hubs.clock.shifted.now()?);
        Ok(())
    }

    /// Unlike people, clients also call a hub that is suspended, has a wrong clock, or is about to lose its disk.
    fn poll_running_hubs(&mut self) -> Result<()> {
        let running = self.hubs.network.running_hubs();
        for poller in &mut self.pollers {
            if running.contains(&(poller.member as usize)) {
                poller.poll(&self.hubs)?;
            }
        }

        if let Some(server) = &self.hubs.misp_server
            && running.contains(&(Member::Lu as usize))
        {
            server.pull()?;
        }
        Ok(())
    }

    fn check_polled_copies(&mut self) -> Result<()> {
        self.poll_running_hubs()?;

        let mut faults = Vec::new();
        for poller in &self.pollers {
            faults.extend(poller.find_differences(&self.hubs)?);
        }
        self.record_faults_and_untrack_objects(faults);
        Ok(())
    }

    fn check_outputs_and_record_faults(&mut self, outputs: &[Output]) -> Result<()> {
        let faults =
            compare::find_output_differences(&self.hubs, &self.model, &self.uuids, outputs, &mut self.deliveries)?;
        self.record_faults_and_untrack_objects(faults);
        Ok(())
    }

    /// Keeps the worst fault of each object, and stops following it: the model no longer knows its state.
    fn record_faults_and_untrack_objects(&mut self, mut faults: Vec<Fault>) {
        faults.sort_by_key(|fault| fault.kind);
        for fault in faults {
            self.model.objects.remove(&fault.object);
            self.findings.entry(fault.object).or_insert((fault, self.begun));
        }
    }
}

/// Whether the origin's restore overlaps its emergency stop.
fn loses_disk_during_stop(steps: &[Step]) -> bool {
    use Disturbance::{DeadTokenOrigin, EmergencyStop, RestoreOrigin};

    let beginnings = Vec::from_iter(steps.iter().filter(|step| step.begun().is_some()));
    beginnings.windows(2).any(|pair| {
        matches!(
            pair,
            [Step::Begin(EmergencyStop), Step::Meanwhile(RestoreOrigin | DeadTokenOrigin)]
                | [Step::Begin(RestoreOrigin | DeadTokenOrigin), Step::Meanwhile(EmergencyStop)]
        )
    })
}
