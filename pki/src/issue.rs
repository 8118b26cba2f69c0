//! `cresset-pki issue`: issues a hub's certificate and welcome bundle as files.

use std::ops::RangeBounds;
use std::path::PathBuf;

use clap::Args;
use cresset_cli::FileKind;
use cresset_crypto::{Verifier, encryption_key_id, hpke_seal};
use cresset_protocol::ids::{ConsortiumId, HubId, RosterVersion};
use cresset_protocol::limits::ENROLMENT_BYTES_MAX;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::recovery::RecoveryRequest;
use cresset_protocol::membership::renewal::RenewalRequest;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::welcome::{CertificateDer, WelcomeBundle, WelcomeContent};
use cresset_protocol::membership::{RosterChain, RosterFile, VerifiedRoster};
use cresset_protocol::signing::{EncryptionPublicKey, P384PublicKey};
use cresset_protocol::suite::Suite;
use serde_json::json;

use crate::authority::HUB_DAYS;
use crate::certificate::to_pem;
use crate::error::{PkiError, Result};
use crate::issuing::{AuthorityArguments, IssuingAuthority};
use crate::membership::ChainArguments;
use crate::report::CommandReport;
use crate::{applicant, clock, files, membership};

/// The most bytes of roster bodies that go into a welcome bundle.
const WELCOME_ROSTERS_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Args)]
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
    pub(crate) welcome: Option<PathBuf>,
}

/// Certifies the TLS key of a hub that the roster lists, and writes the result as PEM, as a welcome file, or both.
pub(crate) fn issue_hub_certificate(arguments: &IssueArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let roster = chain.settled()?;
    let kinds = [FileKind::EnrolmentRequest, FileKind::RenewalRequest, FileKind::RecoveryRequest];
    let request = files::read_expected_kind(&arguments.request, ENROLMENT_BYTES_MAX, &kinds)?;
    let applicant = CertificateApplicant::parse_and_verify_request(&request, &roster)?;

    // If the roster has replaced the root, the CA certificates on disk must follow first.
    crate::root::certificates::update_after_root_replacement(&chain, &arguments.authority.ceremony)?;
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
    Ok(report_issued_certificate(arguments, hub, &authority, command))
}

/// Says which files were written for `hub`, and that it must run `command` next.
fn report_issued_certificate(
    arguments: &IssueArguments,
    hub: &HubEntry,
    authority: &IssuingAuthority,
    command: &str,
) -> CommandReport {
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
    CommandReport::new(lines, json)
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

        let request = applicant::check_hub_request(bytes, &roster.consortium(), now)?;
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
