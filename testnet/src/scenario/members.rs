//! Duty contacts and members without a log: who may read contacts, and what an auditor can fetch and verify.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::audit;
use crate::fixture;
use crate::founding::{self, TestPkiAdmin, keyholder_file};
use crate::hub::Hub;
use crate::leaks::check_no_file_contains;
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::{Programs, run_expecting_exit_codes as run_program};
use crate::story::StepReporter;
use crate::topology::{HubSite, Topology};

const HUBS: usize = 4;
const OFFICERS: usize = 3;
/// Officers who have to agree.
const QUORUM: usize = 2;
/// Timeout for contacts to reach every hub, including one that has just started.
const CARD_DEADLINE: Duration = Duration::from_secs(120);
/// For the backup of openings that follows the end of a slot.
const BACKUP_DEADLINE: Duration = Duration::from_secs(240);
/// Lowest exit code of an audit that failed verification.
const FAULT_MIN: i32 = 20;
/// The exit code of a fetch that a hub did not serve.
const INCOMPLETE: i32 = 12;

/// End-to-end test of duty contacts (whom to call at each hub), and of members that run no hub or log: a
/// coordinator and an auditor. Starts four hubs in `directory`. The steps then check who may read the contacts, and
/// what the auditor can verify.
pub(crate) fn run_contacts_and_associates_scenario(directory: &Path) -> Result<()> {
    let mut programs = Programs::locate()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;

    // All programs share a clock that the test can move forward.
    let clock = ShiftedClock::create(directory)?.enable_for_all_programs();
    programs.clock = Some(clock.clone());

    let story = StepReporter::new();
    println!(
        "Members: {HUBS} hubs tell each other whom to call; a coordinator and an auditor take part without a log."
    );

    let founded = founding::found_consortium(&story, &programs, &topology, None)?;
    let mut network = story.run_step("Start the hubs", || Network::start_connected(&programs, &topology))?;

    // `office` acts as the officers who sign the member list, whose `version` is 1 after the founding.
    let office = TestPkiAdmin { programs: &programs, topology: &topology };
    let mut scenario = MembersScenario {
        network: &mut network,
        topology: &topology,
        office,
        consortium: &founded.consortium,
        version: 1,
    };

    run_contact_and_audit_steps(&story, &mut scenario, &clock)?;
    network.stop_all()
}

/// Follows the duty contacts through changes of membership, and ends with an audit.
fn run_contact_and_audit_steps(
    story: &StepReporter,
    scenario: &mut MembersScenario<'_, '_>,
    clock: &ShiftedClock,
) -> Result<()> {
    story.run_step("Each hub publishes its duty contacts", || scenario.publish_all_contacts(story))?;
    story.run_step("New contacts destroy the old ones, also for a hub that was away", || {
        scenario.test_replacing_and_erasing_contacts(story)
    })?;
    story.run_step("A coordinator and an auditor join without a log", || {
        scenario.admit_associates_and_test_access(story)
    })?;
    story.run_step("A hub that is removed loses everybody's contacts", || {
        scenario.test_removal_deletes_contacts(story)
    })?;
    story.run_step("No file contains contacts in plaintext", || scenario.check_no_plaintext_contacts(story))?;
    story.run_step("The auditor verifies a hub's decisions from another hub's bundle", || {
        scenario.test_audit_through_peer(story, clock)
    })?;
    story.run_step("The auditor fetches every hub's records, until it is removed", || scenario.test_fetching(story))
}

struct MembersScenario<'t, 'a> {
    network: &'t mut Network<'a>,
    topology: &'t Topology,
    office: TestPkiAdmin<'t>,
    consortium: &'t str,
    version: u64,
}

#[derive(Deserialize)]
struct Contacts {
    hubs: Vec<HubContacts>,
}

#[derive(Deserialize)]
struct HubContacts {
    country: String,
    contacts: Vec<Contact>,
}

#[derive(Deserialize)]
struct Contact {
    name: String,
}

/// The contact names that a hub knows, by country.
fn list_contact_names(hub: Hub<'_>) -> Result<Vec<(String, String)>> {
    let answer = hub.run_cli(&["--json", "peer", "contacts"], &[0])?;
    let contacts: Contacts =
        serde_json::from_slice(&answer.stdout).context("unexpected output of `cresset peer contacts`")?;
    let names_with_country =
        |hub: HubContacts| hub.contacts.into_iter().map(move |contact| (hub.country.clone(), contact.name));
    Ok(contacts.hubs.into_iter().flat_map(names_with_country).collect())
}

/// A name that occurs nowhere else.
fn canary_name(site: &HubSite, round: usize) -> String {
    format!("Canary {} {round}", site.country)
}

impl MembersScenario<'_, '_> {
    fn publish_contacts(&self, n: usize, round: usize) -> Result<()> {
        let site = &self.topology.hubs[n];
        // Beside the hub's directory, which is searched later.
        let file = self.topology.root.join(format!("contacts-{}-{round}.toml", site.country));
        let text = format!(
            "[[contact]]\nrole = \"duty-officer\"\nname = \"{}\"\nphones = [\"+43 1 555 0100\"]\n\
             emails = [\"duty@{}\"]\nhours = \"24/7\"\nlanguages = [\"en\"]\n",
            canary_name(site, round),
            site.domain
        );
        std::fs::write(&file, text)?;
        let hub = self.network.hub(n);
        run_program(hub.command(&["peer", "contacts", "state"]).arg(&file), &[0]).map(drop)
    }

    /// Waits until these hubs know exactly these people.
    fn wait_for_contacts(&mut self, hubs: &[usize], rounds: &[(usize, usize)]) -> Result<()> {
        let mut expected: Vec<(String, String)> = rounds
            .iter()
            .map(|(n, round)| (self.topology.hubs[*n].country.clone(), canary_name(&self.topology.hubs[*n], *round)))
            .collect();
        expected.sort();
        for n in hubs {
            self.network.wait_for(*n, "everybody's newest contacts", CARD_DEADLINE, |hub| {
                let known = list_contact_names(hub)?;
                ensure!(known == expected, "it knows {known:?}");
                Ok(Some(()))
            })?;
        }
        Ok(())
    }

    fn publish_all_contacts(&mut self, story: &StepReporter) -> Result<()> {
        (0..HUBS).try_for_each(|n| self.publish_contacts(n, 1))?;
        self.wait_for_contacts(&[0, 1, 2, 3], &[(0, 1), (1, 1), (2, 1), (3, 1)])?;
        story.print_text("Each hub has the contacts of all others.");
        Ok(())
    }

    fn test_replacing_and_erasing_contacts(&mut self, story: &StepReporter) -> Result<()> {
        self.network.stop_hub(3)?;
        self.publish_contacts(0, 2)?;
        self.publish_contacts(0, 3)?;
        self.wait_for_contacts(&[0, 1, 2], &[(0, 3), (1, 1), (2, 1), (3, 1)])?;
        self.network.start_stopped_hub(3)?;
        self.wait_for_contacts(&[3], &[(0, 3), (1, 1), (2, 1), (3, 1)])?;
        self.network.hub(1).run_cli(&["peer", "contacts", "erase"], &[0])?;
        self.wait_for_contacts(&[0, 1, 2, 3], &[(0, 3), (2, 1), (3, 1)])?;
        story.print_text(
            "The offline hub received only the newest contacts. One hub erased its contacts, and no hub has them any more.",
        );
        Ok(())
    }

    /// Creates the next roster version with these arguments, and imports it at one hub.
    fn issue_and_import_next_roster(&mut self, arguments: &[&str]) -> Result<()> {
        let next = self.version + 1;
        let body = self.topology.root.join(format!("roster-{next}.body.cbor"));
        let mut command = self.office.programs.command("cresset-pki");
        command.args(["roster", "next"]).args(arguments).arg("--out").arg(&body);
        run_program(self.office.add_roster_arguments(&mut command, self.version, self.consortium), &[0])?;
        self.office.sign_and_assemble_roster(&body, next, self.consortium)?;
        self.version = next;
        self.network.hub(0).import_roster(&self.office.roster_path(next))
    }

    /// Directory of a member without a log.
    fn associate_member_directory(&self, name: &str) -> PathBuf {
        self.topology.root.join(name)
    }

    /// Adds a coordinator and an auditor to the roster, and checks that only the coordinator can get a copy of the
    /// contacts.
    fn admit_associates_and_test_access(&mut self, story: &StepReporter) -> Result<()> {
        let mut roster_arguments = Vec::new();
        for (name, role) in [("office", "coordinator"), ("court", "auditor")] {
            roster_arguments.extend(self.prepare_admission(name, role)?);
        }
        self.check_fetch_is_refused("court", "serves no auditor")?;

        let arguments: Vec<&str> = roster_arguments.iter().map(String::as_str).collect();
        self.issue_and_import_next_roster(&arguments)?;
        self.wait_for_current_roster()?;

        self.test_only_coordinator_gets_contacts()?;
        story.print_text(
            "Officers approved both like a hub. A hub copies the contacts for the coordinator, and refuses to do so for the auditor: \
             its role does not say so.",
        );
        Ok(())
    }

    /// Waits until every running hub has the newest roster.
    fn wait_for_current_roster(&mut self) -> Result<()> {
        let version = self.version;
        let current = format!("\"roster_version\": {version}");
        for n in self.network.running_hubs() {
            self.network.wait_for(n, "the newest roster", CARD_DEADLINE, |hub| {
                let status = hub.run_cli(&["--json", "status"], &[0])?;
                Ok(String::from_utf8_lossy(&status.stdout).contains(&current).then_some(()))
            })?;
        }
        Ok(())
    }

    /// Checks that a hub copies the contacts for the coordinator ("office"), but not for the auditor ("court").
    fn test_only_coordinator_gets_contacts(&self) -> Result<()> {
        let copy = self.topology.root.join("contacts.copy");
        let hub = self.network.hub(2);
        run_program(hub.command(&["peer", "contacts", "copy", "--to", "office", "-o"]).arg(&copy), &[0])?;
        let refused = run_program(hub.command(&["peer", "contacts", "copy", "--to", "court", "-o"]).arg(&copy), &[1])?;
        let refusal = String::from_utf8_lossy(&refused.stderr);
        ensure!(refusal.contains("may not read contacts"), "another refusal: {refusal}");

        // The coordinator's own key opens the copy.
        let mut open = self.office.programs.command("cresset-pki");
        open.args(["associate", "open"]).arg(&copy);
        open.arg("--member").arg(keyholder_file(&self.associate_member_directory("office")));
        let output = run_program(self.office.add_roster_arguments(&mut open, self.version, self.consortium), &[0])?;
        let opened = String::from_utf8_lossy(&output.stdout);
        ensure!(opened.contains(&canary_name(&self.topology.hubs[0], 3)), "the coordinator reads {opened}");
        Ok(())
    }

    /// Generates a member's keys, request and approvals. Returns the arguments that add it to the roster.
    fn prepare_admission(&self, name: &str, role: &str) -> Result<Vec<String>> {
        let request = self.create_member_request(name, role)?;

        let mut arguments = vec!["--request".to_owned(), request.display().to_string()];
        for (n, officer) in self.topology.officers.iter().take(QUORUM).enumerate() {
            let approval = self.associate_member_directory(name).join(format!("approval-{n}.cbor"));
            self.approve_request(officer, &request, &approval)?;
            arguments.extend(["--approval".to_owned(), approval.display().to_string()]);
        }
        Ok(arguments)
    }

    /// Generates a member's keys, and returns the file with its request to join.
    fn create_member_request(&self, name: &str, role: &str) -> Result<PathBuf> {
        let directory = self.associate_member_directory(name);
        std::fs::create_dir(&directory)?;
        let config = format!("role = \"{name}\"\n\n[keystore]\nkind = \"file\"\ndirectory = \"keys\"\n");
        std::fs::write(keyholder_file(&directory), config)?;

        let mandate = directory.join("mandate.txt");
        let request = directory.join("request.cbor");
        std::fs::write(&mandate, format!("{name} takes part as {role}.\n"))?;
        let mut command = self.office.programs.command("cresset-pki");
        command.args(["associate", "request", "--role", role, "--jurisdiction", "EU", "--consortium", self.consortium]);
        command
            .arg("--member")
            .arg(keyholder_file(&directory))
            .arg("--evidence")
            .arg(&mandate)
            .arg("--out")
            .arg(&request);
        run_program(&mut command, &[0])?;
        Ok(request)
    }

    /// Has an officer sign `request` into the file `approval`.
    fn approve_request(&self, officer: &Path, request: &Path, approval: &Path) -> Result<()> {
        let mut approve = self.office.programs.command("cresset-pki");
        approve.arg("approve").arg(request).arg("--officer").arg(keyholder_file(officer)).arg("--out").arg(approval);
        self.office.run_with_holder_token(
            officer,
            self.office.add_roster_arguments(&mut approve, self.version, self.consortium),
        )?;
        Ok(())
    }

    fn test_removal_deletes_contacts(&mut self, story: &StepReporter) -> Result<()> {
        let country = self.topology.hubs[3].country.clone();
        self.issue_and_import_next_roster(&["--remove", &country])?;
        self.wait_for_contacts(&[0, 1, 2], &[(0, 3), (2, 1)])?;
        // The removed hub has no peers left, so import the roster by hand.
        self.network.hub(3).import_roster(&self.office.roster_path(self.version))?;
        self.wait_for_contacts(&[3], &[(3, 1)])?;
        story.print_text("The removed hub keeps only its own contacts, and the others delete them.");
        Ok(())
    }

    /// Databases, logs, keys and rosters of all hubs, while they run.
    fn check_no_plaintext_contacts(&mut self, story: &StepReporter) -> Result<()> {
        let mut searched = 0;
        for site in &self.topology.hubs {
            check_no_file_contains(&site.directory, b"Canary ", &mut searched)?;
        }
        story.print_text(&format!("{searched} files of {HUBS} hubs hold no name."));
        Ok(())
    }

    /// Checks that the auditor can verify the first hub's decisions from a bundle that the second hub exports.
    fn test_audit_through_peer(&mut self, story: &StepReporter, clock: &ShiftedClock) -> Result<()> {
        let (uuid, file) = fixture::write_small(&self.topology.root, "event-for-the-auditor")?;
        self.network.hub(0).publish(&file, &[])?;
        self.trigger_and_await_peer_backup(clock)?;
        let opened_bundle = self.decrypt_backup_from_peer_bundle()?;

        let replay = audit::run_audit_replay(self.office.programs, &[opened_bundle], self.consortium, None)?;
        ensure!(replay.code < FAULT_MIN, "the audit verdict is {}:{}", replay.verdict, replay.format_findings());
        ensure!(replay.report_contains(&uuid), "the audit knows nothing of the event");
        story.print_text(&format!(
            "{}: out of another hub's bundle, with every decision about the event evaluated again.{}",
            replay.verdict,
            replay.format_findings()
        ));
        Ok(())
    }

    /// Ends the time slot, at which the first hub backs up the private openings of its log entries at its peers.
    fn trigger_and_await_peer_backup(&mut self, clock: &ShiftedClock) -> Result<()> {
        let size = self.network.hub(0).fetch_status()?.size;
        clock.advance_one_log_time_slot()?;
        self.network.wait_for(0, "a backup of its openings", BACKUP_DEADLINE, |hub| {
            Ok((hub.fetch_status()?.backed_up >= size).then_some(()))
        })?;

        // The removed hub receives no more leaves, so it would never converge.
        self.network.stop_hub(3)?;
        self.network.wait_until_synchronised()
    }

    /// Has the auditor decrypt the first hub's backup from the second hub's bundle of a period. Returns the resulting bundle.
    fn decrypt_backup_from_peer_bundle(&self) -> Result<PathBuf> {
        let peer_bundle = self.topology.root.join("kept.tar");
        let opened_bundle = self.topology.root.join("opened");
        run_program(
            self.network.hub(1).command(&["--json", "audit", "export", "--since", "1h"]).arg(&peer_bundle),
            &[0],
        )?;

        let mut open = self.office.programs.command("cresset-pki");
        open.args(["associate", "openings", "--hub", &self.topology.hubs[0].country]).arg(&peer_bundle);
        open.arg("--member")
            .arg(keyholder_file(&self.associate_member_directory("court")))
            .arg("--out")
            .arg(&opened_bundle);
        run_program(self.office.add_roster_arguments(&mut open, self.version, self.consortium), &[0])?;
        Ok(opened_bundle)
    }

    /// Runs a member's fetch into its folder `records`, and returns the output. It was given only the first roster with hubs.
    fn fetch_records(&self, name: &str, code: i32) -> Result<String> {
        let directory = self.associate_member_directory(name);
        let mut fetch = self.office.programs.command("cresset-pki");
        fetch
            .args(["associate", "fetch"])
            .arg(directory.join("records"))
            .arg("--member")
            .arg(keyholder_file(&directory));
        let output = run_program(self.office.add_roster_arguments(&mut fetch, 1, self.consortium), &[code])?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn check_fetch_is_refused(&self, name: &str, reason: &str) -> Result<()> {
        let printed = self.fetch_records(name, INCOMPLETE)?;
        ensure!(printed.matches(reason).count() == self.network.running_hubs().len(), "{name} is told: {printed}");
        Ok(())
    }

    fn test_fetching(&mut self, story: &StepReporter) -> Result<()> {
        self.check_fetch_is_refused("office", "does not list your key")?;

        // The fetched rosters tell the auditor that the fourth hub was removed.
        let [first, _, silent, removed] = [0, 1, 2, 3].map(|n| &self.topology.hubs[n].domain);
        self.network.stop_hub(2)?;
        let printed = self.fetch_records("court", INCOMPLETE)?;
        let is_named = printed.contains(&format!("{silent}: NOT FETCHED: no answer"));
        ensure!(is_named && printed.matches("NOT FETCHED").count() == 1 && !printed.contains(removed), "{printed}");
        self.network.start_stopped_hub(2)?;
        self.network.wait_until_synchronised()?;

        // This leaves what an interruption leaves: the start of the next archive.
        let records = self.associate_member_directory("court").join("records");
        let partial = records.join(format!("{first}_000001.partial"));
        std::fs::write(&partial, "cut")?;
        let (uuid, file) = fixture::write_small(&self.topology.root, "event-after-the-first-fetch")?;
        self.network.hub(0).publish(&file, &[])?;
        self.network.wait_until_synchronised()?;
        self.fetch_records("court", 0)?;
        ensure!(!partial.exists() && partial.with_extension("tar").exists(), "the fetch did not continue");

        let replay = audit::run_audit_replay(self.office.programs, &[records], self.consortium, None)?;
        ensure!(replay.code < FAULT_MIN, "the audit verdict is {}:{}", replay.verdict, replay.format_findings());
        ensure!(replay.report_contains(&uuid), "the audit knows nothing of the event");
        let actions = self.network.hub(0).run_text(&["--json", "audit", "orders"])?;
        ensure!(actions.matches("to the auditor court").count() == 2, "the hub has recorded {actions}");

        self.issue_and_import_next_roster(&["--remove-associate", "court"])?;
        self.wait_for_current_roster()?;
        self.check_fetch_is_refused("court", "serves no auditor")?;
        story
            .print_text("A stopped hub is named, and the next fetch continues. Only the listed auditor gets anything.");
        Ok(())
    }
}
