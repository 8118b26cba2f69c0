//! Collects expiry dates from the key holder's files.

use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;
use cresset_protocol::membership::VerifiedRoster;
use x509_cert::Certificate;

use super::Workdir;
use super::certificates::HUB_RENEWAL_DAYS;
use super::state::ConsortiumState;
use crate::authority::HUB_DAYS;
use crate::ceremony::ISSUING;
use crate::certificate::{not_after, parse_and_verify_crl};
use crate::{clock, crl, files};

/// Lists every date by which something in the consortium must be renewed, earliest first, so that the people who
/// run it can be warned in time. This covers the member list (roster), the members' keys and periodic vetting, the
/// certificates, the revocation list and the offline tokens, as far as this user's files show them.
pub(super) fn collect_deadlines(workdir: &Workdir, state: &ConsortiumState) -> Vec<Deadline> {
    let roster = state.roster();
    let mut deadlines = vec![Deadline::from_roster(roster.body())];

    // Only the CA that issues hubs' certificates is sure to know the newest. Others may have missed a renewal.
    let caveat = if workdir.role == ISSUING { "" } else { " (the last that you know of)" };
    for hub in roster.active_hubs() {
        deadlines.extend(Deadline::list_for_hub(hub));
        if let Some(expires) = state.certificates.newest_for_hub(hub).map(not_after) {
            deadlines.push(Deadline::new(DeadlineKind::Certificate, &format!("{}{caveat}", hub.domain), expires));
        }
    }

    // Associates are members without a hub, so only their vetting falls due.
    for associate in &roster.body().associates {
        deadlines.push(Deadline::new(DeadlineKind::Vetting, &associate.name, associate.vet_again));
    }

    // There is only one root CA and one issuing CA, so their deadlines need no name.
    if let Some(root) = &state.certificates.root {
        deadlines.push(Deadline::new(DeadlineKind::Root, "", not_after(root)));
    }
    if let Some(issuing) = &state.certificates.issuing {
        deadlines.push(Deadline::new(DeadlineKind::IssuingCa, "", not_after(issuing)));
        deadlines.extend(read_crl_deadline(workdir, issuing));
    }

    // The issuing CA need not chase the other holders' tokens, and uses its own every few weeks.
    if workdir.role != ISSUING {
        deadlines.extend(state.token_checks.list_deadlines(&state.chain, &state.certificates));
    }

    deadlines.sort_by_key(|deadline| deadline.at);
    deadlines
}

/// Returns when the revocation list in the exchange folder expires, if there is a valid one.
fn read_crl_deadline(workdir: &Workdir, issuing: &Certificate) -> Option<Deadline> {
    let pem = files::read(&workdir.exchange.join(crl::FILE), REVOCATION_LIST_BYTES_MAX).ok()?;
    let until = parse_and_verify_crl(&pem, issuing).ok()?.tbs_cert_list.next_update?;
    Some(Deadline::new(DeadlineKind::RevocationList, "", UnixSeconds(until.to_unix_duration().as_secs())))
}

/// Names the certificates whose dates this key holder does not know.
pub(super) fn list_unknown_certificates(state: &ConsortiumState) -> Vec<String> {
    let roster = state.roster();
    let known = &state.certificates;
    let hubs = roster.active_hubs().map(|hub| (hub.domain.as_str(), known.newest_for_hub(hub)));
    let all = hubs.chain([("the issuing CA", known.issuing.as_ref()), ("the root", known.root.as_ref())]);
    all.filter(|(_, certificate)| certificate.is_none()).map(|(name, _)| format!("certificate of {name}")).collect()
}

/// A warning for each date that is due, and one for the hubs whose certificates may be due without this holder knowing.
pub(super) fn collect_warnings(workdir: &Workdir, state: &ConsortiumState) -> Vec<String> {
    let now = clock::now();
    let mut warnings: Vec<_> =
        collect_deadlines(workdir, state).iter().filter_map(|deadline| deadline.format_warning_if_due(now)).collect();

    let roster = state.roster();
    let domains = list_hubs_possibly_due(state, &roster, now);
    if !domains.is_empty() && !workdir.is_authority() {
        let domains = domains.join(", ");
        warnings.push(format!(
            "certificate dates are unknown and may have passed for {domains}: ask the issuing CA for its packet"
        ));
    }
    warnings
}

/// The domains of the hubs whose certificate is unknown, and that joined so long ago that it may be due for renewal.
fn list_hubs_possibly_due<'a>(state: &ConsortiumState, roster: &'a VerifiedRoster, now: UnixSeconds) -> Vec<&'a str> {
    // A hub's first certificate is no older than its admission.
    let cutoff = now.0.saturating_sub((HUB_DAYS - HUB_RENEWAL_DAYS) * SECONDS_PER_DAY);
    let Some(earlier) = state.chain.iter().take_while(|old| old.body().issued.0 < cutoff).last() else {
        return Vec::new();
    };

    let established = roster.active_hubs().filter(|hub| earlier.hub(&hub.id).is_some());
    let unknown = established.filter(|hub| state.certificates.newest_for_hub(hub).is_none());
    unknown.map(|hub| hub.domain.as_str()).collect()
}
