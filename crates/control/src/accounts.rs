//! Accounts of the HTTPS gateways.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_gateway::accounts::{AccountAdmin, AccountList};
use cresset_hub::error::ServiceError;

use crate::http::{Answer, REQUEST_BYTES_MAX, read_json};
use crate::socket::Caller;

pub fn routes(state: Arc<AccountAdmin>) -> Router {
    Router::new().route("/v1/accounts", get(list).post(order)).with_state(state)
}

async fn list(State(admin): State<Arc<AccountAdmin>>) -> Answer<AccountList> {
    Ok(Json(admin.list()))
}

async fn order(State(admin): State<Arc<AccountAdmin>>, caller: Caller, body: Body) -> Answer<AccountList> {
    let order = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(admin.apply(caller.person()?, order).map_err(ServiceError::from)?))
}
