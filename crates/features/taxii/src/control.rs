//! The control routes behind `cresset connector taxii`.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::http::{ApiResult, Params};
use cresset_hub::error::ServiceError;
use serde::Deserialize;

use crate::client::{SourceList, SourceStatus};
use crate::gateway::TaxiiGateway;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PollQuery {
    #[serde(default)]
    from_start: bool,
}

pub(crate) fn routes(taxii: Arc<TaxiiGateway>) -> Router {
    Router::new()
        .route("/v1/taxii", get(list_source_statuses))
        .route("/v1/taxii/{name}/poll", post(poll_named_source))
        .with_state(taxii)
}

async fn list_source_statuses(State(taxii): State<Arc<TaxiiGateway>>) -> ApiResult<SourceList> {
    let sources = taxii.pollers().iter().map(|poller| poller.load_status()).collect::<Result<_, _>>()?;
    Ok(Json(SourceList { sources }))
}

async fn poll_named_source(
    State(taxii): State<Arc<TaxiiGateway>>,
    Path(name): Path<String>,
    Params(query): Params<PollQuery>,
) -> ApiResult<SourceStatus> {
    let poller = taxii.pollers().iter().find(|poller| poller.name() == name).ok_or_else(|| {
        ServiceError::not_found_with_message(format!("no [[taxii]] entry is named `{name}`"))
            .with_hint("`cresset connector taxii status` lists them")
    })?;
    Ok(Json(poller.poll(query.from_start).await?))
}
