//! `cresset-pki inspect`: identifies a file, describes it, and verifies what it can.

mod verdict;

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ROSTER_BYTES_MAX, ROSTER_FILE_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::enrolment::{EnrolmentBody, EnrolmentRequest};
use cresset_protocol::membership::packet::{Packet, PacketPart, PartKind};
use cresset_protocol::membership::renewal::{RenewalBody, RenewalRequest};
use cresset_protocol::membership::roster::{RosterBody, RosterSignature};
use cresset_protocol::membership::rules::check_body;
use cresset_protocol::membership::succession::SuccessionRequest;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use cresset_protocol::membership::twins::RosterConflictEvidence;
use cresset_protocol::membership::welcome::WelcomeBundle;
use data_encoding::HEXLOWER;
use serde_json::json;
use x509_cert::crl::CertificateList;
use x509_cert::der::DecodePem;

use crate::associate::inspect as associate;
use crate::ceremony::inspect as ceremony;
use crate::certificate::{CertificateError, check_request, parse_pem, public_key};
use crate::error::{PkiError, Result};
use crate::report::{CommandReport, InspectResult};
use crate::roster::inspect::{inspect_consent_or_departure, inspect_endorsement, inspect_offer};
use crate::{clock, crl, files, journal, membership, policy, request, roster};
use verdict::PEM_MARK;

const CRL_MARK: &[u8] = b"-----BEGIN X509 CRL-----";

#[derive(Debug, Args)]
pub(crate) struct InspectArguments {
    /// The file: a request, approval, roster, certificate, and so on.
    pub(crate) file: PathBuf,
    /// Roster file to verify it against.
    #[arg(long, value_name = "FILE", requires = "consortium")]
    roster: Option<PathBuf>,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID", requires = "roster")]
    consortium: Option<String>,
}

/// Runs `cresset-pki inspect`, for a user who was sent a file and wants to know what it is before acting on it.
/// Identifies the file by its content, and returns a description as text and JSON, with a verdict on whether it
/// verifies. Fails if the file is of no known kind.
pub(crate) fn describe_and_verify_file(arguments: &InspectArguments) -> Result<CommandReport> {
    let bytes = files::read(&arguments.file, ROSTER_FILE_BYTES_MAX)?;

    // Each reader returns `None` for a file of another kind. The first that recognises the file describes it.
    let readers = [
        inspect_certificate,
        inspect_revocation_list,
        inspect_packet,
        inspect_chain,
        inspect_enrolment,
        associate::inspect_request,
        associate::inspect_contacts,
        inspect_renewal,
        roster::recovery::inspect_request,
        inspect_succession,
        inspect_approval,
        inspect_suspension,
        inspect_signature,
        inspect_welcome,
        inspect_offer,
        inspect_endorsement,
        crate::root::review::inspect_offer_or_handover,
        inspect_consent_or_departure,
        inspect_roster_body,
        inspect_conflict_evidence,
        ceremony::inspect_transcript,
        ceremony::inspect_step,
        ceremony::inspect_consortium_id,
        ceremony::inspect_plan,
        policy::inspect,
        inspect_signing_journal,
    ];

    for read in readers {
        if let Some((kind, mut lines)) = read(&arguments.file, &bytes)? {
            // The description shows what the file claims. The verdict checks that against a trusted member list, if
            // there is one.
            let verdict = verify_against_roster_if_given(arguments, &bytes)?;
            lines.push(format!("Verdict: {verdict}"));
            let json = json!({ "kind": kind, "text": lines, "verdict": verdict });

            // The file's author chose its texts, and must not be able to print a verdict of their own.
            let lines = lines.iter().map(|line| policy::escape_hidden_characters(line)).collect();
            return Ok(CommandReport::new(lines, json));
        }
    }

    Err(PkiError::UnknownDocument { path: arguments.file.clone() })
}

/// Verifies the file against the roster, if one was given. Standalone checks have already run.
fn verify_against_roster_if_given(arguments: &InspectArguments, bytes: &[u8]) -> Result<String> {
    let (Some(roster), Some(consortium)) = (&arguments.roster, &arguments.consortium) else {
        return Ok("well-formed; pass --roster and --consortium to verify it against the roster".to_owned());
    };
    let chain = membership::read_and_verify_chain(roster, &membership::parse_or_read_consortium_id(consortium)?)?;
    Ok(verdict::verify_against_roster(bytes, &chain)?
        .unwrap_or_else(|| "well-formed; no roster check applies to this file type".to_owned()))
}

fn inspect_certificate(_: &Path, bytes: &[u8]) -> InspectResult {
    if !bytes.starts_with(PEM_MARK) {
        return Ok(None);
    }
    let certificate = parse_pem(bytes)?;
    let tbs = certificate.tbs_certificate();
    let lines = vec![
        "X.509 certificate (the first of the file)".to_owned(),
        format!("  subject  {}", tbs.subject()),
        format!("  issuer   {}", tbs.issuer()),
        format!("  valid    {} to {}", tbs.validity().not_before, tbs.validity().not_after),
        format!("  key      P-384, {:?}", public_key(&certificate)?),
    ];
    Ok(Some(("certificate", lines)))
}

fn inspect_revocation_list(_: &Path, bytes: &[u8]) -> InspectResult {
    if !bytes.starts_with(CRL_MARK) {
        return Ok(None);
    }
    let list = <CertificateList>::from_pem(bytes).map_err(CertificateError::from)?;
    let until = list.tbs_cert_list.next_update.map_or_else(|| "no end".to_owned(), |until| until.to_string());
    let mut lines = vec![
        format!("Revocation list {} (signature not checked: that needs the issuer)", crl::read_crl_number(&list)),
        format!("  issuer   {}", list.tbs_cert_list.issuer),
        format!("  valid    {} to {until}", list.tbs_cert_list.this_update),
    ];
    lines.extend(crl::read_entries(&list).iter().map(|entry| {
        format!("  revoked  {} at {}: {:?}", HEXLOWER.encode(&entry.serial), clock::format_time(entry.at), entry.reason)
    }));
    Ok(Some(("revocation-list", lines)))
}

/// Describes each part of a packet. An invalid part is reported in its place, and does not hide the others.
fn inspect_packet(path: &Path, bytes: &[u8]) -> InspectResult {
    let Some(packet) = crate::packet::parse(bytes)? else { return Ok(None) };

    let mut lines = vec!["Packet (`cresset-pki continue` verifies its parts)".to_owned()];
    for part in packet.parts() {
        let described = match inspect_part(path, &packet, part) {
            Ok(Some((_, described))) => described,
            Ok(None) => vec![format!("Unreadable part of kind {}", part.kind.0)],
            Err(error) => vec![format!("Invalid part: {error}")],
        };

        // Parts are unverified, so keep their control characters away from the terminal.
        lines.extend(described.iter().map(|line| format!("  {}", line.replace(char::is_control, "?"))));
    }
    Ok(Some(("packet", lines)))
}

/// Describes one part of the packet at `path`, with the reader for its kind.
fn inspect_part(path: &Path, container: &Packet, part: &PacketPart) -> InspectResult {
    let bytes = part.bytes.as_slice();
    match part.kind {
        PartKind::PLAN => ceremony::inspect_plan(path, bytes),
        PartKind::FOUNDING_STEP => ceremony::inspect_step(path, bytes),
        // This reader opens the file again, so it can describe only the chain that counts.
        PartKind::ROSTERS if container.rosters() == Some(bytes) => inspect_chain(path, bytes),
        PartKind::CERTIFICATE => inspect_certificate(path, bytes),
        PartKind::POLICY => policy::inspect(path, bytes),
        PartKind::JOIN_REQUEST if EnrolmentRequest::from_bytes(bytes).is_ok() => inspect_enrolment(path, bytes),
        PartKind::JOIN_REQUEST => associate::inspect_request(path, bytes),
        PartKind::RENEWAL => inspect_renewal(path, bytes),
        PartKind::RECOVERY => roster::recovery::inspect_request(path, bytes),
        PartKind::TOKEN_CHECK => crate::token_check::inspect(path, bytes),
        PartKind::OFFICER_OFFER => inspect_offer(path, bytes),
        PartKind::DECISION => inspect_approval(path, bytes),
        PartKind::PROPOSAL => inspect_roster_body(path, bytes),
        PartKind::SIGNATURE => inspect_signature(path, bytes),
        PartKind::ROOT_OFFER | PartKind::ROOT_HANDOVER => crate::root::review::inspect_offer_or_handover(path, bytes),
        PartKind::WELCOME => inspect_welcome(path, bytes),
        PartKind::ISSUING_REQUEST => Ok(Some(("", vec!["Certificate request of the issuing CA".to_owned()]))),
        _ => Ok(None),
    }
}

fn inspect_chain(path: &Path, bytes: &[u8]) -> InspectResult {
    if RosterFile::from_bytes(bytes).is_err() {
        return Ok(None);
    }
    let chain = membership::load_self_consistent_chain(path)?;
    let mut lines = vec![format!("Roster chain of {} versions, internally consistent", chain.iter().count())];
    let suspended = roster::SuspendedHubs::load_suspensions(&chain, &[], &[files::parent_or_current_directory(path)])?;
    lines.extend(roster::describe_current_roster(&chain, &suspended, clock::now()));
    Ok(Some(("roster-chain", lines)))
}

fn inspect_enrolment(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = codec::decode::<EnrolmentRequest>(bytes, ENROLMENT_BYTES_MAX) else { return Ok(None) };
    // A renewal request has the same outer structure, so check the body too.
    let Ok(body) = codec::decode::<EnrolmentBody>(&parsed.body, ENROLMENT_BYTES_MAX) else { return Ok(None) };
    let checked = parsed.check(&body.consortium, clock::now(), &Verifier)?;
    check_request(&body.csr, &body.tls_key)?;
    let mut lines = request::describe_request(&checked);
    lines.push(format!("  consortium      {}", body.consortium));
    lines.push("  proofs of possession verify".to_owned());
    Ok(Some(("enrolment-request", lines)))
}

fn inspect_renewal(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = RenewalRequest::from_bytes(bytes) else { return Ok(None) };
    let Ok(body) = codec::decode::<RenewalBody>(&parsed.body, ENROLMENT_BYTES_MAX) else { return Ok(None) };
    let periods = body.encryption_keys.iter().map(|key| key.period.to_string()).collect::<Vec<_>>().join(", ");
    let lines = vec![
        "Renewal request of an enrolled hub (proofs not checked: that needs the roster)".to_owned(),
        format!("  digest           {}", HEXLOWER.encode(&parsed.digest())),
        format!("  hub              {}", body.hub),
        format!("  consortium       {}", body.consortium),
        format!("  made             {}", clock::format_time(body.created)),
        format!(
            "  new log keys     {}",
            body.log.map_or_else(|| "none".to_owned(), |next| format!("for log {}", next.log))
        ),
        format!("  new tls key      {}", if body.next_tls_key.is_some() { "one" } else { "none" }),
        format!("  new auth. key    {}", if body.next_authentication_key.is_some() { "one" } else { "none" }),
        format!("  new recovery key {}", if parsed.next_recovery_key().is_some() { "one" } else { "none" }),
        format!("  encryption keys  {}", if periods.is_empty() { "none" } else { &periods }),
    ];
    Ok(Some(("renewal-request", lines)))
}

fn inspect_succession(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = SuccessionRequest::from_bytes(bytes) else { return Ok(None) };
    let Ok(manifest) = LogManifest::decode(&parsed.manifest) else { return Ok(None) };
    let log = manifest.value();
    let lines = vec![
        "Request for the next generation of a log (proofs not checked: that needs the roster)".to_owned(),
        format!("  hub         {}", log.hub),
        format!("  log         {} ({})", log.origin.as_str(), LogManifest::log_id(&manifest)),
        format!("  consortium  {}", log.consortium),
        format!("  made        {}", clock::format_time(log.created)),
    ];
    Ok(Some(("succession-request", lines)))
}

/// Describes evidence of a roster conflict: two rosters of the same version, each signed by a quorum.
fn inspect_conflict_evidence(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(twins) = codec::decode::<RosterConflictEvidence>(bytes, 2 * ROSTER_BYTES_MAX) else { return Ok(None) };
    let mut lines = vec![
        "Evidence that officers signed two rosters of one version (verifying it needs the roster chain)".to_owned(),
    ];
    for roster in [&twins.first, &twins.second] {
        let roles: Vec<_> = roster.signatures.iter().map(|signature| signature.role.as_str()).collect();
        lines.push(format!("  {} signed by {}", roster_digest(&roster.body), roles.join(", ")));
    }
    Ok(Some(("twin-evidence", lines)))
}

fn inspect_signing_journal(_: &Path, bytes: &[u8]) -> InspectResult {
    let Some(signed) = journal::parse_entries(bytes) else { return Ok(None) };
    let mut lines =
        vec!["Signing journal of an officer: keep it, it guards against signing two rosters of one version".to_owned()];
    lines.extend(signed.iter().map(|(version, digest)| format!("  version {version:>4}  {digest}")));
    Ok(Some(("signing-journal", lines)))
}

fn inspect_approval(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = codec::decode::<Approval>(bytes, STATEMENT_BYTES_MAX) else { return Ok(None) };
    let Ok(body) = codec::decode::<ApprovalBody>(&parsed.body, STATEMENT_BYTES_MAX) else { return Ok(None) };
    let word = if body.verdict == ApprovalVerdict::Approve { "Approval" } else { "Rejection" };
    let mut lines = vec![
        format!("{word} by `{}` (signature not checked: that needs the roster)", body.role),
        format!("  request     {}", HEXLOWER.encode(&body.request)),
        format!("  consortium  {}", body.consortium),
        format!("  made        {}", clock::format_time(body.issued)),
        format!("  reason      {}", body.reason.as_deref().unwrap_or("none given")),
        format!("  vet again   {}", body.vet_again.map_or_else(|| "-".to_owned(), clock::format_time)),
    ];
    lines.extend(
        body.evidence.iter().map(|seen| format!("  has seen    {} {}", seen.kind, HEXLOWER.encode(&seen.digest))),
    );
    Ok(Some(("approval", lines)))
}

fn inspect_suspension(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = codec::decode::<SignedSuspension>(bytes, STATEMENT_BYTES_MAX) else { return Ok(None) };
    let Ok(body) = codec::decode::<SuspensionBody>(&parsed.body, STATEMENT_BYTES_MAX) else { return Ok(None) };
    let lines = vec![
        format!("Suspension by `{}` (signature not checked: that needs the roster)", body.role),
        format!("  hub         {}", body.hub),
        format!("  from        {}", clock::format_time(body.issued)),
        format!("  until       {}", clock::format_time(body.until)),
        format!("  reason      {}", body.reason),
    ];
    Ok(Some(("suspension", lines)))
}

fn inspect_signature(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = codec::decode::<RosterSignature>(bytes, STATEMENT_BYTES_MAX) else { return Ok(None) };
    let line = format!("Roster signature of `{}` (checked by `roster assemble`)", parsed.role);
    Ok(Some(("roster-signature", vec![line])))
}

fn inspect_welcome(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = WelcomeBundle::from_bytes(bytes) else { return Ok(None) };
    let lines = vec![
        "Welcome bundle, encrypted".to_owned(),
        format!("  hub         {}", parsed.hub),
        format!("  consortium  {}", parsed.consortium),
        format!("  key         {}", parsed.key),
    ];
    Ok(Some(("welcome", lines)))
}

fn inspect_roster_body(_: &Path, bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = codec::decode::<RosterBody>(bytes, ROSTER_BYTES_MAX) else { return Ok(None) };
    check_body(&parsed)?;
    let lines = vec![
        format!("Unsigned roster body, version {} of `{}`", parsed.version, parsed.name),
        format!("  digest  {}", roster_digest(bytes)),
        format!("  hubs    {}", parsed.hubs.len()),
    ];
    Ok(Some(("roster-body", lines)))
}
