//! Collects expiry dates from the key holder's files.

use cresset_protocol::ids::UnixSeconds;

use super::Workdir;
use super::certificates::{HUB_RENEWAL_DAYS, ISSUING_RENEWAL_DAYS};
use super::state::{ConsortiumState, ROSTER_RENEWAL_DAYS};
use crate::authority::HUB_DAYS;
use crate::ceremony::ISSUING;
use crate::certificate::{not_after, parse_crl};
use crate::clock::DAY;
use crate::issuing::PEM_BYTES_MAX;
use crate::{clock, crl, files};

const ISSUING_CONTINUES: &str = "the issuing CA runs `cresset-pki continue`";

/// Something that needs action by a date.
pub(super) struct ExpiryReminder {
    pub(super) at: UnixSeconds,
    pub(super) what: String,
    /// Who must act before the date, and how.
    pub(super) remedy: String,
    /// How many days in advance `status` warns.
    notice_days: u64,
}

impl ExpiryReminder {
    pub(super) fn is_due(&self, now: UnixSeconds) -> bool {
        self.at.0 < now.0.saturating_add(self.notice_days * DAY)
    }

    pub(super) fn line(&self, now: UnixSeconds) -> String {
        let when = match self.at.0.checked_sub(now.0) {
            Some(left) => format!("in {} days", left / DAY),
            None => "OVERDUE".to_owned(),
        };
        format!("  {}  {when:<12}  {}", clock::date(self.at), self.what)
    }
}

/// Returns all expiry reminders, earliest first.
pub(super) fn all(workdir: &Workdir, state: &ConsortiumState) -> Vec<ExpiryReminder> {
    let roster = state.roster();
    let mut all = Vec::new();
    let mut add = |at, notice_days, what: String, remedy: &str| {
        all.push(ExpiryReminder { at, what, remedy: remedy.to_owned(), notice_days });
    };
    add(roster.body().expires, ROSTER_RENEWAL_DAYS, "the roster".to_owned(), "an officer runs `cresset-pki continue`");
    for hub in roster.active_hubs() {
        let domain = &hub.domain;
        if let Some(at) = hub.vet_again {
            let remedy = format!("vet it, then an officer runs `cresset-pki roster next --vetted {domain}=DATE`");
            add(at, 30, format!("vetting of {domain}"), &remedy);
        }
        if let [_, .., last] = hub.encryption_keys.as_slice() {
            add(last.active_from, 30, format!("supply of encryption keys of {domain}"), "the hub runs `cresset renew`");
        }
        if let Some(at) = state.certificates.of_hub(hub).map(not_after) {
            // Only the issuing CA's register is sure to have the newest certificate.
            let known = if workdir.role == ISSUING { "" } else { " (the last that you know of)" };
            add(at, HUB_RENEWAL_DAYS, format!("certificate of {domain}{known}"), ISSUING_CONTINUES);
        }
    }
    for associate in &roster.body().associates {
        add(associate.vet_again, 30, format!("vetting of {}", associate.name), "it must apply again");
    }

    if let Some(root) = &state.certificates.root {
        add(not_after(root), 365, "certificate of the root".to_owned(), "replace the root");
    }
    if let Some(issuing) = &state.certificates.issuing {
        add(not_after(issuing), ISSUING_RENEWAL_DAYS, "certificate of the issuing CA".to_owned(), ISSUING_CONTINUES);
        let pem = files::read(&workdir.exchange.join(crl::FILE), PEM_BYTES_MAX).ok();
        let list = pem.and_then(|pem| parse_crl(&pem, issuing).ok());
        if let Some(until) = list.and_then(|list| list.tbs_cert_list.next_update) {
            let at = UnixSeconds(until.to_unix_duration().as_secs());
            add(at, 2, "the revocation list".to_owned(), "the issuing CA runs `cresset-pki crl`");
        }
    }
    all.sort_by_key(|expiry| expiry.at);
    all
}

/// Names the certificates whose dates this key holder does not know.
pub(super) fn unknown(state: &ConsortiumState) -> Vec<String> {
    let roster = state.roster();
    let known = &state.certificates;
    let hubs = roster.active_hubs().map(|hub| (hub.domain.as_str(), known.of_hub(hub)));
    let all = hubs.chain([("the issuing CA", known.issuing.as_ref()), ("the root", known.root.as_ref())]);
    all.filter(|(_, certificate)| certificate.is_none()).map(|(name, _)| format!("certificate of {name}")).collect()
}

/// A warning for each date that is due, and one for the hubs whose certificates may be due without this holder knowing.
pub(super) fn warnings(workdir: &Workdir, state: &ConsortiumState) -> Vec<String> {
    let now = clock::now();
    let describe = |one: ExpiryReminder| {
        let verb = if one.at < now { "ended" } else { "ends" };
        format!("{} {verb} on {}: {}", one.what, clock::date(one.at), one.remedy)
    };
    let mut warnings: Vec<_> = all(workdir, state).into_iter().filter(|one| one.is_due(now)).map(describe).collect();
    // A hub's first certificate is no older than its admission.
    let cutoff = now.0.saturating_sub((HUB_DAYS - HUB_RENEWAL_DAYS) * DAY);
    let earlier = state.chain.iter().take_while(|old| old.body().issued.0 < cutoff).last();
    let roster = state.roster();
    let established = roster.active_hubs().filter(|hub| earlier.is_some_and(|old| old.hub(&hub.id).is_some()));
    let unknown = established.filter(|hub| state.certificates.of_hub(hub).is_none());
    let domains: Vec<_> = unknown.map(|hub| hub.domain.as_str()).collect();
    if !domains.is_empty() && !workdir.is_authority() {
        let domains = domains.join(", ");
        warnings.push(format!(
            "certificate dates are unknown and may have passed for {domains}: ask the issuing CA for its packet"
        ));
    }
    warnings
}
