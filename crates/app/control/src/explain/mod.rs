//! Explains which units (separately labelled parts) of an object a hub receives, and why.

pub(crate) mod reasons;
pub mod text;
pub mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, Params, UploadLimiter, read};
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

pub(crate) fn routes(explainer: PolicyExplainer) -> Router {
    Router::new()
        .route("/v1/explain", get(explain).post(explain_document))
        .route("/v1/why-not", get(why_not).post(why_not_document))
        .with_state(explainer)
}

async fn explain(
    State(control): State<PolicyExplainer>,
    Params(query): Params<ExplainQuery>,
) -> ApiResult<ExplainResponse> {
    Ok(Json(control.explain(query, None).await?))
}

async fn explain_document(
    State(control): State<PolicyExplainer>,
    Params(query): Params<ExplainQuery>,
    body: Body,
) -> ApiResult<ExplainResponse> {
    let _permit = control.uploads.permit()?;
    Ok(Json(control.explain(query, Some(read(body, DOCUMENT_BYTES_MAX).await?)).await?))
}

async fn why_not(
    State(control): State<PolicyExplainer>,
    Params(query): Params<ExplainQuery>,
) -> ApiResult<ExplainResponse> {
    Ok(Json(control.why_not(query, None).await?))
}

async fn why_not_document(
    State(control): State<PolicyExplainer>,
    Params(query): Params<ExplainQuery>,
    body: Body,
) -> ApiResult<ExplainResponse> {
    let _permit = control.uploads.permit()?;
    Ok(Json(control.why_not(query, Some(read(body, DOCUMENT_BYTES_MAX).await?)).await?))
}
