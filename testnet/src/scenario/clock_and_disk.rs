//! A clock jump destroys nothing, and a full disk stops no restriction.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_sim::SeededRandom;
use serde_json::{Value, json};

use super::diagnosis::wait_for_command_output;
use crate::full_disk::FillableDisk;
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{fixture, founding};

const AUSTRIA: usize = 0;
/// The hub with the faults.
const LUXEMBOURG: usize = 1;
const HUBS: usize = 2;
const OFFICERS: usize = 3;
const DEADLINE: Duration = Duration::from_secs(90);
/// Above the 16 MiB that a hub opens in memory.
const LARGE_FILE_BYTES: usize = 17 << 20;
const LARGE_VERSION_VALUE: &str = "large-version.example.org";
const TRY_LATER: i32 = 6;
const UNCONFIRMED: &str = "is not confirmed by other hubs";

pub(crate) fn run_clock_and_disk_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    founding::found_consortium(&story, &programs, &topology, None)?;

    let clock = ShiftedClock::create(directory)?;
    let disk = FillableDisk::create(&topology.hubs[LUXEMBOURG])?;
    let mut faulty_programs = programs.clone();
    faulty_programs.clock = Some(clock.clone());
    faulty_programs.disk = Some(disk.clone());

    let mut network = Network::start_connected(&programs, &topology)?;
    network.set_programs(LUXEMBOURG, &faulty_programs);
    restart_luxembourg(&mut network)?;

    story.run_step("Luxembourg's disk is full, and restrictions work", || test_full_disk(&mut network, &disk))?;
    story.run_step("Its clock jumps 40 days ahead, and nothing is destroyed", || {
        test_clock_jump(&mut network, &clock)
    })?;
    network.stop_all()
}

fn test_full_disk(network: &mut Network<'_>, disk: &FillableDisk) -> Result<()> {
    let hub = network.hub(LUXEMBOURG);
    let kept = share_event(network, AUSTRIA, "kept")?;
    let received = share_event(network, AUSTRIA, "received")?;
    let grown = share_event(network, AUSTRIA, "grown")?;
    let own = share_event(network, LUXEMBOURG, "own")?;
    let added: Value =
        hub.run_json(&["account", "add", "sensor", "--organisation", "CERT", "--kind", "organisation"])?;
    let account = added["accounts"][0]["id"].as_str().context("the account has no id")?;

    disk.leave_free(512 << 20)?;
    wait_for_command_output(network, LUXEMBOURG, "status", 0, "less than 1 GiB free")?;
    network.wait_for(LUXEMBOURG, "the ballast", DEADLINE, |hub| {
        Ok((std::fs::metadata(hub.site.data_directory().join("ballast"))?.len() > 0).then_some(()))
    })?;

    // New content waits.
    disk.fill()?;
    hub.run_cli(&["account", "disable", account], &[0])?;
    wait_for_command_output(network, LUXEMBOURG, "status", 0, "the disk is full")?;
    let (deferred, file) = fixture::write_small(&hub.site.directory, "deferred")?;
    hub.run_cli(&["publish", file.to_str().context("the path is not UTF-8")?], &[TRY_LATER])?;
    network.hub(AUSTRIA).publish(&file, &["--lane", "urgent"])?;

    // Withdrawals travel both ways.
    for (origin, holder, uuid) in [(AUSTRIA, LUXEMBOURG, &received), (LUXEMBOURG, AUSTRIA, &own)] {
        network.hub(origin).run_cli(&["withdraw", uuid, "--class", "error", "--reason", "a false report"], &[0])?;
        network
            .wait_for(holder, "the withdrawal", DEADLINE, |hub| Ok(hub.fetch_object(uuid)?.is_none().then_some(())))?;
    }
    ensure!(hub.fetch_object(&deferred)?.is_none(), "a new object has used the reserve");

    // A new version ends the earlier one, even if it is too large to be held in memory.
    network.hub(AUSTRIA).publish(&write_large_version(&hub.site.directory, "grown")?, &["--retention", "30d"])?;
    network.wait_for(LUXEMBOURG, "the end of the earlier version", DEADLINE, |hub| {
        Ok(hub.fetch_object(&grown)?.is_none().then_some(()))
    })?;

    // 33 MiB are enough to run, but not to start.
    for free_bytes in [33 << 20, 0] {
        network.stop_hub(LUXEMBOURG)?;
        disk.leave_free(free_bytes)?;
        network.start_stopped_hub(LUXEMBOURG)?;
        wait_for_event(network, LUXEMBOURG, &kept)?;
    }

    disk.make_room()?;
    wait_for_event(network, LUXEMBOURG, &deferred)?;
    network.wait_for(LUXEMBOURG, "the large version", DEADLINE, |hub| {
        Ok((hub.count_search_hits(LARGE_VERSION_VALUE)? == 1).then_some(()))
    })
}

/// Writes a later version of the event `name`, with another value and a file that does not compress.
fn write_large_version(directory: &Path, name: &str) -> Result<PathBuf> {
    let time = "1790000100";
    let mut random = SeededRandom::new(1);
    let content = Vec::from_iter((0..LARGE_FILE_BYTES / 8).flat_map(|_| random.next().to_le_bytes()));

    let mut attachment = fixture::attribute("large file", "dump.bin", time);
    attachment["type"] = json!("attachment");
    attachment["category"] = json!("External analysis");
    attachment["data"] = json!(data_encoding::BASE64.encode(&content));

    let (_, mut event) = fixture::small(name);
    event["Event"]["timestamp"] = json!(time);
    event["Event"]["Attribute"] = json!([fixture::attribute("large version", LARGE_VERSION_VALUE, time), attachment]);

    let file = directory.join("large-version.json");
    std::fs::write(&file, event.to_string())?;
    Ok(file)
}

fn test_clock_jump(network: &mut Network<'_>, clock: &ShiftedClock) -> Result<()> {
    let events = [share_event(network, AUSTRIA, "expires at AT")?, share_event(network, LUXEMBOURG, "expires at LU")?];

    // The jump lasts until the hub has written a slot of that time.
    let size = network.hub(LUXEMBOURG).fetch_status()?.size;
    clock.set_offset_days(40)?;
    wait_for_command_output(network, LUXEMBOURG, "status", 0, UNCONFIRMED)?;
    wait_for_opening_backup(network, size)?;

    clock.set_offset_days(0)?;
    restart_luxembourg(network)?;
    for uuid in &events {
        wait_for_event(network, LUXEMBOURG, uuid)?;
    }
    let status: Value = network.hub(LUXEMBOURG).run_json(&["status"])?;
    ensure!(status["clock_unconfirmed_s"] == 0, "the right time {UNCONFIRMED}");

    // Slots resume.
    share_event(network, LUXEMBOURG, "after the jump")?;
    let size = network.hub(LUXEMBOURG).fetch_status()?.size;
    clock.advance_one_log_time_slot()?;
    wait_for_opening_backup(network, size)
}

fn restart_luxembourg(network: &mut Network<'_>) -> Result<()> {
    network.stop_hub(LUXEMBOURG)?;
    network.start_stopped_hub(LUXEMBOURG)?;
    network.wait_until_connected()
}

/// Publishes an event with a retention of 30 days, and returns its UUID once both hubs serve it.
fn share_event(network: &mut Network<'_>, origin: usize, name: &str) -> Result<String> {
    let hub = network.hub(origin);
    let (uuid, file) = fixture::write_small(&hub.site.directory, name)?;
    hub.publish(&file, &["--lane", "urgent", "--retention", "30d"])?;
    for holder in 0..HUBS {
        wait_for_event(network, holder, &uuid)?;
    }
    Ok(uuid)
}

fn wait_for_event(network: &mut Network<'_>, hub: usize, uuid: &str) -> Result<()> {
    network.wait_for(hub, &format!("the event {uuid}"), DEADLINE, |hub| Ok(hub.fetch_object(uuid)?.map(drop)))
}

/// Waits for a slot leaf that backs up the first `size` openings of Luxembourg's log.
fn wait_for_opening_backup(network: &mut Network<'_>, size: u64) -> Result<()> {
    network
        .wait_for(LUXEMBOURG, "a slot leaf", DEADLINE, |hub| Ok((hub.fetch_status()?.backed_up >= size).then_some(())))
}
