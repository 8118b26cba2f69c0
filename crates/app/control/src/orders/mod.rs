//! Blocking peers, the emergency stop, and the record of operator actions.

pub mod commands;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_json};
use cresset_api::orders::{EmergencyStopResponse, OperatorActionList, OperatorActionLog};

type RouteState = State<OperatorActionLog>;

pub(crate) fn routes(service: OperatorActionLog) -> Router {
    Router::new().route("/v1/brake", post(brake)).route("/v1/orders", get(orders)).with_state(service)
}

async fn brake(State(control): RouteState, caller: Caller, body: Body) -> ApiResult<EmergencyStopResponse> {
    Ok(Json(control.brake(caller, read_json(body, REQUEST_BYTES_MAX).await?)?))
}

async fn orders(State(control): RouteState) -> ApiResult<OperatorActionList> {
    Ok(Json(control.orders()?))
}
