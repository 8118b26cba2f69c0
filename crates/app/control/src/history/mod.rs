//! History for new members: its progress, and the approval of a group's TLP:AMBER.

pub mod commands;
pub(crate) mod text;
pub mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, read_json};
use cresset_api::orders::{OperatorActionLog, validate_operator_reason};
use cresset_hub::error::ServiceError;
use cresset_hub::history::{HistoryProgress, HistoryService};
use cresset_tasks::block_in_place;

use self::types::{HistoryApprovalRequest, HistoryRetryRequest};
use crate::benign::ORDER_BYTES_MAX;

#[derive(Clone)]
struct HistoryControl {
    history: Arc<HistoryService>,
    action_log: OperatorActionLog,
}

pub(crate) fn build_router(history: Arc<HistoryService>, orders: OperatorActionLog) -> Router {
    Router::new()
        .route("/v1/history", get(handle_get_progress))
        .route("/v1/history/approve", post(handle_approve_amber_history))
        .route("/v1/history/retry", post(handle_retry_withheld_history))
        .with_state(HistoryControl { history, action_log: orders })
}

async fn handle_get_progress(State(control): State<HistoryControl>) -> ApiResult<HistoryProgress> {
    Ok(Json(block_in_place(|| control.history.progress()).map_err(ServiceError::from)?))
}

async fn handle_approve_amber_history(
    State(control): State<HistoryControl>,
    caller: Caller,
    body: Body,
) -> ApiResult<HistoryProgress> {
    let request: HistoryApprovalRequest = read_json(body, ORDER_BYTES_MAX).await?;
    let user = caller.require_uid()?;
    let reason = validate_operator_reason(request.reason)?;
    block_in_place(|| control.history.approve_amber_history(&request.group, user))?;
    control.action_log.record_action(user, format!("approve the TLP:AMBER history of group {}", request.group), reason);
    handle_get_progress(State(control)).await
}

async fn handle_retry_withheld_history(
    State(control): State<HistoryControl>,
    caller: Caller,
    body: Body,
) -> ApiResult<HistoryProgress> {
    let request: HistoryRetryRequest = read_json(body, ORDER_BYTES_MAX).await?;
    let user = caller.require_uid()?;
    let reason = validate_operator_reason(request.reason)?;
    block_in_place(|| control.history.restart_all_history_jobs())?;
    control.action_log.record_action(user, "decide again on withheld history".to_owned(), reason);
    handle_get_progress(State(control)).await
}
