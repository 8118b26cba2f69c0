//! `cresset doctor`: checks everything that a hub depends on, and suggests remedies.

mod connected;
mod environment;
mod stored;
mod token;

use std::path::Path;

use cresset_api::client::{ClientError, ControlClient};
use cresset_api::{ExitCode, Output, Table};
use cresset_control::status::checks::{build_stalled_delivery_warning, check_confirmed_time, check_connections};
use cresset_control::status::types::StatusResponse;
use cresset_control::status::{PEERS, STATUS};
use cresset_hub::config::BackendKind;
use cresset_hub::state::data_dir::DataDir;
use cresset_token::{TokenCheck as Finding, TokenCheckStatus};
use serde::Serialize;

use self::connected::{fetch_for_check, list_further_warnings};
use crate::cli::error::NodeCommandResult;
use crate::config::Config;

#[derive(Debug, Serialize)]
struct DoctorOutput {
    config: String,
    checks: Vec<Finding>,
}

/// Runs `cresset doctor`: checks what the hub configured at `path` depends on, and prints each result with a remedy
/// for any problem. A failed check does not stop the others, but sets the exit code.
pub(crate) fn run_and_print_checks(path: &Path, output: Output) -> NodeCommandResult {
    let config = Config::load(path)?;

    // This command is needed most when something is broken, so carry on even if the storage cannot be opened or the
    // hub's daemon does not answer.
    let data_dir =
        DataDir::from_backend(&crate::storage::open_for_reading(&config.hub).unwrap_or_default(), &config.hub);
    let client = ControlClient::new(&config.api.socket);
    let daemon = client.call(STATUS, &());
    let status = daemon.as_ref().ok();
    let is_running = status.is_some();

    // The daemon and its stored data.
    let mut checks = vec![environment::check_daemon(&daemon)];
    checks.extend(status.and_then(environment::check_disk_fault));
    checks.extend(stored::check_storage(&config));
    checks.extend(stored::check_backups(&config, status));
    checks.extend(environment::check_data_keys(&config, status));
    checks.extend(status.and_then(environment::check_pending_contributions));
    checks.extend(status.and_then(environment::check_attachments));

    // The device that holds the keys (token), the hub's membership, and whatever is about to expire.
    checks.extend(token::check_key_store(&config, &data_dir));
    checks.extend(stored::check_escrow(&config, &data_dir));
    checks.extend(stored::check_membership(&data_dir, &config.hub.network.networks));
    checks.extend(status.map(stored::check_roster_conflicts).unwrap_or_default());
    checks.extend(stored::check_deadlines(&config, &data_dir, status));

    // Other hubs, about which only a running daemon knows.
    let mut peers = Vec::new();
    if is_running {
        match fetch_for_check(&client, "other hubs", PEERS) {
            Ok(response) => {
                checks.extend(check_connections(&response.peers));
                peers = response.peers;
            }
            Err(unchecked) => checks.push(unchecked),
        }
    }
    if let Some(status) = status {
        checks.extend(status.queued.iter().filter_map(build_stalled_delivery_warning));
    }

    // This machine, and the systems that it serves.
    checks.push(environment::check_clock(&data_dir, &peers));
    checks.extend(status.and_then(|status| check_confirmed_time(status.clock_unconfirmed_s)));
    checks.extend(check_disks_and_ports(&config, &daemon));
    checks.push(connected::check_parser(&client, is_running));
    checks.extend(check_external_systems(&config, &client, status));
    if let Some(status) = status {
        checks.extend(list_further_warnings(status, &checks));
    }

    let failed = checks.iter().any(|finding| finding.verdict == TokenCheckStatus::Fail);
    output.print(&DoctorOutput { config: path.display().to_string(), checks }, format_report);
    Ok(if failed { ExitCode::Failure } else { ExitCode::Ok })
}

/// Checks the free space, the place of the fence, and the listening ports.
fn check_disks_and_ports(config: &Config, daemon: &Result<StatusResponse, ClientError>) -> Vec<Finding> {
    let mut checks = vec![environment::check_disk_space(config)];

    // The fence records what the hub last signed. It is checked here only if the database is local.
    if config.hub.storage.backend == BackendKind::Embedded {
        checks.push(environment::check_fence_location(config));
    }

    // A standby waits to take over from another process, and does not serve on the hub's ports yet.
    if !environment::is_standby(daemon) {
        checks.extend(environment::check_ports(config, daemon.as_ref().ok()));
    }
    checks
}

/// Checks the systems that the hub feeds. A running daemon reports on them itself; otherwise the SIEMs are probed.
fn check_external_systems(config: &Config, client: &ControlClient, status: Option<&StatusResponse>) -> Vec<Finding> {
    let Some(status) = status else { return config.siem.iter().map(connected::probe_siem).collect() };

    let mut checks: Vec<Finding> = status.targets.iter().map(connected::last_attempt_to_finding).collect();
    checks.extend(connected::check_misp_servers(client));
    checks.extend(connected::check_block_lists(client));
    checks
}

fn format_report(report: &DoctorOutput) -> String {
    let mut table = Table::new(0);
    for finding in &report.checks {
        let verdict = match finding.verdict {
            TokenCheckStatus::Ok => "ok",
            TokenCheckStatus::Warn => "warn",
            TokenCheckStatus::Fail => "FAIL",
        };
        table.add_row([verdict, finding.check, &finding.finding]);
        if let Some(remedy) = finding.remedy {
            table.add_row(["", "", &format!("-> {remedy}")]);
        }
    }
    table.render()
}
