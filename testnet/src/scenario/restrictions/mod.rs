//! Runs every restricting command between a backup and a restore. The restriction must survive, or `cresset hub restore` must tell the
//! operator to repeat it.

mod cases;
pub(crate) mod commands;
mod files;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use self::cases::{DataLossExtent, Probe, RestrictionCase};
use crate::eventually::poll_until_some;
use crate::hub::PENDING;
use crate::misp::client::Client;
use crate::network::Network;
use crate::officers::Officers;
use crate::process::{self, Programs};
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{audit, disk, founding};

/// The hub that is restored.
const AT: usize = 0;
const LU: usize = 1;
const EE: usize = 2;
const DEADLINE: Duration = Duration::from_secs(60);
/// Exit code: nothing was released, as when an object waits for review.
const NOT_RELEASED: i32 = 4;
const WAIT_WARNING: &str = "releases wait for an operator";
const ACCOUNTS: [&str; 4] = ["reader", "disabled", "removed", "rotated"];

/// End-to-end test that restoring a backup never silently lifts a restriction, such as a disabled account or a
/// blocked peer. Runs every restricting command between a backup and a restore. The restriction must survive, or
/// the restore must tell the operator to repeat it.
pub(crate) fn run_restrictions_scenario(directory: &Path) -> Result<()> {
    let programs = &Programs::locate_without_token()?;
    let story = StepReporter::new();

    // A new command must not be forgotten, so first compare the cases with the program's commands.
    let connected = cases::build_non_isolating_restriction_cases();
    let suspension = cases::suspension_cases();
    let isolating = cases::build_hub_isolating_restriction_cases();
    let count =
        commands::check_all_commands_are_classified(programs, connected.iter().chain(&suspension).chain(&isolating))?;
    println!("Restrictions: each of the {count} commands has a case, or restricts nothing.");

    // Start three hubs, with three officers to sign the member list. First test what leaves the hubs connected.
    let topology = &Topology::create_for_countries(directory, &["AT", "LU", "EE"], 3)?;
    let consortium = &founding::found_consortium(&story, programs, topology, None)?.consortium;
    let mut scenario = RestrictionsScenario::start(programs, topology, consortium)?;
    check_non_isolating_restrictions_survive(&story, &mut scenario, &connected)?;
    story.run_step("Audit the time after the last loss", || scenario.test_audit_after_loss(consortium))?;

    // These restrictions cut connections, so each gets a backup and a restore of its own.
    story.run_step("Suspend a hub, and lose everything", || {
        let officers = Officers { programs, topology, consortium, version: 2 };
        scenario.test_suspension_survives_total_loss(&officers, &suspension)
    })?;
    story.run_step("Cut the hub off, and lose its data directory", || {
        // One case needs a list that revokes Luxembourg's certificates. Here and above, 2 is the member list's
        // version.
        let list = founding::revoke_hub_certificates(programs, topology, consortium, 2, &topology.hubs[LU].domain)?;
        fs::copy(list, scenario.directory.join("issuing.crl"))?;
        scenario.test_isolation_survives_restore(&isolating)
    })?;

    scenario.network.stop_all()
}

/// Applies the restrictions that leave the hub connected, and checks them after each extent of data loss.
fn check_non_isolating_restrictions_survive(
    story: &StepReporter,
    scenario: &mut RestrictionsScenario<'_>,
    cases: &[RestrictionCase],
) -> Result<()> {
    let applied =
        story.run_step("Back up, then apply the restrictions", || scenario.back_up_and_apply_cases(cases, "first"))?;
    let later = scenario.network.hub(AT).publish(&scenario.directory.join("later.json"), &[])?;

    // A contribution stays visible to the organisation of its author.
    let expected = ["growth", "later", "released", "submitted", "untouched"];
    let served = scenario.fetch_served_samples()?;
    ensure!(served == expected.into(), "after the orders, it serves {served:?}");

    for loss in [
        DataLossExtent::Database,
        DataLossExtent::DataDirectory,
        DataLossExtent::DataAndFence,
        DataLossExtent::Everything,
    ] {
        let title = format!("Restore and recover after the loss of: {loss:?}");
        story.run_step(&title, || scenario.test_restrictions_survive_restore(&applied, &served, loss))?;
    }
    story.run_step("Withdraw an event that came back from other hubs", || {
        scenario.test_withdrawal_names_recipients(&later.objects[0].uuid)
    })
}

/// Starts the hubs, and lets Austria and Luxembourg use private matching.
fn start_hubs_with_matching<'a>(
    programs: &'a Programs,
    topology: &'a Topology,
    consortium: &str,
) -> Result<Network<'a>> {
    topology.hubs[AT].append_config("[matching]\nanswer = \"ask\"")?;
    let network = Network::start_connected(programs, topology)?;

    let roles = ["--roles=AT=matching", "--roles=LU=matching"];
    let roster = founding::change_roster(programs, topology, consortium, 2, &roles)?;
    for hub in network.hubs() {
        hub.import_roster(&roster)?;
    }
    Ok(network)
}

/// A case whose command has been run.
struct AppliedRestrictionCase<'c> {
    case: &'c RestrictionCase,
    id: String,
    /// The probe's result while the restriction applies.
    expected: bool,
}

impl AppliedRestrictionCase<'_> {
    fn may_serve_again(&self, sample: &str, loss: DataLossExtent) -> bool {
        self.case.survives < Some(loss) && matches!(self.case.probe, Probe::Serves(own) if own == sample)
    }
}

struct RestrictionsScenario<'a> {
    network: Network<'a>,
    clients: BTreeMap<&'static str, Client>,
    runtime: Runtime,
    directory: &'a Path,
}

impl<'a> RestrictionsScenario<'a> {
    /// Starts the hubs, and sets up what no command can: private matching, a contribution, and a block list that is in use.
    fn start(programs: &'a Programs, topology: &'a Topology, consortium: &str) -> Result<Self> {
        files::write_sample_files(&topology.root)?;
        let network = start_hubs_with_matching(programs, topology, consortium)?;

        let mut clients = BTreeMap::new();
        for name in ACCOUNTS {
            // Only an account that writes sees its organisation's contributions.
            let rights = "--kind constituent --need-to-know --contributes";
            clients.insert(name, Client::create_account(&network.hub(AT), name, rights)?);
        }

        let author = Client::create_account(&network.hub(AT), "author", "--kind constituent --contributes")?;
        let scenario = Self { network, clients, runtime: Runtime::new()?, directory: &topology.root };

        scenario.runtime.block_on(author.push_event(fs::read_to_string(scenario.directory.join("submitted.json"))?))?;
        scenario.run_command("publish untouched.json")?;
        scenario.runtime.block_on(author.get("feeds/blocklist/text?min_score=0"))?;
        // Only what arrives in a later second counts as growth.
        std::thread::sleep(Duration::from_secs(1));
        Ok(scenario)
    }

    /// Restores the first backup after `loss`, and checks that the restrictions hold and the same samples are `served`.
    fn test_restrictions_survive_restore(
        &mut self,
        applied: &[AppliedRestrictionCase<'_>],
        served: &BTreeSet<&'static str>,
        loss: DataLossExtent,
    ) -> Result<()> {
        self.network.wait_until_synchronised()?;
        let warnings = self.simulate_loss_and_restore(loss, "first")?;
        self.recover_and_start_hub(loss)?;
        self.check_no_restriction_silently_undone(applied, loss, &warnings)?;

        let mut differing = &self.fetch_served_samples()? ^ served;
        differing.retain(|sample| !applied.iter().any(|case| case.may_serve_again(sample, loss)));
        ensure!(differing.is_empty(), "these samples are not served as before the loss: {differing:?}");
        Ok(())
    }

    /// Suspends Estonia, checks that Austria learns of it again after losing everything, and reinstates Estonia.
    fn test_suspension_survives_total_loss(
        &mut self,
        officers: &Officers<'_>,
        cases: &[RestrictionCase],
    ) -> Result<()> {
        let file = self.directory.join("suspension");
        officers.suspend(0, &officers.topology.hubs[EE], &file)?;
        let applied = self.back_up_and_apply_cases(cases, "second")?;
        poll_until_some("LU to learn of it", DEADLINE, || {
            Ok(self.run_command("LU peer list")?.contains("suspended").then_some(()))
        })?;

        let warnings = self.simulate_loss_and_restore(DataLossExtent::Everything, "second")?;
        self.network.start_stopped_hub(AT)?;
        self.network.hub(AT).confirm_restore()?;
        poll_until_some("the suspension to return", DEADLINE, || {
            self.check_no_restriction_silently_undone(&applied, DataLossExtent::Everything, &warnings).map(Some)
        })?;

        officers.reinstate(0, &file, &self.directory.join("reinstatement"))?;
        self.run_command("roster import reinstatement")?;
        self.network.wait_until_connected()
    }

    fn test_isolation_survives_restore(&mut self, cases: &[RestrictionCase]) -> Result<()> {
        let applied = self.back_up_and_apply_cases(cases, "third")?;
        let warnings = self.simulate_loss_and_restore(DataLossExtent::DataAndFence, "third")?;
        self.network.start_stopped_hub(AT)?;
        self.check_no_restriction_silently_undone(&applied, DataLossExtent::DataAndFence, &warnings)
    }

    /// Sets up the cases, makes a backup, and runs each command, which must change the result of its probe.
    fn back_up_and_apply_cases<'c>(
        &mut self,
        cases: &'c [RestrictionCase],
        backup: &str,
    ) -> Result<Vec<AppliedRestrictionCase<'c>>> {
        let ids = cases.iter().map(|case| self.run_setup_and_capture_id(case)).collect::<Result<Vec<_>>>()?;
        self.network.wait_until_synchronised()?;
        self.run_command(&format!("hub backup {backup}"))?;
        disk::copy_directory(&self.directory.join(backup), &self.directory.join(format!("{backup}-copy")))?;

        let mut applied = Vec::new();
        for (case, id) in cases.iter().zip(ids) {
            let expected = !self.run_probe(&case.probe, &id)?;
            self.retry_command(&case.command.replace("$ID", &id))?;
            let has_effect = || Ok((self.run_probe(&case.probe, &id)? == expected).then_some(()));
            poll_until_some(&format!("`{}` to change {:?}", case.command, case.probe), DEADLINE, has_effect)?;
            applied.push(AppliedRestrictionCase { case, id, expected });
        }
        Ok(applied)
    }

    /// Returns the value of `$ID`.
    fn run_setup_and_capture_id(&self, case: &RestrictionCase) -> Result<String> {
        let mut id = String::new();
        for line in &case.setup {
            let output: Value = serde_json::from_str(&self.retry_command(&(line.replace("$ID", &id) + " --json"))?)?;
            if let Some(value) = case.id.and_then(|pointer| output.pointer(pointer)) {
                id = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            }
        }
        ensure!(id.is_empty() == case.id.is_none(), "no output of {:?} has {:?}", case.setup, case.id);
        Ok(id)
    }

    /// Stops the hub, deletes what is lost, and returns what `cresset hub restore` prints.
    fn simulate_loss_and_restore(&mut self, loss: DataLossExtent, backup: &str) -> Result<String> {
        self.network.stop_hub(AT)?;
        let data = self.network.hub(AT).site.data_directory();
        let consortium = fs::read_to_string(data.join("roster/consortium"))?;

        delete_lost_data(&data, loss)?;

        let suffix = if loss == DataLossExtent::Everything { "-copy" } else { "" };
        let output = self.run_command(&format!("hub restore {backup}{suffix} --consortium {consortium}"))?;
        ensure!(
            output.contains(WAIT_WARNING) == (loss == DataLossExtent::Everything),
            "wrong about the journal: {output}"
        );
        Ok(output)
    }

    fn recover_and_start_hub(&mut self, loss: DataLossExtent) -> Result<()> {
        let output = self.run_command("hub recover --recovery-key at/recovery.key")?;
        for warning in [WAIT_WARNING, "the national policy"] {
            ensure!(
                output.contains(warning) == (loss == DataLossExtent::Everything),
                "wrong about `{warning}`: {output}"
            );
        }
        self.network.start_stopped_hub(AT)?;

        if loss == DataLossExtent::Everything {
            ensure!(!self.run_probe(&Probe::Accepts("disabled"), "")?, "a key works before the operator's step");
            ensure!(self.run_command("publish untouched.json").is_err(), "it releases before the operator's step");
            self.network.hub(AT).confirm_restore()?;
        }
        self.network.wait_until_connected()
    }

    fn check_no_restriction_silently_undone(
        &self,
        applied: &[AppliedRestrictionCase<'_>],
        loss: DataLossExtent,
        warnings: &str,
    ) -> Result<()> {
        let mut undone = Vec::new();
        for AppliedRestrictionCase { case, id, expected } in applied {
            let is_right = if case.survives >= Some(loss) {
                self.run_probe(&case.probe, id)? == *expected
            } else {
                is_quoted_in_warnings(&case.command, warnings)
            };
            if !is_right {
                undone.push((&case.command, &case.probe));
            }
        }
        ensure!(undone.is_empty(), "the restore has undone these orders without a warning: {undone:?}");
        Ok(())
    }

    fn test_withdrawal_names_recipients(&self, uuid: &str) -> Result<()> {
        let output = self.run_command(&format!("withdraw {uuid} --class error --reason test"))?;
        let given = output.lines().find(|line| line.contains("given to")).context("no recipients are listed")?;
        ensure!(given.contains("LU") && given.contains("EE"), "a recipient is missing: {output}");
        let receipts = self.run_command(&format!("object withdrawals {uuid}"))?;
        ensure!(receipts.matches(" recipient ").count() == 2, "a recipient has another role: {receipts}");
        Ok(())
    }

    fn test_audit_after_loss(&mut self, consortium: &str) -> Result<()> {
        // The period must not begin in the second of a lost record.
        std::thread::sleep(Duration::from_secs(1));
        let since = jiff::Timestamp::now().as_second().to_string();
        self.run_command("policy adopt national.cedar --reason test")?;
        self.run_command("publish audited.json")?;
        self.network.wait_until_synchronised()?;

        let hub = self.network.hub(AT);
        let bundles = [self.directory.join("bundle")];
        hub.export_bundle(&bundles[0])?;

        let whole = audit::run_audit_replay_with_options(hub.programs, &bundles, consortium, &[])?;
        ensure!(whole.verdict == "INCOMPLETE", "the whole log is {}:{}", whole.verdict, whole.format_findings());
        let period = audit::run_audit_replay_with_options(hub.programs, &bundles, consortium, &["--since", &since])?;
        let is_clean = ["WITNESSED", "SIGNED-ONLY"].contains(&period.verdict.as_str());
        ensure!(is_clean, "the period is {}:{}", period.verdict, period.format_findings());
        Ok(())
    }

    fn run_probe(&self, probe: &Probe, id: &str) -> Result<bool> {
        Ok(match probe {
            Probe::Serves(sample) => self.fetch_served_samples()?.contains(sample),
            Probe::Accepts(account) => {
                let request = self.clients[account].build_authenticated_request(Method::GET, "servers/getVersion");
                self.runtime.block_on(async { request.send().await })?.status().is_success()
            }
            Probe::Prints(line, text) => self.run_command(&line.replace("$ID", id))?.contains(&text.replace("$ID", id)),
        })
    }

    /// The samples that a constituent with a need to know gets.
    fn fetch_served_samples(&self) -> Result<BTreeSet<&'static str>> {
        let request = self.clients["reader"].post("attributes/restSearch", json!({}).to_string());
        let response = String::from_utf8(self.runtime.block_on(request)?)?;
        Ok(files::sample_names().filter(|name| response.contains(&format!("\"{name}.example\""))).collect())
    }

    /// Repeats a command until what it refers to has arrived from another hub.
    fn retry_command(&self, line: &str) -> Result<String> {
        poll_until_some(&format!("`{line}` to succeed"), DEADLINE, || self.run_command(line).map(Some))
    }

    fn run_command(&self, line: &str) -> Result<String> {
        let (hub, line) = line.strip_prefix("LU ").map_or((AT, line), |rest| (LU, rest));
        let mut command = self.network.hub(hub).command(&Vec::from_iter(line.split_whitespace()));
        let output =
            process::run_expecting_exit_codes(command.current_dir(self.directory), &[0, PENDING, NOT_RELEASED])?;
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// Deletes the entries of the data directory that `loss` covers.
fn delete_lost_data(data: &Path, loss: DataLossExtent) -> Result<()> {
    for entry in fs::read_dir(data)? {
        let path = entry?.path();
        let is_lost = match loss {
            DataLossExtent::Database => path.ends_with("db"),
            DataLossExtent::DataDirectory => !path.ends_with("fence"),
            DataLossExtent::DataAndFence | DataLossExtent::Everything => true,
        };
        if is_lost {
            if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
        }
    }
    Ok(())
}

/// Whether a restore's `warnings` tell the operator to repeat `command`. They quote its beginning in backticks.
fn is_quoted_in_warnings(command: &str, warnings: &str) -> bool {
    warnings.split('`').skip(1).step_by(2).any(|quoted| command.starts_with(quoted))
}
