//! Explains which units (separately labelled parts) of an object a hub receives, and why.

pub(crate) mod reasons;
pub mod text;
pub mod types;

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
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
}

/// Request: `hub`, `object` (the UUID of something that this hub published).
/// Response: from the record of the newest release that gave that hub anything, else of the newest: for each unit
/// whether that hub got it, by which rules, the inputs that decided, and ways for it to get the rest.
pub(crate) const EXPLAIN_OBJECT: Operation<ExplainQuery, ExplainResponse> = Operation::get("/v1/explain");

/// Request: as `GET /v1/explain`.
/// Response: what would have to be different for that hub to get the rest.
pub(crate) const WHY_NOT_OBJECT: Operation<ExplainQuery, ExplainResponse> = Operation::get("/v1/why-not");

/// Request: `hub`, and `media_type`, `group`, `to`, `only` as for a publish; body: a document.
/// Response: as `GET /v1/explain`, for the result of publishing it now; nothing is logged or stored.
pub(crate) const EXPLAIN_DOCUMENT: Operation<ExplainQuery, ExplainResponse> =
    Operation::post_query("/v1/explain").reading();

/// Request: as `POST /v1/explain`.
/// Response: as `GET /v1/why-not`, for the result of publishing it now.
pub(crate) const WHY_NOT_DOCUMENT: Operation<ExplainQuery, ExplainResponse> =
    Operation::post_query("/v1/why-not").reading();

pub(crate) fn routes(explainer: PolicyExplainer) -> Router {
    Routes::new(explainer)
        .awaiting(EXPLAIN_OBJECT, async |explainer, _, query| {
            Ok(explainer.explain_release_decisions(query, None).await?)
        })
        .awaiting(WHY_NOT_OBJECT, async |explainer, _, query| Ok(explainer.suggest_changes(query, None).await?))
        .awaiting(EXPLAIN_DOCUMENT, async |explainer, mut call, query| {
            let document = call.read_upload(DOCUMENT_BYTES_MAX).await?;
            Ok(explainer.explain_release_decisions(query, Some(document)).await?)
        })
        .awaiting(WHY_NOT_DOCUMENT, async |explainer, mut call, query| {
            let document = call.read_upload(DOCUMENT_BYTES_MAX).await?;
            Ok(explainer.suggest_changes(query, Some(document)).await?)
        })
        .finish()
}
