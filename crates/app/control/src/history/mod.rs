//! History for new members: its progress, and the approval of a group's TLP:AMBER.

pub mod commands;

use std::sync::Arc;

use axum::Router;
use cresset_api::orders::validate_operator_reason;
use cresset_api::{Call, Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::history::{HistoryProgress, HistoryService};
use serde::{Deserialize, Serialize};

/// Response: `outgoing`: for each grant (22) and recipient its `state`, and the objects that are `sent`, `withheld` and
/// `awaiting_approval`; `incoming`: for each origin the objects `received`; whether the hub is `running`, and its
/// `obstacle`.
const PROGRESS: Operation<(), HistoryProgress> = Operation::get("/v1/history");

/// Request: `{"group": "...", "reason": "..."}`.
/// Response: as `GET /v1/history`; the group's TLP:AMBER is released in the background.
const APPROVE: Operation<HistoryApprovalRequest, HistoryProgress> = Operation::post("/v1/history/approve");

/// Request: `{"reason": "..."}`.
/// Response: as `GET /v1/history`; what was withheld is decided again.
const RETRY: Operation<HistoryRetryRequest, HistoryProgress> = Operation::post("/v1/history/retry");

pub(crate) fn routes(history: Arc<HistoryService>) -> Router {
    Routes::new(history)
        .blocking(PROGRESS, |history, _, ()| Ok(history.progress()?))
        .blocking(APPROVE, approve_amber_history)
        .blocking(RETRY, retry_withheld_history)
        .finish()
}

fn approve_amber_history(
    history: &Arc<HistoryService>,
    call: &Call,
    request: HistoryApprovalRequest,
) -> Result<HistoryProgress, ServiceError> {
    let user = call.caller.require_uid()?;
    let reason = validate_operator_reason(request.reason)?;
    history.approve_amber_history(&request.group, user)?;
    call.context.action_log.record_action(
        user,
        format!("approve the TLP:AMBER history of group {}", request.group),
        reason,
    );
    Ok(history.progress()?)
}

fn retry_withheld_history(
    history: &Arc<HistoryService>,
    call: &Call,
    request: HistoryRetryRequest,
) -> Result<HistoryProgress, ServiceError> {
    let user = call.caller.require_uid()?;
    let reason = validate_operator_reason(request.reason)?;
    history.restart_all_history_jobs()?;
    call.context.action_log.record_action(user, "decide again on withheld history".to_owned(), reason);
    Ok(history.progress()?)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryApprovalRequest {
    /// The sharing group, by name or id.
    pub group: String,
    /// The reason, which is recorded at this hub only.
    pub reason: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryRetryRequest {
    /// The reason, which is recorded at this hub only.
    pub reason: String,
}
