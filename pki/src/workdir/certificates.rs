//! The certificates that a key holder knows. Only those that chain to the roster's root count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cresset_cli::FileKind;
use cresset_cli::deadlines::DeadlineKind;
use cresset_protocol::ids::{SpkiDigest, UnixSeconds};
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::packet::PartKind;
use cresset_protocol::membership::root_handover::CaCertificates;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::signing::P384PublicKey;
use x509_cert::Certificate;
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Encode, EncodePem};

use super::Workdir;
use super::inbox::Inbox;
use crate::ceremony::ISSUING_FILE;
use crate::certificate::{
    check_request, is_roster_root, not_after, parse, parse_pem, public_key, verify_issuer_and_validity,
};
use crate::error::{PkiError, Result};
use crate::files::{self, PEM_BYTES_MAX};
use crate::{clock, issuing};

/// How many days before expiry the issuing CA renews a hub's certificate.
pub(super) const HUB_RENEWAL_DAYS: u64 = 30;
/// How many days before expiry the issuing CA asks the root for its own next certificate.
const ISSUING_RENEWAL_DAYS: u64 = DeadlineKind::IssuingCa.advance_warning_days();

#[derive(Default)]
pub(super) struct KnownCertificates {
    pub(super) root: Option<Certificate>,
    /// The newest certificate of the issuing CA.
    pub(super) issuing: Option<Certificate>,
    /// The newest certificate for each TLS key in the roster.
    pub(super) hubs: BTreeMap<SpkiDigest, Certificate>,
    /// The issuing CA's request to certify its current key again, while that is due.
    pub(super) issuing_request: Option<Vec<u8>>,
}

impl KnownCertificates {
    /// Picks from the untrusted input the root that the roster names, its newest issuing CA, and the hub
    /// certificates of that CA.
    pub(super) fn collect_verified(workdir: &Workdir, inbox: &Inbox, chain: &RosterChain) -> Result<Self> {
        let roster: &VerifiedRoster = &chain.effective();
        let offered = collect_unverified_certificates(workdir, inbox, chain);

        let root = offered.iter().find(|certificate| is_roster_root(certificate, roster));
        let issuing = root.and_then(|root| find_newest_issuing_certificate(&offered, root));
        let mut known = Self { root: root.cloned(), issuing: issuing.cloned(), ..Self::default() };

        if let Some(issuing) = issuing {
            for certificate in offered.iter().filter(|certificate| was_issued_by(certificate, issuing)) {
                known.keep_newest_hub_certificate(certificate.clone(), roster);
            }
        }

        // Only the issuing CA's directory has a register.
        for hub in roster.active_hubs() {
            for certificate in issuing::read_issued_certificates(Path::new("."), &hub.id)? {
                known.keep_newest_hub_certificate(certificate, roster);
            }
        }

        if let Some(issuing) = issuing
            && known.is_issuing_renewal_due()
        {
            known.issuing_request = find_issuing_request(inbox, issuing)?;
        }
        Ok(known)
    }

    /// Keeps a trusted certificate if the roster lists its key, and no later one is known for that key.
    pub(super) fn keep_newest_hub_certificate(&mut self, certificate: Certificate, roster: &VerifiedRoster) {
        let Ok(key) = public_key(&certificate).map(|key| p384_spki_digest(&key)) else { return };
        let is_newest = self.hubs.get(&key).is_none_or(|known| not_after(known) < not_after(&certificate));
        if is_newest && roster.hub_by_spki(&key).is_some_and(|hub| roster.is_active(&hub.id)) {
            self.hubs.insert(key, certificate);
        }
    }

    /// The hub's certificate that expires last.
    pub(super) fn newest_for_hub(&self, hub: &HubEntry) -> Option<&Certificate> {
        hub.tls_keys.iter().filter_map(|key| self.hubs.get(key)).max_by_key(|one| not_after(one))
    }

    pub(super) fn root_key(&self) -> Option<P384PublicKey> {
        public_key(self.root.as_ref()?).ok()
    }

    /// The certificates of both CAs.
    pub(super) fn to_ca_certificates(&self) -> Result<CaCertificates> {
        let (Some(root), Some(issuing)) = (&self.root, &self.issuing) else {
            return Err(PkiError::Needs("the issuing CA's packet, with root.pem and issuing.pem,"));
        };
        Ok(CaCertificates { root: root.to_der()?, issuing: issuing.to_der()? })
    }

    pub(super) fn is_issuing_renewal_due(&self) -> bool {
        self.issuing.as_ref().is_some_and(|issuing| expires_within_days(not_after(issuing), ISSUING_RENEWAL_DAYS))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Certificate> {
        self.root.iter().chain(&self.issuing).chain(self.hubs.values())
    }
}

/// Finds the issuing CA's request for its next certificate. Anybody can write one, so only its current key counts.
fn find_issuing_request(inbox: &Inbox, issuing: &Certificate) -> Result<Option<Vec<u8>>> {
    let key = public_key(issuing)?;
    let requests = inbox.parts(PartKind::ISSUING_REQUEST).map(|(_, der)| der);
    Ok(requests.filter(|der| check_request(der, &key).is_ok()).min().map(<[u8]>::to_vec))
}

/// Every certificate that the roster chain, the inbox and `issuing.pem` hold, unverified.
fn collect_unverified_certificates(workdir: &Workdir, inbox: &Inbox, chain: &RosterChain) -> Vec<Certificate> {
    let mut offered = Vec::new();
    if let Some(carried) = chain.ca_certificates() {
        offered.extend(parse(&carried.root).ok());
        offered.extend(parse(&carried.issuing).ok());
    }

    let parts: BTreeSet<_> = inbox.parts(PartKind::CERTIFICATE).map(|(_, bytes)| bytes).collect();
    // The file in use comes last, so that only a later certificate replaces it.
    let in_use = files::read(&workdir.exchange.join(ISSUING_FILE), PEM_BYTES_MAX).unwrap_or_default();
    for bytes in parts.into_iter().chain([in_use.as_slice()]) {
        if bytes.len() <= PEM_BYTES_MAX && FileKind::Certificate.matches_content(bytes) {
            offered.extend(parse_pem(bytes).ok());
        }
    }
    offered
}

/// Of the certificates that `root` has issued to others, the one that expires last.
fn find_newest_issuing_certificate<'a>(offered: &'a [Certificate], root: &Certificate) -> Option<&'a Certificate> {
    let issued_by_root = offered.iter().filter(|certificate| {
        let tbs = certificate.tbs_certificate();
        tbs.subject() != tbs.issuer() && was_issued_by(certificate, root)
    });
    issued_by_root.max_by_key(|certificate| not_after(certificate))
}

/// Whether `end` has passed, or is less than `days` away.
pub(super) fn expires_within_days(end: UnixSeconds, days: u64) -> bool {
    end < clock::add_days(clock::now(), days)
}

pub(super) fn encode_pem(certificate: &Certificate) -> Result<Vec<u8>> {
    Ok(certificate.to_pem(LineEnding::LF)?.into_bytes())
}

/// Checks the signature at a time when both were valid, so that an expired certificate is still known.
fn was_issued_by(certificate: &Certificate, issuer: &Certificate) -> bool {
    let last_valid = clock::now().min(not_after(certificate)).min(not_after(issuer));
    verify_issuer_and_validity(certificate, issuer, last_valid).is_ok()
}
