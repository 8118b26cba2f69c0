//! Checks what the hub has stored: its back end and backups, its membership, its escrow and its deadlines.

use cresset_control::disk::backup::read_last_backup_time_beside;
use cresset_control::status::backups::{check_backup_age, list_failed_verifications};
use cresset_control::status::checks;
use cresset_control::status::types::StatusResponse;
use cresset_crypto::Verifier;
use cresset_hub::config::BackendKind;
use cresset_hub::lifecycle::enrol::recovery::fingerprint;
use cresset_hub::membership::load_suspensions;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError};
use cresset_hub::state::escrow::{EscrowError, EscrowSeal};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_network::resolve::select;
use cresset_network::transport::spki_digest;
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_token::TokenCheck as Finding;
use rustls::pki_types::CertificateDer;

use crate::cli::hub_deadlines;
use crate::config::Config;
use crate::storage;

const ENROL: &str = "`cresset hub enrol request`, then `cresset hub enrol finish` with the officers' welcome file";

/// Checks, for `cresset doctor`, whether this hub is a working member of its consortium. Reads the roster, the
/// member list signed by the consortium's officers, from disk, so the hub need not run. `networks` names the
/// networks that the hub is attached to. Returns the results so far if a missing prerequisite makes further checks
/// impossible.
pub(super) fn check_membership(data_dir: &DataDir, networks: &[String]) -> Vec<Finding> {
    // The consortium's id is the trust anchor against which rosters are verified.
    let Ok(consortium) = data_dir.load_consortium_id() else {
        return vec![Finding::fail("consortium", "not set", "`cresset hub init --consortium ID`")];
    };
    let now = system_clock()();
    let mut findings = vec![Finding::ok("consortium", consortium.to_string())];

    // All further checks need the roster.
    let chain = match data_dir.load_roster_chain(now, &Verifier) {
        Ok(chain) => chain,
        Err(error) => {
            findings.push(describe_unusable_roster(&error));
            return findings;
        }
    };

    // A conflict between rosters is a failure, but the remaining checks can still run.
    if chain.is_disputed() {
        let problem = "two conflicting rosters have the same version and a quorum's signatures";
        let remedy = "tell the officers: they must sign a resolution that names both";
        findings.push(Finding::fail("roster", problem, remedy));
    }

    // Check this hub's own standing in the roster (the signed member list) that is in force.
    let roster = chain.effective();
    findings.push(check_hub_status(data_dir, &roster));
    findings.extend(check_peer_endpoint_networks(data_dir, &roster, networks));
    findings.extend(check_suspension(data_dir, &chain, now));
    findings.extend(check_emergency_stops(data_dir));
    findings.extend(check_certificate_in_roster(data_dir, &roster));
    findings
}

/// Fails for each roster version that the running hub has seen signed twice.
pub(super) fn check_roster_conflicts(status: &StatusResponse) -> Vec<Finding> {
    let remedy = "call the officers, and see \"A roster conflict\" in docs/guides/emergencies.md";
    status.roster_conflicts.iter().map(|conflict| Finding::fail("conflict", conflict, remedy)).collect()
}

/// Returns the finding for a roster that is missing or does not load.
fn describe_unusable_roster(error: &DataDirError) -> Finding {
    match error {
        DataDirError::Missing { .. } => Finding::fail("roster", "not enrolled yet", ENROL),
        _ => Finding::fail("roster", error.to_string(), "docs/reference/data-directory.md: import the chain again"),
    }
}

fn check_hub_status(home: &DataDir, roster: &VerifiedRoster) -> Finding {
    let me = match home.load_manifest() {
        Ok(manifest) => manifest.value().hub,
        Err(error) => return Finding::fail("membership", error.to_string(), ENROL),
    };

    match roster.hub(&me).map(|hub| (hub.status, format!("{} {}", hub.country, hub.domain))) {
        Some((HubStatus::Active, name)) => {
            Finding::ok("membership", format!("{name} is active in roster version {}", roster.version()))
        }
        Some((HubStatus::Suspended, name)) => Finding::fail(
            "membership",
            format!("{name} is suspended"),
            "talk to the officers; a suspension lasts 48 hours at most",
        ),
        Some((_, name)) => Finding::fail("membership", format!("{name} is no longer a member"), "talk to the officers"),
        None => Finding::fail("membership", format!("the roster does not list hub {me}"), ENROL),
    }
}

/// Warns about hubs that this hub cannot dial, because none of their endpoints is on one of its `networks`.
fn check_peer_endpoint_networks(home: &DataDir, roster: &VerifiedRoster, networks: &[String]) -> Option<Finding> {
    let me = home.load_manifest().ok()?.value().hub;
    let is_out_of_reach = |hub: &&HubEntry| hub.id != me && select(&hub.endpoints, networks).is_empty();
    let hubs: Vec<&str> = roster.active_hubs().filter(is_out_of_reach).map(|hub| hub.domain.as_str()).collect();
    const REMEDY: &str = "those hubs must connect to this one; `networks` in the configuration selects the endpoints that this hub dials";
    (!hubs.is_empty()).then(|| {
        let message = format!("no endpoint of {} is on {}", hubs.join(", "), networks.join(", "));
        Finding::warn("reach", message, REMEDY)
    })
}

fn check_suspension(home: &DataDir, chain: &RosterChain, now: UnixSeconds) -> Option<Finding> {
    let me = home.load_manifest().ok()?.value().hub;
    match load_suspensions(home, chain) {
        Ok(suspensions) => suspensions.counting(chain.effective().active_hubs().count(), now).get(&me).map(|body| {
            let message = format!(
                "suspended by `{}` until {}: {}",
                escape_untrusted(&body.role),
                format_utc_time(body.until.0),
                escape_untrusted(&body.reason)
            );
            Finding::fail("suspension", message, "talk to that officer; the suspension ends automatically")
        }),
        Err(error) => Some(Finding::fail("suspension", error.to_string(), "docs/reference/data-directory.md")),
    }
}

/// Reports blocks and stopped releases, which never expire and are easy to forget.
fn check_emergency_stops(home: &DataDir) -> Option<Finding> {
    let brake = match home.load_operator_restrictions() {
        Ok(brake) => brake,
        Err(error) => return Some(Finding::fail("brake", error.to_string(), "docs/reference/data-directory.md")),
    };
    let releases = brake.releases.as_ref().map(|order| format!("releases are stopped by {order}"));
    let blocked = (!brake.blocked.is_empty()).then(|| format!("{} hubs are blocked here", brake.blocked.len()));
    let messages: Vec<String> = releases.into_iter().chain(blocked).collect();
    const REMEDY: &str =
        "`cresset sharing start` and `cresset peer unblock HUB` end it; `cresset status` has the reasons";
    (!messages.is_empty()).then(|| Finding::warn("brake", messages.join("; "), REMEDY))
}

fn check_certificate_in_roster(home: &DataDir, roster: &VerifiedRoster) -> Option<Finding> {
    const RENEW: &str =
        "`cresset hub renew --certificate-only`, and `cresset hub enrol finish` with what the officers issue";
    let certificates = match home.load_certificates() {
        Ok(certificates) => certificates,
        Err(error) => return Some(Finding::fail("certificate", error.to_string(), ENROL)),
    };
    let leaf = certificates.chain.first();
    let listed = leaf
        .and_then(|leaf| spki_digest(&CertificateDer::from(leaf.as_slice())).ok())
        .is_some_and(|digest| roster.hub_by_spki(&digest).is_some());
    (!listed).then(|| Finding::fail("certificate", "its key is not in the roster", RENEW))
}

const ESCROW_CHECK: &str = "escrow";
const RESTART: &str = "start or restart the hub, which updates the escrow or logs why it cannot; then make a backup";

/// Compares the escrow with the operator's choice and the roster. `None` before enrolment.
pub(super) fn check_escrow(config: &Config, data_dir: &DataDir) -> Option<Finding> {
    if matches!(data_dir.is_token_recovery_pending(), Ok(true)) {
        let remedy = "when the officers have signed, run `cresset hub recover` with --welcome or --desk";
        return Some(Finding::fail(ESCROW_CHECK, "the recovery on a new token is not finished", remedy));
    }

    let roster = data_dir.load_roster_chain(system_clock()(), &Verifier).ok()?.effective();
    let listed = &roster.hub(&data_dir.load_manifest().ok()?.value().hub)?.recovery_key;

    // On PostgreSQL, the key-encryption key is not in a file. Each backup checks it there.
    let folder = data_dir.keys_folder();
    let wrapped_kek =
        if folder.is_in_postgres() { None } else { std::fs::read(config.hub.data_keys_dir().join("kek")).ok() };
    let seal = EscrowSeal::load_complete(folder, wrapped_kek.as_deref());

    Some(match (data_dir.wants_escrow, seal) {
        (false, Err(EscrowError::Missing)) => {
            Finding::ok(ESCROW_CHECK, "off, as configured: only the token opens a backup")
        }
        (false, _) => Finding::warn(ESCROW_CHECK, "switched off, but still on this disk", RESTART),
        (true, Err(EscrowError::Missing)) => Finding::warn(ESCROW_CHECK, "on, but not written yet", RESTART),
        (true, Err(error)) => Finding::fail(ESCROW_CHECK, error.to_string(), RESTART),
        (true, Ok(seal)) if seal.recovery_key() != listed => Finding::warn(
            ESCROW_CHECK,
            format!("sealed to the recovery key {}, but the roster lists another", fingerprint(seal.recovery_key())),
            "after a restore, run `cresset hub recover` with the newest recovery file; if nobody here asked for a new key, call the officers",
        ),
        (true, Ok(_)) => Finding::ok(ESCROW_CHECK, format!("sealed to the recovery key {}", fingerprint(listed))),
    })
}

const DATABASE_CHECK: &str = "database";

/// Reports nothing for a correctly configured embedded store.
pub(super) fn check_storage(config: &Config) -> Vec<Finding> {
    let judge = |status: String| match config.hub.storage.single_server {
        true => Finding::warn(
            DATABASE_CHECK,
            status,
            "with single_server, acknowledged writes are lost if that server is lost, unless its disks are replicated synchronously",
        ),
        false => Finding::ok(DATABASE_CHECK, status),
    };
    match storage::check_and_describe_databases(&config.hub) {
        Ok(databases) => databases.into_iter().map(judge).collect(),
        Err(error) => {
            vec![Finding::fail(DATABASE_CHECK, error.problem().one_line(), "see docs/guides/high-availability.md")]
        }
    }
}

/// Lists the failed verifications, and judges the age of the last good backup.
pub(super) fn check_backups(config: &Config, status: Option<&StatusResponse>) -> Vec<Finding> {
    let mut findings = list_failed_verifications(&config.hub.fence_dir());
    findings.extend(check_last_backup(config, status));
    findings
}

/// Reports nothing if there is no database yet, or if it is PostgreSQL and the writer does not answer here.
fn check_last_backup(config: &Config, status: Option<&StatusResponse>) -> Option<Finding> {
    let database = config.hub.database_dir();
    let last = match status {
        Some(status) => status.last_backup,
        None if config.hub.storage.backend == BackendKind::Embedded && database.exists() => {
            read_last_backup_time_beside(&database)
        }
        None => return None,
    };
    Some(check_backup_age(last, system_clock()()))
}

/// Judges each deadline. `status` is `None` if the hub is stopped.
pub(super) fn check_deadlines(config: &Config, home: &DataDir, status: Option<&StatusResponse>) -> Vec<Finding> {
    let now = system_clock()();
    let all = hub_deadlines::load_deadlines(config, home, status, now);
    all.iter().map(|deadline| checks::check_deadline(deadline, now)).collect()
}
