//! Requests to join: an officer approves or rejects.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_cli::country;
use cresset_crypto::Verifier;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::enrolment::{CheckedEnrolment, VettingEvidence};
use cresset_protocol::membership::roster::PqCustody;
use data_encoding::HEXLOWER;
use serde_json::json;

use crate::applicant::Applicant;
use crate::error::{PkiError, Result};
use crate::keyholder::Keyholder;
use crate::membership::ChainArguments;
use crate::report::CommandReport;
use crate::{clock, files, membership, officer, rollback};

/// A hub is vetted again after a year, unless an officer says otherwise.
const VETTING_DAYS: u64 = 365;

#[derive(Debug, Args)]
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

#[derive(Debug, Args)]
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
        let next_year = UnixSeconds(clock::now().0.saturating_add(VETTING_DAYS * SECONDS_PER_DAY));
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
    rollback::reject_rollback_and_record_version(holder, chain)?;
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

    let extension = match body.verdict {
        ApprovalVerdict::Approve => "approval",
        ApprovalVerdict::Reject => "rejection",
    };
    let out = match out {
        Some(path) => path.to_owned(),
        None => request_path.with_extension(format!("{}.{extension}", body.role)),
    };
    files::write(&out, &approval.to_bytes())?;
    Ok(report_decision(&body, &request, &out, roster.body().quorum))
}

/// Builds the output, as text and as JSON, after an officer of the consortium has voted on a request to join and
/// the signed vote was written to `out`. `quorum` is the number of approvals that the applicant needs.
fn report_decision(body: &ApprovalBody, request: &Applicant, out: &Path, quorum: u32) -> CommandReport {
    let outcome = match body.verdict {
        ApprovalVerdict::Approve => "approved",
        ApprovalVerdict::Reject => "rejected",
    };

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
    CommandReport::new(lines, json)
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
