//! The issuing CA: certifies hubs listed in the roster and keeps a register of issued certificates.
//!
//! Domain and key come from the newest quorum-signed roster, so a certificate can neither grant nor extend membership.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use cresset_cli::deadlines::DeadlineKind;
use cresset_protocol::ids::{HubId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_protocol::membership::snapshot::RosterValidity;
use cresset_protocol::signing::P384PublicKey;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use x509_cert::Certificate;
use x509_cert::der::Encode;

use crate::authority::{AuthorityKey, ISSUING_KEY, sign_hub_certificate};
use crate::ceremony::{ISSUING_FILE, ROOT_FILE};
use crate::certificate::{
    CertificateError, not_after, parse, parse_pem, public_key, to_pem, verify_issuer_and_validity,
};
use crate::error::{PkiError, Result};
use crate::keyholder::Keyholder;
use crate::{clock, files, rollback};

/// Folder beside the issuing CA's configuration: `issued/<hub id>/<serial number>.pem`.
const REGISTER: &str = "issued";
pub(crate) const PEM_BYTES_MAX: usize = 64 << 10;
/// How long before the issuing CA's certificate expires warnings begin.
const WARN_SECONDS: u64 = DeadlineKind::IssuingCa.advance_warning_days() * SECONDS_PER_DAY;

/// The issuing CA.
#[derive(Clone, Debug, Args)]
pub(crate) struct AuthorityArguments {
    /// Configuration of the issuing CA's key store. Issued certificates are kept beside it.
    #[arg(long, value_name = "CONFIG")]
    pub(crate) issuing: PathBuf,
    /// Directory with the public files of the ceremony (root.pem, issuing.pem, issuing.crl).
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) ceremony: PathBuf,
}

pub(crate) struct IssuingAuthority {
    pub(crate) holder: Keyholder,
    /// The directory of the public files.
    pub(crate) ceremony: PathBuf,
    pub(crate) root: Certificate,
    certificate: Certificate,
}

impl IssuingAuthority {
    /// Opens the key store and reads the public files of the ceremony.
    pub(crate) fn open(arguments: &AuthorityArguments) -> Result<Self> {
        Self::open_with_holder(Keyholder::open(&arguments.issuing)?, &arguments.ceremony)
    }

    /// Like [`Self::open`], for a key holder who may have logged in already.
    pub(crate) fn open_with_holder(holder: Keyholder, ceremony: &Path) -> Result<Self> {
        let read =
            |name: &str| -> Result<Certificate> { Ok(parse_pem(&files::read(&ceremony.join(name), PEM_BYTES_MAX)?)?) };
        let root = read(ROOT_FILE)?;
        let certificate = read(ISSUING_FILE)?;
        let authority = Self { holder, ceremony: ceremony.to_owned(), root, certificate };
        if *authority.open_key()?.public_key() != public_key(&authority.certificate)? {
            return Err(PkiError::WrongAuthority("issuing CA"));
        }
        Ok(authority)
    }

    pub(crate) fn open_key(&self) -> Result<AuthorityKey<'_>> {
        AuthorityKey::open(self.holder.get_or_open_key_store()?, ISSUING_KEY)
    }

    pub(crate) fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Issues a TLS certificate for a hub's `key`, records it, and returns the DER chain: hub, issuing CA, root.
    /// The consortium's signed member list (roster) decides who gets one. This fails unless the newest roster in
    /// `chain` lists the key for this active hub, so the CA cannot admit anybody by itself.
    pub(crate) fn issue_hub_certificate_chain(
        &self,
        chain: &RosterChain,
        hub: &HubId,
        key: &P384PublicKey,
    ) -> Result<[Vec<u8>; 3]> {
        // The roster must be neither in dispute nor expired. Find the hub's entry by the hash of its key.
        let roster = chain.settled()?;
        if roster.validity(clock::now()) == RosterValidity::Expired {
            return Err(PkiError::RosterExpired(roster.version()));
        }
        let entry = require_active_hub(roster.hub_by_spki(&p384_spki_digest(key)), hub)?;

        let now = clock::now();
        self.check_ca_certificates(&roster.body().root_certificate, now)?;

        // Refuse a roster older than one that we have used before, since it could still list an expelled hub.
        rollback::reject_rollback_and_record_version(&self.holder, chain)?;

        // Sign for the domain that the roster gives, and verify the result.
        let consortium_name = &chain.founding().body().name;
        let leaf = sign_hub_certificate(&self.open_key()?, key, &entry.domain, consortium_name, now)?;
        verify_issuer_and_validity(&parse(&leaf)?, &self.certificate, now)?;

        // Record the certificate before handing it out, so that it can be found and revoked.
        self.record_issued_certificate(hub, &leaf)?;
        self.build_chain(&parse(&leaf)?)
    }

    /// Checks that our root has the digest that the roster names, and that both CA certificates are valid at `now`.
    fn check_ca_certificates(&self, root_digest: &[u8; 32], now: UnixSeconds) -> Result<()> {
        if <[u8; 32]>::from(Sha256::digest(encode_der(&self.root)?)) != *root_digest {
            return Err(PkiError::WrongAuthority("root certificate of the roster"));
        }
        if not_after(&self.root) < now {
            return Err(PkiError::RootExpired);
        }
        Ok(verify_issuer_and_validity(&self.certificate, &self.root, now)?)
    }

    /// A warning if the issuing CA's certificate expires within a year, since every hub's chain depends on it.
    pub(crate) fn expiry_warning(&self, now: UnixSeconds) -> Option<String> {
        let until = not_after(&self.certificate);
        if until.0.saturating_sub(now.0) >= WARN_SECONDS {
            return None;
        }

        let date = clock::format_time(until);
        Some(format!("the issuing CA's certificate expires {date}: renew it with `cresset-pki issuing request`"))
    }

    /// The DER chain of leaf, issuing CA and root.
    pub(crate) fn build_chain(&self, leaf: &Certificate) -> Result<[Vec<u8>; 3]> {
        Ok([encode_der(leaf)?, encode_der(&self.certificate)?, encode_der(&self.root)?])
    }

    /// The hub's certificates in the register.
    pub(crate) fn load_issued_certificates(&self, hub: &HubId) -> Result<Vec<Certificate>> {
        read_issued_certificates(&self.holder.directory, hub)
    }

    /// Whether a certificate with this serial number is in the register.
    pub(crate) fn has_issued(&self, serial: &[u8]) -> Result<bool> {
        let register = self.holder.directory.join(REGISTER);
        let file = format!("{}.pem", HEXLOWER.encode(serial));
        if !register.exists() {
            return Ok(false);
        }
        let read_error = |source| PkiError::Read { path: register.clone(), source };
        for folder in fs::read_dir(&register).map_err(read_error)? {
            if folder.map_err(read_error)?.path().join(&file).exists() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(crate) fn record_issued_certificate(&self, hub: &HubId, leaf: &[u8]) -> Result<()> {
        let serial = HEXLOWER.encode(parse(leaf)?.tbs_certificate().serial_number().as_bytes());
        let folder = issued_certificates_path(&self.holder.directory, hub);
        files::create_directory(&folder)?;
        files::write(&folder.join(format!("{serial}.pem")), to_pem(&[leaf])?.as_bytes())
    }
}

/// Returns the certificates issued to a hub, as recorded in the issuing CA's directory.
pub(crate) fn read_issued_certificates(directory: &Path, hub: &HubId) -> Result<Vec<Certificate>> {
    let folder = issued_certificates_path(directory, hub);
    if !folder.exists() {
        return Ok(Vec::new());
    }
    let read_error = |source| PkiError::Read { path: folder.clone(), source };
    let mut issued = Vec::new();
    for entry in fs::read_dir(&folder).map_err(read_error)? {
        let path = entry.map_err(read_error)?.path();
        // A crash may leave a file that was not renamed yet.
        if path.extension().is_some_and(|extension| extension == "pem") {
            issued.push(parse_pem(&files::read(&path, PEM_BYTES_MAX)?)?);
        }
    }
    Ok(issued)
}

fn issued_certificates_path(directory: &Path, hub: &HubId) -> PathBuf {
    directory.join(REGISTER).join(hub.to_string())
}

fn require_active_hub<'a>(listed: Option<&'a HubEntry>, hub: &HubId) -> Result<&'a HubEntry> {
    let active = listed.filter(|entry| entry.id == *hub && entry.status == HubStatus::Active);
    active.ok_or_else(|| PkiError::NotListed(hub.to_string()))
}

fn encode_der(certificate: &Certificate) -> Result<Vec<u8>, CertificateError> {
    Ok(certificate.to_der()?)
}
