//! The control routes behind `cresset match`. Queried values are sent in request bodies, never in paths.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_alerts::AlertAuthor;
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, Params, read_json};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};

use crate::service::MatchingService;
use crate::views::{MatchingOverview, OwnOffer, QueryView, ReceivedQuery, RevealedValue};

/// `GET` returns the overview and `POST` sends a query. The subpaths are `offer` and query UUIDs.
pub(crate) const ROUTE: &str = "/v1/matches";

/// The parameters of `POST /v1/matches` and `GET /v1/matches/{id}`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WaitParams {
    pub(crate) wait_s: u64,
}

/// The parameters of `GET /v1/matches`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ListQuery {
    pub(crate) limit: Option<usize>,
}

/// Large enough for a full query of maximum-length values.
const FORM_BYTES_MAX: usize = 32 << 20;
/// Default number of entries in each list.
const LIMIT: usize = 20;

type Service = State<Arc<MatchingService>>;

pub(crate) fn routes(matching: Arc<MatchingService>) -> Router {
    Router::new()
        .route(ROUTE, get(serve_overview).post(handle_submit_query))
        .route(&format!("{ROUTE}/offer"), post(handle_refresh_offer))
        .route(&format!("{ROUTE}/{{id}}"), get(serve_query_results))
        .route(&format!("{ROUTE}/{{id}}/reveal"), post(handle_reveal))
        .route(&format!("{ROUTE}/{{id}}/approve"), post(handle_approve))
        .route(&format!("{ROUTE}/{{id}}/refuse"), post(handle_refuse))
        .with_state(matching)
}

async fn serve_overview(State(matching): Service, Params(query): Params<ListQuery>) -> ApiResult<MatchingOverview> {
    let limit = query.limit.unwrap_or(LIMIT);
    let overview = matching.run_blocking_with_service(move |service| {
        service.build_overview(&service.reader(AlertAuthor::operator().principal()), limit)
    });
    Ok(Json(overview.await?))
}

async fn handle_submit_query(
    State(matching): Service,
    caller: Caller,
    Params(WaitParams { wait_s }): Params<WaitParams>,
    body: Body,
) -> ApiResult<QueryView> {
    let form = read_json(body, FORM_BYTES_MAX).await?;
    let id = matching.submit_query(describe_caller(caller), form).await?;
    Ok(Json(matching.wait_for_results(id, wait_s).await?))
}

async fn serve_query_results(
    State(matching): Service,
    Path(id): Path<String>,
    Params(query): Params<WaitParams>,
) -> ApiResult<QueryView> {
    Ok(Json(matching.wait_for_results(parse_query_id(&id)?, query.wait_s).await?))
}

async fn handle_reveal(State(matching): Service, Path(id): Path<String>, body: Body) -> ApiResult<RevealedValue> {
    let id = parse_query_id(&id)?;
    let form = read_json(body, FORM_BYTES_MAX).await?;
    Ok(Json(matching.reveal_value(&AlertAuthor::operator(), id, form).await?))
}

async fn handle_approve(State(matching): Service, caller: Caller, Path(id): Path<String>) -> ApiResult<ReceivedQuery> {
    let id = parse_query_id(&id)?;
    caller.require_uid()?;
    Ok(Json(matching.approve_or_refuse_pending_query(describe_caller(caller), id, true).await?))
}

async fn handle_refuse(State(matching): Service, caller: Caller, Path(id): Path<String>) -> ApiResult<ReceivedQuery> {
    let id = parse_query_id(&id)?;
    Ok(Json(matching.approve_or_refuse_pending_query(describe_caller(caller), id, false).await?))
}

async fn handle_refresh_offer(State(matching): Service) -> ApiResult<OwnOffer> {
    Ok(Json(matching.replace_key_and_offer().await?))
}

fn describe_caller(caller: Caller) -> String {
    caller.uid.map_or_else(|| "the operator".to_owned(), |uid| format!("user {uid}"))
}

fn parse_query_id(text: &str) -> Result<ObjectUuid, ServiceError> {
    ObjectUuid::parse_hyphenated(&text.to_lowercase()).map_err(|_| {
        ServiceError::usage_error("invalid id: expected a UUID").with_hint("`cresset match list` shows the ids")
    })
}
