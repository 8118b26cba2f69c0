//! `cresset doctor`: checks everything that a hub depends on, and suggests remedies.

mod connected;
mod stored;
mod token;

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::ErrorCode;
use cresset_api::output::format_byte_size;
use cresset_api::{ExitCode, Output, Table};
use cresset_control::disk::types::DiskState;
use cresset_control::disk::{DISK_FAIL_BYTES, DISK_WARN_BYTES, describe_missing_attachments_and_remedy};
use cresset_control::status::checks::{build_stalled_delivery_warning, check_confirmed_time, check_connections};
use cresset_control::status::types::{PeerResponse, StatusResponse};
use cresset_control::status::{PEERS, STATUS, checks};
use cresset_crypto::Verifier;
use cresset_hub::catalog::unreadable;
use cresset_hub::config::BackendKind;
use cresset_hub::log::status::SigningStatus;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::DataDir;
use cresset_hub::state::disk_reserve::measure_free_bytes;
use cresset_hub::text::{format_time_span, format_utc_time};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_provenance::unreadable::UnreadableCounts;
use cresset_token::{TokenCheck as Finding, TokenCheckStatus};
use serde::Serialize;

use self::connected::{fetch_for_check, list_further_warnings};
use super::error::NodeCommandResult;
use crate::config::Config;
use crate::monitoring::STANDBY_WITHOUT_FAULT;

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
    let mut checks = vec![check_daemon(&daemon)];
    checks.extend(status.and_then(check_disk_fault));
    checks.extend(stored::check_storage(&config));
    checks.extend(stored::check_backups(&config, status));
    checks.extend(check_data_keys(&config, status));
    checks.extend(status.and_then(check_pending_contributions));
    checks.extend(status.and_then(check_attachments));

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
    checks.push(check_clock(&data_dir, &peers));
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
    let mut checks = vec![check_disk_space(config)];

    // The fence records what the hub last signed. It is checked here only if the database is local.
    if config.hub.storage.backend == BackendKind::Embedded {
        checks.push(check_fence_location(config));
    }

    // A standby waits to take over from another process, and does not serve on the hub's ports yet.
    if !is_standby(daemon) {
        checks.extend(check_ports(config, daemon.as_ref().ok()));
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

fn check_daemon(response: &Result<StatusResponse, ClientError>) -> Finding {
    match response {
        Ok(StatusResponse { gate: SigningStatus::Open, hub, uptime_s, .. }) => {
            Finding::ok("daemon", format!("{hub} has run for {}", format_time_span(*uptime_s)))
        }
        Ok(StatusResponse { gate, .. }) => {
            let finding = format!("does not sign: {gate}");
            let remedy = "see its log; publishes are durable meanwhile";
            if gate.has_failed() {
                Finding::fail("daemon", finding, remedy)
            } else {
                Finding::warn("daemon", finding, remedy)
            }
        }
        Err(ClientError::Unreachable { source, .. }) if source.kind() == std::io::ErrorKind::PermissionDenied => {
            let remedy = "ask to be added to the group `cresset`";
            Finding::fail("daemon", "this user may not use the control socket", remedy)
        }
        Err(ClientError::Unreachable { .. }) => {
            Finding::warn("daemon", "not running", "`systemctl start cresset`, or `cresset run` by hand")
        }
        // A standby that could not take over gives its fault as the reason.
        Err(error) if is_standby(response) && error.to_string().ends_with(STANDBY_WITHOUT_FAULT) => {
            Finding::ok("daemon", error.to_string())
        }
        Err(error) => Finding::fail("daemon", error.to_string(), "see its log"),
    }
}

fn is_standby(response: &Result<StatusResponse, ClientError>) -> bool {
    matches!(response, Err(ClientError::Refused(refusal)) if refusal.code == ErrorCode::Standby)
}

fn check_disk_fault(status: &StatusResponse) -> Option<Finding> {
    let DiskState::Faulty(fault) = &status.disk else { return None };
    Some(Finding::fail("store", fault.clone(), "publishes wait or are rejected until this is fixed"))
}

fn check_attachments(status: &StatusResponse) -> Option<Finding> {
    describe_missing_attachments_and_remedy(status.missing_attachments)
        .map(|(finding, remedy)| Finding::fail("attachments", finding, remedy))
}

/// Checks that stored data can be decrypted. For a stopped hub this detects only the loss of all keys; `log fsck` checks each key.
fn check_data_keys(config: &Config, status: Option<&StatusResponse>) -> Option<Finding> {
    const CHECK: &str = "data keys";
    let count_unreadable = |status: &StatusResponse| UnreadableCounts {
        objects: status.unreadable_objects,
        documents: status.unreadable_documents,
    };

    let kek = config.hub.data_keys_dir().join("kek");
    // Ignore I/O errors: this user may lack access to the data directory.
    let is_embedded =
        config.hub.storage.backend == BackendKind::Embedded && config.hub.database_dir().join("CURRENT").exists();
    let is_lost = is_embedded && matches!(kek.try_exists(), Ok(false));
    let lost = is_lost.then(|| format!("{} is missing: stored objects cannot be read", kek.display()));

    match status.map(count_unreadable).and_then(unreadable::describe_unreadable_counts).or(lost) {
        Some(summary) => Some(Finding::fail(CHECK, summary, unreadable::REMEDY)),
        None => status.map(|_| Finding::ok(CHECK, "no stored object is known to be unreadable")),
    }
}

fn check_pending_contributions(status: &StatusResponse) -> Option<Finding> {
    let message = || format!("{} contributions wait for an operator to publish or refuse them", status.contributions);
    (status.contributions > 0).then(|| Finding::warn("contributions", message(), "`cresset review contribution list`"))
}

/// Compares the clock with the roster's date, and with the other hubs' clocks.
fn check_clock(home: &DataDir, peers: &[PeerResponse]) -> Finding {
    let now = system_clock()();
    let issued = home.load_roster_chain(now, &Verifier).ok().map(|chain| chain.current().body().issued.0);
    if let Some(issued) = issued.filter(|issued| *issued > now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX)) {
        let finding =
            format!("{}: the roster was issued later, at {}", format_utc_time(now.0), format_utc_time(issued));
        return Finding::fail("clock", finding, checks::SET_CLOCK);
    }

    let compared = checks::check_clocks(peers, now);
    let is_unchecked = !peers.is_empty() && peers.iter().all(|peer| peer.clock_offset_s.is_none());
    if is_unchecked && compared.verdict == checks::Verdict::Ok {
        return Finding::warn("clock", compared.finding, "check this machine with `timedatectl`");
    }
    compared
}

fn check_disk_space(config: &Config) -> Finding {
    let path = find_existing_ancestor(&config.hub.data_dir);
    let free = match measure_free_bytes(&path) {
        Ok(free) => free,
        Err(error) => return Finding::fail("disk", format!("{}: {error}", path.display()), "is data_dir right?"),
    };
    let message = format!("{} free at {}", format_byte_size(free), path.display());
    match free {
        0..DISK_FAIL_BYTES => {
            Finding::fail("disk", message, "free disk space: a full disk stops publishing and receiving")
        }
        _ if free < DISK_WARN_BYTES => {
            Finding::warn("disk", message, "free disk space, or lower [storage] relay_bytes")
        }
        _ => Finding::ok("disk", message),
    }
}

fn check_fence_location(config: &Config) -> Finding {
    let device = |path: &Path| std::fs::metadata(find_existing_ancestor(path)).map(|found| found.dev()).ok();
    let fence = config.hub.fence_dir();
    if device(&fence).is_some() && device(&fence) != device(&config.hub.database_dir()) {
        return Finding::ok("fence", format!("{}, on another file system than the database", fence.display()));
    }
    Finding::warn(
        "fence",
        format!("{}, on the file system of the database", fence.display()),
        "put [log] fence_dir on another file system, so that a rollback of the database is detected",
    )
}

fn check_ports(config: &Config, status: Option<&StatusResponse>) -> Vec<Finding> {
    let mut findings: Vec<Finding> =
        config.hub.network.listen.iter().map(|address| check_port("port", *address, status)).collect();
    if findings.is_empty() {
        findings.push(Finding::ok("port", "none: outgoing connections only"));
    }
    findings.push(check_port("metrics", config.metrics.listen, status));
    findings
}

fn check_port(check: &'static str, address: SocketAddr, status: Option<&StatusResponse>) -> Finding {
    if status.is_some_and(|status| status.listening.contains(&address)) {
        return Finding::ok(check, format!("the daemon listens at {address}"));
    }

    let running = status.is_some();
    match TcpListener::bind(address) {
        Ok(_) if running => Finding::warn(
            check,
            format!("{address} is free although the daemon runs"),
            "restart the hub to apply a changed configuration",
        ),
        Ok(_) => Finding::ok(check, format!("{address} can be bound")),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse && running => {
            let finding = format!("{address} is in use, and the daemon does not report it as its own");
            Finding::warn(check, finding, "`ss -ltnp` names the program")
        }
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => Finding::fail(
            check,
            format!("{address} is in use by another program"),
            "`ss -ltnp` names it; or choose another port",
        ),
        Err(error) => Finding::fail(check, format!("{address}: {error}"), "choose an address of this machine"),
    }
}

/// The path, or its nearest existing ancestor.
fn find_existing_ancestor(path: &Path) -> PathBuf {
    path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(Path::new("/")).to_owned()
}
