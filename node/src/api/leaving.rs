//! Leaving the consortium over the control API.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::get;
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use serde::{Deserialize, Serialize};

use super::socket::Caller;
use super::types::GateWord;
use super::{Answer, Api, read};

/// An order with a ground for every hold that there may be.
const ORDER_BYTES_MAX: usize = 16 << 20;

/// `POST /v1/leaving`: the order to leave. There is no way back.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeavingRequest {
    /// Domain of this hub, so that nobody leaves by mistake.
    pub(crate) confirm: String,
    /// Why; recorded.
    pub(crate) reason: String,
    /// What is kept all the same.
    #[serde(default)]
    pub(crate) holds: Vec<Hold>,
}

/// An object of another hub that is kept on a legal ground.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Hold {
    /// UUID.
    pub(crate) object: String,
    /// The ground, as the log states it.
    pub(crate) ground: String,
}

/// `GET /v1/leaving`, and the answer to the order: what is held of others, and how far this hub is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LeavingAnswer {
    /// Domain of this hub.
    pub(crate) domain: String,
    /// By whose order it leaves, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ordered: Option<GateWord>,
    /// Objects of others that are here, by the domain of their hub.
    pub(crate) objects: Vec<HeldOf>,
    /// What is kept on legal grounds.
    pub(crate) holds: Vec<Hold>,
    /// Encrypted envelopes of others.
    pub(crate) envelopes: u64,
    /// Backups that are kept for others.
    pub(crate) backups: u64,
    /// Hubs whose people are known by name here.
    pub(crate) contacts: u64,
    /// Audience keys of others.
    pub(crate) audience_keys: u64,
    /// This hub's own encryption keys.
    pub(crate) encryption_keys: u64,
    /// Own deliveries that have not arrived.
    pub(crate) deliveries: u64,
    /// Why it does not go on, if so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) trouble: Option<String>,
    /// The end of the log, once it is signed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) closed: Option<ClosedLog>,
}

/// Objects of one hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HeldOf {
    /// Its domain.
    pub(crate) hub: String,
    /// How many.
    pub(crate) objects: u64,
}

/// The last leaf of a log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ClosedLog {
    /// Its index.
    pub(crate) index: u64,
    /// Countries whose hubs have confirmed it.
    pub(crate) confirmed_by: Vec<String>,
    /// The proof for the officers, in hexadecimal.
    pub(crate) departure: String,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/v1/leaving", get(how_far).post(leave))
}

async fn how_far(State(api): State<Arc<Api>>) -> Answer<LeavingAnswer> {
    Ok(Json(api.hub.leaving().await?))
}

async fn leave(
    State(api): State<Arc<Api>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<LeavingAnswer> {
    let body = read(body, ORDER_BYTES_MAX).await?;
    let request = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.leave(caller, request).await?))
}
