//! The control routes behind `cresset blocklist`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Extension, Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_json};
use cresset_api::orders::{OperatorActionLog, validate_operator_reason};
use cresset_tasks::block_in_place;
use serde::{Deserialize, Serialize};

use crate::blocklist::{BlockListStatus, BlockLists, GrowthAction, SourceStatus};

/// `GET` returns the status, and `POST` decides on a source.
pub const ROUTE: &str = "/v1/blocklist";

/// The warning that PAP keeps all new indicators out.
pub const PAP_FINDING: &str = "the newest indicators are in no block list, because none has PAP:GREEN or PAP:CLEAR";

/// What to do about [`PAP_FINDING`].
pub const PAP_REMEDY: &str =
    "if indicators without a PAP may be blocked, set `\"*\" = \"green\"` under `[national.default_pap]` and reload";

/// What to do about a [`format_growth_warning`].
pub const GROWTH_REMEDY: &str = "see `cresset blocklist status`, then `accept` or `reject` the source";

/// `POST /v1/blocklist`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GrowthRequest {
    /// A hub's country, domain or id.
    pub(crate) source: String,
    pub(crate) order: GrowthAction,
    pub(crate) reason: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GrowthResponse {
    pub(crate) source: String,
    /// The number of values accepted or rejected.
    pub(crate) values: usize,
}

/// The warning that a source has exceeded its daily limit.
pub fn format_growth_warning(status: &SourceStatus) -> String {
    let SourceStatus { source, waiting, limit, .. } = status;
    format!("{waiting} new values of {source} stay out of the block lists, because it exceeded {limit} in a day")
}

pub(crate) fn routes(lists: Arc<BlockLists>) -> Router {
    Router::new().route(ROUTE, get(serve_block_list_status).post(apply_and_log_decision)).with_state(lists)
}

async fn serve_block_list_status(State(lists): State<Arc<BlockLists>>) -> ApiResult<BlockListStatus> {
    Ok(Json(block_in_place(|| lists.refresh_and_report_status())?))
}

async fn apply_and_log_decision(
    State(lists): State<Arc<BlockLists>>,
    Extension(action_log): Extension<OperatorActionLog>,
    caller: Caller,
    body: Body,
) -> ApiResult<GrowthResponse> {
    let request: GrowthRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    let uid = caller.require_uid()?;
    let reason = validate_operator_reason(request.reason)?;
    let (source, values) = block_in_place(|| lists.apply_decision(&request.source, request.order))?;

    let description = match request.order {
        GrowthAction::Accept | GrowthAction::AcceptRejected => format!("accept {values} values of {source}"),
        GrowthAction::Reject => format!("reject {values} values of {source}"),
        GrowthAction::Limit(Some(limit)) => format!("let {source} add {limit} values a day"),
        GrowthAction::Limit(None) => format!("use the automatic limit for {source}"),
    };
    block_in_place(|| action_log.record_action(uid, format!("block lists: {description}"), reason));
    Ok(Json(GrowthResponse { source, values }))
}
