//! What the issuing service does for each request. Every method blocks.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, RosterVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::renewal::RenewalRequest;
use cresset_protocol::membership::roster::SignedRoster;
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
use crate::ceremony::{ISSUING_FILE, ROOT_FILE};
use crate::certificate::{not_after, not_before, public_key, to_pem, verify_issuer_and_validity};
use crate::error::{PkiError, Result};
use crate::issuing::{self, CertificateApplicant, IssuingAuthority, read_issued_certificates};
use crate::keyholder::Keyholder;
use crate::{clock, crl, files, membership};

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

/// Modification time and size, to detect changes to a file. `None` if the file is missing.
type FileState = Option<(SystemTime, u64)>;

/// The service's roster chain. Files and hubs can only extend it, so a stale copy never brings a removed hub back.
pub(super) struct RosterStore {
    /// The issuing CA's own copy, which its other commands use too.
    saved_path: PathBuf,
    /// The file of `--roster`.
    offered_path: PathBuf,
    cache: Mutex<CachedChain>,
}

/// Cached because verifying the chain is expensive and anybody can send requests.
struct CachedChain {
    chain: Arc<RosterChain>,
    files: [FileState; 2],
    /// Whether the chain has versions that a restart would lose.
    is_unsaved: bool,
}

impl RosterStore {
    /// Verifies the chain from the consortium id. One of the two files must exist.
    pub(super) fn open(consortium: &ConsortiumId, saved: PathBuf, offered: PathBuf) -> Result<Self> {
        let chain =
            Arc::new(membership::read_and_verify_chain(if saved.exists() { &saved } else { &offered }, consortium)?);
        let files = [modified_time_and_size(&saved), None];
        Ok(Self {
            saved_path: saved,
            offered_path: offered,
            cache: Mutex::new(CachedChain { chain, files, is_unsaved: false }),
        })
    }

    /// The newest chain.
    pub(super) fn refresh_and_get_chain(&self) -> Arc<RosterChain> {
        self.lock_and_refresh().chain.clone()
    }

    /// Verifies and adds rosters, up to the first that is invalid.
    pub(super) fn verify_and_add_rosters(&self, rosters: &[SignedRoster]) -> Result<()> {
        let mut cache = self.lock_and_refresh();
        let outcome = cache.verify_and_extend(rosters);
        cache.save_if_changed(&self.saved_path).and(outcome)
    }

    /// Locks the cached chain, extends it from any roster file that has changed, and saves it if it grew.
    fn lock_and_refresh(&self) -> MutexGuard<'_, CachedChain> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let has_failed_before = cache.is_unsaved;
        self.load_changed_files(&mut cache);

        // Every request retries a failed write, but only the first failure is logged here.
        if let Err(error) = cache.save_if_changed(&self.saved_path)
            && !has_failed_before
        {
            tracing::warn!(%error, "cannot save the roster");
        }
        cache
    }

    /// Extends the chain from each roster file whose time or size has changed. An unusable file is only logged.
    fn load_changed_files(&self, cache: &mut CachedChain) {
        let mut states = cache.files;
        for (path, known) in [&self.saved_path, &self.offered_path].into_iter().zip(&mut states) {
            let state = modified_time_and_size(path);
            let previous_state = std::mem::replace(known, state);
            if state == previous_state || state.is_none() {
                continue;
            }

            if let Err(error) =
                membership::read_unverified_roster_file(path).and_then(|file| cache.verify_and_extend(&file.rosters))
            {
                tracing::warn!(%error, file = %path.display(), "cannot use the roster file");
            }
        }
        cache.files = states;
    }
}

impl CachedChain {
    fn save_if_changed(&mut self, path: &Path) -> Result<()> {
        if self.is_unsaved {
            files::write(path, &self.chain.to_file().to_bytes())?;
            self.is_unsaved = false;
        }
        Ok(())
    }

    fn verify_and_extend(&mut self, rosters: &[SignedRoster]) -> Result<()> {
        let mut next = RosterChain::clone(&self.chain);
        let outcome = rosters.iter().try_for_each(|roster| next.accept(roster, clock::now(), &Verifier).map(drop));
        if next.iter().map(Arc::as_ptr).ne(self.chain.iter().map(Arc::as_ptr)) {
            tracing::info!(version = next.current().version().0, "roster accepted");
            // A removal must apply even if the disk is full.
            self.chain = Arc::new(next);
            self.is_unsaved = true;
        }
        Ok(outcome?)
    }
}

fn modified_time_and_size(path: &Path) -> FileState {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}
