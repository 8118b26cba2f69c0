//! The TAXII collections that this hub polls.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::http::{Answer, Asked, asked};
use cresset_hub::error::ServiceError;
use cresset_taxii::TaxiiGateway;
use cresset_taxii::client::{SourceList, SourceStatus};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PollQuery {
    #[serde(default)]
    from_start: bool,
}

pub fn routes(taxii: Arc<TaxiiGateway>) -> Router {
    Router::new().route("/v1/taxii", get(list)).route("/v1/taxii/{name}/poll", post(poll)).with_state(taxii)
}

async fn list(State(taxii): State<Arc<TaxiiGateway>>) -> Answer<SourceList> {
    let sources = taxii.pollers().iter().map(|poller| poller.status()).collect::<Result<_, _>>()?;
    Ok(Json(SourceList { sources }))
}

async fn poll(
    State(taxii): State<Arc<TaxiiGateway>>,
    Path(name): Path<String>,
    query: Asked<PollQuery>,
) -> Answer<SourceStatus> {
    let poller = taxii.pollers().iter().find(|poller| poller.name() == name).ok_or_else(|| {
        ServiceError::not_found_text(format!("no [[taxii]] entry is named `{name}`"))
            .hint("`cresset taxii status` lists them")
    })?;
    Ok(Json(poller.poll(asked(query)?.from_start).await?))
}
