//! A hub calls its token and its backups good only if it has seen them work.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::diagnosis::wait_for_command_output;
use super::token_faults::FailingToken;
use crate::figures::read_metric;
use crate::founding;
use crate::hub::Hub;
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

const AUSTRIA: usize = 0;
const LUXEMBOURG: usize = 1;
const HUBS: usize = 3;
const OFFICERS: usize = 3;
const DEADLINE: Duration = Duration::from_secs(90);
const POLLS: usize = 30;

/// Starts three hubs in `directory`, and disturbs Austria's token, backups and clock in turn.
pub(crate) fn run_health_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let clock = ShiftedClock::create(directory)?.enable_for_all_programs();
    let mut shifted_programs = programs.clone();
    shifted_programs.clock = Some(clock.clone());

    let story = StepReporter::new();
    founding::found_consortium(&story, &programs, &topology, None)?;
    let token = FailingToken::install(&topology.hubs[AUSTRIA], &programs)?;
    let mut network = Network::start_connected(&programs, &topology)?;

    story
        .run_step("An idle hub notices that its HSM is locked, and resumes", || test_idle_hub(&mut network, &token))?;
    story.run_step("A hub is not ready until it has signed", || test_failed_signature(&mut network, &token))?;
    network.set_programs(AUSTRIA, &shifted_programs);
    story.run_step("A start waits for a locked HSM", || test_start(&mut network, &token))?;
    story.run_step("A backup is verified and opened", || test_verification(&mut network))?;
    story.run_step("Only a right clock makes backups old", || test_pruning(&mut network, &clock))?;

    network.stop_all()?;
    story.run_step("A copy of a damaged database replaces nothing", || test_damaged_database(&network.hub(LUXEMBOURG)))
}

fn test_idle_hub(network: &mut Network<'_>, token: &FailingToken) -> Result<()> {
    token.start_fault("locked")?;
    wait_for_flag(network, "cresset_ready", false)?;
    wait_for_command_output(network, AUSTRIA, "doctor", 1, "unlock the device")?;

    token.end_fault()?;
    wait_for_flag(network, "cresset_ready", true)
}

/// Only signatures are wrong, so the token's other calls succeed meanwhile.
fn test_failed_signature(network: &mut Network<'_>, token: &FailingToken) -> Result<()> {
    let hub = network.hub(AUSTRIA);
    token.start_fault("flip")?;
    let alert = ["alert", "send", "--title", "Intrusion", "--severity", "high", "--label", "green", "--to", "LU,EE"];
    let answer = hub.run_text(&alert)?;
    ensure!(answer.contains("until this hub signs"), "an unsigned alert is reported as sent: {answer}");
    wait_for_command_output(network, AUSTRIA, "doctor", 1, "does not sign: failing")?;

    for _ in 0..POLLS {
        ensure!(hub.fetch_status()?.gate.starts_with("failing"), "`status` says that the hub signs");
        ensure!(read_metric(hub.site, "cresset_ready")? < 1.0, "the hub calls itself ready");
    }

    let signed_before = hub.fetch_status()?.signed_size;
    token.end_fault()?;
    wait_for_flag(network, "cresset_ready", true)?;
    ensure!(hub.fetch_status()?.signed_size > signed_before, "the hub is ready, but has signed nothing");
    Ok(())
}

fn test_start(network: &mut Network<'_>, token: &FailingToken) -> Result<()> {
    network.stop_hub(AUSTRIA)?;
    token.start_fault("locked")?;
    network.spawn_hub_daemon(AUSTRIA)?;
    network.wait_for(AUSTRIA, "the hub to wait for its token", DEADLINE, |hub| {
        Ok(std::fs::read_to_string(hub.site.log_file())?.contains("out of sessions; waiting for it").then_some(()))
    })?;

    token.end_fault()?;
    wait_for_flag(network, "cresset_ready", true)?;
    ensure!(!token.has_counted_failed_login(), "the PIN was sent to a locked HSM");
    Ok(())
}

fn test_verification(network: &mut Network<'_>) -> Result<()> {
    let hub = network.hub(AUSTRIA);
    wait_for_command_output(network, AUSTRIA, "status", 0, "no good backup")?;

    // This gives the journal an entry.
    hub.run_text(&["blocklist", "benign", "add", "benign.example", "--reason", "ours"])?;
    let backup = run_backup_command(&hub, &[], 0)?;
    ensure!(backup["new_bytes"].as_u64() <= backup["bytes"].as_u64(), "more is new than there is: {backup}");
    wait_for_flag(network, "cresset_backup_overdue", false)?;

    let recovery_key = format!("--recovery-key={}", hub.site.directory.join("recovery.key").display());
    for key in ["--token", recovery_key.as_str()] {
        let report = run_backup_command(&hub, &["--verify", key], 0)?;
        ensure!(report["opened"]["objects"].as_u64() > Some(0), "{key} opened nothing: {report}");
    }

    let name = backup["name"].as_str().context("the backup has no name")?;
    std::fs::write(hub.site.directory.join("backups").join(name).join("db/CURRENT"), "damaged")?;
    std::fs::remove_dir_all(hub.site.directory.join("backups/journal"))?;
    let report = run_backup_command(&hub, &["--verify"], 9)?;
    for fault in ["db/CURRENT is damaged", "journal/ lacks entries"] {
        ensure!(report.to_string().contains(fault), "`{fault}` is not reported: {report}");
    }

    wait_for_flag(network, "cresset_backup_overdue", true)?;
    wait_for_command_output(network, AUSTRIA, "status", 0, "verification of the backups failed")
}

fn test_pruning(network: &mut Network<'_>, clock: &ShiftedClock) -> Result<()> {
    let hub = network.hub(AUSTRIA);
    network.wait_for(AUSTRIA, "a good backup to replace the damaged one", DEADLINE, |hub| {
        let backup = run_backup_command(&hub, &["--keep", "0"], 0)?;
        Ok(backup["pruned"]["deleted"][0].is_string().then_some(()))
    })?;
    run_backup_command(&hub, &["--verify"], 0)?;
    wait_for_flag(network, "cresset_backup_overdue", false)?;

    clock.set_offset_days(40)?;
    wait_for_flag(network, "cresset_backup_overdue", true)?;
    let backup = run_backup_command(&hub, &["--keep", "30d"], 0)?;
    ensure!(backup["pruned"]["deleted"] == Value::Array(Vec::new()), "a wrong clock deleted backups: {backup}");

    clock.set_offset_days(0)?;
    wait_for_command_output(network, AUSTRIA, "status", 0, "which is in the future")
}

/// Damages the largest table of a stopped hub. The digests of its next backup are right all the same.
fn test_damaged_database(hub: &Hub<'_>) -> Result<()> {
    // The first backup also moves all rows into tables.
    run_backup_command(hub, &[], 0)?;
    let files = std::fs::read_dir(hub.site.data_directory().join("db"))?.flatten().map(|entry| entry.path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let table = tables.max_by_key(|path| path.metadata().map_or(0, |file| file.len())).context("there is no table")?;

    // Replace the file, because the first backup shares it by a hard link.
    let mut content = std::fs::read(&table)?;
    *content.first_mut().context("the table is empty")? ^= 1;
    std::fs::remove_file(&table)?;
    std::fs::write(&table, content)?;

    let backup = run_backup_command(hub, &[], 1)?;
    ensure!(backup["faulty"] == true, "a damaged backup is called good: {backup}");
    let backup = run_backup_command(hub, &["--keep", "0"], 1)?;
    ensure!(backup["pruned"].is_null(), "a damaged backup replaced others: {backup}");
    let report = run_backup_command(hub, &["--verify"], 9)?;
    ensure!(report.to_string().contains("copy of a damaged database"), "the damage is not reported: {report}");
    Ok(())
}

fn run_backup_command(hub: &Hub<'_>, options: &[&str], code: i32) -> Result<Value> {
    let directory = hub.site.directory.join("backups").display().to_string();
    let mut arguments = vec!["--json", "hub", "backup", directory.as_str()];
    arguments.extend_from_slice(options);
    Ok(serde_json::from_slice(&hub.run_cli(&arguments, &[code])?.stdout)?)
}

/// Waits until one of Austria's metrics, which is 0 or 1, is as expected.
fn wait_for_flag(network: &mut Network<'_>, metric: &str, expected: bool) -> Result<()> {
    network.wait_for(AUSTRIA, &format!("{metric} to be {}", u8::from(expected)), DEADLINE, |hub| {
        let is_set = read_metric(hub.site, metric)? > 0.0;
        Ok((is_set == expected).then_some(()))
    })
}
