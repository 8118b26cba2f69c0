//! Saved release plans, and their approval by a second person.

pub mod commands;

use axum::Router;
use cresset_api::plans::{PlanApprovalService, PlanQuery, PlanResponse};
use cresset_api::{Operation, Routes};
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_tasks::block_in_place;

/// Request: `plan_bytes`; body: a plan file, and the document behind it if `plan_bytes` says where it begins.
/// Response: what the plan would release, who approved it, whether the document fits, why it is outdated.
const SHOW: Operation<PlanQuery, PlanResponse> = Operation::post_query("/v1/plans").reading();

/// Request: `plan_bytes`, `reason`; body: a plan file, then its document.
/// Response: as `POST /v1/plans`, with the caller's approval, by Unix user.
const APPROVE: Operation<PlanQuery, PlanResponse> = Operation::post_query("/v1/plans/approve");

pub(crate) fn routes(plans: PlanApprovalService) -> Router {
    Routes::new(plans)
        .awaiting(SHOW, async |plans, mut call, query| {
            let body = call.read_upload(max_body_bytes(&query)).await?;
            Ok(block_in_place(|| plans.report_plan_status(&query, &body))?)
        })
        .awaiting(APPROVE, async |plans, mut call, query| {
            let body = call.read_upload(max_body_bytes(&query)).await?;
            Ok(block_in_place(|| plans.approve_plan(call.caller, query, &body))?)
        })
        .finish()
}

fn max_body_bytes(query: &PlanQuery) -> usize {
    let document = if query.plan_bytes.is_some() { DOCUMENT_BYTES_MAX } else { 0 };
    document.saturating_add(PLAN_FILE_BYTES_MAX)
}
