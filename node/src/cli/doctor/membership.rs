//! Checks the consortium id, roster and certificate on disk.

use cresset_control::status::types::StatusResponse;
use cresset_crypto::Verifier;
use cresset_hub::membership::load_suspensions;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_network::resolve::select;
use cresset_network::transport::spki_digest;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_token::TokenCheck as Finding;
use rustls::pki_types::CertificateDer;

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
