//! A hub loses its whole disk and comes back from a backup, its token and its recovery file, on a token with ML-DSA and on one without.

mod holdings;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::disk;
use crate::fixture;
use crate::founding;
use crate::hub::{Hub, INTEGRITY, PENDING};
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::{HubSite, Topology};
use holdings::{AUSTRIA, DEADLINE, HubStateSnapshot, LUXEMBOURG, path_to_str, run_json};

const HUBS: usize = 2;
const OFFICERS: usize = 3;
const SOFTHSM: &str = "/usr/lib/softhsm/libsofthsm2.so";
/// An audience key serves one day and is kept for seven more.
const DAYS_UNTIL_EXPIRY: i64 = 9;

pub(crate) fn run_disk_loss_scenario(directory: &Path) -> Result<()> {
    let story = StepReporter::new();
    let programs = Programs::locate()?;
    println!("Disk loss, with ML-DSA keys on the token.");
    set_up_and_run_drills(&story, programs.clone(), &directory.join("native"))?;

    let softhsm = std::env::var_os("CRESSET_SOFTHSM").map_or_else(|| PathBuf::from(SOFTHSM), PathBuf::from);
    if !softhsm.is_file() {
        return crate::skip::report_skip_or_fail("scenario disk-loss", "SoftHSM 2", "softhsm");
    }
    println!("Disk loss, with ML-DSA keys in files that SoftHSM wraps.");
    let mut programs = programs;
    programs.softtoken = Some(softhsm);
    set_up_and_run_drills(&story, programs, &directory.join("wrapped"))
}

/// Runs every recovery drill on the token that `programs` is configured with.
fn set_up_and_run_drills(story: &StepReporter, mut programs: Programs, directory: &Path) -> Result<()> {
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let clock = ShiftedClock::create(directory)?;
    programs.clock = Some(clock.clone());

    let consortium = founding::found_consortium(story, &programs, &topology, None)?.consortium;
    move_software_keys_into_data_dir(&topology.hubs[AUSTRIA])?;
    let mut network = Network::start_connected(&programs, &topology)?;

    // The drills compare Austria with this snapshot of its state.
    let holdings = story.run_step("Austria gets objects, an account, a draft, a policy and contacts", || {
        HubStateSnapshot::populate_hub_and_capture(&mut network, directory)
    })?;
    let mut scenario = DiskLossScenario { programs: &programs, topology: &topology, network, consortium, holdings };
    scenario.austria().backup(&scenario.backup_path())?;

    run_data_loss_recovery_steps(story, &mut scenario, &clock)?;
    scenario.network.stop_all()
}

/// Takes Austria through each kind of loss, and through the recovery from it.
fn run_data_loss_recovery_steps(
    story: &StepReporter,
    scenario: &mut DiskLossScenario<'_>,
    clock: &ShiftedClock,
) -> Result<()> {
    story.run_step("The disk is lost; the backup brings everything back", || scenario.test_restore_from_backup())?;
    story.run_step("Keys are renewed after the backup, then the disk is lost", || {
        scenario.test_restore_after_renewal()
    })?;
    story.run_step("There is no backup: recovery file and supplement bring the hub back", || {
        scenario.test_recovery_without_backup()
    })?;
    story.run_step("Audience keys expire; a hub that was away misses nothing", || {
        scenario.test_audience_keys_expire(clock)
    })?;
    story.run_step("The data keys are lost: the hub reports it, and recovers objects from its peers", || {
        scenario.test_loss_of_data_keys()
    })
}

/// Moves the software keys to where the packaged configuration keeps them.
fn move_software_keys_into_data_dir(site: &HubSite) -> Result<()> {
    let from = site.directory.join("software-keys");
    let to = site.data_directory().join("keys/software");
    if from.exists() {
        std::fs::rename(&from, &to)?;
    }
    let config = std::fs::read_to_string(site.config_file())?.replace(path_to_str(&from)?, path_to_str(&to)?);
    Ok(std::fs::write(site.config_file(), config)?)
}

struct DiskLossScenario<'a> {
    programs: &'a Programs,
    topology: &'a Topology,
    network: Network<'a>,
    consortium: String,
    holdings: HubStateSnapshot,
}

impl<'a> DiskLossScenario<'a> {
    fn test_restore_from_backup(&mut self) -> Result<()> {
        let later = self.publish_small_event(AUSTRIA, "after the backup")?;
        self.wait_for_event(LUXEMBOURG, &later)?;
        self.kill_hub_and_delete_data()?;
        self.restore_from_backup()?;
        self.start_austria_and_await_peers()?;
        self.holdings.check_unchanged(self.austria())?;
        self.wait_for_event(AUSTRIA, &later)?;
        self.exchange_events("restored")
    }

    /// Renews Austria's keys after its backup, destroys its disk, and checks that the hub comes back with all its
    /// state.
    fn test_restore_after_renewal(&mut self) -> Result<()> {
        let site = self.austria().site;
        let programs = self.programs;
        let topology = self.topology;
        let request = site.directory.join("renewal.cbor");
        self.austria().request_key_renewal("log,encryption,authentication", &request)?;
        let chain = founding::add_renewed_keys(programs, topology, &self.consortium, 2, &request, "5s")?;
        self.austria().import_roster(&chain)?;
        self.publish_until_old_keys_destroyed()?;

        let received = self.publish_small_event(LUXEMBOURG, "to the new encryption key")?;
        self.network.wait_until_synchronised()?;

        // The backup is older than the new keys, so `recover` must follow the restore.
        self.kill_hub_and_delete_data()?;
        self.restore_from_backup()?;
        founding::reissue_welcome_bundle(programs, topology, &self.consortium, 2, site, &request)?;
        self.recover_with_recovery_key()?;
        self.start_austria_and_await_peers()?;

        self.holdings.check_unchanged(self.austria())?;
        self.wait_for_event(AUSTRIA, &received)?;
        self.exchange_events("renewed")
    }

    /// Publishes until Austria has destroyed its old keys: the log key rotates only with a signature.
    fn publish_until_old_keys_destroyed(&mut self) -> Result<()> {
        let mut round = 0;
        self.network.wait_for(AUSTRIA, "the former keys to be destroyed", DEADLINE, |hub| {
            round += 1;
            hub.publish(&fixture::write_small(&self.topology.root, &format!("renewing {round}"))?.1, &[])?;
            let log = std::fs::read_to_string(hub.site.log_file())?;
            let messages = ["old log keys are destroyed", "the former authentication key is destroyed"];
            Ok(messages.iter().all(|message| log.contains(message)).then_some(()))
        })
    }

    fn test_recovery_without_backup(&mut self) -> Result<()> {
        self.network.wait_until_synchronised()?;
        self.kill_hub_and_delete_data()?;
        self.recover_with_recovery_key()?;
        self.start_austria_and_await_peers()?;
        self.austria().confirm_restore()?;
        // The log has only the digest of the national policy.
        holdings::adopt_policy(self.austria(), &self.topology.root)?;
        self.wait_for_event(AUSTRIA, &fixture::uuid_of("renewed at LU"))?;
        self.exchange_events("recovered")
    }

    fn test_audience_keys_expire(&mut self, clock: &ShiftedClock) -> Result<()> {
        let keys_of_others =
            |hub: Hub<'_>| run_json(hub, &["hub", "leave", "--dry-run"], 0).map(|plan| plan["audience_keys"].as_u64());
        self.network.wait_until_synchronised()?;
        ensure!(keys_of_others(self.austria())? > Some(0), "Austria has no audience key of Luxembourg");

        self.network.stop_hub(AUSTRIA)?;
        // Under the key that Austria already has.
        let missed = self.publish_small_event(LUXEMBOURG, "while Austria is away")?;
        clock.set_offset_days(DAYS_UNTIL_EXPIRY)?;
        // A new head tells Austria that Luxembourg has stopped using the old keys; it comes with one new key.
        self.publish_small_event(LUXEMBOURG, "nine days later")?;
        self.start_austria_and_await_peers()?;
        self.wait_for_event(AUSTRIA, &missed)?;
        self.network.wait_until_synchronised()?;

        // Key expiry is checked at start-up and then once a minute, so restart to avoid waiting.
        self.network.stop_hub(AUSTRIA)?;
        self.start_austria_and_await_peers()?;
        self.network.wait_for(AUSTRIA, "old keys to be destroyed", DEADLINE, |hub| {
            Ok((keys_of_others(hub)? == Some(1)).then_some(()))
        })
    }

    /// Deletes Austria's data keys, and checks that the hub reports the loss and can read every object again after
    /// a repair.
    fn test_loss_of_data_keys(&mut self) -> Result<()> {
        let hub = self.austria();
        let (_, event) = fixture::small("recovered at LU");
        let value = event["Event"]["Attribute"][0]["value"].as_str().context("no value")?;

        self.network.stop_hub(AUSTRIA)?;
        disk::remove_directory(&hub.site.data_directory().join("erase"))?;
        self.start_austria_and_await_peers()?;

        let lost = self.check_key_loss_is_reported(value)?;
        self.repair_unreadable_objects(lost)?;
        ensure!(hub.count_search_hits(value)? == 1, "the object is not found");
        Ok(())
    }

    /// Checks that `status`, a search for `value` and `doctor` report the loss. Returns the count of lost objects.
    fn check_key_loss_is_reported(&self, value: &str) -> Result<Option<u64>> {
        let hub = self.austria();
        let lost = run_json(hub, &["status"], 0)?["unreadable_objects"].as_u64();
        ensure!(lost == Some(hub.fetch_status()?.objects), "status counts {lost:?} unreadable objects");
        ensure!(
            run_json(hub, &["search", value], INTEGRITY)?["unreadable_objects"].as_u64() == lost,
            "search hides the loss"
        );

        let doctor = run_json(hub, &["doctor"], 1)?;
        let is_key_failure = |check: &Value| check["check"] == "data keys" && check["verdict"] == "fail";
        ensure!(
            doctor["checks"].as_array().is_some_and(|checks| checks.iter().any(is_key_failure)),
            "doctor says {doctor}"
        );
        Ok(lost)
    }

    /// Runs a repair, which must count `lost` objects too, and waits until all are readable again.
    fn repair_unreadable_objects(&mut self, lost: Option<u64>) -> Result<()> {
        let hub = self.austria();
        self.network.stop_hub(AUSTRIA)?;
        let repair = run_json(hub, &["log", "fsck", "--repair"], INTEGRITY)?;
        ensure!(repair["unreadable_objects"].as_u64() == lost, "the repair says {repair}");
        self.start_austria_and_await_peers()?;

        // Its audience key has expired, so the grant is opened again.
        self.network.wait_for(AUSTRIA, "every object to be readable again", DEADLINE, |hub| {
            let unreadable = run_json(hub, &["status"], 0)?["unreadable_objects"].as_u64();
            ensure!(unreadable == Some(0), "{unreadable:?} objects are still unreadable");
            Ok(Some(()))
        })
    }

    fn austria(&self) -> Hub<'a> {
        self.network.hub(AUSTRIA)
    }

    fn backup_path(&self) -> PathBuf {
        self.topology.root.join("backups")
    }

    fn kill_hub_and_delete_data(&mut self) -> Result<()> {
        self.network.kill_hub(AUSTRIA)?;
        disk::remove_directory(&self.austria().site.data_directory())
    }

    fn restore_from_backup(&self) -> Result<()> {
        self.austria()
            .run_cli(&["hub", "restore", path_to_str(&self.backup_path())?, "--consortium", &self.consortium], &[0])
            .map(drop)
    }

    fn recover_with_recovery_key(&self) -> Result<()> {
        let file = |name: &str| self.austria().site.directory.join(name);
        let key = file("recovery.key");
        let supplement = file("recovery.supplement");
        let welcome = file("welcome.cbor");
        let files = [
            "--recovery-key",
            path_to_str(&key)?,
            "--supplement",
            path_to_str(&supplement)?,
            "--welcome",
            path_to_str(&welcome)?,
        ];
        // Pending: the private openings of the last minutes are in no backup.
        self.austria().run_cli(&[&["hub", "recover"], files.as_slice()].concat(), &[0, PENDING]).map(drop)
    }

    fn start_austria_and_await_peers(&mut self) -> Result<()> {
        self.network.start_stopped_hub(AUSTRIA)?;
        self.network.wait_until_connected()
    }

    /// Publishes a small event and gives its UUID.
    fn publish_small_event(&self, hub: usize, name: &str) -> Result<String> {
        let (uuid, file) = fixture::write_small(&self.topology.root, name)?;
        self.network.hub(hub).publish(&file, &["--lane", "urgent"]).map(|_| uuid)
    }

    fn wait_for_event(&mut self, hub: usize, uuid: &str) -> Result<()> {
        self.network.wait_for(hub, &format!("the event {uuid}"), DEADLINE, |hub| Ok(hub.fetch_object(uuid)?.map(drop)))
    }

    /// Austria signs and decrypts: an event goes each way.
    fn exchange_events(&mut self, name: &str) -> Result<()> {
        let sent = self.publish_small_event(AUSTRIA, &format!("{name} at AT"))?;
        let received = self.publish_small_event(LUXEMBOURG, &format!("{name} at LU"))?;
        self.wait_for_event(LUXEMBOURG, &sent)?;
        self.wait_for_event(AUSTRIA, &received)
    }
}
