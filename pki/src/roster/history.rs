//! Roster history: what each version changed, when, and who signed it.

use cresset_protocol::ids::RosterVersion;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::rescue::Consent;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use serde_json::{Value, json};

use super::arguments::{DiffArguments, ShowArguments};
use super::changes::{list_changes, list_proposed_changes};
use super::show;
use crate::error::{PkiError, Result};
use crate::report::CommandReport;
use crate::{clock, packet};

pub(super) fn diff(arguments: &DiffArguments) -> Result<CommandReport> {
    let chain = show::load_chain(&arguments.chain)?;
    if let Some(path) = &arguments.body {
        return diff_unsigned_proposal(&chain, &packet::read_proposed_roster_body(path)?);
    }
    let to = arguments.to.map_or_else(|| chain.current().version(), RosterVersion);
    let from = arguments.from.map_or(RosterVersion(to.0.saturating_sub(1)), RosterVersion);
    let find = |version| chain.version(version).ok_or(PkiError::NoVersion(version));
    let newer = find(to)?;
    let changes = list_changes(find(from)?, newer.body(), &newer.signed().body);
    let mut lines = vec![format!("Version {from} to {to}")];
    lines.extend(format_changes(&changes));
    Ok(CommandReport::new(lines, json!({ "from": from.0, "to": to.0, "changes": changes })))
}

/// Shows the changes of an unsigned proposal.
fn diff_unsigned_proposal(chain: &RosterChain, bytes: &[u8]) -> Result<CommandReport> {
    let body = chain.check_unsigned(bytes, clock::now())?;
    let before = chain.effective();
    let digest = roster_digest(bytes);
    let changes = list_proposed_changes(chain, &body, bytes);
    let mut lines = vec![format!("Version {} to {}, which nobody has signed yet", before.version(), body.version)];
    lines.push(format!("  digest {digest}"));
    lines.extend(format_changes(&changes));
    let json = json!({
        "from": before.version().0, "to": body.version.0, "digest": digest.to_string(), "changes": changes,
    });
    Ok(CommandReport::new(lines, json))
}

/// Lists every roster version with its signers and its changes. Both rosters of a conflict are included.
pub(super) fn show_history(arguments: &ShowArguments) -> Result<CommandReport> {
    let chain = show::load_chain(arguments)?;
    let mut lines = Vec::new();
    let mut versions = Vec::new();

    for roster in chain.iter() {
        let (version_lines, json) = describe_version(&chain, roster);
        lines.extend(version_lines);
        versions.push(json);
    }
    Ok(CommandReport::new(lines, Value::Array(versions)))
}

/// Describes one version of the consortium's member list (roster) for its change history: who signed it, whether
/// anything about that was irregular, and what it changed. Returns the same facts as lines of text and as JSON.
fn describe_version(chain: &RosterChain, roster: &VerifiedRoster) -> (Vec<String>, Value) {
    // The founding version has no predecessor to compare with.
    let previous = chain.before(roster);
    let changes = match previous {
        Some(previous) => list_changes(previous, roster.body(), &roster.signed().body),
        None => Vec::new(),
    };

    // Officers must never sign two rosters with the same version number (twins).
    let has_conflict = chain.iter().filter(|other| other.version() == roster.version()).count() > 1;

    // Set only if the version was made in an emergency, by the root key and the hubs in place of the previous
    // officers.
    let agreed_by = list_consenting_hubs(chain, roster);

    // A heading, then warnings about how the version came about, then its changes.
    let issued = clock::format_time(roster.body().issued);
    let mut lines = vec![format!("Version {}, issued {issued}, {}", roster.version(), show::format_signers(roster))];
    if has_conflict {
        lines.push("  ! one of two conflicting rosters: officers' keys were misused".to_owned());
    }
    if let Some(hubs) = &agreed_by {
        lines.push(format!("  ! without the old quorum: agreed to by root key, {}", hubs.join(", ")));
    }
    match previous {
        Some(_) => lines.extend(format_changes(&changes)),
        None => lines.push("  founded".to_owned()),
    }

    let json = json!({
        "version": roster.version().0, "digest": roster.digest().to_string(), "issued": roster.body().issued.0,
        "expires": roster.body().expires.0, "signed_by": show::signer_roles(roster), "twin": has_conflict,
        "without_quorum": agreed_by, "changes": changes,
    });
    (lines, json)
}

fn format_changes(changes: &[String]) -> Vec<String> {
    match changes {
        [] => vec!["  only the dates changed".to_owned()],
        changes => changes.iter().map(|change| format!("  {change}")).collect(),
    }
}

/// The domains of the hubs that consented in place of a lost quorum.
fn list_consenting_hubs(chain: &RosterChain, roster: &VerifiedRoster) -> Option<Vec<String>> {
    let rescue = roster.signed().rescue.as_ref()?;
    let newest = chain.current();
    let domain = |consent: &Consent| newest.hub_by_log(&consent.log).map(|hub| hub.domain.clone());
    Some(rescue.consents.iter().filter_map(domain).collect())
}
