//! `cresset doctor`: checks everything that a hub depends on, and suggests remedies.

mod blocklist;
mod deadlines;
mod environment;
mod links;
mod membership;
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

/// Checks everything; a failed check does not stop the others.
pub(crate) fn run(path: &Path, output: Output) -> NodeCommandResult {
    let config = Config::load(path)?;
    let home = DataDir::on(&crate::storage::for_reading(&config.hub).unwrap_or_default(), &config.hub);
    let client = ControlClient::new(&config.api.socket);
    let daemon = client.get::<StatusResponse>("/v1/status");
    let running = daemon.is_ok();

    let mut checks = vec![environment::daemon(&daemon)];
    checks.extend(daemon.as_ref().ok().and_then(environment::store));
    checks.extend(storage::check(&config));
    checks.extend(environment::data_keys(&config, daemon.as_ref().ok()));
    checks.extend(daemon.as_ref().ok().and_then(environment::contributions));
    checks.extend(daemon.as_ref().ok().and_then(environment::attachments));
    checks.extend(token::check(&config, &home));
    checks.extend(membership::check(&home, &config.hub.network.networks));
    checks.extend(deadlines::check(&config, &home, daemon.as_ref().ok()));
    let peers = running.then(|| client.get::<PeersResponse>("/v1/peers").ok()).flatten().map(|answer| answer.peers);
    checks.extend(peers.as_deref().map(connections).unwrap_or_default());
    checks.extend(daemon.iter().flat_map(|status| &status.queued).filter_map(deliveries));
    checks.extend(daemon.iter().filter_map(environment::wire_version));
    checks.push(environment::clock(&home, &peers.unwrap_or_default()));
    checks.push(environment::disk(&config));
    checks.extend((config.hub.storage.backend == BackendKind::Embedded).then(|| environment::fence(&config)));
    if !environment::is_standby(&daemon) {
        checks.extend(environment::ports(&config, running));
    }
    checks.extend(daemon.iter().flat_map(|status| &status.targets).map(targets::check));
    checks.extend(config.siem.iter().filter(|_| !running).map(siem::check));
    if running {
        checks.extend(links::check(&client));
        checks.extend(blocklist::check(&client));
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
