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
use sha2::{Digest, Sha256};
use x509_cert::Certificate;
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Encode, EncodePem};

use super::Workdir;
use super::inbox::Inbox;
use crate::ceremony::ISSUING_FILE;
use crate::certificate::{CertificateError, check_issued, check_request, not_after, parse, parse_pem, public_key};
use crate::clock::{self, DAY};
use crate::error::{PkiError, Result};
use crate::files;
use crate::issuing::{self, PEM_BYTES_MAX};

/// How many days before expiry the issuing CA renews a hub's certificate.
pub(super) const HUB_RENEWAL_DAYS: u64 = 30;
/// How many days before expiry the issuing CA asks the root for its own next certificate.
const ISSUING_RENEWAL_DAYS: u64 = DeadlineKind::IssuingCa.notice_days();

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
    pub(super) fn verify(workdir: &Workdir, inbox: &Inbox, chain: &RosterChain) -> Result<Self> {
        let roster: &VerifiedRoster = &chain.effective();
        let parts: BTreeSet<_> = inbox.parts(PartKind::CERTIFICATE).map(|(_, bytes)| bytes).collect();
        // The file in use comes last, so that only a later certificate replaces it.
        let in_use = files::read(&workdir.exchange.join(ISSUING_FILE), PEM_BYTES_MAX).unwrap_or_default();
        let pems = parts.into_iter().chain([in_use.as_slice()]);
        let pems = pems.filter(|pem| pem.len() <= PEM_BYTES_MAX && FileKind::Certificate.fits(pem));
        let carried = chain.ca_certificates().into_iter().flat_map(|carried| [&carried.root, &carried.issuing]);
        let carried = carried.filter_map(|der| parse(der).ok());
        let offered: Vec<_> = carried.chain(pems.filter_map(|pem| parse_pem(pem).ok())).collect();

        let is_root = |der: Vec<u8>| <[u8; 32]>::from(Sha256::digest(der)) == roster.body().root_certificate;
        let root = offered.iter().find(|one| one.to_der().is_ok_and(is_root));
        let is_issuer = |one: &&Certificate| {
            let tbs = one.tbs_certificate();
            tbs.subject() != tbs.issuer() && root.is_some_and(|root| was_issued(one, root))
        };
        let issuing = offered.iter().filter(is_issuer).max_by_key(|one| not_after(one));
        let mut known = Self { root: root.cloned(), issuing: issuing.cloned(), ..Self::default() };
        for certificate in offered.iter().filter(|one| issuing.is_some_and(|issuing| was_issued(one, issuing))) {
            known.add_hub(certificate.clone(), roster);
        }
        // Only the issuing CA's directory has a register.
        for hub in roster.active_hubs() {
            issuing::registered(Path::new("."), &hub.id)?.into_iter().for_each(|one| known.add_hub(one, roster));
        }
        if let Some(issuing) = issuing.filter(|_| known.is_issuing_due()) {
            let key = public_key(issuing)?;
            let requests = inbox.parts(PartKind::ISSUING_REQUEST).map(|(_, der)| der);
            known.issuing_request = requests.filter(|der| check_request(der, &key).is_ok()).min().map(<[u8]>::to_vec);
        }
        Ok(known)
    }

    /// Keeps a trusted certificate if the roster lists its key, and no later one is known for that key.
    pub(super) fn add_hub(&mut self, certificate: Certificate, roster: &VerifiedRoster) {
        let Ok(key) = public_key(&certificate).map(|key| p384_spki_digest(&key)) else { return };
        let is_newest = self.hubs.get(&key).is_none_or(|known| not_after(known) < not_after(&certificate));
        if is_newest && roster.hub_by_spki(&key).is_some_and(|hub| roster.is_active(&hub.id)) {
            self.hubs.insert(key, certificate);
        }
    }

    /// The hub's certificate that expires last.
    pub(super) fn of_hub(&self, hub: &HubEntry) -> Option<&Certificate> {
        hub.tls_keys.iter().filter_map(|key| self.hubs.get(key)).max_by_key(|one| not_after(one))
    }

    /// The certificates of both CAs.
    pub(super) fn authorities(&self) -> Result<CaCertificates> {
        let (Some(root), Some(issuing)) = (&self.root, &self.issuing) else {
            return Err(PkiError::Needs("the issuing CA's packet, with root.pem and issuing.pem,"));
        };
        let der = |certificate: &Certificate| certificate.to_der().map_err(CertificateError::from);
        Ok(CaCertificates { root: der(root)?, issuing: der(issuing)? })
    }

    pub(super) fn is_issuing_due(&self) -> bool {
        self.issuing.as_ref().is_some_and(|issuing| is_within(not_after(issuing), ISSUING_RENEWAL_DAYS))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Certificate> {
        self.root.iter().chain(&self.issuing).chain(self.hubs.values())
    }
}

/// Whether `end` has passed, or is less than `days` away.
pub(super) fn is_within(end: UnixSeconds, days: u64) -> bool {
    end.0 < clock::now().0.saturating_add(days * DAY)
}

pub(super) fn pem(certificate: &Certificate) -> Result<Vec<u8>> {
    Ok(certificate.to_pem(LineEnding::LF).map_err(CertificateError::from)?.into_bytes())
}

/// Checks the signature at a time when both were valid, so that an expired certificate is still known.
fn was_issued(certificate: &Certificate, issuer: &Certificate) -> bool {
    let last_valid = clock::now().min(not_after(certificate)).min(not_after(issuer));
    check_issued(certificate, issuer, last_valid).is_ok()
}
