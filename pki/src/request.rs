//! Requests to join, from a hub or an associate (a member without a hub), and `cresset-pki review`, which lists each
//! check of one, including those that the officer must make by hand.
//!
//! Officers approve or reject both kinds of request in the same way.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_cli::{FileKind, country};
use cresset_crypto::Verifier;
use cresset_protocol::ids::{ConsortiumId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ENROLMENT_SECONDS_MAX};
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::associate::{AssociateRequest, CheckedAssociate, MANDATE};
use cresset_protocol::membership::enrolment::{
    CheckedEnrolment, DESIGNATION, EnrolmentBody, EnrolmentError, EnrolmentRequest, VettingEvidence,
};
use cresset_protocol::membership::invitation::{SignedInvitation, find_named_invitation};
use cresset_protocol::membership::roster::{HubEntry, PqCustody, RosterBody};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::{codec, domain};
use data_encoding::HEXLOWER;
use serde_json::json;

use crate::certificate::check_request;
use crate::error::{INTEGRITY, PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;
use crate::{clock, files};

/// A hub is vetted again after a year, unless an officer says otherwise.
const VETTING_DAYS: u64 = 365;

#[derive(Args)]
pub(crate) struct ApproveArguments {
    /// Request file.
    request: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    officer: PathBuf,
    /// Note for the record. Whoever gets the packet can read it.
    #[arg(long)]
    reason: Option<String>,
    /// When the hub is to be vetted again (YYYY-MM-DD) [default: in one year].
    #[arg(long, value_name = "DATE", value_parser = clock::parse_date)]
    vet_again: Option<UnixSeconds>,
    /// Another document that you checked; its SHA-256 is recorded.
    #[arg(long, value_name = "NAME=FILE")]
    evidence: Vec<String>,
    /// Where to write the approval [default: beside the request].
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct RejectArguments {
    /// Request file, or the domain of an invited hub.
    pub(crate) request: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    officer: PathBuf,
    /// Reason for the rejection. Whoever has the invitation or the packet can read it.
    #[arg(long)]
    pub(crate) reason: String,
    /// Where to write the rejection [default: beside the request].
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub(crate) fn approve(arguments: &ApproveArguments) -> Result<CommandReport> {
    let evidence = arguments.evidence.iter().map(|text| hash_evidence_argument(text)).collect::<Result<_, _>>()?;
    let usual = OfficerDecision::approval();
    let vet_again = arguments.vet_again.or(usual.vet_again);
    let decision = OfficerDecision { reason: arguments.reason.clone(), vet_again, evidence, ..usual };
    sign_and_write_decision(
        &arguments.request,
        &arguments.chain,
        &arguments.officer,
        arguments.out.as_deref(),
        decision,
    )
}

pub(crate) fn reject(arguments: &RejectArguments) -> Result<CommandReport> {
    let decision = OfficerDecision::rejection(&arguments.reason);
    sign_and_write_decision(
        &arguments.request,
        &arguments.chain,
        &arguments.officer,
        arguments.out.as_deref(),
        decision,
    )
}

pub(crate) struct OfficerDecision {
    verdict: ApprovalVerdict,
    reason: Option<String>,
    vet_again: Option<UnixSeconds>,
    evidence: Vec<VettingEvidence>,
}

impl OfficerDecision {
    /// An approval without remarks.
    pub(crate) fn approval() -> Self {
        let next_year = clock::add_days(clock::now(), VETTING_DAYS);
        Self { verdict: ApprovalVerdict::Approve, reason: None, vet_again: Some(next_year), evidence: Vec::new() }
    }

    pub(crate) fn rejection(reason: &str) -> Self {
        Self {
            verdict: ApprovalVerdict::Reject,
            reason: Some(reason.to_owned()),
            vet_again: None,
            evidence: Vec::new(),
        }
    }
}

/// Signs one officer's vote for or against a request to join the consortium. Officers are the people who sign the
/// member list (roster); an applicant needs the approval of a quorum of them. `holder` gives access to this
/// officer's keys. Returns the vote's content, and its signed form to pass on.
pub(crate) fn sign_decision(
    holder: &Keyholder,
    chain: &RosterChain,
    request: &Applicant,
    decision: OfficerDecision,
) -> Result<(ApprovalBody, Approval)> {
    // Only an approval requires that the applicant could join. Any request can be rejected.
    if decision.verdict == ApprovalVerdict::Approve {
        request.check_is_uninvited()?;
        request.check_can_join_roster(&*chain.settled()?)?;
    }
    sign_decision_on_digest(holder, chain, *request.digest(), decision)
}

/// Like [`sign_decision`], for the digest of a request or of an invitation.
pub(crate) fn sign_decision_on_digest(
    holder: &Keyholder,
    chain: &RosterChain,
    digest: [u8; 32],
    decision: OfficerDecision,
) -> Result<(ApprovalBody, Approval)> {
    // Use the newest roster. This fails while two conflicting versions are unresolved.
    let roster = chain.settled()?;

    // The roster must not be older than one that this officer has used before, and must list their keys.
    keyholder::reject_rollback_and_record_version(holder, chain)?;
    keyholder::check_is_officer(holder, &roster)?;

    // The vote names the request by its hash, so it cannot be reused for an altered one.
    let OfficerDecision { verdict, reason, vet_again, evidence } = decision;
    let body = ApprovalBody {
        consortium: roster.consortium(),
        request: digest,
        verdict,
        reason,
        issued: clock::now(),
        role: holder.role()?.to_owned(),
        vet_again,
        evidence,
    };
    let approval = body.clone().sign_with(keyholder::sign_as_officer(holder, &body.signing_bytes())?);

    // Verify it as the other officers will, so that an unusable decision is never handed out.
    approval.verify(&roster, clock::now(), &Verifier)?;
    Ok((body, approval))
}

/// Signs an officer's decision on the request at `request_path`, and writes it to `out` or beside the request.
fn sign_and_write_decision(
    request_path: &Path,
    chain: &ChainArguments,
    officer_config: &Path,
    out: Option<&Path>,
    decision: OfficerDecision,
) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(chain)?;
    let roster = chain.settled()?;
    let request = Applicant::load(request_path, &roster.consortium())?;
    let (body, approval) = sign_decision(&Keyholder::open(officer_config)?, &chain, &request, decision)?;

    let (extension, outcome) = match body.verdict {
        ApprovalVerdict::Approve => ("approval", "approved"),
        ApprovalVerdict::Reject => ("rejection", "rejected"),
    };
    let out = match out {
        Some(path) => path.to_owned(),
        None => request_path.with_extension(format!("{}.{extension}", body.role)),
    };
    files::write(&out, &approval.to_bytes())?;
    let quorum = roster.body().quorum;

    let mut lines = vec![
        format!("`{}` {outcome} the request of {}.", body.role, request.display_name()),
        format!("  written to {}", out.display()),
    ];

    // An approval can set a date by which the member must be checked again.
    if let Some(due) = body.vet_again {
        lines.push(format!("  to be vetted again {}", clock::format_time(due)));
    }

    // One vote does not admit anybody, so tell the officer what must happen next.
    lines.push(match body.verdict {
        ApprovalVerdict::Approve => format!(
            "Next: once {quorum} officers have approved, one of them runs `cresset-pki roster next --request ... --approval ...`."
        ),
        ApprovalVerdict::Reject => "Next: give it to the other officers. One rejection stops the request.".to_owned(),
    });

    let digest = request.invitation().is_none().then(|| HEXLOWER.encode(&body.request));
    let json = json!({
        "role": body.role, "verdict": outcome, "request": digest, "file": out,
        "vet_again": body.vet_again.map(|due| due.0),
    });
    Ok(CommandReport::new(lines, json))
}

/// Splits an option value such as `NAME=FILE`. `what` describes the expected form in the error.
pub(crate) fn split_name_value_option<'a>(text: &'a str, what: &'static str) -> Result<(&'a str, &'a str)> {
    text.split_once('=').ok_or_else(|| PkiError::bad_value(what, text))
}

fn hash_evidence_argument(text: &str) -> Result<VettingEvidence> {
    let (kind, path) = split_name_value_option(text, "piece of evidence (NAME=FILE)")?;
    Ok(VettingEvidence { kind: kind.to_owned(), digest: files::hash_evidence(Path::new(path))? })
}

pub(crate) fn describe_request(request: &CheckedEnrolment) -> Vec<String> {
    let body = request.body();

    // An invited hub's code is part of the digest, and officers must get it from the operator.
    let digest = match find_named_invitation(body) {
        Some(_) => "not shown; ask the operator for the code".to_owned(),
        None => HEXLOWER.encode(request.digest()),
    };
    let mut lines = vec![
        format!("Enrolment request of {} ({})", body.domain, body.country),
        format!("  digest          {digest}"),
        format!("  hub id          {}", body.hub),
        format!("  country         {}", country::describe_code(body.country.as_str())),
        format!("  jurisdiction    {}", country::describe_code(body.jurisdiction.as_str())),
        format!("  made            {}", clock::format_time(body.created)),
        format!("  log             {} ({})", request.manifest().origin.as_str(), request.log_id()),
        format!("  encryption keys {}", body.encryption_keys.len()),
        format!("  post-quantum    {}", post_quantum_key_storage_label(body.pq)),
    ];
    for endpoint in &body.endpoints {
        lines.push(format!("  endpoint        {endpoint}"));
    }
    for evidence in &body.evidence {
        lines.push(format!("  evidence        {} {}", evidence.kind, HEXLOWER.encode(&evidence.digest)));
    }
    lines
}

pub(crate) fn post_quantum_key_storage_label(pq: PqCustody) -> &'static str {
    match pq {
        PqCustody::Token => "token",
        PqCustody::Software => "software",
    }
}

/// A request whose form, age and proofs have been checked.
#[derive(Clone)]
pub(crate) enum Applicant {
    Hub(Box<CheckedEnrolment>),
    Associate(CheckedAssociate),
}

impl Applicant {
    /// Reads a request and makes every check that needs no roster.
    pub(crate) fn load(path: &Path, consortium: &ConsortiumId) -> Result<Self> {
        Self::parse_and_check(&read_request(path)?, consortium)
    }

    /// Like `load`, from the bytes of a request.
    pub(crate) fn parse_and_check(bytes: &[u8], consortium: &ConsortiumId) -> Result<Self> {
        if AssociateRequest::from_bytes(bytes).is_ok() {
            return Ok(Self::Associate(CheckedAssociate::read(bytes, consortium, clock::now())?));
        }
        Ok(Self::Hub(Box::new(check_hub_request(bytes, consortium, clock::now())?)))
    }

    pub(crate) fn created(&self) -> UnixSeconds {
        match self {
            Self::Hub(request) => request.body().created,
            Self::Associate(request) => request.request().created,
        }
    }

    /// Digest of the request: what officers approve.
    pub(crate) fn digest(&self) -> &[u8; 32] {
        match self {
            Self::Hub(request) => request.digest(),
            Self::Associate(request) => request.digest(),
        }
    }

    pub(crate) fn display_name(&self) -> String {
        match self {
            Self::Hub(request) => format!("{} ({})", request.body().domain, request.body().country),
            Self::Associate(request) => format!("`{}` ({})", request.request().name, request.request().role.word()),
        }
    }

    /// The domain or name under which the roster would list it.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Hub(request) => &request.body().domain,
            Self::Associate(request) => &request.request().name,
        }
    }

    /// The digest of the invitation that the request claims to answer.
    pub(crate) fn invitation(&self) -> Option<[u8; 32]> {
        let Self::Hub(request) = self else { return None };
        find_named_invitation(request.body())
    }

    /// Approvals would spare the officers the call, and outlast a rejection of the invitation.
    fn check_is_uninvited(&self) -> Result<()> {
        if self.invitation().is_some() { Err(PkiError::NeedsCode) } else { Ok(()) }
    }

    pub(crate) fn answers(&self, invitation: &SignedInvitation) -> bool {
        matches!(self, Self::Hub(request) if invitation.is_answered_by(request.body()))
    }

    /// The entry of an invited hub. It depends on the request alone, so that each signer arrives at the same.
    pub(crate) fn to_invited_entry(&self) -> Option<HubEntry> {
        let Self::Hub(request) = self else { return None };
        Some(HubEntry { vet_again: Some(clock::add_days(self.created(), VETTING_DAYS)), ..request.to_hub_entry() })
    }

    /// Checks that the applicant could join this roster.
    pub(crate) fn check_can_join_roster(&self, roster: &VerifiedRoster) -> Result<()> {
        match self {
            Self::Hub(request) => Ok(request.check_against(roster)?),
            Self::Associate(request) => Ok(request.check_against(roster)?),
        }
    }

    /// Adds the applicant to `body` if a quorum has approved.
    pub(crate) fn admit_if_quorum_approved(
        self,
        approvals: &[Approval],
        roster: &VerifiedRoster,
        body: &mut RosterBody,
        now: UnixSeconds,
    ) -> Result<()> {
        self.check_is_uninvited()?;
        match self {
            Self::Hub(request) => body.hubs.push(request.approve(approvals, roster, now, &Verifier)?.to_hub_entry()),
            Self::Associate(request) => {
                body.admit_associate(request.approve(approvals, roster, now, &Verifier)?);
            }
        }
        Ok(())
    }
}

fn read_request(path: &Path) -> Result<Vec<u8>> {
    files::read_expected_kind(path, ENROLMENT_BYTES_MAX, &[FileKind::EnrolmentRequest, FileKind::AssociateRequest])
}

/// Parses a hub's request and checks its format, age, proofs of possession and PKCS#10 request.
pub(crate) fn check_hub_request(bytes: &[u8], consortium: &ConsortiumId, now: UnixSeconds) -> Result<CheckedEnrolment> {
    let checked = EnrolmentRequest::from_bytes(bytes)?.check(consortium, now, &Verifier)?;
    check_request(&checked.body().csr, &checked.body().tls_key)?;
    Ok(checked)
}

#[derive(Args)]
pub(crate) struct ReviewArguments {
    /// Request file.
    request: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// Documents that you got from the Member State, to be compared with the evidence that the request names.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    evidence: Vec<PathBuf>,
}

const FORM: &str = "conforms to the specification";

cresset_protocol::states! {
    enum CheckOutcome {
        Passed = "ok",
        /// Needs the officer's judgement.
        Look = "LOOK",
        Failed = "FAIL",
    }
}

struct JoinRequestCheck {
    what: &'static str,
    outcome: CheckOutcome,
    text: String,
}

pub(crate) fn review_request_file(arguments: &ReviewArguments) -> Result<CommandReport> {
    let roster = membership::load_verified_chain(&arguments.chain)?.current();
    let bytes = read_request(&arguments.request)?;
    let JoinRequestReview { digest, mut lines, checks, is_fit } =
        review_request(&bytes, &roster, &EvidenceDocument::hash_files(&arguments.evidence)?)?;

    // The digest of an invited hub's request begins with its code.
    let is_invited = EnrolmentRequest::from_bytes(&bytes).is_ok_and(|request| {
        codec::decode::<EnrolmentBody>(&request.body, ENROLMENT_BYTES_MAX)
            .is_ok_and(|body| find_named_invitation(&body).is_some())
    });
    let next = match (is_fit, is_invited) {
        (true, true) => "`cresset-pki continue` with this file, which asks for the hub's code",
        (true, false) => "ask the sender to read you the digest, by telephone for example; then `cresset-pki approve`",
        (false, _) => "ask for a new request, or `cresset-pki reject` with the reason",
    };
    lines.push(format!("Next: {next}."));

    let json = json!({
        "digest": (!is_invited).then(|| HEXLOWER.encode(&digest)),
        "roster_version": roster.version().0, "fit": is_fit,
        "checks": checks.iter().map(JoinRequestCheck::to_json).collect::<Vec<_>>(),
    });
    let report = CommandReport::new(lines, json);
    Ok(if is_fit { report } else { report.with_exit_code(INTEGRITY) })
}

/// A document that the officer got from its issuer.
pub(crate) struct EvidenceDocument {
    path: PathBuf,
    digest: [u8; 32],
}

impl EvidenceDocument {
    pub(crate) fn hash_files(paths: &[PathBuf]) -> Result<Vec<Self>> {
        paths.iter().map(|path| Ok(Self { path: path.clone(), digest: files::hash_evidence(path)? })).collect()
    }
}

/// A request with its digest, and the result of each check.
pub(crate) struct JoinRequestReview {
    digest: [u8; 32],
    pub(crate) lines: Vec<String>,
    checks: Vec<JoinRequestCheck>,
    /// No check has failed.
    pub(crate) is_fit: bool,
}

impl JoinRequestReview {
    fn new(digest: [u8; 32], mut lines: Vec<String>, checks: Vec<JoinRequestCheck>) -> Self {
        lines.extend(checks.iter().map(JoinRequestCheck::format_line));
        let is_fit = !checks.iter().any(|check| check.outcome == CheckOutcome::Failed);
        Self { digest, lines, checks, is_fit }
    }
}

/// Makes every check of a hub's or an associate's request.
pub(crate) fn review_request(
    bytes: &[u8],
    roster: &VerifiedRoster,
    evidence: &[EvidenceDocument],
) -> Result<JoinRequestReview> {
    match AssociateRequest::from_bytes(bytes) {
        Ok(request) => Ok(review_associate_request(bytes, request.created, roster, evidence)),
        Err(_) => review_hub_request(bytes, roster, evidence),
    }
}

fn review_hub_request(
    bytes: &[u8],
    roster: &VerifiedRoster,
    evidence: &[EvidenceDocument],
) -> Result<JoinRequestReview> {
    let parsed = EnrolmentRequest::from_bytes(bytes)?;
    // Age is checked separately, so that an expired request is still shown in full.
    let created = codec::decode::<EnrolmentBody>(&parsed.body, ENROLMENT_BYTES_MAX)?.created;
    let (lines, checks) = match parsed.check(&roster.consortium(), created, &Verifier) {
        Ok(checked) => (describe_request(&checked), run_hub_checks(&checked, roster, evidence, clock::now())),
        Err(error @ EnrolmentError::Possession(_)) => {
            (Vec::new(), vec![passed_check("form", FORM), failed_check("possession", &error)])
        }
        Err(error) => (Vec::new(), vec![failed_check("form", &error)]),
    };
    Ok(JoinRequestReview::new(domain::ENROLMENT.digest(&[&parsed.body]), lines, checks))
}

fn review_associate_request(
    bytes: &[u8],
    created: UnixSeconds,
    roster: &VerifiedRoster,
    evidence: &[EvidenceDocument],
) -> JoinRequestReview {
    let (lines, checks) = match CheckedAssociate::read(bytes, &roster.consortium(), created) {
        Ok(checked) => {
            let checks = vec![
                passed_check("form", FORM),
                result_to_check("age", checked.check_age(clock::now()), &format_days_left(created, clock::now())),
                result_to_check("new to the roster", checked.check_against(roster), "name and key"),
                check_evidence("mandate", MANDATE, &checked.request().evidence, evidence),
                manual_check("will be able to read", checked.request().role.rights()),
            ];
            (crate::associate::describe_request(&checked), checks)
        }
        Err(error) => (Vec::new(), vec![failed_check("form", &error)]),
    };
    JoinRequestReview::new(domain::ASSOCIATE.digest(&[bytes]), lines, checks)
}

fn run_hub_checks(
    request: &CheckedEnrolment,
    roster: &VerifiedRoster,
    evidence: &[EvidenceDocument],
    now: UnixSeconds,
) -> Vec<JoinRequestCheck> {
    let body = request.body();
    vec![
        passed_check("form", FORM),
        passed_check("possession", "tls, authentication and both log keys have signed the request"),
        result_to_check("age", request.check_age(now), &format_days_left(body.created, now)),
        result_to_check(
            "certificate request",
            check_request(&body.csr, &body.tls_key),
            "for the tls key and signed by it",
        ),
        result_to_check("new to the roster", request.check_against(roster), "hub id, domain, log and every key"),
        check_one_hub_per_country(request, roster),
        check_evidence("designation act", DESIGNATION, &body.evidence, evidence),
        match body.pq {
            PqCustody::Token => passed_check("post-quantum keys", "on the hub's token"),
            PqCustody::Software => {
                manual_check("post-quantum keys", "in software, wrapped by a key of the hub's token")
            }
        },
    ]
}

fn check_one_hub_per_country(request: &CheckedEnrolment, roster: &VerifiedRoster) -> JoinRequestCheck {
    let country = request.body().country;
    let what = "one hub per country";
    match roster.hubs_in(country).next() {
        None if !country::is_member_state(country.as_str()) => {
            manual_check(what, &country::describe_code(country.as_str()))
        }
        None => passed_check(what, &format!("{country} has no other")),
        Some(hub) => manual_check(what, &format!("{country} has {}; a second one needs `--exception`", hub.domain)),
    }
}

/// Compares the request's evidence digest with documents that the officer obtained independently from their issuer.
fn check_evidence(
    what: &'static str,
    kind: &str,
    named: &[VettingEvidence],
    held: &[EvidenceDocument],
) -> JoinRequestCheck {
    let same = held.iter().find(|held| named.iter().any(|named| named.kind == kind && named.digest == held.digest));
    match same {
        // Show the file name, because the request might match another member's document.
        Some(same) => passed_check(what, &format!("the document that you have: {}", files::quote_path(&same.path))),
        None if held.is_empty() => {
            manual_check(what, "compare it: `--evidence FILE`, with the document that you were sent")
        }
        None => failed_check(what, &"matches none of the documents that you have"),
    }
}

fn format_days_left(created: UnixSeconds, now: UnixSeconds) -> String {
    let left = (created.0.saturating_add(ENROLMENT_SECONDS_MAX)).saturating_sub(now.0) / SECONDS_PER_DAY;
    format!("valid for another {left} days")
}

fn passed_check(what: &'static str, text: &str) -> JoinRequestCheck {
    JoinRequestCheck { what, outcome: CheckOutcome::Passed, text: text.to_owned() }
}

fn manual_check(what: &'static str, text: &str) -> JoinRequestCheck {
    JoinRequestCheck { what, outcome: CheckOutcome::Look, text: text.to_owned() }
}

fn failed_check(what: &'static str, reason: &dyn std::fmt::Display) -> JoinRequestCheck {
    JoinRequestCheck { what, outcome: CheckOutcome::Failed, text: reason.to_string() }
}

fn result_to_check<E: std::error::Error>(what: &'static str, result: Result<(), E>, meaning: &str) -> JoinRequestCheck {
    match result {
        Ok(()) => passed_check(what, meaning),
        Err(error) => failed_check(what, &error),
    }
}

impl JoinRequestCheck {
    fn format_line(&self) -> String {
        format!("  {:<4} {:<20} {}", self.outcome.name(), self.what, self.text)
    }

    fn to_json(&self) -> serde_json::Value {
        json!({ "check": self.what, "result": self.outcome.name().to_lowercase(), "text": self.text })
    }
}
