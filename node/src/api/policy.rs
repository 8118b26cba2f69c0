//! What decisions are made under, over the control API: what is in force, what was, and another national bundle.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_policy::bundle::BUNDLE_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::socket::Caller;
use super::types::GateWord;
use super::{Answer, Api, REQUEST_BYTES_MAX, read};

/// `GET /v1/policy`: what is in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PolicyAnswer {
    /// What evaluates it.
    pub(crate) engine: String,
    /// Baseline, consortium, national, as far as there are any.
    pub(crate) bundles: Vec<BundleText>,
    /// Why nothing is released under it, if so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fault: Option<String>,
    /// The order is not carried out yet: POSIX seconds until which a second user has to give the same one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) second_word_until: Option<u64>,
}

/// A bundle with its policies.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BundleText {
    /// Which.
    pub(crate) bundle: BundleName,
    /// Cedar text.
    pub(crate) policies: String,
}

/// A bundle by name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BundleName {
    /// Digest, hexadecimal.
    pub(crate) digest: String,
    /// What it calls itself; absent if the bundle is not here any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) title: Option<BundleTitle>,
}

/// What a bundle says of itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BundleTitle {
    /// `baseline`, `consortium` or `national`.
    pub(crate) layer: String,
    /// Name.
    pub(crate) name: String,
    /// Version.
    pub(crate) version: u64,
}

/// `GET /v1/policy/history`: every change, as the hub's own log has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HistoryAnswer {
    /// Oldest first.
    pub(crate) changes: Vec<PolicyChange>,
}

/// A policy that came into force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PolicyChange {
    /// Its leaf; absent while that waits for the writer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) index: Option<u64>,
    /// When, POSIX seconds.
    pub(crate) at: u64,
    /// Its bundles, baseline first.
    pub(crate) bundles: Vec<BundleName>,
    /// Who ordered it here and why; nobody where the roster or another program did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) by: Option<GateWord>,
}

/// `POST /v1/policy`: puts a national bundle in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AdoptRequest {
    /// Name of the bundle.
    pub(crate) name: String,
    /// Its version; the next one if absent.
    #[serde(default)]
    pub(crate) version: Option<u64>,
    /// Cedar text.
    pub(crate) policies: String,
    /// Why; recorded.
    pub(crate) reason: String,
}

/// `POST /v1/policy/rollback`: goes back to what was in force before the national bundle of now.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RollbackRequest {
    /// Why; recorded.
    pub(crate) reason: String,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/v1/policy", get(in_force).post(adopt))
        .route("/v1/policy/history", get(history))
        .route("/v1/policy/rollback", post(roll_back))
}

async fn in_force(State(api): State<Arc<Api>>) -> Answer<PolicyAnswer> {
    Ok(Json(api.hub.policy()?))
}

async fn history(State(api): State<Arc<Api>>) -> Answer<HistoryAnswer> {
    Ok(Json(api.hub.policy_history().await?))
}

async fn adopt(
    State(api): State<Arc<Api>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<PolicyAnswer> {
    // JSON writes some characters longer than they are.
    let body = read(body, 2 * BUNDLE_BYTES_MAX).await?;
    let request = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.adopt_policy(caller, request).await?))
}

async fn roll_back(
    State(api): State<Arc<Api>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<PolicyAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let request = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.roll_back_policy(caller, request).await?))
}
