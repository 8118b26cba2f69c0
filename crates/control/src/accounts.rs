//! Accounts of the HTTPS gateways.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use cresset_gateway::accounts::{AccountAdmin, AccountList};

use crate::http::{Answer, REQUEST_BYTES_MAX, read_json};
use crate::socket::Caller;

pub async fn list(State(admin): State<Arc<AccountAdmin>>) -> Answer<AccountList> {
    Ok(Json(admin.list()))
}

pub async fn order(State(admin): State<Arc<AccountAdmin>>, caller: Caller, body: Body) -> Answer<AccountList> {
    let order = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(admin.apply(caller.person()?, order)?))
}
