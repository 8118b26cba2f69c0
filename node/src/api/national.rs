//! Accounts over the control API.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::get;
use axum::{Json, Router};
use cresset_gateway::accounts::AccountList;
use cresset_hub::error::ServiceError;

use super::socket::Caller;
use super::{Answer, Api, REQUEST_BYTES_MAX, read};

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/v1/accounts", get(list).post(order))
}

async fn list(State(api): State<Arc<Api>>) -> Answer<AccountList> {
    Ok(Json(api.admin.list()))
}

async fn order(
    State(api): State<Arc<Api>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<AccountList> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let order = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.admin.apply(caller.person()?, order).map_err(ServiceError::from)?))
}
