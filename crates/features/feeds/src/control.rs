//! The control routes behind `cresset blocklist`.

use std::sync::Arc;

use axum::Router;
use cresset_api::orders::validate_operator_reason;
use cresset_api::{Call, Operation, Routes};
use cresset_hub::error::ServiceError;
use serde::{Deserialize, Serialize};

use crate::blocklist::{BlockListStatus, BlockLists, GrowthAction, SourceStatus};

/// The warning that PAP keeps all new indicators out.
pub const PAP_FINDING: &str = "the newest indicators are in no block list, because none has PAP:GREEN or PAP:CLEAR";

/// What to do about [`PAP_FINDING`].
pub const PAP_REMEDY: &str =
    "if indicators without a PAP may be blocked, set `\"*\" = \"green\"` under `[national.default_pap]` and reload";

/// What to do about a [`format_growth_warning`].
pub const GROWTH_REMEDY: &str = "see `cresset blocklist status`, then `accept` or `reject` the source";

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

/// Response: `sources`, each with its `values`, its daily `limit` and how many are `waiting`; `in_use_since`,
/// `withheld_by_pap`, and the number of `stale` values.
pub const STATUS: Operation<(), BlockListStatus> = Operation::get("/v1/blocklist");

/// Request: `source` (a hub), `reason`, and `order`: `accept`, `accept-rejected`, `reject`, or `{"limit": 500}`.
/// Response: the `source`, and the number of `values` accepted or rejected.
pub(crate) const DECIDE: Operation<GrowthRequest, GrowthResponse> = Operation::post("/v1/blocklist");

pub(crate) fn routes(lists: Arc<BlockLists>) -> Router {
    Routes::new(lists)
        .blocking(STATUS, |lists, _, ()| lists.refresh_and_report_status())
        .blocking(DECIDE, apply_and_log_decision)
        .finish()
}

fn apply_and_log_decision(
    lists: &Arc<BlockLists>,
    call: &Call,
    request: GrowthRequest,
) -> Result<GrowthResponse, ServiceError> {
    let uid = call.caller.require_uid()?;
    let reason = validate_operator_reason(request.reason)?;
    let (source, values) = lists.apply_decision(&request.source, request.order)?;

    let description = match request.order {
        GrowthAction::Accept | GrowthAction::AcceptRejected => format!("accept {values} values of {source}"),
        GrowthAction::Reject => format!("reject {values} values of {source}"),
        GrowthAction::Limit(Some(limit)) => format!("let {source} add {limit} values a day"),
        GrowthAction::Limit(None) => format!("use the automatic limit for {source}"),
    };
    call.context.action_log.record_action(uid, format!("block lists: {description}"), reason);
    Ok(GrowthResponse { source, values })
}
