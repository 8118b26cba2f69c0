//! What accounts of the national side hand in for the operators to publish, over the control API.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::response::{PublishAnswer, UnitLabel};
use cresset_misp::contributions::{ContributionList, ContributionSummary};
use serde::{Deserialize, Serialize};

use super::socket::Caller;
use super::{Answer, Api, REQUEST_BYTES_MAX, read};

/// `GET /v1/contributions/{id}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ContributionAnswer {
    /// What it is.
    pub(crate) summary: ContributionSummary,
    /// Its units, marked as they would be for a release.
    pub(crate) units: Vec<ContributedUnit>,
    /// The document.
    pub(crate) native: String,
}

/// A unit with what an analyst recognises it by.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ContributedUnit {
    /// Which.
    pub(crate) unit: UnitLabel,
    /// Its value.
    pub(crate) value: String,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/v1/contributions", get(list))
        .route("/v1/contributions/{id}", get(show))
        .route("/v1/contributions/publish", post(publish))
        .route("/v1/contributions/refuse", post(refuse))
}

async fn list(State(api): State<Arc<Api>>) -> Answer<ContributionList> {
    Ok(Json(api.hub.contributions(&api.accounts)?))
}

async fn show(State(api): State<Arc<Api>>, Path(id): Path<u64>) -> Answer<ContributionAnswer> {
    Ok(Json(tokio::task::block_in_place(|| api.hub.contribution(&api.accounts, id))?))
}

async fn publish(
    State(api): State<Arc<Api>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<PublishAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let request = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.publish_contribution(caller, request).await?))
}

async fn refuse(
    State(api): State<Arc<Api>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<ContributionSummary> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let request = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(tokio::task::block_in_place(|| api.hub.refuse_contribution(&api.accounts, caller, request))?))
}
