//! The certificates that a key holder knows, and the verified offers and handovers of a root replacement that is under
//! way.
//!
//! Only certificates that chain to the roster's root count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cresset_cli::FileKind;
use cresset_cli::deadlines::DeadlineKind;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{SpkiDigest, UnixSeconds};
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::root_handover::CaCertificates;
use cresset_protocol::membership::root_key::HandoverFile;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::verify::RosterError;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::signing::P384PublicKey;
use x509_cert::Certificate;
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Encode, EncodePem};

use super::Workdir;
use super::inbox::{Inbox, Origin, sanitise_error};
use crate::ceremony::ISSUING_FILE;
use crate::certificate::{
    check_request, is_roster_root, not_after, not_before, parse, parse_pem, public_key, verify_issuer_and_validity,
};
use crate::error::{PkiError, Result};
use crate::files::{self, PEM_BYTES_MAX};
use crate::root::{check_offer, is_retired_root_key, parse_certificate_key, parse_handover, parse_offer};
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

/// How long packets carry an offer that the old root has not answered.
const OFFER_DAYS: u64 = 30;
/// Maximum number of competing offers, and of competing handovers. Normally there is one.
const OFFERS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct RootReplacement {
    /// New roots that wait for the old root.
    pub(super) offers: Vec<CaCertificates>,
    /// Handovers that wait for the officers. None outranks another, because a thief of the old key can sign one too.
    pub(super) handovers: Vec<HandoverFile>,
}

impl RootReplacement {
    /// Finds out from a user's received files whether the consortium's root CA is being replaced. That takes two
    /// documents: an offer from the new root, and a handover to it, signed by the old one. Returns those that are
    /// valid under the member lists in `chain` and the `known` certificates. An unusable one never blocks the rest.
    pub(super) fn collect_valid_offers_and_handovers(
        inbox: &Inbox,
        chain: &RosterChain,
        known: &KnownCertificates,
        warnings: &mut Vec<String>,
    ) -> Self {
        let mut replacement = Self::default();

        // Handovers come first, so that an offer which one of them answers is not listed as open.
        for kind in [PartKind::ROOT_HANDOVER, PartKind::ROOT_OFFER] {
            // Only a limited number is kept, and parts saved earlier must not crowd out those that the user named.
            let mut parts: Vec<_> = inbox.parts(kind).collect();
            parts.sort_by_key(|(source, _)| source.origin != Origin::Argument);

            for (source, bytes) in parts {
                if let Err(error) = replacement.add_valid_offer_or_handover(bytes, chain, known)
                    && source.origin == Origin::Argument
                {
                    warnings.push(format!(
                        "ignored the new root in {}: {}",
                        files::quote_path(&source.path),
                        sanitise_error(&error)
                    ));
                }
            }
        }
        replacement
    }

    pub(super) fn add_to_packet(&self, packet: &mut Packet) {
        self.offers.iter().for_each(|offer| packet.insert(PartKind::ROOT_OFFER, codec::encode(offer)));
        for handover in &self.handovers {
            packet.insert(PartKind::ROOT_HANDOVER, codec::encode(handover));
        }
    }

    /// Every new root, whether or not the old root has agreed to it.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &CaCertificates> {
        self.offers.iter().chain(self.handovers.iter().map(|handover| &handover.terms.new))
    }

    /// Verifies an encoded offer or handover, and keeps it unless it is known or its replacement is complete.
    fn add_valid_offer_or_handover(
        &mut self,
        bytes: &[u8],
        chain: &RosterChain,
        known: &KnownCertificates,
    ) -> Result<()> {
        let roster = chain.effective();
        let handover = parse_handover(bytes);
        let new = match &handover {
            Some(handover) => handover.terms.new.clone(),
            None => parse_offer(bytes).ok_or(PkiError::Needs("an undamaged offer or handover"))?,
        };

        // Left over from a replacement that is complete.
        if new.root_digest() == roster.body().root_certificate
            || is_retired_root_key(chain, &parse_certificate_key(&new.root)?)
        {
            return Ok(());
        }
        check_offer(chain, &known.to_ca_certificates()?, &new)?;

        match handover {
            Some(handover) => self.add_handover(handover, chain),
            None => self.add_offer(new),
        }
    }

    fn add_handover(&mut self, handover: HandoverFile, chain: &RosterChain) -> Result<()> {
        handover.verify(&chain.effective(), clock::now(), &Verifier).map_err(RosterError::from)?;
        // A handover that no proposal can use must not hide the offer from the old root.
        check_offer(chain, &handover.terms.old, &handover.terms.new)?;

        if self.handovers.iter().any(|other| other.terms == handover.terms) {
            return Ok(());
        }
        if self.handovers.len() == OFFERS_MAX {
            return Err(PkiError::TooMany { what: "handovers to a new root", max: OFFERS_MAX });
        }
        self.handovers.push(handover);
        Ok(())
    }

    fn add_offer(&mut self, offer: CaCertificates) -> Result<()> {
        if self.candidates().any(|other| *other == offer) {
            return Ok(());
        }

        if clock::add_days(not_before(&parse(&offer.root)?), OFFER_DAYS) < clock::now() {
            return Err(PkiError::RootOfferExpired);
        }
        if self.offers.len() == OFFERS_MAX {
            return Err(PkiError::TooMany { what: "offers of a new root", max: OFFERS_MAX });
        }
        self.offers.push(offer);
        Ok(())
    }
}
