//! The policy changes under running hubs: officers agree on a bundle, and one hub adopts a national one, and takes it back.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::answers::PublishOutput;
use crate::audit;
use crate::disk;
use crate::fixture;
use crate::founding::{self, TestPkiAdmin, roster_file};
use crate::hub::PublishOutcome;
use crate::network::Network;
use crate::process::{Programs, run_expecting_exit_codes as run_program};
use crate::story::StepReporter;
use crate::topology::Topology;

const HUBS: usize = 4;
const OFFICERS: usize = 3;
/// The hub that publishes, and adopts national policies.
const AUSTRIA: usize = 0;
/// The hub that the officers give their bundle to.
const LUXEMBOURG: usize = 1;
/// The hub that the national policy does not affect.
const FRANCE: usize = 3;
const DEADLINE: Duration = Duration::from_secs(60);
/// First event number after the audit, chosen above all earlier ones.
const AFTER_THE_AUDIT: usize = 1_000;
/// Lowest exit code of an audit that failed verification.
const FAULT_MIN: i32 = 20;

const AGREED: &str = r#"@id("not-to-estonia")
@clause("9.1")
@words("an exercise: Estonia gets nothing")
forbid (principal, action == Action::"release", resource)
when { principal.country == "EE" };
"#;
const NATIONAL: &str = r#"@id("not-to-luxembourg")
@words("an exercise: Luxembourg gets nothing from here")
forbid (principal, action == Action::"release", resource)
when { principal.country == "LU" };
"#;
/// A national policy that tries to widen sharing, and must be rejected.
const WIDENING: &str = r#"@id("everything-to-all")
@words("share more")
permit (principal, action == Action::"release", resource);
"#;

/// Changes the consortium's policy and a national one while four hubs run, and checks who receives each event.
pub(crate) fn run_policy_change_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    println!("Policy: officers and a hub change what may leave, while the hubs run.");

    let founded = founding::found_consortium(&story, &programs, &topology, None)?;
    let mut network = story.run_step("Start the hubs", || Network::start_connected(&programs, &topology))?;

    let mut scenario = PolicyScenario { programs: &programs, topology: &topology, network: &mut network, events: 0 };
    story.run_step("The consortium agrees on a policy", || {
        scenario.test_agreed_policy_rollout(&story, &founded.consortium)
    })?;
    story.run_step("Austria adopts a national policy, and takes it back", || {
        scenario.test_policy_adoption_and_rollback(&story)
    })?;
    story.run_step("The audit", || scenario.export_and_audit_decisions(&story, directory, &founded.consortium))?;

    let mut scenario =
        PolicyScenario { programs: &programs, topology: &topology, network: &mut network, events: AFTER_THE_AUDIT };
    story.run_step("Austria's database and journal are restored from before its national policy", || {
        scenario.test_policy_after_restore(&story)
    })?;
    network.stop_all()
}

struct PolicyScenario<'t, 'a> {
    programs: &'t Programs,
    topology: &'t Topology,
    network: &'t mut Network<'a>,
    events: usize,
}

impl PolicyScenario<'_, '_> {
    /// Checks that the auditor finds no fault in Austria's decisions.
    fn export_and_audit_decisions(&mut self, story: &StepReporter, directory: &Path, consortium: &str) -> Result<()> {
        let bundle = directory.join("bundle-at");
        self.network.wait_until_synchronised()?;
        self.network.hub(AUSTRIA).export_bundle(&bundle)?;

        let replay = audit::run_audit_replay(self.programs, &[bundle], consortium, None)?;
        let findings = replay.format_findings();
        ensure!(replay.code < FAULT_MIN && findings.is_empty(), "{}:{}", replay.verdict, findings);
        story.print_text(&format!(
            "{}: every decision comes out as logged, under the policy of its time.",
            replay.verdict
        ));
        Ok(())
    }

    /// Puts a policy that excludes Estonia into the roster, and checks that Austria releases nothing until it has
    /// that policy.
    fn test_agreed_policy_rollout(&mut self, story: &StepReporter, consortium: &str) -> Result<()> {
        ensure!(
            self.publish_and_list_recipients()? == ["EE", "FR", "LU"],
            "before any agreement a GREEN event goes to everybody"
        );
        let bundle = self.sign_agreed_policy(consortium)?;

        // Austria gets the roster, but not the bundle.
        self.network.hub(AUSTRIA).import_roster(&roster_file(self.topology, 2))?;
        let (_, file) = self.write_next_event()?;
        let outcome = self.network.hub(AUSTRIA).try_publish(&file, &[])?;
        ensure!(matches!(outcome, PublishOutcome::Refused), "something was released without the agreed policy");

        // The others fetch it from whoever has it.
        self.network.hub(LUXEMBOURG).import_roster(&bundle)?;
        self.retry_publish_and_check_recipients(&["FR", "LU"])?;
        story.print_text(
            "Nothing is released without the policy bundle that the new roster names. One hub imported it, and the others fetched it.",
        );
        Ok(())
    }

    /// Has the officers bundle the policy, and sign roster version 2, which names it. Returns the bundle's file.
    fn sign_agreed_policy(&self, consortium: &str) -> Result<PathBuf> {
        let policies = self.write_file("agreement.cedar", AGREED)?;
        let bundle = self.topology.root.join("agreement.cbor");
        let mut make = self.programs.command("cresset-pki");
        make.args(["policy", "bundle", "--version", "1"]).arg(&policies).arg("--out").arg(&bundle);
        run_program(&mut make, &[0])?;

        let office = TestPkiAdmin { programs: self.programs, topology: self.topology };
        let body = self.topology.root.join("roster-2.body.cbor");
        let mut next = self.programs.command("cresset-pki");
        next.args(["roster", "next", "--policy"]).arg(&bundle).arg("--out").arg(&body);
        run_program(office.add_roster_arguments(&mut next, 1, consortium), &[0])?;
        office.sign_and_assemble_roster(&body, 2, consortium)?;
        Ok(bundle)
    }

    fn test_policy_adoption_and_rollback(&mut self, story: &StepReporter) -> Result<()> {
        let national = self.write_file("national.cedar", NATIONAL)?;
        let widening = self.write_file("widening.cedar", WIDENING)?;
        self.run_policy_command("adopt", Some(&national), &[0])?;
        ensure!(self.publish_and_list_recipients()? == ["FR"], "the national policy is not in force at once");

        self.run_policy_command("adopt", Some(&widening), &[1])?;
        ensure!(self.publish_and_list_recipients()? == ["FR"], "a policy that was refused changed something");

        self.network.stop_hub(AUSTRIA)?;
        self.network.start_stopped_hub(AUSTRIA)?;
        self.retry_publish_and_check_recipients(&["FR"])?;

        // A policy change is logged, so it must wait for the start-up check.
        self.network.wait_until_connected()?;
        self.run_policy_command("rollback", None, &[0])?;
        ensure!(self.publish_and_list_recipients()? == ["FR", "LU"], "the national policy is still in force");
        story.print_text(
            "The policy applies at once and survives a restart. A policy that would release more is rejected.",
        );
        Ok(())
    }

    /// Restores Austria to a state from before its national policy, and checks that nothing leaves against that
    /// policy.
    fn test_policy_after_restore(&mut self, story: &StepReporter) -> Result<()> {
        let national = self.adopt_policy_and_lose_it()?;

        // A publish accepted before the log is recovered is first evaluated under the old policy.
        let (early, file) = self.write_next_event()?;
        let outcome = self.network.hub(AUSTRIA).try_publish(&file, &["--lane", "urgent"])?;
        let was_accepted = matches!(outcome, PublishOutcome::Acknowledged(_));

        // The recovered log names the lost policy, so from then on the hub must refuse.
        let late = self.publish_until_refused()?;

        // Once the policy is adopted again, France gets events and Luxembourg does not.
        self.network.wait_until_connected()?;
        self.run_policy_command("adopt", Some(&national), &[0])?;
        self.retry_publish_and_check_recipients(&["FR"])?;
        if was_accepted {
            self.network
                .wait_for(FRANCE, "what was taken early", DEADLINE, |hub| Ok(hub.fetch_object(&early)?.map(drop)))?;
        }
        self.check_withheld_from_luxembourg(&[early, late])?;

        Self::print_restore_outcome(story, was_accepted);
        Ok(())
    }

    /// Prints what the restore showed, and whether an event was accepted during the recovery.
    fn print_restore_outcome(story: &StepReporter, was_accepted: bool) {
        story.print_text(
            "The recovered log names a policy whose text is lost, so nothing is released until it is adopted again.",
        );
        story.print_text(if was_accepted {
            "The event accepted during recovery was evaluated again, and Luxembourg did not receive it."
        } else {
            "No event was accepted during recovery."
        });
    }

    /// Publishes a new event again and again until Austria refuses it, and returns its UUID.
    fn publish_until_refused(&mut self) -> Result<String> {
        let (uuid, file) = self.write_next_event()?;
        self.network.wait_for(AUSTRIA, "a refusal for lack of the national policy", DEADLINE, |hub| {
            let outcome = hub.try_publish(&file, &["--lane", "urgent"])?;
            Ok(matches!(outcome, PublishOutcome::Refused).then_some(()))
        })?;
        Ok(uuid)
    }

    /// Checks that Luxembourg has none of these events once everything is delivered.
    fn check_withheld_from_luxembourg(&mut self, uuids: &[String]) -> Result<()> {
        self.network.wait_until_synchronised()?;
        for uuid in uuids {
            let copy = self.network.hub(LUXEMBOURG).fetch_object(uuid)?;
            ensure!(copy.is_none(), "Luxembourg has what the national policy holds");
        }
        Ok(())
    }

    /// Makes Austria's hub lose its national sharing policy, as restoring an old backup would. Adopts a policy,
    /// then puts back the database and the journal of operator actions from before that. Returns the policy's file.
    fn adopt_policy_and_lose_it(&mut self) -> Result<PathBuf> {
        let database = self.topology.hubs[AUSTRIA].data_directory().join("db");
        let old_database = self.topology.root.join("yesterday");
        // A current journal would bring the policy back, as the scenario `restrictions` shows.
        let journal = self.topology.hubs[AUSTRIA].data_directory().join("fence/journal");
        let old_journal = self.topology.root.join("old-journal");

        // Copy both while the hub is stopped.
        self.network.stop_hub(AUSTRIA)?;
        disk::copy_directory(&database, &old_database)?;
        disk::copy_directory(&journal, &old_journal)?;
        self.network.start_stopped_hub(AUSTRIA)?;
        self.network.wait_until_connected()?;

        // Adopt the policy, which leaves France as the only recipient. Wait until the peers have the log entry of the
        // adoption, because Austria will recover it from them.
        let national = self.write_file("national-2.cedar", NATIONAL)?;
        self.run_policy_command("adopt", Some(&national), &[0])?;
        ensure!(self.publish_and_list_recipients()? == ["FR"], "the national policy is not in force");
        self.network.wait_until_synchronised()?;

        // Crash the hub, and start it on the old copies.
        self.network.kill_hub(AUSTRIA)?;
        disk::replace_directory_with_copy(&old_database, &database)?;
        disk::replace_directory_with_copy(&old_journal, &journal)?;
        self.network.start_stopped_hub(AUSTRIA)?;
        Ok(national)
    }

    fn run_policy_command(&self, subcommand: &str, policies: Option<&Path>, exit_codes: &[i32]) -> Result<()> {
        let mut command = self.network.hub(AUSTRIA).command(&["policy", subcommand, "--reason", "exercise"]);
        command.args(policies);
        run_program(&mut command, exit_codes).map(drop)
    }

    /// Countries that get the next event.
    fn publish_and_list_recipients(&mut self) -> Result<Vec<String>> {
        let (_, file) = self.write_next_event()?;
        let published = self.network.hub(AUSTRIA).publish(&file, &["--lane", "urgent"])?;
        Ok(list_recipient_countries(published))
    }

    /// Waits until an event is released, and checks its recipients.
    fn retry_publish_and_check_recipients(&mut self, expected: &[&str]) -> Result<()> {
        let (_, file) = self.write_next_event()?;
        let published = self.network.wait_for(AUSTRIA, "to release again", DEADLINE, |hub| {
            Ok(match hub.try_publish(&file, &["--lane", "urgent"])? {
                PublishOutcome::Acknowledged(published) => Some(published),
                PublishOutcome::Refused => None,
            })
        })?;
        let got = list_recipient_countries(published);
        ensure!(got == expected, "{got:?} got it, not {expected:?}");
        Ok(())
    }

    fn write_next_event(&mut self) -> Result<(String, PathBuf)> {
        self.events += 1;
        fixture::write_small(&self.topology.root, &format!("event-{}", self.events))
    }

    fn write_file(&self, name: &str, text: &str) -> Result<PathBuf> {
        let path = self.topology.root.join(name);
        std::fs::write(&path, text).with_context(|| format!("cannot write `{}`", path.display()))?;
        Ok(path)
    }
}

/// The recipient countries, sorted.
fn list_recipient_countries(published: PublishOutput) -> Vec<String> {
    let hubs = published.objects.into_iter().flat_map(|object| object.hubs);
    let mut countries: Vec<String> = hubs.filter(|hub| !hub.released.is_empty()).map(|hub| hub.country).collect();
    countries.sort();
    countries
}
