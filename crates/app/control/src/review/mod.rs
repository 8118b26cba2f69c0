//! The review queue.

pub(crate) mod answer;
pub mod cases;
pub mod commands;
pub mod text;
pub mod types;

use std::sync::Arc;

use axum::Router;
use cresset_api::orders::OperatorActionLog;
use cresset_api::{Operation, Routes};
use cresset_hub::catalog::Catalog;
use cresset_hub::ingest::IngestService;
use cresset_hub::log::LocalLog;
use cresset_hub::publish::Publisher;
use cresset_hub::review::ReviewQueue;
use cresset_provenance::Store;

use self::types::{
    AnsweredCase, CaseSummary, HeldContentResponse, ReviewAnswerRequest, ReviewCaseResponse, ReviewDecisionRequest,
    ReviewListResponse,
};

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

/// Response: what waits for a person, with its clock.
const LIST: Operation<(), ReviewListResponse> = Operation::get("/v1/review");

/// Response: one case with its units and document.
const SHOW: Operation<(), ReviewCaseResponse> = Operation::get("/v1/review/{id}");

/// Request: `{"order": "release", "id": 4, "reason": "..."}`, or `drop`.
/// Response: takes another hub's object, or destroys it; its owner is told.
const DECIDE: Operation<ReviewDecisionRequest, CaseSummary> = Operation::post("/v1/review");

/// Request: `{"id": 4, "label": "green", "reason": "..."}`, or `role` and `units`; `distribution`; `document`.
/// Response: the next version of an own object, published or given back.
const ANSWER: Operation<ReviewAnswerRequest, AnsweredCase> = Operation::post("/v1/review/answer");

/// Response: what is held only because it is unlabelled or unclear, by source, with the text of a request.
const HELD: Operation<(), HeldContentResponse> = Operation::get("/v1/held");

pub(crate) fn routes(reviews: ReviewService) -> Router {
    Routes::new(reviews)
        .blocking(LIST, |reviews, _, ()| reviews.list_cases())
        .blocking(SHOW, |reviews, call, ()| reviews.load_case(call.number()?))
        .blocking(DECIDE, |reviews, call, request| reviews.decide_case(call.caller, request))
        .awaiting(ANSWER, async |reviews, call, request| Ok(reviews.answer_case(call.caller, request).await?))
        .blocking(HELD, |reviews, _, ()| reviews.summarise_held_content())
        .finish()
}
