//! Explains which units (separately labelled parts) of an object a hub receives, and why.

pub(crate) mod reasons;
pub mod text;
pub mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, Params, UploadLimiter, read_body_within_limit};
use cresset_hub::log::LocalLog;
use cresset_hub::policy::PolicyService;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_provenance::Store;

use self::types::{ExplainQuery, ExplainResponse};

/// Explains policy decisions.
#[derive(Clone)]
pub struct PolicyExplainer {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) policy: Arc<PolicyService>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) uploads: UploadLimiter,
}

pub(crate) fn build_router(explainer: PolicyExplainer) -> Router {
    Router::new()
        .route("/v1/explain", get(handle_explain).post(handle_explain_document))
        .route("/v1/why-not", get(handle_suggest_object_changes).post(handle_suggest_document_changes))
        .with_state(explainer)
}

async fn handle_explain(
    State(control): State<PolicyExplainer>,
    Params(query): Params<ExplainQuery>,
) -> ApiResult<ExplainResponse> {
    Ok(Json(control.explain_release_decisions(query, None).await?))
}

async fn handle_explain_document(
    State(control): State<PolicyExplainer>,
    Params(query): Params<ExplainQuery>,
    body: Body,
) -> ApiResult<ExplainResponse> {
    let _permit = control.uploads.try_acquire()?;
    Ok(Json(
        control.explain_release_decisions(query, Some(read_body_within_limit(body, DOCUMENT_BYTES_MAX).await?)).await?,
    ))
}

async fn handle_suggest_object_changes(
    State(control): State<PolicyExplainer>,
    Params(query): Params<ExplainQuery>,
) -> ApiResult<ExplainResponse> {
    Ok(Json(control.suggest_changes(query, None).await?))
}

async fn handle_suggest_document_changes(
    State(control): State<PolicyExplainer>,
    Params(query): Params<ExplainQuery>,
    body: Body,
) -> ApiResult<ExplainResponse> {
    let _permit = control.uploads.try_acquire()?;
    Ok(Json(control.suggest_changes(query, Some(read_body_within_limit(body, DOCUMENT_BYTES_MAX).await?)).await?))
}
