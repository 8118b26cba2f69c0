//! The tasks of the guides, each with the most commands and files that it may take.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_test_support::ports;
use serde_json::Value;

use super::ceremony::{issue_roster_for_unpacked_release, migrate_old_key_holder_directory, run_founding_ceremony};
use super::people::{Person, Work};
use crate::founding::newest_roster_version;
use crate::hub::Hub;
use crate::network::Network;
use crate::process::{Daemon, DaemonLifetime, Programs};
use crate::story::StepReporter;
use crate::token;
use crate::topology::{NETWORK, Topology, pin_file};

pub(super) const DEADLINE: Duration = Duration::from_secs(120);
pub(super) const AUSTRIA: usize = 0;
/// What a hub logs when it has verified a new certificate and presents it.
const IN_USE: &str = "the certificate is in use";

pub(super) struct Consortium<'a> {
    pub(super) id: String,
    pub(super) network: Network<'a>,
    programs: &'a Programs,
    topology: &'a Topology,
    story: &'a StepReporter,
    work: Work<'a>,
    officers: [Person; 3],
    issuing: Person,
    root: Person,
    desk_port: u16,
    desk: Option<Daemon>,
    roster_version: u64,
}

impl<'a> Consortium<'a> {
    /// Founds a test consortium with the commands that the guide gives to people, and starts the service that
    /// issues certificates (the "desk"). It has no hubs yet. Fails if the founding took more manual steps than
    /// allowed, which keeps the procedure from growing unnoticed.
    pub(super) fn create_without_hubs(
        programs: &'a Programs,
        topology: &'a Topology,
        story: &'a StepReporter,
    ) -> Result<Self> {
        // `work` runs people's commands, and counts them and the files that they exchange.
        let work = Work::new(programs, &topology.root)?;

        // Each key holder works in a directory of their own: three officers, and the two certificate authorities.
        let person = |role: &'static str| Person::new(role, topology.root.join(role));
        let officers = [person("officer-1")?, person("officer-2")?, person("officer-3")?];
        let issuing = person("issuing")?;
        let root = person("root")?;
        let desk_port = ports::reserve_free_port()?;
        let id = run_founding_ceremony(&work, &officers, &issuing, &root, desk_port)?;

        // No hub runs yet, and there is no member list (roster).
        let network = Network::new_stopped(programs, topology, DaemonLifetime::Story);
        let mut consortium = Self {
            id,
            network,
            programs,
            topology,
            story,
            work,
            officers,
            issuing,
            root,
            desk_port,
            desk: None,
            roster_version: 0,
        };

        consortium.start_issuing_service()?;

        // The founding may have taken at most 10 commands and 8 exchanged files.
        consortium.check_and_print_task_effort("Found", 10, 8)?;
        Ok(consortium)
    }

    /// Continues a consortium that an earlier release founded, from its unpacked files, to test that today's tools
    /// can still run it. Takes over its key holders (three officers and two certificate authorities), and starts
    /// its first `count` hubs.
    pub(super) fn adopt_unpacked_release(
        programs: &'a Programs,
        topology: &'a Topology,
        story: &'a StepReporter,
        count: usize,
    ) -> Result<Self> {
        let id = topology.consortium.clone().context("the archive names no consortium")?;

        // Issue the next member list (roster) for this run. The "desk" is the service that issues certificates.
        let desk_port = ports::reserve_free_port()?;
        let roster_version = newest_roster_version(topology)? + 1;
        let roster = issue_roster_for_unpacked_release(programs, topology, &id, roster_version, desk_port, count)?;

        // Each key holder's old directory becomes a working directory of the current tools.
        let work = Work::new(programs, &topology.root)?;
        let person = |role, directory: &str| {
            migrate_old_key_holder_directory(&work, role, topology.root.join(directory), &id, &roster)
        };
        let officer = |role: &'static str| person(role, role);
        let officers = [officer("officer-1")?, officer("officer-2")?, officer("officer-3")?];
        let issuing = person("issuing", "issuing-authority")?;
        let root = person("root", "root-authority")?;

        let network = Network::new_stopped(programs, topology, DaemonLifetime::Story);
        let mut consortium = Self {
            id,
            network,
            programs,
            topology,
            story,
            work,
            officers,
            issuing,
            root,
            desk_port,
            desk: None,
            roster_version,
        };
        consortium.start_unpacked_hubs_and_issuer(count, &roster)?;
        Ok(consortium)
    }

    /// Starts the issuing service and the first `count` hubs with `roster`.
    fn start_unpacked_hubs_and_issuer(&mut self, count: usize, roster: &Path) -> Result<()> {
        self.start_issuing_service()?;
        for n in 0..count {
            self.import_roster_and_restart_hub(n, roster)?;
        }
        self.network.wait_until_connected()?;

        self.check_and_print_task_effort("Set up working directories and the issuing service", 6, 5)
    }

    /// Gives an unpacked hub the new `roster`, and restarts it on this network.
    fn import_roster_and_restart_hub(&mut self, n: usize, roster: &Path) -> Result<()> {
        self.network.start_stopped_hub(n)?;
        self.network.hub(n).import_roster(roster)?;
        self.network.stop_hub(n)?;

        // Only now may the hub dial: the archived roster has the ports of another machine.
        let site = &self.topology.hubs[n];
        let config = fs::read_to_string(site.config_file())?;
        fs::write(site.config_file(), config.replace(&format!("{:?}", site.network), &format!("{NETWORK:?}")))?;
        self.network.start_stopped_hub(n)
    }

    /// Admits the first `count` hubs. They join by file.
    pub(super) fn admit_first_hubs(&mut self, count: usize) -> Result<()> {
        self.create_and_approve_first_requests(count)?;
        for n in 0..count {
            self.finish_enrolment_by_file(n)?;
            self.network.start_stopped_hub(n)?;
        }
        self.wait_for_next_roster()?;
        self.check_and_print_task_effort("Admit the first hubs", 2 * count + 4, 2 * count + 3)
    }

    /// Has the first `count` hubs request their enrolment, and the officers approve it.
    fn create_and_approve_first_requests(&self, count: usize) -> Result<()> {
        let [first, second, third] = &self.officers;
        let mut requests = String::new();
        let mut evidence = "--evidence".to_owned();
        for n in 0..count {
            let (request, act) = self.create_hub_and_enrolment_request(n)?;
            requests += &format!(" {}", self.work.deliver_file(&request, &third.directory)?);
            evidence += &format!(" {act}");
        }

        // The packet goes round the officers to the issuing CA.
        self.work.run_pki(third, &format!("continue {requests} {evidence}"))?;
        self.work.run_pki_with_file(first, "continue", &third.packet_path(), &evidence)?;
        self.work.pass_packet(&[first, second, &self.issuing])?;
        Ok(())
    }

    /// Brings the issuing CA's packet to hub `n`, whose operator installs it.
    fn finish_enrolment_by_file(&self, n: usize) -> Result<()> {
        let hub = self.network.hub(n);
        let packet = self.work.deliver_file(&self.issuing.packet_path(), &hub.site.directory)?;
        self.work.run_as_operator(hub, &format!("hub enrol finish {packet}"))?;
        Ok(())
    }

    /// Admits hub `n` to the running consortium, and checks its recovery key.
    pub(super) fn admit_hub(&mut self, n: usize) -> Result<()> {
        let (request, act) = self.create_hub_and_enrolment_request(n)?;
        let [first, second, _] = &self.officers;
        self.work.run_pki_with_file(first, "continue", &request, &format!("--evidence {act}"))?;
        self.work.run_pki(second, &format!("continue --evidence {act}"))?;
        self.work.run_pki(first, "continue")?;
        self.wait_for_next_roster()?;

        let hub = self.network.hub(n);
        let report =
            self.work.run_as_operator(hub, &format!("hub enrol finish --desk 127.0.0.1:{}", self.desk_port))?;
        self.network.start_stopped_hub(n)?;
        self.network.wait_until_connected()?;
        self.check_and_print_task_effort("Join", 5, 1)?;

        self.check_recovery_key(n, report)
    }

    /// Checks that hub `n` accepts the recovery key that its enrolment `report` names, and rejects another hub's.
    fn check_recovery_key(&self, n: usize, report: Vec<u8>) -> Result<()> {
        let hub = self.network.hub(n);
        let [own, foreign] = [n, AUSTRIA].map(|owner| self.topology.hubs[owner].directory.join("recovery.key"));
        let checked: Value = hub.run_json(&["hub", "enrol", "check-recovery-key", &own.to_string_lossy()])?;
        let fingerprint = checked["fingerprint"].as_str().context("the recovery key has no fingerprint")?;
        ensure!(String::from_utf8(report)?.contains(fingerprint), "`enrol finish` does not name the recovery key");
        hub.run_cli(&["hub", "enrol", "check-recovery-key", &foreign.to_string_lossy()], &[9]).map(drop)
    }

    /// Changes every key of these hubs in one roster version.
    pub(super) fn rotate_keys(&mut self, hubs: &[usize]) -> Result<()> {
        self.trigger_and_await_new_certificates(hubs, |this| {
            let renew = this.format_renew_command();
            for &n in hubs {
                this.work.run_as_operator(this.network.hub(n), &renew)?;
            }
            this.sign_pending_changes()
        })?;
        let countries: Vec<_> = hubs.iter().map(|n| self.topology.hubs[*n].country.as_str()).collect();
        self.check_and_print_task_effort(&format!("Rotate all keys of {}", countries.join(", ")), hubs.len() + 2, 0)
    }

    /// Rotates the keys of hub `n` with the issuing service stopped, so that the roster reaches
    /// the hubs only through `enrol finish`.
    pub(super) fn rotate_keys_by_file(&mut self, n: usize) -> Result<()> {
        self.stop_issuing_service()?;
        self.trigger_and_await_new_certificates(&[n], |this| this.carry_renewal_by_file(n))?;
        self.check_and_print_task_effort("Rotate a hub's keys by file", 5, 4)?;

        self.start_issuing_service()?;
        self.check_and_print_task_effort("Start the issuing service again", 1, 0)
    }

    /// Carries a renewal request of hub `n` to the officers and the issuing CA, and their answer back.
    fn carry_renewal_by_file(&mut self, n: usize) -> Result<()> {
        let hub = self.network.hub(n);
        let [first, second, _] = &self.officers;
        self.work.run_as_operator(hub, &format!("{} -o hub.renewal", self.format_renew_command()))?;

        // Only the last signer has the newest roster.
        self.work.run_pki_with_file(second, "continue", &hub.site.directory.join("hub.renewal"), "")?;
        self.work.pass_packet(&[second, first, &self.issuing])?;
        self.finish_enrolment_by_file(n)?;
        self.wait_for_next_roster()
    }

    /// Two officers sign whatever waits.
    pub(super) fn sign_pending_changes(&mut self) -> Result<()> {
        self.officers[..2].iter().try_for_each(|officer| self.work.run_pki(officer, "continue"))?;
        self.wait_for_next_roster()
    }

    /// Replaces the second officer, whose successor signs all later rosters.
    pub(super) fn replace_officer(&mut self) -> Result<()> {
        let successor = Person::new("officer-2", self.topology.root.join("officer-2-successor"))?;
        let [first, _, third] = &self.officers;
        self.work.run_pki(first, "continue")?;
        self.work.init_working_directory(&successor, &first.packet_path(), &format!("--consortium {}", self.id))?;
        self.work.pass_packet(&[&successor, first])?;
        self.work.run_pki(third, "continue")?;
        self.wait_for_next_roster()?;
        self.officers[1] = successor;
        self.check_and_print_task_effort("Replace an officer", 4, 2)?;
        self.make_replacement_final()
    }

    /// Signs the version that `continue` proposes after new officers or a new root.
    fn make_replacement_final(&mut self) -> Result<()> {
        self.sign_pending_changes()?;
        self.check_and_print_task_effort("Make that final", 2, 0)
    }

    pub(super) fn renew_issuing_ca(&mut self) -> Result<()> {
        let file = self.issuing.directory.join("exchange/issuing.pem");
        let before = fs::read(&file)?;
        self.work.run_pki(&self.issuing, "continue")?;
        self.work.pass_packet(&[&self.issuing, &self.root, &self.issuing])?;
        ensure!(fs::read(&file)? != before, "the issuing CA has no new certificate");
        self.check_and_print_task_effort("Renew the issuing CA", 3, 2)
    }

    pub(super) fn replace_root(&mut self) -> Result<()> {
        let successor = Person::new("root", self.topology.root.join("root-successor"))?;
        let file = self.issuing.directory.join("exchange/root.pem");
        let before = fs::read(&file)?;
        let [first, second, _] = &self.officers;
        self.work.run_pki(&self.issuing, "continue")?;
        self.work.init_working_directory(
            &successor,
            &self.issuing.packet_path(),
            &format!("--consortium {}", self.id),
        )?;
        self.work.pass_packet(&[&successor, &self.root, first])?;
        self.work.run_pki(second, "continue")?;
        self.root = successor;
        self.wait_for_next_roster()?;
        self.network.wait_for(AUSTRIA, "the issuing service to use the new root", DEADLINE, |_| {
            Ok((fs::read(&file)? != before).then_some(()))
        })?;
        self.check_and_print_task_effort("Replace the root", 5, 3)?;
        self.make_replacement_final()
    }

    pub(super) fn start_issuing_service(&mut self) -> Result<()> {
        self.work.count_command();
        let directory = &self.issuing.directory;
        let mut command = self.programs.daemon_command("cresset-pki", DaemonLifetime::Story);
        command.current_dir(directory).env("NO_COLOR", "1");
        command.args(["desk", "--listen", &format!("127.0.0.1:{}", self.desk_port)]);
        self.desk = Some(Daemon::start_listening(&mut command, &directory.join("desk.log"), self.desk_port)?);
        Ok(())
    }

    pub(super) fn stop_issuing_service(&mut self) -> Result<()> {
        self.desk.take().context("the issuing service is not running")?.stop()
    }

    /// Runs `cause`, and waits until each of these hubs presents a new certificate.
    pub(super) fn trigger_and_await_new_certificates(
        &mut self,
        hubs: &[usize],
        cause: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let count = |hub: Hub<'_>| fs::read_to_string(hub.site.log_file()).map(|log| log.matches(IN_USE).count());
        let before = hubs.iter().map(|n| count(self.network.hub(*n))).collect::<Result<Vec<_>, _>>()?;
        cause(self)?;
        for (&n, before) in hubs.iter().zip(before) {
            self.network.wait_for(n, "a new certificate", DEADLINE, |hub| Ok((count(hub)? > before).then_some(())))?;
        }
        Ok(())
    }

    pub(super) fn check_and_print_task_effort(&self, task: &str, commands_max: usize, files_max: usize) -> Result<()> {
        self.story.print_text(&self.work.check_and_describe_task_effort(task, commands_max, files_max)?);
        Ok(())
    }

    /// Creates a hub on an empty token. Returns its request, and the name of the act, which officers get from the Member State.
    fn create_hub_and_enrolment_request(&self, n: usize) -> Result<(PathBuf, String)> {
        let hub = self.network.hub(n);
        let site = hub.site;
        token::write_configuration(&token::configuration_file(&site.directory), &[site.directory.as_path()])?;
        site.write_config(&self.programs.softtoken)?;
        // Hubs that start without peers would otherwise wait ten seconds for them.
        site.append_config("[withdrawal]\nstart_wait = \"0s\"")?;
        fs::copy(pin_file(&site.directory), site.directory.join("so.pin"))?;

        let country = &site.country;
        let act = format!("{country}.act");
        for directory in self.officers.iter().map(|officer| &officer.directory).chain([&site.directory]) {
            fs::write(directory.join(&act), format!("{} designates {}.\n", site.name, site.domain))?;
        }

        let line = format!(
            "hub enrol request --consortium {} --country {country} --domain {} --endpoint 127.0.0.1:{}@{NETWORK} --evidence {act} \
             --so-pin-file so.pin --recovery-key-out recovery.key -o {country}.request",
            self.id, site.domain, site.port
        );
        self.work.run_as_operator(hub, &line)?;
        Ok((site.directory.join(format!("{country}.request")), act))
    }

    fn format_renew_command(&self) -> String {
        format!(
            "hub renew --keys log,encryption,tls,authentication --recovery-out recovery-{}.key",
            self.roster_version
        )
    }

    fn wait_for_next_roster(&mut self) -> Result<()> {
        // Hubs ask the issuing service once a minute, by the shifted clock.
        self.programs.clock.as_ref().context("the clock is not shifted")?.advance_one_log_time_slot()?;

        self.roster_version += 1;
        let version = self.roster_version;
        for n in self.network.running_hubs() {
            self.network.wait_for(n, &format!("roster version {version}"), DEADLINE, |hub| {
                Ok((hub.run_json::<Value>(&["status"])?["roster_version"] == version).then_some(()))
            })?;
        }
        self.network.wait_until_connected()
    }
}
