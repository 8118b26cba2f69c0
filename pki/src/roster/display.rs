//! Human-readable description of a roster.

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::associate::Associate;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::snapshot::RosterValidity;

use super::suspended::SuspendedHubs;
use super::{extensions, partners};
use crate::clock;
use crate::request::post_quantum_key_storage_label;

/// Describes the newest roster, the consortium's signed member list, as lines for a terminal: a summary, then
/// members and partners, then warnings. `suspended` has the temporary suspensions, which the roster itself does not
/// record.
pub(crate) fn describe_current_roster(chain: &RosterChain, suspended: &SuspendedHubs, now: UnixSeconds) -> Vec<String> {
    let roster = chain.current();
    let body = roster.body();

    // Officers are the people who sign rosters. The quorum is how many of them must.
    let roles: Vec<_> = body.officers.iter().map(|officer| officer.role.as_str()).collect();
    let mut lines = vec![
        format!("Roster version {} of `{}`", body.version, body.name),
        format!("  consortium id  {}", roster.consortium()),
        format!("  digest         {}", roster.digest()),
        format!("  issued         {}", clock::format_time(body.issued)),
        format!("  expires        {} ({})", clock::format_time(body.expires), validity_label(roster.validity(now))),
        format!("  officers       {} (quorum {} of {})", roles.join(", "), body.quorum, roles.len()),
        format!("  wire version   {}", body.versions.min),
        format!("  hubs           {}, sharing groups {}", body.hubs.len(), body.groups.len()),
    ];

    // The members: first the hubs, then the associates, such as auditors, who run none.
    for hub in &body.hubs {
        lines.extend(describe_hub(hub, suspended));
    }
    for Associate { name, role, jurisdiction, .. } in &body.associates {
        let rights = role.rights();
        lines.push(format!("    {jurisdiction} {:<9} {name:<28} without a hub; may read: {rights}", role.word()));
    }

    // Optional settings, and agreements with other consortia.
    lines.extend(extensions::describe_renewal_and_history_grants(&roster));
    lines.extend(partners::describe_partners_with_warnings(&roster, now));

    if chain.is_disputed() {
        lines.push("  warning: a conflicting roster has the same version; neither is in force".to_owned());
    }
    lines.extend(roster.warnings(now).iter().map(|warning| format!("  warning: {warning}")));
    lines
}

fn describe_hub(hub: &HubEntry, suspended: &SuspendedHubs) -> Vec<String> {
    let endpoints: String = hub.endpoints.iter().map(|endpoint| format!(" {endpoint}")).collect();
    let mut lines = vec![format!(
        "    {} {:<9} {:<28} {}{endpoints} pq: {}",
        hub.country,
        suspended.effective_status(hub).word(),
        hub.domain,
        hub.id,
        post_quantum_key_storage_label(hub.pq)
    )];

    if let Some(suspension) = suspended.find_suspension(hub) {
        let until = clock::format_time(suspension.until);
        lines.push(format!("       suspended by {} until {until}: {}", suspension.role, suspension.reason));
    }
    if hub.status.in_standing()
        && let Some(due) = hub.vet_again
    {
        lines.push(format!("       vetting expires {}", clock::format_date(due)));
    }
    lines
}

pub(crate) fn validity_label(validity: RosterValidity) -> &'static str {
    match validity {
        RosterValidity::Current => "in force",
        RosterValidity::Grace => "expired, in grace period",
        RosterValidity::Expired => "expired",
    }
}
