//! Requests to join, from a hub or an associate (a member without a hub). Officers approve or reject both in the same
//! way.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_cli::{FileKind, country};
use cresset_crypto::Verifier;
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::limits::ENROLMENT_BYTES_MAX;
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::associate::{AssociateRequest, CheckedAssociate};
use cresset_protocol::membership::enrolment::{CheckedEnrolment, EnrolmentRequest, VettingEvidence};
use cresset_protocol::membership::roster::{PqCustody, RosterBody};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use data_encoding::HEXLOWER;
use serde_json::json;

use crate::certificate::check_request;
use crate::error::{PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;
use crate::{clock, files, officer};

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
    /// Note for the record. If you are connected to a hub, every hub can read it.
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
    /// Request file.
    request: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of the officer's key store.
    #[arg(long, value_name = "CONFIG")]
    officer: PathBuf,
    /// Reason for the rejection. If you are connected to a hub, `continue` posts it, and every hub can read it.
    #[arg(long)]
    reason: String,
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
    let reason = Some(arguments.reason.clone());
    let decision = OfficerDecision { verdict: ApprovalVerdict::Reject, reason, vet_again: None, evidence: Vec::new() };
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
    // Use the newest roster. This fails while two conflicting versions are unresolved.
    let roster = chain.settled()?;

    // Only an approval requires that the applicant could join. Any request can be rejected.
    if decision.verdict == ApprovalVerdict::Approve {
        request.check_can_join_roster(&roster)?;
    }

    // The roster must not be older than one that this officer has used before, and must list their keys.
    keyholder::reject_rollback_and_record_version(holder, chain)?;
    officer::check_is_officer(holder, &roster)?;

    // The vote names the request by its hash, so it cannot be reused for an altered one.
    let OfficerDecision { verdict, reason, vet_again, evidence } = decision;
    let body = ApprovalBody {
        consortium: roster.consortium(),
        request: *request.digest(),
        verdict,
        reason,
        issued: clock::now(),
        role: holder.role()?.to_owned(),
        vet_again,
        evidence,
    };
    let approval = body.clone().sign_with(officer::sign(holder, &body.signing_bytes())?);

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

    let json = json!({
        "role": body.role, "verdict": outcome, "request": HEXLOWER.encode(&body.request), "file": out,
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
    let mut lines = vec![
        format!("Enrolment request of {} ({})", body.domain, body.country),
        format!("  digest          {}", HEXLOWER.encode(request.digest())),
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
        match self {
            Self::Hub(request) => body.hubs.push(request.approve(approvals, roster, now, &Verifier)?.to_hub_entry()),
            Self::Associate(request) => {
                body.admit_associate(request.approve(approvals, roster, now, &Verifier)?);
            }
        }
        Ok(())
    }
}

pub(crate) fn read_request(path: &Path) -> Result<Vec<u8>> {
    files::read_expected_kind(path, ENROLMENT_BYTES_MAX, &[FileKind::EnrolmentRequest, FileKind::AssociateRequest])
}

/// Parses a hub's request and checks its format, age, proofs of possession and PKCS#10 request.
pub(crate) fn check_hub_request(bytes: &[u8], consortium: &ConsortiumId, now: UnixSeconds) -> Result<CheckedEnrolment> {
    let checked = EnrolmentRequest::from_bytes(bytes)?.check(consortium, now, &Verifier)?;
    check_request(&checked.body().csr, &checked.body().tls_key)?;
    Ok(checked)
}
