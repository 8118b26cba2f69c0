//! Blocking peers, the emergency stop, and the record of operator actions.

pub mod commands;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, Params, REQUEST_BYTES_MAX, read_json, run_blocking};
use cresset_api::orders::{EmergencyStopResponse, OperatorActionList, OperatorActionLog};

use crate::activity::types::SinceQuery;

type RouteState = State<OperatorActionLog>;

pub(crate) fn build_router(service: OperatorActionLog) -> Router {
    Router::new()
        .route("/v1/brake", post(handle_emergency_stop))
        .route("/v1/orders", get(handle_list_actions))
        .with_state(service)
}

async fn handle_emergency_stop(
    State(control): RouteState,
    caller: Caller,
    body: Body,
) -> ApiResult<EmergencyStopResponse> {
    Ok(Json(control.apply_emergency_request(caller, read_json(body, REQUEST_BYTES_MAX).await?)?))
}

async fn handle_list_actions(
    State(control): RouteState,
    Params(query): Params<SinceQuery>,
) -> ApiResult<OperatorActionList> {
    let list = move || match query.since {
        Some(since) => control.list_actions_since(since),
        None => control.list_actions(),
    };
    Ok(Json(run_blocking(list).await?))
}
