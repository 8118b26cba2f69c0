//! The activity record: what an account did, and whether the record is as it was sealed.

pub mod commands;
pub mod middleware;
pub mod report;
mod text;
pub mod types;
mod verify;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, Params, run_blocking};
use cresset_gateway::GatewayContext;
use cresset_protocol::ids::UnixSeconds;

use self::types::{ActivityQuery, ActivityReport, SinceQuery, Verification};
use crate::log::LogQueryService;

pub(crate) fn build_router(context: GatewayContext, logs: LogQueryService) -> Router {
    let verification = Router::new().route("/v1/activity/verify", get(handle_verify)).with_state(logs);
    Router::new().route("/v1/accounts/activity", get(handle_report)).with_state(context).merge(verification)
}

async fn handle_report(
    State(context): State<GatewayContext>,
    Params(query): Params<ActivityQuery>,
) -> ApiResult<ActivityReport> {
    Ok(Json(run_blocking(move || report::build_report(&context, &query)).await?))
}

async fn handle_verify(
    State(logs): State<LogQueryService>,
    Params(query): Params<SinceQuery>,
) -> ApiResult<Verification> {
    let since = UnixSeconds(query.since.unwrap_or(0));
    Ok(Json(run_blocking(move || verify::verify_record(&logs, since)).await?))
}
