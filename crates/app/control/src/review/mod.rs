//! The review queue.

pub(crate) mod answer;
pub mod cases;
pub mod commands;
pub mod text;
pub mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{Answer, REQUEST_BYTES_MAX, read_json};
use cresset_api::orders::Orders;
use cresset_hub::catalog::Catalog;
use cresset_hub::ingest::Ingest;
use cresset_hub::log::LocalLog;
use cresset_hub::publish::Publisher;
use cresset_hub::review::ReviewQueue;
use cresset_provenance::Store;

use self::types::{AnsweredCase, CaseAnswer, CaseSummary, HeldAnswer, ReviewAnswer};

/// Lists and resolves review cases.
#[derive(Clone)]
pub struct Reviews {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) review: Arc<ReviewQueue>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) ingest: Arc<Ingest>,
    pub(super) orders: Orders,
}

pub(crate) fn routes(reviews: Reviews) -> Router {
    Router::new()
        .route("/v1/review", get(list).post(order))
        .route("/v1/review/{id}", get(show))
        .route("/v1/review/answer", post(answer))
        .route("/v1/held", get(held))
        .with_state(reviews)
}

async fn list(State(control): State<Reviews>) -> Answer<ReviewAnswer> {
    Ok(Json(control.review()?))
}

async fn show(State(control): State<Reviews>, Path(id): Path<u64>) -> Answer<CaseAnswer> {
    Ok(Json(control.case(id)?))
}

async fn order(State(control): State<Reviews>, caller: Caller, body: Body) -> Answer<CaseSummary> {
    let order = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(tokio::task::block_in_place(|| control.decide_case(caller, order))?))
}

async fn answer(State(control): State<Reviews>, caller: Caller, body: Body) -> Answer<AnsweredCase> {
    Ok(Json(control.answer_case(caller, read_json(body, REQUEST_BYTES_MAX).await?).await?))
}

async fn held(State(control): State<Reviews>) -> Answer<HeldAnswer> {
    Ok(Json(control.held()?))
}
