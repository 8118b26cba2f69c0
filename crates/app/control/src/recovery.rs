//! `cresset hub gate open` and `cresset hub next-generation`: overriding the start-up check that blocks signing (the gate), and
//! requesting a successor log (generation).

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::orders::{GateResponse, OperatorActionRecord, OperatorAttribution, validate_operator_reason};
use cresset_api::{ApiError, Call, CommandResult, ExitCode, Operation, Output, Routes, Table, files};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::{LifecycleService, succession};
use cresset_hub::log::LocalLog;
use cresset_hub::log::status::{self, LogStatus};
use cresset_hub::log::two_person::{OperatorApproval, TwoPersonOutcome};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::log::manifest::{EndReason, LogManifest};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

/// Request: `{"reason": "..."}`.
/// Response: the caller's confirmation, by Unix user, that the log may be signed (8.5); open once a second user has
/// confirmed within ten minutes.
const OPEN_GATE: Operation<GateRequest, GateResponse> = Operation::post("/v1/gate");

/// Request: `{"reason": "lost"}`, or `forked`, `key-compromise`, `planned`.
/// Response: request for the next generation of the log (5.12), in hexadecimal.
const NEXT_GENERATION: Operation<GenerationRequest, GenerationResponse> = Operation::post("/v1/generation");

pub(crate) fn routes(lifecycle: Arc<LifecycleService>) -> Router {
    Routes::new(lifecycle)
        .blocking(OPEN_GATE, |lifecycle, call, request| approve_signing_override(&lifecycle.log, call, request))
        .awaiting(NEXT_GENERATION, request_next_generation)
        .finish()
}

/// Records one operator's approval to override the start-up check. Signing starts after two approvals.
fn approve_signing_override(
    log: &Arc<LocalLog>,
    call: &Call,
    request: GateRequest,
) -> Result<GateResponse, ServiceError> {
    let uid = call.caller.require_uid()?;
    check_signing_override_allowed(log)?;

    let reason = validate_operator_reason(request.reason)?;

    let approval = OperatorApproval { uid, about: String::new(), reason, at: log.now() };
    let by = to_attribution(&approval);
    let answer = match log.state.gate_approvals.record_approval(approval) {
        TwoPersonOutcome::First { until } => {
            GateResponse { open: false, words: vec![by.clone()], until: Some(until.0) }
        }
        TwoPersonOutcome::Both { first } => {
            GateResponse { open: true, words: vec![to_attribution(&first), by.clone()], until: None }
        }
    };

    // Store the approvals first, so that the gate never opens without a record.
    OperatorActionRecord { order: "open the gate".to_owned(), by }.write_or_fail(log)?;
    if answer.open {
        tracing::warn!(words = ?answer.words, "two operators overrode the start-up check: the hub signs its log from now on");
        log.writer.override_gate();
    }
    Ok(answer)
}

/// Refuses an override that would fork the log, or that is not needed.
fn check_signing_override_allowed(log: &LocalLog) -> Result<(), ServiceError> {
    let can_open = matches!(log.state.status(), LogStatus::Writer | LogStatus::Unaccounted { .. });
    if !can_open || log.writer.status().halted {
        return Err(ServiceError::usage_error(format!(
            "signing now would fork this log; it is {}",
            status::current_signing_status(log)
        )));
    }
    if log.writer.status().gate_open {
        return Err(ServiceError::usage_error("the hub is already signing, so no override is needed"));
    }
    Ok(())
}

fn to_attribution(approval: &OperatorApproval) -> OperatorAttribution {
    OperatorAttribution { uid: approval.uid, reason: approval.reason.clone(), at: approval.at.0 }
}

async fn request_next_generation(
    lifecycle: Arc<LifecycleService>,
    _: Call,
    request: GenerationRequest,
) -> Result<GenerationResponse, ApiError> {
    let reason = match request.reason {
        GenerationReason::Lost => EndReason::Lost,
        GenerationReason::Forked => EndReason::Forked,
        GenerationReason::KeyCompromise => EndReason::KeyCompromise,
        GenerationReason::Planned => EndReason::Planned,
    };
    let next = succession::request_next_generation(&lifecycle, &*lifecycle.keys, reason)
        .await
        .map_err(ServiceError::internal)?;
    Ok(GenerationResponse {
        origin: next.manifest.value().origin.to_string(),
        log_id: LogManifest::log_id(&next.manifest).to_string(),
        continues: next.before.origin.to_string(),
        size: next.before.size.0,
        dropped: lifecycle.log.logs().log_size(&lifecycle.log.id)?.0.saturating_sub(next.before.size.0),
        request: HEXLOWER.encode(&next.request),
    })
}

/// An operator's approval to sign even though too few hubs have confirmed the log's latest checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct GateRequest {
    /// Why you are sure that this disk has the newest state; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
}

/// `POST /v1/generation` creates the request for a new log (generation) to succeed this hub's current one.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GenerationRequest {
    /// Why the current generation ends.
    pub reason: GenerationReason,
}

/// Why a hub must replace its log with a new one.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum GenerationReason {
    /// Log entries are lost, and no other hub has them.
    Lost,
    /// The log forked.
    Forked,
    /// One of its keys was compromised.
    KeyCompromise,
    /// A planned change of generation.
    Planned,
}

/// The request for a new log generation, to be sent to the officers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GenerationResponse {
    /// Origin of the new log.
    pub origin: String,
    /// Its hexadecimal id.
    pub log_id: String,
    /// Origin of the log that it continues.
    pub continues: String,
    /// The size at which the previous log ends.
    pub size: u64,
    /// Number of leaves dropped from the previous log. Their objects are published again.
    pub dropped: u64,
    /// The request file in hexadecimal.
    pub request: String,
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset hub gate open --reason \"clean shutdown, fence disk replaced\"",
    "cresset hub next-generation --reason forked -o next.request",
];

#[derive(Debug, Subcommand)]
pub enum GateCommand {
    /// Allow signing although too few hubs confirmed the log. Two Unix users must run this within ten minutes.
    Open(GateRequest),
}

pub fn run_gate_command(client: &ControlClient, request: &GateRequest, output: Output) -> CommandResult {
    let answer = client.call(OPEN_GATE, request)?;
    output.print(&answer, render_override_approvals);
    Ok(if answer.open { ExitCode::Ok } else { ExitCode::Pending })
}

fn render_override_approvals(answer: &GateResponse) -> String {
    let approvals = answer
        .words
        .iter()
        .map(|approval| format!("  user {}: {}\n", approval.uid, escape_untrusted(&approval.reason)));
    let approvals: String = approvals.collect();
    match answer.until {
        Some(until) => {
            format!(
                "Recorded:\n{approvals}A second user must also run `cresset hub gate open` before {}.\n",
                format_utc_time(until)
            )
        }
        None => format!("The gate is open; the hub signs from now on. Recorded:\n{approvals}"),
    }
}

#[derive(Debug, Args)]
pub struct NextGenerationArguments {
    /// Why the current log cannot continue.
    #[arg(long, value_enum)]
    pub(crate) reason: GenerationReason,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

pub fn run_next_generation_command(
    client: &ControlClient,
    arguments: &NextGenerationArguments,
    output: Output,
) -> CommandResult {
    let request = GenerationRequest { reason: arguments.reason };
    let answer = client.call(NEXT_GENERATION, &request)?;
    files::write_decoded_hex(&arguments.out, &answer.request)?;
    output.print_success(&answer, |answer| render_generation_request(answer, arguments))
}

fn render_generation_request(answer: &GenerationResponse, arguments: &NextGenerationArguments) -> String {
    let mut table = Table::new(0);
    table.add_row(["request", &arguments.out.display().to_string()]);
    table.add_row(["new log", &format!("{} ({})", answer.origin, answer.log_id)]);
    table.add_row(["continues", &format!("{} at size {}", answer.continues, answer.size)]);
    if answer.dropped > 0 {
        table.add_row([
            "dropped",
            &format!("{} leaves; their objects are published again in the new log", answer.dropped),
        ]);
    }
    format!(
        "{}\nNext: send it to the officers, who list it with `cresset-pki roster next --generation FILE`. This hub resumes \
         automatically once their roster arrives. Run `cresset hub backup` now: the new log has new keys.\n",
        table.render()
    )
}
