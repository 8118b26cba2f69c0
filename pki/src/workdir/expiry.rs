//! Collects expiry dates from the key holder's files.

use std::path::Path;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::VerifiedRoster;
use sha2::{Digest, Sha256};
use x509_cert::der::Encode;

use super::Workdir;
use crate::ceremony::{ISSUING_FILE, ROOT_FILE};
use crate::certificate::{check_issued, not_after, parse_crl, parse_pem};
use crate::clock::DAY;
use crate::error::Result;
use crate::issuing::{self, PEM_BYTES_MAX};
use crate::{clock, crl, files};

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
pub(super) fn all(workdir: &Workdir, roster: &VerifiedRoster) -> Result<Vec<ExpiryReminder>> {
    let mut all = Vec::new();
    let mut add = |at, notice_days, what: String, remedy: &str| {
        all.push(ExpiryReminder { at, what, remedy: remedy.to_owned(), notice_days });
    };
    add(roster.body().expires, 30, "the roster".to_owned(), "an officer runs `cresset-pki roster next --renew`");
    for hub in roster.active_hubs() {
        let domain = &hub.domain;
        if let Some(at) = hub.vet_again {
            let remedy = format!("vet it, then an officer runs `cresset-pki roster next --vetted {domain}=DATE`");
            add(at, 30, format!("vetting of {domain}"), &remedy);
        }
        if let [_, .., last] = hub.encryption_keys.as_slice() {
            add(last.active_from, 30, format!("supply of encryption keys of {domain}"), "the hub runs `cresset renew`");
        }
        // Only the issuing CA's directory has a record of issued certificates.
        if let Some(at) = issuing::registered(Path::new("."), &hub.id)?.iter().map(not_after).max() {
            add(at, 30, format!("certificate of {domain}"), "the hub runs `cresset renew --certificate-only`");
        }
    }
    for associate in &roster.body().associates {
        add(associate.vet_again, 30, format!("vetting of {}", associate.name), "it must apply again");
    }

    // The exchange directory is untrusted, so use only certificates that chain to the roster's root.
    let read = |name: &str| files::read(&workdir.exchange.join(name), PEM_BYTES_MAX).ok();
    let is_ours = |der: Vec<u8>| <[u8; 32]>::from(Sha256::digest(der)) == roster.body().root_certificate;
    let root = read(ROOT_FILE).and_then(|pem| parse_pem(&pem).ok()).filter(|root| root.to_der().is_ok_and(is_ours));
    if let Some(root) = root {
        add(not_after(&root), 365, "certificate of the root".to_owned(), "found a new consortium");
        let issuing = read(ISSUING_FILE).and_then(|pem| parse_pem(&pem).ok());
        // Checked at a time when it was valid, so that an expired one is still listed.
        let last_valid = |issuing| UnixSeconds(clock::now().0.min(not_after(issuing).0.saturating_sub(1)));
        if let Some(issuing) = issuing.as_ref().filter(|one| check_issued(one, &root, last_valid(one)).is_ok()) {
            let remedy = "the issuing CA runs `cresset-pki issuing request`";
            add(not_after(issuing), 365, "certificate of the issuing CA".to_owned(), remedy);
            let list = read(crl::FILE).and_then(|pem| parse_crl(&pem, issuing).ok());
            if let Some(until) = list.and_then(|list| list.tbs_cert_list.next_update) {
                let at = UnixSeconds(until.to_unix_duration().as_secs());
                add(at, 2, "the revocation list".to_owned(), "the issuing CA runs `cresset-pki crl`");
            }
        }
    }
    all.sort_by_key(|expiry| expiry.at);
    Ok(all)
}
