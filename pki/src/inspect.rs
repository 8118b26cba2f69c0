//! `cresset-pki inspect`: identifies a file, describes it, and verifies what it can.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ROSTER_BYTES_MAX, ROSTER_FILE_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::associate::{AssociateRequest, CheckedAssociate};
use cresset_protocol::membership::contacts::SealedContactDirectory;
use cresset_protocol::membership::digest::{consortium_id, p384_spki_digest, roster_digest};
use cresset_protocol::membership::enrolment::{EnrolmentBody, EnrolmentRequest};
use cresset_protocol::membership::invitation::SignedInvitation;
use cresset_protocol::membership::packet::{Packet, PacketPart, PartKind};
use cresset_protocol::membership::recovery::RecoveryRequest;
use cresset_protocol::membership::renewal::{RenewalBody, RenewalRequest, SuccessionRequest};
use cresset_protocol::membership::roster::{RosterBody, RosterSignature};
use cresset_protocol::membership::rules::check_body;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use cresset_protocol::membership::verify::{RosterConflictEvidence, check_unsigned};
use cresset_protocol::membership::welcome::WelcomeBundle;
use cresset_protocol::membership::{RosterChain, RosterFile, VerifiedRoster};
use data_encoding::HEXLOWER;
use serde_json::json;
use x509_cert::crl::CertificateList;
use x509_cert::der::DecodePem;

use crate::authority::reason_from_code;
use crate::ceremony::display as ceremony;
use crate::certificate::{check_request, parse_pem, public_key};
use crate::error::{PkiError, Result};
use crate::report::{CommandReport, InspectResult};
use crate::roster::show::{inspect_consent_or_departure, inspect_endorsement, inspect_offer};
use crate::{associate, clock, crl, files, keyholder, membership, policy, request, root, roster};

const CRL_MARK: &[u8] = b"-----BEGIN X509 CRL-----";

#[derive(Args)]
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
        root::inspect_offer_or_handover,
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

    let mut found = inspect_packet(&arguments.file, &bytes)?;
    if found.is_none() {
        found = inspect_chain(&arguments.file, &bytes)?;
    }
    for read in readers {
        if found.is_none() {
            found = read(&bytes)?;
        }
    }
    let (kind, mut lines) = found.ok_or_else(|| PkiError::UnknownDocument { path: arguments.file.clone() })?;

    // The description shows what the file claims. The verdict checks that against a trusted roster, if there is one.
    let verdict = verify_against_roster_if_given(arguments, &bytes)?;
    lines.push(format!("Verdict: {verdict}"));
    let json = json!({ "kind": kind, "text": lines, "verdict": verdict });

    // The file's author chose its texts, and must not be able to print a verdict of their own.
    let lines = lines.iter().map(|line| policy::escape_hidden_characters(line)).collect();
    Ok(CommandReport::new(lines, json))
}

/// Verifies the file against the roster, if one was given. Standalone checks have already run.
fn verify_against_roster_if_given(arguments: &InspectArguments, bytes: &[u8]) -> Result<String> {
    let (Some(roster), Some(consortium)) = (&arguments.roster, &arguments.consortium) else {
        return Ok("well-formed; pass --roster and --consortium to verify it against the roster".to_owned());
    };
    let chain = membership::read_and_verify_chain(roster, &membership::parse_or_read_consortium_id(consortium)?)?;
    Ok(verify_against_roster(bytes, &chain)?
        .unwrap_or_else(|| "well-formed; no roster check applies to this file type".to_owned()))
}

fn inspect_invitation(bytes: &[u8]) -> InspectResult {
    let SignedInvitation { terms, signature, .. } = codec::decode(bytes, STATEMENT_BYTES_MAX)?;
    let made = clock::format_time(terms.created);
    let line = format!("Invitation of {} ({}) by `{}`, made {made}", terms.domain, terms.country, signature.role);
    Ok(Some(("invitation", vec![line])))
}

fn inspect_certificate(bytes: &[u8]) -> InspectResult {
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

fn inspect_revocation_list(bytes: &[u8]) -> InspectResult {
    if !bytes.starts_with(CRL_MARK) {
        return Ok(None);
    }
    let list = <CertificateList>::from_pem(bytes)?;
    let until = list.tbs_cert_list.next_update.map_or_else(|| "no end".to_owned(), |until| until.to_string());
    let mut lines = vec![
        format!("Revocation list {} (signature not checked: that needs the issuer)", crl::read_crl_number(&list)),
        format!("  issuer   {}", list.tbs_cert_list.issuer),
        format!("  valid    {} to {until}", list.tbs_cert_list.this_update),
    ];
    lines.extend(crl::read_entries(&list).iter().map(|entry| {
        format!(
            "  revoked  {} at {}: {:?}",
            HEXLOWER.encode(&entry.serial),
            clock::format_time(entry.at),
            reason_from_code(entry.reason)
        )
    }));
    Ok(Some(("revocation-list", lines)))
}

/// Describes each part of a packet. An invalid part is reported in its place, and does not hide the others.
fn inspect_packet(path: &Path, bytes: &[u8]) -> InspectResult {
    let Some(packet) = files::parse_packet(bytes)? else { return Ok(None) };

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
        PartKind::PLAN => ceremony::inspect_plan(bytes),
        PartKind::FOUNDING_STEP => ceremony::inspect_step(bytes),
        // This reader opens the file again, so it can describe only the chain that counts.
        PartKind::ROSTERS if container.rosters() == Some(bytes) => inspect_chain(path, bytes),
        PartKind::CERTIFICATE => inspect_certificate(bytes),
        PartKind::POLICY => policy::inspect(bytes),
        PartKind::JOIN_REQUEST if EnrolmentRequest::from_bytes(bytes).is_ok() => inspect_enrolment(bytes),
        PartKind::JOIN_REQUEST => associate::inspect_request(bytes),
        PartKind::INVITATION => inspect_invitation(bytes),
        PartKind::RENEWAL => inspect_renewal(bytes),
        PartKind::RECOVERY => roster::recovery::inspect_request(bytes),
        PartKind::TOKEN_CHECK => crate::token_check::inspect(bytes),
        PartKind::OFFICER_OFFER => inspect_offer(bytes),
        PartKind::DECISION => inspect_approval(bytes),
        PartKind::PROPOSAL => inspect_roster_body(bytes),
        PartKind::SIGNATURE => inspect_signature(bytes),
        PartKind::ROOT_OFFER | PartKind::ROOT_HANDOVER => root::inspect_offer_or_handover(bytes),
        PartKind::WELCOME => inspect_welcome(bytes),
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

fn inspect_enrolment(bytes: &[u8]) -> InspectResult {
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

fn inspect_renewal(bytes: &[u8]) -> InspectResult {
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

fn inspect_succession(bytes: &[u8]) -> InspectResult {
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
fn inspect_conflict_evidence(bytes: &[u8]) -> InspectResult {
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

fn inspect_signing_journal(bytes: &[u8]) -> InspectResult {
    let Some(signed) = keyholder::parse_journal_entries(bytes) else { return Ok(None) };
    let mut lines =
        vec!["Signing journal of an officer: keep it, it guards against signing two rosters of one version".to_owned()];
    lines.extend(signed.iter().map(|(version, digest)| format!("  version {version:>4}  {digest}")));
    Ok(Some(("signing-journal", lines)))
}

fn inspect_approval(bytes: &[u8]) -> InspectResult {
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

fn inspect_suspension(bytes: &[u8]) -> InspectResult {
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

fn inspect_signature(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = codec::decode::<RosterSignature>(bytes, STATEMENT_BYTES_MAX) else { return Ok(None) };
    let line = format!("Roster signature of `{}` (checked by `roster assemble`)", parsed.role);
    Ok(Some(("roster-signature", vec![line])))
}

fn inspect_welcome(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = WelcomeBundle::from_bytes(bytes) else { return Ok(None) };
    let lines = vec![
        "Welcome bundle, encrypted".to_owned(),
        format!("  hub         {}", parsed.hub),
        format!("  consortium  {}", parsed.consortium),
        format!("  key         {}", parsed.key),
    ];
    Ok(Some(("welcome", lines)))
}

fn inspect_roster_body(bytes: &[u8]) -> InspectResult {
    let Ok(parsed) = codec::decode::<RosterBody>(bytes, ROSTER_BYTES_MAX) else { return Ok(None) };
    check_body(&parsed)?;
    let lines = vec![
        format!("Unsigned roster body, version {} of `{}`", parsed.version, parsed.name),
        format!("  digest  {}", roster_digest(bytes)),
        format!("  hubs    {}", parsed.hubs.len()),
    ];
    Ok(Some(("roster-body", lines)))
}

const PEM_MARK: &[u8] = b"-----BEGIN CERTIFICATE-----";

/// Recognises the kind of a file and checks it against the newest roster.
///
/// Returns the verdict as text, or `None` if no roster check applies. Fails if verification fails.
fn verify_against_roster(bytes: &[u8], chain: &RosterChain) -> Result<Option<String>> {
    let roster = chain.current();

    if bytes.starts_with(PEM_MARK) {
        return Ok(Some(describe_certificate_owner(bytes, &roster)?));
    }
    if let Ok(file) = RosterFile::from_bytes(bytes) {
        let is_ours = file.rosters.first().is_some_and(|first| consortium_id(&first.body) == roster.consortium());
        let verdict = if is_ours { "belongs to your consortium" } else { "belongs to ANOTHER consortium" };
        return Ok(Some(verdict.to_owned()));
    }

    match verify_applicant_file(bytes, &roster)? {
        Some(verdict) => Ok(Some(verdict)),
        None => verify_member_file(bytes, chain),
    }
}

/// Verifies a request to join, or describes an associate's contact directory. `None` for any other file.
fn verify_applicant_file(bytes: &[u8], roster: &VerifiedRoster) -> Result<Option<String>> {
    let now = clock::now();
    let version = roster.version();

    // Several file types share the same outer structure; the body tells them apart.
    if let Ok(request) = EnrolmentRequest::from_bytes(bytes)
        && codec::decode::<EnrolmentBody>(&request.body, ENROLMENT_BYTES_MAX).is_ok()
    {
        request.check(&roster.consortium(), now, &Verifier)?.check_against(roster)?;
        return Ok(Some(format!("proofs verify, and the hub is not yet in roster version {version}")));
    }
    if AssociateRequest::from_bytes(bytes).is_ok() {
        CheckedAssociate::read(bytes, &roster.consortium(), now)?.check_against(roster)?;
        return Ok(Some(format!("name and key are not yet in roster version {version}")));
    }
    if let Ok(copy) = SealedContactDirectory::from_bytes(bytes) {
        return Ok(Some(match roster.body().associates.iter().find(|associate| associate.name == copy.to) {
            Some(reader) => format!("for the {} `{}`", reader.role.word(), reader.name),
            None => format!("encrypted to a recipient that roster version {} does not list", roster.version()),
        }));
    }
    Ok(None)
}

/// Verifies a file of unknown kind against the trusted member list (roster) in `chain`, and returns a phrase for
/// the user, such as who signed it. Tries each kind of file that members exchange, and takes the first that parses.
/// Returns `None` if none does, and an error if the file is recognised but does not verify.
fn verify_member_file(bytes: &[u8], chain: &RosterChain) -> Result<Option<String>> {
    let roster = chain.current();
    let now = clock::now();
    let version = roster.version();

    if let Some(verdict) = verify_hub_request(bytes, &roster, now)? {
        return Ok(Some(verdict));
    }
    // The outer wrapper alone does not identify a suspension, so its body must parse too.
    if let Ok(suspension) = codec::decode::<SignedSuspension>(bytes, STATEMENT_BYTES_MAX)
        && codec::decode::<SuspensionBody>(&suspension.body, STATEMENT_BYTES_MAX).is_ok()
    {
        let role = suspension.verify(chain, now, &Verifier)?.body().role.clone();
        return Ok(Some(format!("signed by the officer `{role}`")));
    }
    if let Ok(approval) = Approval::from_bytes(bytes) {
        let body = approval.verify(&roster, now, &Verifier)?;
        let word = if body.verdict == ApprovalVerdict::Approve { "approval" } else { "rejection" };
        return Ok(Some(format!("{word} signed by the officer `{}`", body.role)));
    }

    // The file that gives a new hub its certificate: say whom it is for.
    if let Ok(welcome) = WelcomeBundle::from_bytes(bytes) {
        return Ok(Some(match roster.hub(&welcome.hub) {
            Some(hub) => format!("for {} ({}), {}", hub.domain, hub.country, hub.status.word()),
            None => format!("for a hub that version {} does not list", roster.version()),
        }));
    }

    // A proposal for the next roster has no signatures yet, so check only that it is a valid successor.
    if codec::decode::<RosterBody>(bytes, ROSTER_BYTES_MAX).is_ok() {
        check_unsigned(&roster, bytes, now)?;
        return Ok(Some(format!("may follow version {version}, once a quorum has signed it")));
    }

    Ok(None)
}

/// Verifies a hub's request to renew its keys or certificate, to recover, or to start a new log. `None` for any other file.
fn verify_hub_request(bytes: &[u8], roster: &VerifiedRoster, now: UnixSeconds) -> Result<Option<String>> {
    let version = roster.version();
    if let Ok(request) = RenewalRequest::from_bytes(bytes) {
        let body = request.authenticate(roster, now, &Verifier)?;
        return Ok(Some(format!("signed with the keys that version {version} lists for hub {}", body.hub)));
    }
    if let Ok(request) = RecoveryRequest::from_bytes(bytes) {
        let hub = request.verify(roster, now, &Verifier)?;
        if request.body().is_listed_in(hub) {
            return Ok(Some(format!("version {version} lists these keys for {}", hub.domain)));
        }
        request.check(roster, now, &Verifier)?;
        return Ok(Some(format!(
            "would TAKE OVER {}; only its operator can tell you whether it is genuine",
            hub.domain
        )));
    }
    if let Ok(request) = SuccessionRequest::from_bytes(bytes) {
        request.check(roster, now, &Verifier)?;
        return Ok(Some(format!("signed with the authentication key that version {version} lists")));
    }
    Ok(None)
}

fn describe_certificate_owner(pem: &[u8], roster: &VerifiedRoster) -> Result<String> {
    let version = roster.version();
    let key = p384_spki_digest(&public_key(&parse_pem(pem)?)?);
    Ok(match roster.hub_by_spki(&key) {
        Some(hub) => {
            format!("version {version} lists this key for {} ({}), {}", hub.domain, hub.country, hub.status.word())
        }
        None => format!("version {version} lists no hub with this key"),
    })
}
