//! What the issuing service does for each request. Every method blocks.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, RosterVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::renewal::RenewalRequest;
use cresset_protocol::membership::snapshot::RosterValidity;
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_protocol::membership::{RosterChain, RosterFile};
use cresset_protocol::signing::P384PublicKey;
use data_encoding::HEXLOWER;
use serde_json::json;
use sha2::{Digest, Sha256};
use x509_cert::Certificate;
use x509_cert::der::Encode;

use super::mailbox::Mailbox;
use super::roster_store::RosterStore;
use crate::ceremony::{ISSUING_FILE, ROOT_FILE};
use crate::certificate::{not_after, not_before, public_key, to_pem, verify_issuer_and_validity};
use crate::error::{PkiError, Result};
use crate::issuing::{self, CertificateApplicant, IssuingAuthority, read_issued_certificates};
use crate::keyholder::Keyholder;
use crate::{clock, crl, files};

/// Minimum interval between new certificates for a key. Repeated requests get the same certificate.
const REISSUE_SECONDS: u64 = SECONDS_PER_DAY;

pub(super) struct IssuingService {
    holder: Keyholder,
    ceremony: PathBuf,
    rosters: Arc<RosterStore>,
    pub(super) mailbox: Mailbox,
    /// Held while a certificate is issued, which writes the register and the record of the newest roster.
    issuing: Mutex<()>,
}

impl IssuingService {
    /// Logs in to the token, and fails if it does not match the CA's certificate.
    pub(super) fn open(holder: Keyholder, ceremony: PathBuf, rosters: RosterStore) -> Result<Self> {
        holder.get_or_open_key_store()?;
        let rosters = Arc::new(rosters);
        let mailbox = Mailbox::open(&holder.directory, rosters.clone());
        let service = Self { holder, ceremony, rosters, mailbox, issuing: Mutex::default() };
        if let Some(warning) = service.refresh_and_load_authority()?.expiry_warning(clock::now()) {
            tracing::warn!("{warning}");
        }
        Ok(service)
    }

    /// The newest roster, the issuing CA's certificate, and what prevents issuing, as JSON.
    pub(super) fn encode_status(&self) -> Vec<u8> {
        let chain = self.rosters.refresh_and_get_chain();
        let authority = self
            .refresh_and_load_authority()
            .inspect_err(|error| tracing::error!(%error, "cannot use the issuing CA"))
            .ok();
        let certificate = authority.as_ref().and_then(|authority| authority.certificate.to_der().ok());
        let digests: Vec<_> = chain.newest().iter().map(|roster| roster.digest().to_string()).collect();
        let status = json!({
            "consortium": chain.founding().consortium().to_string(),
            "roster_version": chain.current().version().0,
            "roster_digests": digests,
            "welcome_from": if issuing::is_chain_long(&chain) { chain.effective().version().0 } else { 0 },
            "issuing_certificate": certificate.map(|der| HEXLOWER.encode(&Sha256::digest(der))),
            "problem": find_issuing_problem(&chain, authority.as_ref(), clock::now()),
        });
        status.to_string().into_bytes()
    }

    /// Adds rosters from anybody; the officers' signatures authenticate them.
    pub(super) fn accept_rosters(&self, file: &[u8]) -> Result<()> {
        self.rosters.verify_and_add_rosters(&RosterFile::from_bytes(file)?.rosters)
    }

    /// The rosters of one version (several after a conflict), for a member.
    pub(super) fn authenticate_and_encode_rosters(&self, version: RosterVersion, request: &[u8]) -> Result<Vec<u8>> {
        let chain = self.rosters.refresh_and_get_chain();
        RenewalRequest::from_bytes(request)?.authenticate(&chain.effective(), clock::now(), &Verifier)?;
        chain.version(version).ok_or(PkiError::NoVersion(version))?;
        let rosters = chain.iter().filter(|roster| roster.version() == version);
        Ok(RosterFile { rosters: rosters.map(|roster| roster.signed().clone()).collect() }.to_bytes())
    }

    /// The encoded certificate chain for a renewal request, leaf first.
    pub(super) fn issue_certificates(&self, request: &[u8]) -> Result<Vec<u8>> {
        let (_, certificates) =
            self.authenticate_hub_and_issue_certificate(&self.rosters.refresh_and_get_chain(), request)?;
        Ok(codec::encode(&certificates.map(CertificateDer).to_vec()))
    }

    /// The certificates and the rosters from version `first` on, encrypted to the requesting hub.
    pub(super) fn issue_welcome_bundle(&self, first: RosterVersion, request: &[u8]) -> Result<Vec<u8>> {
        let chain = self.rosters.refresh_and_get_chain();
        let (applicant, certificates) = self.authenticate_hub_and_issue_certificate(&chain, request)?;
        Ok(issuing::build_encrypted_welcome_bundle(&chain, first.., &applicant, certificates)?.to_bytes())
    }

    /// The revocation list in DER, re-issued first if it is due.
    pub(super) fn load_or_reissue_crl(&self) -> Result<Vec<u8>> {
        let list = crl::load_or_reissue(
            &self.refresh_and_load_authority()?,
            &self.rosters.refresh_and_get_chain(),
            clock::now(),
        )?;
        Ok(list.to_der()?)
    }

    pub(super) fn exchange_with_officer(&self, request: &[u8]) -> Result<Vec<u8>> {
        self.mailbox.exchange(request, |chain| self.collect_certificates(chain))
    }

    /// Those of both CAs and each hub's newest, so that the officers see when they expire.
    fn collect_certificates(&self, chain: &RosterChain) -> Result<Packet> {
        let mut certificates = Vec::new();
        for name in [ROOT_FILE, ISSUING_FILE] {
            certificates.push(files::read_certificate(&self.ceremony.join(name))?);
        }
        for hub in chain.effective().active_hubs() {
            certificates
                .extend(read_issued_certificates(&self.holder.directory, &hub.id)?.into_iter().max_by_key(not_after));
        }

        let mut packet = Packet::default();
        for certificate in certificates {
            packet.insert(PartKind::CERTIFICATE, to_pem(&[&certificate.to_der()?])?.into_bytes());
        }
        Ok(packet)
    }

    /// Handles a hub's request for a TLS certificate, with no person involved. The request must be signed by a hub
    /// that is active in the newest member list (roster) of `chain`. Returns that hub, and three DER certificates:
    /// its own, the issuing CA's and the root's.
    fn authenticate_hub_and_issue_certificate(
        &self,
        chain: &RosterChain,
        request: &[u8],
    ) -> Result<(CertificateApplicant, [Vec<u8>; 3])> {
        // Parse only to insist on a renewal request. The check below would also take an application to join,
        // which is not signed by the authentication key that the roster lists now.
        RenewalRequest::from_bytes(request)?;

        // Take the newest roster, unless it is in dispute, and verify the request against it.
        let roster = chain.settled()?;
        let applicant = CertificateApplicant::parse_and_verify_request(request, &roster)?;
        let hub = &applicant.hub;
        let key = &applicant.tls_key;
        if !roster.is_active(hub) {
            return Err(PkiError::NotListed(hub.to_string()));
        }

        // Issue one at a time, so that two concurrent requests cannot both get a new certificate.
        let _issuing = self.issuing.lock().unwrap_or_else(PoisonError::into_inner);
        let authority = self.refresh_and_load_authority()?;
        crl::check_not_revoked(&authority, hub, key)?;

        // Repeated requests get the same recent certificate, so that a hub cannot fill the CA's records.
        let certificates = match find_reusable_certificate(&authority, hub, key)? {
            Some(recent) => authority.build_chain(&recent)?,
            None => authority.issue_hub_certificate_chain(chain, hub, key)?,
        };

        tracing::info!(%hub, domain = roster.hub(hub).map(|entry| entry.domain.as_str()), "certificate sent");
        Ok((applicant, certificates))
    }

    /// Reads the CA's certificates for each request, so that new ones need no restart.
    fn refresh_and_load_authority(&self) -> Result<IssuingAuthority> {
        crate::root::update_after_root_replacement(&self.rosters.refresh_and_get_chain(), &self.ceremony)?;
        IssuingAuthority::open_with_holder(self.holder.clone(), &self.ceremony)
    }
}

/// Returns the newest valid certificate for `key` that the hub got recently.
fn find_reusable_certificate(
    authority: &IssuingAuthority,
    hub: &HubId,
    key: &P384PublicKey,
) -> Result<Option<Certificate>> {
    let is_reusable = |certificate: &Certificate| {
        clock::now().0.saturating_sub(not_before(certificate).0) < REISSUE_SECONDS
            && public_key(certificate).is_ok_and(|certified| certified == *key)
            && verify_issuer_and_validity(certificate, &authority.certificate, clock::now()).is_ok()
    };
    Ok(read_issued_certificates(&authority.holder.directory, hub)?
        .into_iter()
        .filter(is_reusable)
        .max_by_key(not_after))
}

/// Why no hub would get a certificate. Anybody can read this, so details stay in the log.
fn find_issuing_problem(
    chain: &RosterChain,
    authority: Option<&IssuingAuthority>,
    now: UnixSeconds,
) -> Option<&'static str> {
    let Some(authority) = authority else { return Some("its token or CA certificate is unusable") };
    if chain.is_disputed() {
        Some("two rosters conflict, and the officers must resolve that")
    } else if chain.current().validity(now) == RosterValidity::Expired {
        Some("the roster has expired, and the officers must renew it")
    } else if not_after(&authority.root) < now {
        Some("the root certificate has expired, and the root must be replaced")
    } else if not_after(&authority.certificate) < now {
        Some("the issuing CA's certificate has expired, and the root must renew it")
    } else if crl::load_list(authority).is_err() {
        Some("its file issuing.crl is damaged or signed by another key")
    } else {
        None
    }
}
