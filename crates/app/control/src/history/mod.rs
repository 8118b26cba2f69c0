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
use cresset_api::orders::{OperatorActionLog, reason_of};
use cresset_hub::error::ServiceError;
use cresset_hub::history::{HistoryProgress, HistoryService};
use cresset_tasks::block_in_place;

use self::types::{HistoryApprovalRequest, HistoryRetryRequest};
use crate::benign::ORDER_BYTES_MAX;

#[derive(Clone)]
struct HistoryControl {
    history: Arc<HistoryService>,
    orders: OperatorActionLog,
}

pub(crate) fn routes(history: Arc<HistoryService>, orders: OperatorActionLog) -> Router {
    Router::new()
        .route("/v1/history", get(progress))
        .route("/v1/history/approve", post(approve))
        .route("/v1/history/retry", post(retry))
        .with_state(HistoryControl { history, orders })
}

async fn progress(State(control): State<HistoryControl>) -> ApiResult<HistoryProgress> {
    Ok(Json(block_in_place(|| control.history.progress()).map_err(ServiceError::from)?))
}

async fn approve(State(control): State<HistoryControl>, caller: Caller, body: Body) -> ApiResult<HistoryProgress> {
    let request: HistoryApprovalRequest = read_json(body, ORDER_BYTES_MAX).await?;
    let user = caller.person()?;
    let reason = reason_of(request.reason)?;
    block_in_place(|| control.history.approve(&request.group, user))?;
    control.orders.note(user, format!("approve the TLP:AMBER history of group {}", request.group), reason);
    progress(State(control)).await
}

async fn retry(State(control): State<HistoryControl>, caller: Caller, body: Body) -> ApiResult<HistoryProgress> {
    let request: HistoryRetryRequest = read_json(body, ORDER_BYTES_MAX).await?;
    let user = caller.person()?;
    let reason = reason_of(request.reason)?;
    block_in_place(|| control.history.retry())?;
    control.orders.note(user, "decide again on withheld history".to_owned(), reason);
    progress(State(control)).await
}
