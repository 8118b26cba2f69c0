//! `cresset-pki review`: lists each check of a request to join, including those that the officer must make by hand.

use std::path::PathBuf;

use clap::Args;
use cresset_cli::country;
use cresset_crypto::Verifier;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ENROLMENT_SECONDS_MAX};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::associate::{AssociateRequest, CheckedAssociate, MANDATE};
use cresset_protocol::membership::enrolment::{
    CheckedEnrolment, DESIGNATION, EnrolmentBody, EnrolmentError, EnrolmentRequest, VettingEvidence,
};
use cresset_protocol::membership::roster::PqCustody;
use cresset_protocol::{codec, domain};
use data_encoding::HEXLOWER;
use serde_json::json;

use crate::certificate::check_request;
use crate::error::{INTEGRITY, Result};
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;
use crate::{clock, files, request};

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
    let bytes = request::read_request(&arguments.request)?;
    let JoinRequestReview { digest, mut lines, checks, is_fit } =
        review_request(&bytes, &roster, &EvidenceDocument::hash_files(&arguments.evidence)?)?;

    lines.push(if is_fit {
        "Next: ask the sender to read you the digest, by telephone for example; then `cresset-pki approve`.".to_owned()
    } else {
        "Next: ask for a new request, or `cresset-pki reject` with the reason.".to_owned()
    });

    let json = json!({
        "digest": HEXLOWER.encode(&digest),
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
        Ok(checked) => (request::describe_request(&checked), run_hub_checks(&checked, roster, evidence, clock::now())),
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
