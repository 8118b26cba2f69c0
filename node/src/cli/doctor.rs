//! `cresset doctor`: checks everything that a hub depends on, and suggests remedies. The parser process and the outside systems
//! are checked through the running hub, where there is one.

mod stored;
mod token;

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::ErrorCode;
use cresset_api::output::{format_byte_size, target};
use cresset_api::{ExitCode, Operation, Output, Table};
use cresset_control::connectors::format_failure_warning;
use cresset_control::disk::types::DiskState;
use cresset_control::disk::{DISK_FAIL_BYTES, DISK_WARN_BYTES, describe_missing_attachments_and_remedy};
use cresset_control::status::checks::{self, build_stalled_delivery_warning, check_confirmed_time, check_connections};
use cresset_control::status::types::{ParserResponse, PeerResponse, StatusResponse};
use cresset_control::status::{PARSER, PEERS, STATUS};
use cresset_crypto::Verifier;
use cresset_feeds::control::{GROWTH_REMEDY, PAP_FINDING, PAP_REMEDY, format_growth_warning};
use cresset_gateway::{ConnectorDirection, TargetStatus};
use cresset_hub::catalog::unreadable;
use cresset_hub::config::BackendKind;
use cresset_hub::log::status::SigningStatus;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::DataDir;
use cresset_hub::state::disk_reserve::measure_free_bytes;
use cresset_hub::text::{format_time_span, format_utc_time};
use cresset_misp::connector::ConnectorInfo;
use cresset_misp::control::{LIST, TEST};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_provenance::unreadable::UnreadableCounts;
use cresset_siem::SiemConfig;
use cresset_token::{TokenCheck as Finding, TokenCheckStatus};
use cresset_transfer::{export, import};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::NodeCommandResult;
use crate::config::Config;
use crate::monitoring::STANDBY_WITHOUT_FAULT;

const BLOCKLIST_CHECK: &str = "blocklist";

const PARSER_CHECK: &str = "parser";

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
    checks.push(check_parser(&client, is_running));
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
    let Some(status) = status else { return config.siem.iter().map(probe_siem).collect() };

    let mut checks: Vec<Finding> = status.targets.iter().map(last_attempt_to_finding).collect();
    checks.extend(check_misp_servers(client));
    checks.extend(check_block_lists(client));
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

/// Calls the hub for the named check. The error is the finding to report, so that no check fails silently.
fn fetch_for_check<T: DeserializeOwned>(
    client: &ControlClient,
    check: &'static str,
    operation: Operation<(), T>,
) -> Result<T, Finding> {
    client
        .call(operation, &())
        .map_err(|error| Finding::fail(check, format!("not checked: {error}"), "see the hub's log"))
}

/// The hub's own warnings, without those that repeat one of the `findings`.
fn list_further_warnings(status: &StatusResponse, findings: &[Finding]) -> Vec<Finding> {
    let problems = Vec::from_iter(findings.iter().filter(|found| found.verdict != TokenCheckStatus::Ok));

    let mut further = Vec::new();
    for warning in &status.warnings {
        if !problems.iter().any(|problem| warning.contains(&problem.finding)) {
            further.push(Finding { verdict: TokenCheckStatus::Warn, ..Finding::ok("status", warning) });
        }
    }
    further
}

/// Reports nothing if the block lists are unused.
fn check_block_lists(client: &ControlClient) -> Vec<Finding> {
    let status = match fetch_for_check(client, BLOCKLIST_CHECK, cresset_feeds::control::STATUS) {
        Ok(status) => status,
        Err(unchecked) => return vec![unchecked],
    };

    let waiting = status.sources.iter().filter(|source| source.waiting > 0);
    let mut findings = Vec::from_iter(
        waiting.map(|source| Finding::warn(BLOCKLIST_CHECK, format_growth_warning(source), GROWTH_REMEDY)),
    );
    findings.extend(status.withheld_by_pap.then(|| Finding::warn(BLOCKLIST_CHECK, PAP_FINDING, PAP_REMEDY)));
    if findings.is_empty() && status.in_use_since.is_some() {
        findings.push(Finding::ok(BLOCKLIST_CHECK, "the block lists are in use, and no values await approval"));
    }
    if status.stale > 0 {
        findings.push(Finding::ok(
            BLOCKLIST_CHECK,
            format!("stale values that only `min_score=0` lists: {}", status.stale),
        ));
    }
    findings
}

/// Runs the tests through the running hub, which has the network access.
fn check_misp_servers(client: &ControlClient) -> Vec<Finding> {
    match fetch_for_check(client, "misp", LIST) {
        Ok(list) => list.servers.iter().flat_map(|server| test_server(client, server)).collect(),
        Err(unchecked) => vec![unchecked],
    }
}

fn test_server(client: &ControlClient, server: &ConnectorInfo) -> Vec<Finding> {
    let test = match client.call(TEST.at(&server.name), &()) {
        Ok(test) => test,
        Err(error) => return vec![Finding::fail("misp", format!("{}: {error}", server.name), "see the hub's log")],
    };
    if let Some(error) = test.error {
        let remedy = "`cresset connector misp test` says more; docs/guides/misp.md";
        return vec![Finding::fail("misp", format!("{}: {error}", server.name), remedy)];
    }

    let warning =
        |warning: &String| Finding::warn("misp", format!("{}: {warning}", server.name), "see docs/guides/misp.md");
    let answers = Finding::ok("misp", format!("{} answers: {}", server.name, test.version));
    std::iter::once(answers).chain(test.warnings.iter().map(warning)).collect()
}

/// A running hub is asked itself, because its service unit or container may forbid what this shell allows.
fn check_parser(client: &ControlClient, is_running: bool) -> Finding {
    if !is_running {
        return judge_parser(&ParserResponse::probe());
    }
    fetch_for_check(client, PARSER_CHECK, PARSER).map_or_else(|unchecked| unchecked, |response| judge_parser(&response))
}

fn judge_parser(response: &ParserResponse) -> Finding {
    if let Some(fault) = &response.fault {
        let remedy = "the service must be allowed to start processes, set their limits and read /proc";
        return Finding::fail(PARSER_CHECK, format!("documents cannot be read: {fault}"), remedy);
    }
    if response.missing.is_empty() {
        return Finding::ok(PARSER_CHECK, "documents are parsed in a process that Landlock and seccomp confine");
    }

    let text = format!("documents are parsed in a separate process, but without {}", response.missing.join(" and "));
    Finding::warn(PARSER_CHECK, text, "use Linux 5.13 or newer with Landlock on, and let the service use both")
}

/// For a stopped hub. A running one checks its SIEMs itself every minute.
fn probe_siem(config: &SiemConfig) -> Finding {
    let about = format!("siem `{}`", config.name);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string());
    match runtime.and_then(|it| it.block_on(cresset_siem::probe(config)).map_err(|error| error.problem().one_line())) {
        Ok(()) => Finding::ok("delivery", format!("{about}: {} accepts this hub", config.describe_destination())),
        Err(error) => {
            Finding::fail("delivery", format!("{about}: {error}"), "check that server and its [[siem]] entry")
        }
    }
}

/// Reports the result of the connector's last attempt, without contacting the server.
fn last_attempt_to_finding(target: &TargetStatus) -> Finding {
    let is_transfer = [import::KIND, export::KIND].contains(&target.kind.as_str());
    let remedy = match is_transfer {
        true => "`cresset transfer status` has the details",
        false => "check that server and its section of the configuration; the hub keeps trying",
    };
    let check = if target.direction == ConnectorDirection::Push { "delivery" } else { "source" };
    let health = format!("{} `{}`: {}", target.kind, target.name, target::format_connector_health(target));

    match format_failure_warning(target) {
        // A transfer keeps running when files are late, missing or rejected, so those are only warnings.
        Some(warning) if is_transfer && target.failing_since.is_none() => Finding::warn(check, warning, remedy),
        Some(warning) => Finding::fail(check, warning, remedy),
        None if target.last_success.is_none() => {
            Finding::warn(check, health, "it has not been seen to work; test it, or check again after its first use")
        }
        None => Finding::ok(check, health),
    }
}

#[cfg(test)]
mod tests {
    use cresset_token::TokenCheckStatus;

    use super::*;

    #[test]
    fn an_unanswered_question_is_a_failed_check() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("absent.sock");
        let found = fetch_for_check(&ControlClient::new(&socket), "peers", cresset_control::status::PEERS).unwrap_err();
        assert!(found.verdict == TokenCheckStatus::Fail && found.finding.starts_with("not checked"), "{found:?}");
    }

    #[test]
    fn only_a_fully_confined_parser_is_ok() {
        assert_eq!(judge_parser(&ParserResponse::default()).verdict, TokenCheckStatus::Ok);

        let unconfined = judge_parser(&ParserResponse { fault: None, missing: vec!["Landlock".into()] });
        assert!(unconfined.verdict == TokenCheckStatus::Warn && unconfined.finding.ends_with("without Landlock"));

        // A test program has no parser process.
        assert_eq!(judge_parser(&ParserResponse::probe()).verdict, TokenCheckStatus::Fail);
    }

    #[test]
    fn a_connector_is_ok_only_after_a_success() {
        let verdict =
            |last_success| last_attempt_to_finding(&TargetStatus { last_success, ..Default::default() }).verdict;
        assert_eq!((verdict(None), verdict(Some(1))), (TokenCheckStatus::Warn, TokenCheckStatus::Ok));
    }
}
