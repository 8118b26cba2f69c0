//! Log recovery: overriding the start-up check that blocks signing (the gate), and requesting a successor log (generation).

pub mod commands;
pub mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_json};
use cresset_api::orders::{GateResponse, OperatorActionRecord, OperatorAttribution, validate_operator_reason};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::{LifecycleService, succession};
use cresset_hub::log::LocalLog;
use cresset_hub::log::status::{self, LogStatus};
use cresset_hub::log::two_person::{OperatorApproval, TwoPersonOutcome};
use cresset_protocol::log::manifest::{EndReason, LogManifest};
use data_encoding::HEXLOWER;

use self::types::{GateRequest, GenerationReason, GenerationRequest, GenerationResponse};
use crate::log::LogQueryService;

pub(crate) fn build_router(logs: LogQueryService, lifecycle: Arc<LifecycleService>) -> Router {
    Router::new()
        .route("/v1/gate", post(handle_approve_signing_override))
        .with_state(logs)
        .route("/v1/generation", post(handle_request_next_generation))
        .with_state(lifecycle)
}

/// Records one operator's approval to override the start-up check. Signing starts after two approvals.
async fn handle_approve_signing_override(
    State(logs): State<LogQueryService>,
    caller: Caller,
    body: Body,
) -> ApiResult<GateResponse> {
    let LogQueryService { log, .. } = logs;
    let request: GateRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    let uid = caller.require_uid()?;
    check_signing_override_allowed(&log)?;

    let reason = validate_operator_reason(request.reason)?;
    let by = OperatorAttribution { uid, reason: reason.clone(), at: log.now().0 };
    let approval = OperatorApproval { uid, about: String::new(), reason, at: log.now() };
    let answer = record_override_approval(&log, approval);

    // Store the approvals first, so that the gate never opens without a record.
    OperatorActionRecord { order: "open the gate".to_owned(), by }.write_or_fail(&log)?;
    if answer.open {
        tracing::warn!(words = ?answer.words, "two operators overrode the start-up check: the hub signs its log from now on");
        log.writer.override_gate();
    }
    Ok(Json(answer))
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

/// Counts an approval, and says whether it is the second one, which opens the gate.
fn record_override_approval(log: &LocalLog, approval: OperatorApproval) -> GateResponse {
    let current = to_attribution(&approval);
    match log.state.gate_approvals.record_approval(approval) {
        TwoPersonOutcome::First { until } => GateResponse { open: false, words: vec![current], until: Some(until.0) },
        TwoPersonOutcome::Both { first } => {
            GateResponse { open: true, words: vec![to_attribution(&first), current], until: None }
        }
    }
}

fn to_attribution(approval: &OperatorApproval) -> OperatorAttribution {
    OperatorAttribution { uid: approval.uid, reason: approval.reason.clone(), at: approval.at.0 }
}

async fn handle_request_next_generation(
    State(lifecycle): State<Arc<LifecycleService>>,
    body: Body,
) -> ApiResult<GenerationResponse> {
    let request: GenerationRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    let reason = match request.reason {
        GenerationReason::Lost => EndReason::Lost,
        GenerationReason::Forked => EndReason::Forked,
        GenerationReason::KeyCompromise => EndReason::KeyCompromise,
        GenerationReason::Planned => EndReason::Planned,
    };
    let next = succession::request_next_generation(&lifecycle, &*lifecycle.keys, reason)
        .await
        .map_err(ServiceError::internal)?;
    Ok(Json(GenerationResponse {
        origin: next.manifest.value().origin.to_string(),
        log_id: LogManifest::log_id(&next.manifest).to_string(),
        continues: next.before.origin.to_string(),
        size: next.before.size.0,
        dropped: lifecycle.log.logs().log_size(&lifecycle.log.id)?.0.saturating_sub(next.before.size.0),
        request: HEXLOWER.encode(&next.request),
    }))
}
