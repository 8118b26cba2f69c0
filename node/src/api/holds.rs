//! Publishes that wait for their time, over the control API.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::response::HoldAnswer;
use serde::{Deserialize, Serialize};

use super::socket::Caller;
use super::{Answer, Api, REQUEST_BYTES_MAX, read};

/// `GET /v1/holds`: publishes in their hold window.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HoldsAnswer {
    /// Oldest first.
    pub(crate) holds: Vec<HoldAnswer>,
}

/// `POST /v1/holds/undo`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UndoRequest {
    /// Which.
    pub(crate) id: u64,
    /// Why; recorded.
    #[serde(default)]
    pub(crate) reason: String,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/v1/holds", get(holds)).route("/v1/holds/undo", post(undo))
}

async fn holds(State(api): State<Arc<Api>>) -> Answer<HoldsAnswer> {
    Ok(Json(api.hub.holds()?))
}

async fn undo(State(api): State<Arc<Api>>, ConnectInfo(caller): ConnectInfo<Caller>, body: Body) -> Answer<HoldAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let request = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.undo(caller, request)?))
}
