//! The issuing CA: certifies hubs listed in the roster, hands out their welcome bundles, and keeps a register. It gets
//! a new certificate before its five years are over or after its token is lost.
//!
//! Domain and key come from the newest quorum-signed roster, so a certificate can neither grant nor extend membership.
//!
//! Only the root has to sign for a new issuing CA certificate: hubs accept any that chains to the root.

use std::fs;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_cli::FileKind;
use cresset_cli::deadlines::DeadlineKind;
use cresset_crypto::{Verifier, encryption_key_id, hpke_seal};
use cresset_protocol::ids::{ConsortiumId, HubId, RosterVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::ENROLMENT_BYTES_MAX;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::recovery::RecoveryRequest;
use cresset_protocol::membership::renewal::RenewalRequest;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::membership::snapshot::RosterValidity;
use cresset_protocol::membership::welcome::{CertificateDer, WelcomeBundle, WelcomeContent};
use cresset_protocol::membership::{RosterChain, RosterFile, VerifiedRoster};
use cresset_protocol::signing::{EncryptionPublicKey, P384PublicKey};
use cresset_protocol::suite::Suite;
use cresset_token::KeyName;
use cresset_token::csr::certificate_request;
use data_encoding::HEXLOWER;
use serde_json::json;
use x509_cert::Certificate;
use x509_cert::der::Encode;

use crate::authority::{AuthorityKey, HUB_DAYS, ISSUING_KEY, ROOT_KEY, sign_hub_certificate, sign_issuing_certificate};
use crate::ceremony::{ISSUING_FILE, ROOT_FILE};
use crate::certificate::{
    check_request, is_roster_root, not_after, parse, parse_requested_key, public_key, to_pem,
    verify_issuer_and_validity,
};
use crate::error::{PkiError, Result};
use crate::files::{self, PEM_BYTES_MAX};
use crate::keyholder::{self, Keyholder};
use crate::membership::{self, ChainArguments};
use crate::report::{self, CommandReport};
use crate::{clock, request, root};

/// Folder beside the issuing CA's configuration: `issued/<hub id>/<serial number>.pem`.
const REGISTER: &str = "issued";
/// How long before the issuing CA's certificate expires warnings begin.
const WARN_SECONDS: u64 = DeadlineKind::IssuingCa.advance_warning_days() * SECONDS_PER_DAY;

/// The issuing CA.
#[derive(Clone, Args)]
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
    pub(crate) certificate: Certificate,
}

impl IssuingAuthority {
    /// Opens the key store and reads the public files of the ceremony.
    pub(crate) fn open(arguments: &AuthorityArguments) -> Result<Self> {
        Self::open_with_holder(Keyholder::open(&arguments.issuing)?, &arguments.ceremony)
    }

    /// Like [`Self::open`], for a key holder who may have logged in already.
    pub(crate) fn open_with_holder(holder: Keyholder, ceremony: &Path) -> Result<Self> {
        let root = files::read_certificate(&ceremony.join(ROOT_FILE))?;
        let certificate = files::read_certificate(&ceremony.join(ISSUING_FILE))?;
        let authority = Self { holder, ceremony: ceremony.to_owned(), root, certificate };
        if *authority.open_key()?.public_key() != public_key(&authority.certificate)? {
            return Err(PkiError::WrongAuthority("issuing CA"));
        }
        Ok(authority)
    }

    pub(crate) fn open_key(&self) -> Result<AuthorityKey<'_>> {
        AuthorityKey::open(self.holder.get_or_open_key_store()?, ISSUING_KEY)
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
        let entry = roster
            .hub_by_spki(&p384_spki_digest(key))
            .filter(|entry| entry.id == *hub && entry.status == HubStatus::Active)
            .ok_or_else(|| PkiError::NotListed(hub.to_string()))?;

        let now = clock::now();
        if !is_roster_root(&self.root, &roster) {
            return Err(PkiError::WrongAuthority("root certificate of the roster"));
        }
        if not_after(&self.root) < now {
            return Err(PkiError::RootExpired);
        }
        verify_issuer_and_validity(&self.certificate, &self.root, now)?;

        // Refuse a roster older than one that we have used before, since it could still list an expelled hub.
        keyholder::reject_rollback_and_record_version(&self.holder, chain)?;

        // Sign for the domain that the roster gives, and verify the result.
        let consortium_name = &chain.founding().body().name;
        let leaf = sign_hub_certificate(&self.open_key()?, key, &entry.domain, consortium_name, now)?;
        verify_issuer_and_validity(&parse(&leaf)?, &self.certificate, now)?;

        // Record the certificate before handing it out, so that it can be found and revoked.
        self.record_issued_certificate(hub, &leaf)?;
        self.build_chain(&parse(&leaf)?)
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
        Ok([leaf.to_der()?, self.certificate.to_der()?, self.root.to_der()?])
    }

    /// Whether a certificate with this serial number is in the register.
    pub(crate) fn has_issued(&self, serial: &[u8]) -> Result<bool> {
        let register = self.holder.directory.join(REGISTER);
        let file = format!("{}.pem", HEXLOWER.encode(serial));
        if !register.exists() {
            return Ok(false);
        }
        let read_error = files::read_error(&register);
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
    let read_error = files::read_error(&folder);
    let mut issued = Vec::new();
    for entry in fs::read_dir(&folder).map_err(read_error)? {
        let path = entry.map_err(read_error)?.path();
        // A crash may leave a file that was not renamed yet.
        if path.extension().is_some_and(|extension| extension == "pem") {
            issued.push(files::read_certificate(&path)?);
        }
    }
    Ok(issued)
}

fn issued_certificates_path(directory: &Path, hub: &HubId) -> PathBuf {
    directory.join(REGISTER).join(hub.to_string())
}

/// The most bytes of roster bodies that go into a welcome bundle.
const WELCOME_ROSTERS_BYTES_MAX: usize = 16 << 20;

#[derive(Args)]
pub(crate) struct IssueArguments {
    #[command(flatten)]
    pub(crate) authority: AuthorityArguments,
    #[command(flatten)]
    pub(crate) chain: ChainArguments,
    /// The hub's request to join, its renewal request (from `cresset hub renew`), or its recovery request.
    #[arg(long, value_name = "FILE")]
    pub(crate) request: PathBuf,
    /// Where to write the certificate chain (PEM).
    #[arg(long, value_name = "FILE", required_unless_present = "welcome")]
    pub(crate) certificate: Option<PathBuf>,
    /// Where to write the welcome file, which only the hub can open.
    #[arg(long, value_name = "FILE")]
    welcome: Option<PathBuf>,
}

/// Certifies the TLS key of a hub that the roster lists, and writes the result as PEM, as a welcome file, or both.
pub(crate) fn issue_hub_certificate(arguments: &IssueArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let roster = chain.settled()?;
    let kinds = [FileKind::EnrolmentRequest, FileKind::RenewalRequest, FileKind::RecoveryRequest];
    let request = files::read_expected_kind(&arguments.request, ENROLMENT_BYTES_MAX, &kinds)?;
    let applicant = CertificateApplicant::parse_and_verify_request(&request, &roster)?;

    // If the roster has replaced the root, the CA certificates on disk must follow first.
    root::update_after_root_replacement(&chain, &arguments.authority.ceremony)?;
    let authority = IssuingAuthority::open(&arguments.authority)?;
    let certificates = authority.issue_hub_certificate_chain(&chain, &applicant.hub, &applicant.tls_key)?;
    let hub = roster.hub(&applicant.hub).ok_or_else(|| hub_not_in_roster_error(&applicant.hub))?;

    let leaf_and_issuer: Vec<&[u8]> = certificates.iter().take(2).map(Vec::as_slice).collect();
    if let Some(path) = &arguments.certificate {
        files::write(path, to_pem(&leaf_and_issuer)?.as_bytes())?;
    }
    if let Some(path) = &arguments.welcome {
        files::write(path, &encode_welcome_file(&chain, &applicant, certificates)?)?;
    }

    let is_recovery = FileKind::RecoveryRequest.matches_content(&request);
    let command = if is_recovery {
        "cresset hub recover --recovery-key FILE --welcome WELCOME"
    } else {
        "cresset hub enrol finish"
    };
    let mut lines = vec![format!("Issued a certificate for {} ({}), {HUB_DAYS} days.", hub.domain, hub.country)];
    if let Some(path) = &arguments.certificate {
        lines.push(format!("  written to {}", path.display()));
    }
    lines.push(match &arguments.welcome {
        Some(welcome) => format!("Next: send {} to the hub, which runs `{command}`.", welcome.display()),
        None => "Next: the hub needs a welcome file; repeat the command with `--welcome FILE`.".to_owned(),
    });
    if let Some(warning) = authority.expiry_warning(clock::now()) {
        lines.push(format!("  warning: {warning}"));
    }

    let json = json!({
        "hub": hub.id.to_string(), "domain": hub.domain, "days": HUB_DAYS,
        "certificate": arguments.certificate, "welcome": arguments.welcome,
    });
    Ok(CommandReport::new(lines, json))
}

/// The requesting hub, the key to certify, and the key to encrypt the response to.
pub(crate) struct CertificateApplicant {
    pub(crate) hub: HubId,
    pub(crate) tls_key: P384PublicKey,
    encryption_key: EncryptionPublicKey,
}

impl CertificateApplicant {
    /// Reads an enrolment request, or the renewal or recovery request of an enrolled hub.
    pub(crate) fn parse_and_verify_request(bytes: &[u8], roster: &VerifiedRoster) -> Result<Self> {
        let now = clock::now();
        if let Ok(recovery) = RecoveryRequest::from_bytes(bytes) {
            let hub = recovery.verify(roster, now, &Verifier)?;
            let body = recovery.body();
            if !body.is_listed_in(hub) {
                return Err(PkiError::RecoveryNotListed(hub.domain.clone()));
            }

            // This clock may be behind the hub's, and the key before is that of the lost token.
            let key = hub.encryption_key_at(now.max(roster.body().issued));
            let key = key.ok_or_else(|| hub_not_in_roster_error(&body.hub))?;
            return Ok(Self { hub: body.hub, tls_key: body.tls_key.clone(), encryption_key: key.key.clone() });
        }

        if let Ok(renewal) = RenewalRequest::from_bytes(bytes) {
            let body = renewal.authenticate(roster, now, &Verifier)?;
            let hub = roster.hub(&body.hub).ok_or_else(|| hub_not_in_roster_error(&body.hub))?;
            let key = hub.encryption_key_at(now).ok_or_else(|| hub_not_in_roster_error(&body.hub))?;
            let tls_key = body.certificate_key(hub).clone();
            return Ok(Self { hub: body.hub, tls_key, encryption_key: key.key.clone() });
        }

        let request = request::check_hub_request(bytes, &roster.consortium(), now)?;
        let body = request.body();
        let first = body.encryption_keys.first().ok_or_else(|| hub_not_in_roster_error(&body.hub))?;
        Ok(Self { hub: body.hub, tls_key: body.tls_key.clone(), encryption_key: first.key.clone() })
    }
}

fn hub_not_in_roster_error(hub: &HubId) -> PkiError {
    PkiError::NotListed(hub.to_string())
}

/// Whether the chain is too long for a welcome bundle, which a hub has to decrypt in one piece.
pub(crate) fn is_chain_long(chain: &RosterChain) -> bool {
    chain.iter().map(|roster| roster.signed().body.len()).sum::<usize>() > WELCOME_ROSTERS_BYTES_MAX
}

/// A welcome bundle with the whole chain, or a packet that has a long chain beside the bundle.
fn encode_welcome_file(
    chain: &RosterChain,
    applicant: &CertificateApplicant,
    certificates: [Vec<u8>; 3],
) -> Result<Vec<u8>> {
    if !is_chain_long(chain) {
        return Ok(build_encrypted_welcome_bundle(chain, .., applicant, certificates)?.to_bytes());
    }

    let welcome = build_encrypted_welcome_bundle(chain, ..=RosterVersion(0), applicant, certificates)?;
    let mut packet = Packet::default();
    packet.insert(PartKind::ROSTERS, chain.to_file().to_bytes());
    packet.insert(PartKind::WELCOME, welcome.to_bytes());
    Ok(packet.to_bytes())
}

/// Encrypts the certificates and these `versions` of the chain to the hub. Decrypting them proves that the hub holds the key.
pub(crate) fn build_encrypted_welcome_bundle(
    chain: &RosterChain,
    versions: impl RangeBounds<RosterVersion>,
    applicant: &CertificateApplicant,
    certificates: [Vec<u8>; 3],
) -> Result<WelcomeBundle> {
    let consortium = chain.founding().consortium();
    let included = chain.iter().filter(|roster| versions.contains(&roster.version()));
    let rosters = RosterFile { rosters: included.map(|roster| roster.signed().clone()).collect() };
    encrypt_welcome_bundle(consortium, applicant.hub, &applicant.encryption_key, certificates, rosters)
}

/// Like [`build_encrypted_welcome_bundle`], without a request and with any start of the roster chain.
pub(crate) fn encrypt_welcome_bundle(
    consortium: ConsortiumId,
    hub: HubId,
    encryption_key: &EncryptionPublicKey,
    certificates: [Vec<u8>; 3],
    rosters: RosterFile,
) -> Result<WelcomeBundle> {
    let key = encryption_key_id(encryption_key);
    let certificates = certificates.into_iter().map(CertificateDer).collect();
    let content = WelcomeContent { certificates, rosters };
    let info = WelcomeBundle::info(Suite::Hybrid2026, &consortium, &hub, &key);
    let sealed = hpke_seal(encryption_key, &info, &[], &content.to_bytes())?;
    Ok(WelcomeBundle { consortium, hub, key, sealed })
}

#[derive(Subcommand)]
pub(crate) enum IssuingCommand {
    /// Request a new certificate from the root. Creates a key if the token has none.
    Request(RequestArguments),
    /// Certify the issuing CA's key with the root.
    Certify(CertifyArguments),
}

#[derive(Args)]
pub(crate) struct RequestArguments {
    /// Configuration of the issuing CA's key store.
    #[arg(long, value_name = "CONFIG")]
    issuing: PathBuf,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

#[derive(Args)]
pub(crate) struct CertifyArguments {
    /// The issuing CA's certificate request.
    request: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of the root's key store.
    #[arg(long, value_name = "CONFIG")]
    root: PathBuf,
    /// Directory with the public files of the ceremony (root.pem).
    #[arg(long, value_name = "DIRECTORY")]
    ceremony: PathBuf,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Where to write the certificate, which replaces issuing.pem.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

pub(crate) fn run_issuing_command(command: &IssuingCommand) -> Result<CommandReport> {
    match command {
        IssuingCommand::Request(arguments) => ensure_key_and_write_csr(arguments),
        IssuingCommand::Certify(arguments) => renew_issuing_ca_certificate(arguments),
    }
}

fn ensure_key_and_write_csr(arguments: &RequestArguments) -> Result<CommandReport> {
    let holder = Keyholder::open(&arguments.issuing)?;
    let key = AuthorityKey::open_or_create(holder.get_or_open_key_store()?, ISSUING_KEY)?;
    let der = certificate_request(holder.get_or_open_key_store()?, &KeyName::new(ISSUING_KEY)?, "issuing CA")?;
    files::write(&arguments.out, &der)?;
    let digest = p384_spki_digest(key.public_key()).to_string();
    let lines = vec![
        format!("Request for a certificate of the issuing CA's key {digest}."),
        format!("  written to {}", arguments.out.display()),
        "Next: give it and a recent packet to the holder of the root, and read out the key's digest.".to_owned(),
        "  The root runs `cresset-pki continue PACKET`, and then `cresset-pki issuing certify`.".to_owned(),
    ];
    Ok(CommandReport::new(lines, json!({ "key": digest, "file": arguments.out })))
}

/// Gives the issuing CA, which certifies the hubs, a new certificate from the root CA. The holder of the root key
/// runs this when the old certificate nears its end or its key is lost. It reads the issuing CA's request, asks the
/// holder to confirm the key's digest, and writes the certificate to a PEM file.
fn renew_issuing_ca_certificate(arguments: &CertifyArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let roster = chain.settled()?;

    // The signed member list (roster) says which root is current. Update the local files if the root was replaced,
    // and then load the certificate that the roster names.
    root::update_after_root_replacement(&chain, &arguments.ceremony)?;
    let root = files::read_certificate(&arguments.ceremony.join(ROOT_FILE))?;
    if !is_roster_root(&root, &roster) {
        return Err(PkiError::WrongAuthority("root certificate of the roster"));
    }

    // Read the key to certify, and verify the request's signature with it.
    let request_der = files::read(&arguments.request, PEM_BYTES_MAX)?;
    let key = parse_requested_key(&request_der)?;
    check_request(&request_der, &key)?;

    // Anybody can sign a request for their own key. Only this comparison shows that it is the issuing CA's.
    let holder = Keyholder::open(&arguments.root)?;
    let digest = p384_spki_digest(&key).to_string();
    eprintln!("Issuing CA of `{}`, key {digest}", roster.body().name);
    report::require_confirmation("Is this the digest that the issuing CA's holder reads to you?", arguments.yes)?;

    let certificate = certify_issuing_ca_key(&holder, &chain, &root, &key)?;
    files::write(&arguments.out, to_pem(&[&certificate])?.as_bytes())?;

    let lines = vec![
        format!("The root certifies the issuing CA's key {digest}."),
        format!("  written to {}", arguments.out.display()),
        "Next: the issuing CA replaces issuing.pem with it.".to_owned(),
    ];
    Ok(CommandReport::new(lines, json!({ "key": digest, "file": arguments.out })))
}

/// Certifies the issuing CA's key with the root's, and returns the DER certificate.
pub(crate) fn certify_issuing_ca_key(
    holder: &Keyholder,
    chain: &RosterChain,
    root: &Certificate,
    key: &P384PublicKey,
) -> Result<Vec<u8>> {
    let root_key = AuthorityKey::open(holder.get_or_open_key_store()?, ROOT_KEY)?;
    if *root_key.public_key() != public_key(root)? {
        return Err(PkiError::WrongAuthority("root"));
    }
    let now = clock::now();
    if not_after(root) < now {
        return Err(PkiError::RootExpired);
    }
    let certificate = sign_issuing_certificate(&root_key, key, &chain.founding().body().name, now)?;
    verify_issuer_and_validity(&parse(&certificate)?, root, now)?;
    Ok(certificate)
}
