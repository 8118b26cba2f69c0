//! Checks of the machine: daemon, clock, disk, anti-rollback fence and ports.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cresset_api::client::ClientError;
use cresset_api::error::ErrorCode;
use cresset_api::output::format_byte_size;
use cresset_control::disk::types::DiskState;
use cresset_control::disk::{DISK_FAIL_BYTES, DISK_WARN_BYTES, describe_missing_attachments_and_remedy};
use cresset_control::status::checks;
use cresset_control::status::types::{PeerResponse, StatusResponse};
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
use cresset_token::TokenCheck as Finding;

use crate::config::Config;
use crate::monitoring::STANDBY_WITHOUT_FAULT;

pub(super) fn check_daemon(response: &Result<StatusResponse, ClientError>) -> Finding {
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

pub(super) fn is_standby(response: &Result<StatusResponse, ClientError>) -> bool {
    matches!(response, Err(ClientError::Refused(refusal)) if refusal.code == ErrorCode::Standby)
}

pub(super) fn check_disk_fault(status: &StatusResponse) -> Option<Finding> {
    let DiskState::Faulty(fault) = &status.disk else { return None };
    Some(Finding::fail("store", fault.clone(), "publishes wait or are rejected until this is fixed"))
}

pub(super) fn check_attachments(status: &StatusResponse) -> Option<Finding> {
    describe_missing_attachments_and_remedy(status.missing_attachments)
        .map(|(finding, remedy)| Finding::fail("attachments", finding, remedy))
}

/// Checks that stored data can be decrypted. For a stopped hub this detects only the loss of all keys; `log fsck` checks each key.
pub(super) fn check_data_keys(config: &Config, status: Option<&StatusResponse>) -> Option<Finding> {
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

pub(super) fn check_pending_contributions(status: &StatusResponse) -> Option<Finding> {
    let message = || format!("{} contributions wait for an operator to publish or refuse them", status.contributions);
    (status.contributions > 0).then(|| Finding::warn("contributions", message(), "`cresset review contribution list`"))
}

/// Compares the clock with the roster's date, and with the other hubs' clocks.
pub(super) fn check_clock(home: &DataDir, peers: &[PeerResponse]) -> Finding {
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

pub(super) fn check_disk_space(config: &Config) -> Finding {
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

pub(super) fn check_fence_location(config: &Config) -> Finding {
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

pub(super) fn check_ports(config: &Config, status: Option<&StatusResponse>) -> Vec<Finding> {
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
