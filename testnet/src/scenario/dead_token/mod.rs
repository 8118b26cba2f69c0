//! A hub gets escrow with an upgrade, loses its token and its disk, and returns as the same member. Then it replaces its recovery key, and
//! loses the next token too, while a change of its log keys is scheduled.

mod content;
mod operator;

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use crate::hub::{Hub, INTEGRITY, PENDING};
use crate::misp::MockMispServers;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{audit, disk, fixture, founding, token_loss};
use content::{AUSTRIA, DEADLINE, NEW_PEER, OLD_PEER};
use operator::{check_doctor_verdict, check_refused, run_expecting};

const HUBS: usize = 3;
const OFFICERS: usize = 3;
/// Exit code of `cresset`: the token is unusable.
const TOKEN: i32 = 7;
/// Exit code of `cresset-audit`: everything verifies, but other hubs have not confirmed the newest leaves yet.
const SIGNED_ONLY: i32 = 10;
const RECOVER: &str = "hub recover --recovery-key recovery.key";
const NEW_TOKEN: &str = "hub recover --recovery-key recovery.key --new-token --request recovery.request";
const OTHER_TOKEN: &str = "the token is another one";
const RECEIVED_LATER: &str = "received-after-the-backup";

/// `from` has the programs that enrol the hubs, and that one peer keeps.
pub(crate) fn run_dead_token_scenario(directory: &Path, from: Option<&Path>) -> Result<()> {
    let story = StepReporter::new();
    let programs = Programs::locate_with_optional_token()?;
    let mut earlier = Programs::from_directory(from.unwrap_or(programs.directory()))?;
    earlier.softtoken.clone_from(&programs.softtoken);

    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let consortium = founding::found_consortium(&story, &earlier, &topology, None)?.consortium;
    let site = &topology.hubs[AUSTRIA];
    let servers = MockMispServers::start(directory, std::slice::from_ref(&site.country))?;
    let misp = &servers.all[0];
    misp.add_to_hub_config(site, "1s")?;

    let mut network = Network::start_connected(&earlier, &topology)?;
    let account = story.run_step("Austria sends and receives", || content::populate(&mut network, misp))?;
    let mut drill = DeadTokenDrill { story: &story, programs: &programs, topology: &topology, network, consortium };

    story.run_step("Austria upgrades, and has escrow unless it refuses", || drill.upgrade_with_escrow())?;
    story.run_step("It makes a backup, and then erases and renews its keys", || drill.back_up_and_work_on())?;
    story.run_step("The token dies; the stopped hub still exports", || drill.lose_token_and_export())?;
    story.run_step("The disk is lost too; wrong files change nothing", || drill.restore_and_try_wrong_files())?;
    story.run_step("An interrupted request is repeated", || drill.repeat_interrupted_request())?;
    story.run_step("Austria returns with its content, accounts and ownership", || {
        drill.recover_and_start(&[site.directory.join("recovery.supplement")])?;
        drill.check_keys_and_exchange("first")?;
        content::check_content_is_back(&drill.network, &account)?;
        content::wait_for_hits(&mut drill.network, AUSTRIA, RECEIVED_LATER, 1)?;
        content::check_ownership(&mut drill.network, misp)
    })?;
    story.run_step("It replaces its recovery key, and loses the next token", || {
        drill.replace_recovery_key_and_token()?;
        drill.recover_and_start(&[])?;
        drill.withdraw_in_next_generation()?;
        drill.check_keys_and_exchange("second")?;
        content::check_content_is_back(&drill.network, &account)
    })?;
    story.run_step("The logs pass the audit of both releases", || drill.audit_all_hubs(&earlier))?;
    story.run_step("Austria opts out", || drill.opt_out())?;
    drill.network.stop_all()
}

struct DeadTokenDrill<'a> {
    story: &'a StepReporter,
    programs: &'a Programs,
    topology: &'a Topology,
    network: Network<'a>,
    consortium: String,
}

impl<'a> DeadTokenDrill<'a> {
    fn upgrade_with_escrow(&mut self) -> Result<()> {
        for n in [AUSTRIA, NEW_PEER] {
            self.network.set_programs(n, self.programs);
            self.restart(n)?;
        }
        ensure!(self.path("data/keys/escrow.cbor").exists(), "the upgraded hub has no escrow");

        let config = self.austria().site.config_file();
        let without_setting = std::fs::read_to_string(&config)?;
        self.opt_out()?;
        self.austria().backup(&self.path("without-escrow"))?;

        std::fs::write(&config, without_setting)?;
        self.restart(AUSTRIA)?;
        ensure!(self.path("data/keys/escrow.cbor").exists(), "omitting the setting does not turn escrow on");
        check_doctor_verdict(self.austria(), "escrow", "ok")
    }

    /// Afterwards, the backup knows neither the last erasure nor the roster's key periods.
    fn back_up_and_work_on(&mut self) -> Result<()> {
        content::withdraw(&mut self.network, content::ERASED_BEFORE)?;
        self.austria().backup(&self.path("backups"))?;
        content::withdraw(&mut self.network, content::ERASED_AFTER)?;

        self.austria().request_key_renewal("log,encryption", &self.path("renewal.request"))?;
        self.list_renewed_keys("10s")?;
        content::send_event(&mut self.network, NEW_PEER, AUSTRIA, RECEIVED_LATER, "amber")?;

        // An export closes the time slot, so the peers get the private openings that the audit needs.
        self.austria().export_bundle(&self.path("before-the-loss"))?;
        self.network.wait_until_synchronised()
    }

    fn lose_token_and_export(&mut self) -> Result<()> {
        let hub = self.austria();
        self.network.stop_hub(AUSTRIA)?;
        check_refused(hub, NEW_TOKEN, TOKEN, "it is not a new one")?;
        token_loss::replace_token(hub)?;
        check_refused(hub, "run", TOKEN, "--new-token")?;

        run_expecting(hub, "audit export offline.tar", &[0], "the hub is not running")?;
        self.check_audit(self.programs, &[self.path("offline.tar")])
    }

    fn restore_and_try_wrong_files(&self) -> Result<()> {
        let hub = self.austria();
        self.lose_disk()?;
        check_refused(hub, NEW_TOKEN, 1, "restore` a backup first")?;
        run_expecting(
            hub,
            &format!("hub restore without-escrow --consortium {}", self.consortium),
            &[0],
            "has no escrow",
        )?;
        check_refused(hub, NEW_TOKEN, 1, "has no escrow")?;

        self.lose_disk()?;
        run_expecting(hub, &format!("hub restore backups --consortium {}", self.consortium), &[0], OTHER_TOKEN)?;
        check_refused(hub, RECOVER, TOKEN, OTHER_TOKEN)?;
        check_refused(hub, &NEW_TOKEN.replace("recovery.request", "recovery.key"), 1, "this is a recovery file")?;
        std::fs::copy(self.topology.hubs[OLD_PEER].directory.join("recovery.key"), self.path("foreign.key"))?;
        check_refused(hub, &NEW_TOKEN.replace("recovery.key", "foreign.key"), INTEGRITY, "which is not this hub")?;

        for (file, message) in [("data/keys/escrow.cbor", "is damaged"), ("data/erase/kek", "does not cover")] {
            let whole = std::fs::read(self.path(file))?;
            std::fs::write(self.path(file), &whole[..whole.len() - 1])?;
            check_refused(hub, NEW_TOKEN, INTEGRITY, message)?;
            std::fs::write(self.path(file), whole)?;
        }
        Ok(())
    }

    /// Puts two files back as a crash in the middle of the rewrapping would have left them.
    fn repeat_interrupted_request(&self) -> Result<()> {
        let hub = self.austria();
        let escrow = std::fs::read(self.path("data/keys/escrow.cbor"))?;
        let kek = std::fs::read(self.path("data/erase/kek"))?;
        let first = run_expecting(hub, NEW_TOKEN, &[0], "digest")?;
        self.story.print_quoted(&first);

        std::fs::write(self.path("data/keys/escrow.cbor"), escrow)?;
        std::fs::write(self.path("data/erase/kek"), kek)?;
        run_expecting(hub, NEW_TOKEN, &[0], &first)?;

        check_refused(hub, RECOVER, 1, "no certificate yet")?;
        check_refused(hub, &format!("{RECOVER} --welcome welcome.cbor"), INTEGRITY, "does not match")?;
        check_refused(hub, "run", 1, "is not finished")
    }

    fn recover_and_start(&mut self, supplements: &[PathBuf]) -> Result<()> {
        let hub = self.austria();
        let recovery =
            token_loss::recover_on_new_token(&self.network, self.topology, &self.consortium, AUSTRIA, supplements)?;
        self.story.print_text(&format!("The hub's two commands took {:.1} s.", recovery.hub_time.as_secs_f64()));

        // The last command can be repeated too.
        std::fs::rename(recovery.supplement, self.path("newest.supplement"))?;
        let line = format!("{RECOVER} --welcome welcome.cbor --supplement newest.supplement");
        let text = run_expecting(hub, &line, &[0, PENDING], "private openings")?;
        ensure!(!text.contains("\"level\""), "the output has log lines in JSON:\n{text}");
        self.story.print_quoted(&text);

        self.network.start_stopped_hub(AUSTRIA)?;
        self.network.wait_until_connected()
    }

    /// The new token's log keys begin only in a week, and a withdrawal must not wait for them.
    fn withdraw_in_next_generation(&mut self) -> Result<()> {
        let hub = self.austria();
        self.network.wait_for(AUSTRIA, "the date of its log keys", DEADLINE, |hub| {
            Ok(hub.fetch_status()?.gate.contains("the log keys that begin at").then_some(()))
        })?;
        run_expecting(hub, "--json doctor", &[1], "the log keys that begin at")?;
        run_expecting(hub, "hub next-generation --reason planned -o next.request", &[0], "/prov/2")?;

        // Its leaf is discarded with the old log's queue.
        let withdraw = format!("withdraw {} --class personal-data --reason names", fixture::uuid_of("sent-first"));
        content::wait_for_hits(&mut self.network, OLD_PEER, "sent-first", 1)?;
        run_expecting(hub, &withdraw, &[PENDING], "not signed yet")?;

        let version = founding::newest_roster_version(self.topology)? + 1;
        let request = self.path("next.request");
        let roster = founding::add_log_generation(self.programs, self.topology, &self.consortium, version, &request)?;
        self.network.hub(OLD_PEER).import_roster(&roster)?;
        content::wait_for_hits(&mut self.network, OLD_PEER, "sent-first", 0)?;
        self.network.wait_until_connected()
    }

    fn check_keys_and_exchange(&mut self, round: &str) -> Result<()> {
        check_doctor_verdict(self.austria(), "keys", "ok")?;
        content::send_event(&mut self.network, AUSTRIA, OLD_PEER, &format!("sent-{round}"), "amber")?;
        content::send_event(&mut self.network, OLD_PEER, AUSTRIA, &format!("received-{round}"), "red")
    }

    fn replace_recovery_key_and_token(&mut self) -> Result<()> {
        let hub = self.austria();
        let renew = "hub renew --keys recovery --recovery-key-out recovery.key -o renewal.request";
        check_refused(hub, renew, 1, "has listed this recovery key before")?;
        std::fs::rename(self.path("recovery.key"), self.path("exposed.key"))?;
        let renew = renew.replace("--keys recovery", "--keys recovery,log");
        self.story.print_quoted(&run_expecting(hub, &renew, &[0], "take it offline")?);

        self.list_renewed_keys("168h")?;
        run_expecting(hub, "hub enrol check-recovery-key recovery.key", &[0], "that the roster lists")?;
        self.network.wait_for(AUSTRIA, "the escrow to follow", DEADLINE, |hub| {
            check_doctor_verdict(hub, "escrow", "ok").map(Some)
        })?;

        self.network.stop_hub(AUSTRIA)?;
        token_loss::replace_token(hub)?;
        check_refused(
            hub,
            &NEW_TOKEN.replace("recovery.key", "exposed.key"),
            INTEGRITY,
            "is sealed to the recovery key",
        )
    }

    fn audit_all_hubs(&mut self, earlier: &Programs) -> Result<()> {
        self.network.wait_until_synchronised()?;
        let mut bundles = Vec::new();
        for hub in self.network.hubs() {
            let bundle = hub.site.directory.join("bundle");
            hub.export_bundle(&bundle)?;
            bundles.push(bundle);
        }
        self.check_audit(self.programs, &bundles)?;
        self.check_audit(earlier, &bundles)
    }

    fn opt_out(&mut self) -> Result<()> {
        self.austria().site.append_config("[storage]\nescrow = false")?;
        self.restart(AUSTRIA)?;
        ensure!(!self.path("data/keys/escrow.cbor").exists(), "the escrow is still there");
        check_doctor_verdict(self.austria(), "escrow", "ok")
    }

    fn check_audit(&self, programs: &Programs, bundles: &[PathBuf]) -> Result<()> {
        let replay = audit::run_audit_replay(programs, bundles, &self.consortium, None)?;
        ensure!(
            [0, SIGNED_ONLY].contains(&replay.code),
            "the verdict is {}:{}",
            replay.verdict,
            replay.format_findings()
        );
        self.story.print_text(&format!("The verdict is {}.", replay.verdict));
        Ok(())
    }

    fn list_renewed_keys(&self, changeover: &str) -> Result<()> {
        let version = founding::newest_roster_version(self.topology)? + 1;
        let request = self.path("renewal.request");
        let roster =
            founding::add_renewed_keys(self.programs, self.topology, &self.consortium, version, &request, changeover)?;
        self.network.hubs().try_for_each(|hub| hub.import_roster(&roster))
    }

    fn lose_disk(&self) -> Result<()> {
        let folders = [self.path("data"), self.path("software-keys")];
        folders.iter().filter(|folder| folder.exists()).try_for_each(|folder| disk::remove_directory(folder))
    }

    fn restart(&mut self, n: usize) -> Result<()> {
        self.network.stop_hub(n)?;
        self.network.start_stopped_hub(n)?;
        self.network.wait_until_connected()
    }

    fn austria(&self) -> Hub<'a> {
        self.network.hub(AUSTRIA)
    }

    /// A file in Austria's directory.
    fn path(&self, name: &str) -> PathBuf {
        self.austria().site.directory.join(name)
    }
}
