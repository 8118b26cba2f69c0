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
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_json};
use cresset_api::orders::OperatorActionLog;
use cresset_hub::catalog::Catalog;
use cresset_hub::ingest::IngestService;
use cresset_hub::log::LocalLog;
use cresset_hub::publish::Publisher;
use cresset_hub::review::ReviewQueue;
use cresset_provenance::Store;

use self::types::{AnsweredCase, CaseSummary, HeldContentResponse, ReviewCaseResponse, ReviewListResponse};

/// Lists and resolves review cases.
#[derive(Clone)]
pub struct ReviewService {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) review: Arc<ReviewQueue>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) ingest: Arc<IngestService>,
    pub(super) action_log: OperatorActionLog,
}

pub(crate) fn build_router(reviews: ReviewService) -> Router {
    Router::new()
        .route("/v1/review", get(handle_list).post(handle_decide_case))
        .route("/v1/review/{id}", get(handle_show))
        .route("/v1/review/answer", post(handle_answer))
        .route("/v1/held", get(handle_summarise_held_content))
        .with_state(reviews)
}

async fn handle_list(State(control): State<ReviewService>) -> ApiResult<ReviewListResponse> {
    Ok(Json(control.list_cases()?))
}

async fn handle_show(State(control): State<ReviewService>, Path(id): Path<u64>) -> ApiResult<ReviewCaseResponse> {
    Ok(Json(control.load_case(id)?))
}

async fn handle_decide_case(
    State(control): State<ReviewService>,
    caller: Caller,
    body: Body,
) -> ApiResult<CaseSummary> {
    let request = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(cresset_tasks::block_in_place(|| control.decide_case(caller, request))?))
}

async fn handle_answer(State(control): State<ReviewService>, caller: Caller, body: Body) -> ApiResult<AnsweredCase> {
    Ok(Json(control.answer_case(caller, read_json(body, REQUEST_BYTES_MAX).await?).await?))
}

async fn handle_summarise_held_content(State(control): State<ReviewService>) -> ApiResult<HeldContentResponse> {
    Ok(Json(control.summarise_held_content()?))
}
