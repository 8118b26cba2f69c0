//! Shows and verifies a chain.

use std::path::Path;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::associate::Associate;
use cresset_protocol::membership::root_key::ROOT_SIGNER;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use serde_json::{Value, json};

use super::arguments::{MembersArguments, ShowArguments, VerifyArguments};
use super::suspended::SuspendedHubs;
use super::{display, partners};
use crate::error::Result;
use crate::report::CommandReport;
use crate::{clock, files, membership};

pub(super) fn show_current_roster(arguments: &MembersArguments, exchange: Option<&Path>) -> Result<CommandReport> {
    let chain = load_chain(&arguments.chain)?;
    let folders: Vec<_> =
        [files::parent_or_current_directory(&arguments.chain.roster)].into_iter().chain(exchange).collect();
    let suspended = SuspendedHubs::load_suspensions(&chain, &arguments.suspension, &folders)?;
    let mut lines = display::describe_current_roster(&chain, &suspended, clock::now());
    if arguments.chain.consortium.is_none() {
        lines.push("  note: internally consistent; pass --consortium to verify that it is yours".to_owned());
    }
    Ok(CommandReport::new(lines, current_roster_to_json(&chain, &suspended, clock::now())))
}

/// Verifies a chain, against the consortium id if one was given.
pub(super) fn load_chain(arguments: &ShowArguments) -> Result<RosterChain> {
    match &arguments.consortium {
        Some(id) => membership::read_and_verify_chain(&arguments.roster, &membership::parse_or_read_consortium_id(id)?),
        None => membership::load_self_consistent_chain(&arguments.roster),
    }
}

pub(super) fn signer_roles(roster: &VerifiedRoster) -> Vec<&str> {
    roster
        .signed()
        .signatures
        .iter()
        .map(|signature| signature.role.as_str())
        .filter(|role| *role != ROOT_SIGNER)
        .collect()
}

pub(super) fn format_signers(roster: &VerifiedRoster) -> String {
    format!("signed by {}", signer_roles(roster).join(", "))
}

pub(super) fn verify_and_report_chain(arguments: &VerifyArguments) -> Result<CommandReport> {
    let chain = membership::read_and_verify_chain(
        &arguments.roster,
        &membership::parse_or_read_consortium_id(&arguments.consortium)?,
    )?;
    let mut lines = Vec::new();
    for roster in chain.iter() {
        lines.push(format!("ok  version {:>4}  {}  {}", roster.version(), roster.digest(), format_signers(roster)));
    }
    let current = chain.current();
    let word = display::validity_label(current.validity(clock::now()));
    lines.push(format!("The chain verifies; version {} is {word}.", current.version()));
    Ok(CommandReport::new(lines, current_roster_to_json(&chain, &SuspendedHubs::default(), clock::now())))
}

/// Returns the newest roster, the consortium's signed member list, as JSON for `roster show` and `status`. Times
/// are Unix seconds, and validity and warnings are as of `now`. `suspended` has the temporary suspensions of hubs,
/// which the roster itself does not record.
pub(crate) fn current_roster_to_json(chain: &RosterChain, suspended: &SuspendedHubs, now: UnixSeconds) -> Value {
    let roster: &VerifiedRoster = &chain.current();
    let body = roster.body();

    // Officers sign the roster. Associates are members without a hub, such as auditors.
    let officers: Vec<_> = body.officers.iter().map(|officer| &officer.role).collect();
    let hubs: Vec<_> = roster.hubs().iter().map(|hub| hub_to_json(hub, roster, suspended)).collect();
    let associates: Vec<_> = body.associates.iter().map(associate_to_json).collect();
    let warnings: Vec<_> = roster.warnings(now).iter().map(ToString::to_string).collect();

    json!({
        "consortium": roster.consortium().to_string(),
        "name": body.name,
        "version": roster.version().0,
        "digest": roster.digest().to_string(),
        "issued": body.issued.0,
        "expires": body.expires.0,
        "validity": display::validity_label(roster.validity(now)),
        "quorum": body.quorum,
        "wire_version": body.versions.min,
        "officers": officers,
        "hubs": hubs,

        // Sharing groups are encrypted, so only their number is shown.
        "groups": body.groups.len(),
        "associates": associates,

        // How hubs renew their certificates, and the agreements with other consortia.
        "renewal": roster.extensions().renewal.as_ref().map(ToString::to_string),
        "partners": partners::to_json(roster),
        "warnings": warnings,
    })
}

fn hub_to_json(hub: &HubEntry, roster: &VerifiedRoster, suspended: &SuspendedHubs) -> Value {
    json!({
        "id": hub.id.to_string(), "country": hub.country.to_string(), "domain": hub.domain,
        "status": suspended.effective_status(hub).word(), "log": hub.current_log().map(|log| log.id.to_string()),
        "pq": crate::request::post_quantum_key_storage_label(hub.pq), "roles": hub.roles,
        "history_from": roster.extensions().history_from(&hub.id).map(|from| from.0),
        "suspended_until": suspended.find_suspension(hub).map(|body| body.until.0), "vet_again": hub.vet_again.map(|due| due.0),
    })
}

fn associate_to_json(associate: &Associate) -> Value {
    json!({
        "name": associate.name, "role": associate.role.word(), "jurisdiction": associate.jurisdiction.to_string(),
        "may_read": associate.role.rights(), "vet_again": associate.vet_again.0,
    })
}
