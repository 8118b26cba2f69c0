//! The state of the block lists, and decisions on the growth of their sources.

use std::sync::{Arc, Weak};

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::get;
use axum::{Json, Router};
use cresset_feeds::{BlockListStatus, BlockLists, GrowthOrder, SourceStatus};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use super::http::{Answer, REQUEST_BYTES_MAX, read_json};
use super::orders::{GateWord, OrderRecord, Orders, reason_of};
use super::socket::Caller;

pub(crate) const ROUTE: &str = "/v1/blocklist";
pub(crate) const PAP_FINDING: &str =
    "the newest indicators reach no block list, because none has PAP:GREEN or PAP:CLEAR";
pub(crate) const PAP_REMEDY: &str =
    "if indicators without a PAP may be blocked, set `\"*\" = \"green\"` under `[national.default_pap]` and reload";
pub(crate) const GROWTH_REMEDY: &str = "see `cresset blocklist status`, then `accept` or `reject` the source";

/// `POST /v1/blocklist`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GrowthRequest {
    /// A hub's country, domain or id.
    pub(crate) source: String,
    pub(crate) order: GrowthOrder,
    pub(crate) reason: String,
}

/// What an order did.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GrowthAnswer {
    /// The hub's domain.
    pub(crate) source: String,
    /// Values that it accepted or rejected.
    pub(crate) values: usize,
}

/// The block lists of a running hub, for status and metrics. The reference is weak, because they keep the database open.
#[derive(Default)]
pub(crate) struct GrowthWatch(Mutex<Weak<BlockLists>>);

impl GrowthWatch {
    pub(crate) fn register(&self, lists: &Arc<BlockLists>) {
        *self.0.lock() = Arc::downgrade(lists);
    }

    pub(crate) fn waiting(&self) -> Vec<SourceStatus> {
        self.0.lock().upgrade().map(|lists| lists.waiting()).unwrap_or_default()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.waiting().iter().map(|source| format!("{}; {GROWTH_REMEDY}", growth_finding(source))).collect()
    }
}

pub(crate) fn growth_finding(status: &SourceStatus) -> String {
    let SourceStatus { source, waiting, limit, .. } = status;
    format!("{waiting} new values of {source} stay out of the block lists, because it exceeded {limit} in a day")
}

pub(super) fn routes(lists: Arc<BlockLists>, orders: Orders) -> Router {
    Router::new().route(ROUTE, get(status).post(order)).with_state((lists, orders))
}

async fn status(State((lists, _)): State<(Arc<BlockLists>, Orders)>) -> Answer<BlockListStatus> {
    Ok(Json(block_in_place(|| lists.status())?))
}

async fn order(
    State((lists, orders)): State<(Arc<BlockLists>, Orders)>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<GrowthAnswer> {
    let request: GrowthRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    let (uid, reason) = (caller.person()?, reason_of(request.reason)?);
    let (source, values) = block_in_place(|| lists.order(&request.source, request.order))?;
    let order = match request.order {
        GrowthOrder::Accept | GrowthOrder::AcceptRejected => format!("block lists: accept {values} values of {source}"),
        GrowthOrder::Reject => format!("block lists: reject {values} values of {source}"),
        GrowthOrder::Limit(Some(limit)) => format!("block lists: let {source} add {limit} values a day"),
        GrowthOrder::Limit(None) => format!("block lists: use the automatic limit for {source}"),
    };
    block_in_place(|| orders.record(OrderRecord { order, by: GateWord { uid, reason, at: orders.log.now().0 } }));
    Ok(Json(GrowthAnswer { source, values }))
}
