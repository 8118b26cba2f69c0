//! Stopping a hub, or all releases, over the control API; and who ordered what.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use serde::{Deserialize, Serialize};

use super::socket::Caller;
use super::types::GateWord;
use super::{Answer, Api, REQUEST_BYTES_MAX, read};

/// `POST /v1/brake`: counts at once, and until it is taken back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum BrakeOrder {
    /// Have nothing to do with a hub.
    Block {
        /// Country, domain or hexadecimal id.
        hub: String,
        /// Why; recorded.
        reason: String,
    },
    /// Deal with it again.
    Unblock {
        /// Country, domain or hexadecimal id.
        hub: String,
        /// Why; recorded.
        reason: String,
    },
    /// Release nothing.
    Stop {
        /// Why; recorded.
        reason: String,
    },
    /// Release again.
    Start {
        /// Why; recorded.
        reason: String,
    },
}

/// What is stopped now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BrakeAnswer {
    /// Blocked hubs.
    pub(crate) blocked: Vec<BlockedHub>,
    /// Who stopped releases, if somebody did.
    pub(crate) stopped: Option<GateWord>,
}

/// A hub that this one has nothing to do with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BlockedHub {
    /// Two letters.
    pub(crate) country: String,
    /// DNS name.
    pub(crate) domain: String,
    /// By whose order.
    pub(crate) by: GateWord,
}

/// `GET /v1/orders`: what people ordered at the control socket that only people may decide.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OrdersAnswer {
    /// Oldest first.
    pub(crate) orders: Vec<OrderRecord>,
}

/// One order, as it is kept.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct OrderRecord {
    /// In words: `block EE ee.hub.example`.
    pub(crate) order: String,
    /// By whom, when and why.
    pub(crate) by: GateWord,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/v1/brake", post(brake)).route("/v1/orders", get(orders))
}

async fn brake(
    State(api): State<Arc<Api>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<BrakeAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let order = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.brake(caller, order)?))
}

async fn orders(State(api): State<Arc<Api>>) -> Answer<OrdersAnswer> {
    Ok(Json(api.hub.orders()?))
}
