//! The state of the block lists, and decisions on the growth of their sources.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Extension, Json, Router};
use cresset_api::blocklist::{GrowthAnswer, GrowthRequest, ROUTE};
use cresset_api::caller::Caller;
use cresset_api::http::{Answer, REQUEST_BYTES_MAX, read_json};
use cresset_api::orders::{Orders, reason_of};
use cresset_feeds::{BlockListStatus, BlockLists, GrowthOrder};
use tokio::task::block_in_place;

pub fn routes(lists: Arc<BlockLists>) -> Router {
    Router::new().route(ROUTE, get(status).post(order)).with_state(lists)
}

async fn status(State(lists): State<Arc<BlockLists>>) -> Answer<BlockListStatus> {
    Ok(Json(block_in_place(|| lists.status())?))
}

async fn order(
    State(lists): State<Arc<BlockLists>>,
    Extension(orders): Extension<Orders>,
    caller: Caller,
    body: Body,
) -> Answer<GrowthAnswer> {
    let request: GrowthRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    let uid = caller.person()?;
    let reason = reason_of(request.reason)?;
    let (source, values) = block_in_place(|| lists.order(&request.source, request.order))?;
    let order = match request.order {
        GrowthOrder::Accept | GrowthOrder::AcceptRejected => format!("block lists: accept {values} values of {source}"),
        GrowthOrder::Reject => format!("block lists: reject {values} values of {source}"),
        GrowthOrder::Limit(Some(limit)) => format!("block lists: let {source} add {limit} values a day"),
        GrowthOrder::Limit(None) => format!("block lists: use the automatic limit for {source}"),
    };
    block_in_place(|| orders.note(uid, order, reason));
    Ok(Json(GrowthAnswer { source, values }))
}
