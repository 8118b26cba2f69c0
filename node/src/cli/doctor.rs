//! `cresset doctor`: checks everything that a hub depends on, and suggests remedies.

mod blocklist;
mod deadlines;
mod environment;
mod membership;
mod misp;
mod siem;
mod storage;
mod targets;
mod token;

use std::path::Path;

use cresset_api::client::ControlClient;
use cresset_api::{ExitCode, Output, Table};
use cresset_control::status::checks::{connections, deliveries};
use cresset_control::status::types::{PeersResponse, StatusResponse};
use cresset_hub::config::BackendKind;
use cresset_hub::state::data_dir::DataDir;
use cresset_token::{TokenCheck as Finding, TokenCheckStatus};
use serde::Serialize;

use crate::cli::error::NodeCommandResult;
use crate::config::Config;

#[derive(Debug, Serialize)]
struct DoctorOutput {
    config: String,
    checks: Vec<Finding>,
}

/// Runs all checks and prints their findings. A failed check does not stop the others, but sets the exit code.
pub(crate) fn run(path: &Path, output: Output) -> NodeCommandResult {
    let config = Config::load(path)?;
    let data_dir = DataDir::on(&crate::storage::for_reading(&config.hub).unwrap_or_default(), &config.hub);
    let client = ControlClient::new(&config.api.socket);
    let daemon = client.get::<StatusResponse>("/v1/status");
    let status = daemon.as_ref().ok();
    let is_running = status.is_some();

    // The daemon and its stored data.
    let mut checks = vec![environment::daemon(&daemon)];
    checks.extend(status.and_then(environment::store));
    checks.extend(storage::check(&config));
    checks.extend(environment::data_keys(&config, status));
    checks.extend(status.and_then(environment::contributions));
    checks.extend(status.and_then(environment::attachments));

    // Keys and membership.
    checks.extend(token::check(&config, &data_dir));
    checks.extend(membership::check(&data_dir, &config.hub.network.networks));
    checks.extend(deadlines::check(&config, &data_dir, status));

    // Other hubs, about which only a running daemon knows.
    let mut peers = Vec::new();
    if let Some(status) = status {
        if let Ok(response) = client.get::<PeersResponse>("/v1/peers") {
            peers = response.peers;
            checks.extend(connections(&peers));
        }
        checks.extend(status.queued.iter().filter_map(deliveries));
        checks.extend(environment::wire_version(status));
    }

    // This machine.
    checks.push(environment::clock(&data_dir, &peers));
    checks.push(environment::disk(&config));
    if config.hub.storage.backend == BackendKind::Embedded {
        checks.push(environment::fence(&config));
    }
    if !environment::is_standby(&daemon) {
        checks.extend(environment::ports(&config, is_running));
    }

    // External systems. A running daemon reports on them itself.
    if let Some(status) = status {
        checks.extend(status.targets.iter().map(targets::check));
        checks.extend(misp::check(&client));
        checks.extend(blocklist::check(&client));
    } else {
        checks.extend(config.siem.iter().map(siem::check));
    }

    let failed = checks.iter().any(|finding| finding.verdict == TokenCheckStatus::Fail);
    output.print(&DoctorOutput { config: path.display().to_string(), checks }, text);
    Ok(if failed { ExitCode::Failure } else { ExitCode::Ok })
}

fn text(report: &DoctorOutput) -> String {
    let mut table = Table::new(0);
    for finding in &report.checks {
        let verdict = match finding.verdict {
            TokenCheckStatus::Ok => "ok",
            TokenCheckStatus::Warn => "warn",
            TokenCheckStatus::Fail => "FAIL",
        };
        table.row([verdict, finding.check, &finding.finding]);
        if let Some(remedy) = finding.remedy {
            table.row(["", "", &format!("-> {remedy}")]);
        }
    }
    table.render()
}
