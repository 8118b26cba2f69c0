//! What operators are told about absent hubs, queued releases, a wrong clock and an expired roster.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::founding;
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

const AUSTRIA: usize = 0;
const LUXEMBOURG: usize = 1;
const ESTONIA: usize = 2;
const HUBS: usize = 3;
const OFFICERS: usize = 3;
const DEADLINE: Duration = Duration::from_secs(90);
const QUEUED: &str = "queued for LU, which is not connected";

/// End-to-end test of what operators are told when something is wrong. Starts three hubs in `directory` and causes
/// one fault after another: an absent hub, a wrong clock, an isolated hub and an expired roster (member list). The
/// commands `doctor`, `peer list` and `status` must explain each.
pub(crate) fn run_fault_diagnosis_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;

    // Only a hub that is restarted with `shifted_programs` runs on this clock.
    let clock = ShiftedClock::create(directory)?.enable_for_all_programs();
    let mut shifted_programs = programs.clone();
    shifted_programs.clock = Some(clock.clone());

    let story = StepReporter::new();
    let consortium = founding::found_consortium(&story, &programs, &topology, None)?.consortium;
    let mut network = Network::start_connected(&programs, &topology)?;

    story.run_step("Releases to Luxembourg are queued until it returns", || {
        test_queued_releases(&mut network, directory)
    })?;
    story.run_step("Estonia's clock is 20 minutes ahead, and only Estonia fails", || {
        test_clock_skew_diagnosis(&mut network, &clock, &shifted_programs)
    })?;
    story.run_step("Estonia reaches nobody, and says why", || test_isolated_hub_diagnosis(&mut network))?;
    story.run_step("A roster of five days expires", || {
        // Issue version 2 of the roster with a short life, so that the shifted clock can pass its end.
        let roster = founding::change_roster(&programs, &topology, &consortium, 2, &["--renew", "--days", "5"])?;
        test_roster_expiry_warnings(&mut network, &clock, &roster)
    })?;

    network.stop_all()
}

/// Restarts Estonia with a clock that is ahead, and checks whom each hub blames.
fn test_clock_skew_diagnosis<'a>(
    network: &mut Network<'a>,
    clock: &ShiftedClock,
    shifted_programs: &'a Programs,
) -> Result<()> {
    network.stop_hub(ESTONIA)?;
    clock.set_to(clock.now()? + 20 * 60)?;
    network.set_programs(ESTONIA, shifted_programs);
    network.start_stopped_hub(ESTONIA)?;

    wait_for_command_output(network, ESTONIA, "doctor", 1, "this hub's clock is 20 min ahead")?;
    wait_for_command_output(network, AUSTRIA, "doctor", 0, "the clock of EE is 20 min ahead; this hub agrees")?;
    wait_for_command_output(network, AUSTRIA, "peer list", 0, "the clock of EE is 20 min ahead")?;

    // With only one peer left, Estonia cannot tell whose clock is wrong.
    network.stop_hub(LUXEMBOURG)?;
    wait_for_command_output(network, ESTONIA, "doctor", 0, "either clock may be wrong")
}

/// Stops Estonia's last peer, and checks that Estonia names the address that it cannot reach.
fn test_isolated_hub_diagnosis(network: &mut Network<'_>) -> Result<()> {
    network.stop_hub(AUSTRIA)?;
    wait_for_command_output(network, ESTONIA, "doctor", 1, "no other hub is connected")?;
    let attempt = format!(":{}, last tried", network.hub(AUSTRIA).site.port);
    wait_for_command_output(network, ESTONIA, "doctor", 1, &attempt)?;
    wait_for_command_output(network, ESTONIA, "peer list", 0, &attempt)
}

/// Gives Estonia a short-lived roster, and checks the warnings before and after its expiry.
fn test_roster_expiry_warnings(network: &mut Network<'_>, clock: &ShiftedClock, roster: &Path) -> Result<()> {
    network.hub(ESTONIA).import_roster(roster)?;
    wait_for_command_output(network, ESTONIA, "status", 0, "the roster expires on")?;
    wait_for_log_message(network, "the roster expires on")?;

    network.stop_hub(ESTONIA)?;
    clock.set_offset_days(25)?;
    wait_for_command_output(network, ESTONIA, "doctor", 1, "the roster expired on")?;
    network.start_stopped_hub(ESTONIA)?;
    wait_for_command_output(network, ESTONIA, "status", 0, "the roster expired on")?;
    wait_for_log_message(network, "the roster expired on")
}

fn test_queued_releases(network: &mut Network<'_>, directory: &Path) -> Result<()> {
    network.stop_hub(LUXEMBOURG)?;
    wait_for_command_output(network, AUSTRIA, "status", 0, "is not connected")?;

    let file = directory.join("capture.bin");
    std::fs::write(&file, [0_u8; 1_024])?;
    let path = file.to_str().context("the directory's name is not UTF-8")?;
    let add = ["object", "attachment", "add", path, "--kind", "capture", "--label", "green", "--to", "LU,EE"];
    let alert =
        |label| ["alert", "send", "--title", "Intrusion", "--severity", "high", "--label", label, "--to", "LU,EE"];

    for (arguments, expected) in [
        (add.to_vec(), format!("It is {QUEUED}.")),
        (alert("red").to_vec(), format!("sent to EE, and {QUEUED}.")),
        (alert("green").to_vec(), format!("{QUEUED}; another hub may pass it on.")),
    ] {
        let text = network.hub(AUSTRIA).run_text(&arguments)?;
        ensure!(text.contains(&expected), "no `{expected}` in\n{text}");
    }

    wait_for_command_output(network, AUSTRIA, "doctor", 0, &format!("1 object {QUEUED}"))?;
    network.start_stopped_hub(LUXEMBOURG)?;
    wait_for_command_output(network, AUSTRIA, "--json status", 0, "\"queued\": []")
}

fn wait_for_log_message(network: &mut Network<'_>, expected: &str) -> Result<()> {
    network.wait_for(ESTONIA, &format!("`{expected}` in the service log"), DEADLINE, |hub| {
        Ok(std::fs::read_to_string(hub.site.log_file())?.contains(expected).then_some(()))
    })
}

/// Waits until a command ends with `code` and prints `expected`, wherever its lines are wrapped.
pub(super) fn wait_for_command_output(
    network: &mut Network<'_>,
    hub: usize,
    command: &str,
    code: i32,
    expected: &str,
) -> Result<()> {
    network.wait_for(hub, &format!("`{command}` to say `{expected}`"), DEADLINE, |hub| {
        let text = String::from_utf8(hub.run_cli(&Vec::from_iter(command.split(' ')), &[code])?.stdout)?;
        ensure!(Vec::from_iter(text.split_whitespace()).join(" ").contains(expected), "it says:\n{text}");
        Ok(Some(()))
    })
}
