//! Saved release plans, and their approval by a second person.

pub mod commands;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, Params, UploadLimiter, read_body_within_limit};
use cresset_api::plans::{PlanApprovalService, PlanQuery, PlanResponse};
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;

pub(crate) fn build_router(plans: PlanApprovalService, uploads: UploadLimiter) -> Router {
    Router::new()
        .route("/v1/plans", post(handle_show))
        .route("/v1/plans/approve", post(handle_approve))
        .with_state((plans, uploads))
}

async fn handle_show(
    State((plans, uploads)): State<(PlanApprovalService, UploadLimiter)>,
    Params(query): Params<PlanQuery>,
    body: Body,
) -> ApiResult<PlanResponse> {
    let _permit = uploads.try_acquire()?;
    let body = read_body_within_limit(body, max_body_bytes(&query)).await?;
    Ok(Json(cresset_tasks::block_in_place(|| plans.report_plan_status(&query, &body))?))
}

async fn handle_approve(
    State((plans, uploads)): State<(PlanApprovalService, UploadLimiter)>,
    caller: Caller,
    Params(query): Params<PlanQuery>,
    body: Body,
) -> ApiResult<PlanResponse> {
    let _permit = uploads.try_acquire()?;
    let body = read_body_within_limit(body, max_body_bytes(&query)).await?;
    Ok(Json(cresset_tasks::block_in_place(|| plans.approve_plan(caller, query, &body))?))
}

fn max_body_bytes(query: &PlanQuery) -> usize {
    let document = if query.plan_bytes.is_some() { DOCUMENT_BYTES_MAX } else { 0 };
    document.saturating_add(PLAN_FILE_BYTES_MAX)
}
