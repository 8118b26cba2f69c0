//! The control routes behind `cresset connector taxii`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_hub::error::ServiceError;
use serde::{Deserialize, Serialize};

use crate::client::{SourceList, SourceStatus};
use crate::gateway::TaxiiGateway;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PollQuery {
    #[serde(default)]
    pub(crate) from_start: bool,
}

/// Response: the TAXII collections that this hub polls: position, counts of objects, rejected objects, last error.
pub(crate) const STATUS: Operation<(), SourceList> = Operation::get("/v1/taxii");

/// Request: `from_start`.
/// Response: one poll; the state of that collection afterwards.
pub(crate) const POLL: Operation<PollQuery, SourceStatus> = Operation::post_query("/v1/taxii/{name}/poll");

pub(crate) fn routes(taxii: Arc<TaxiiGateway>) -> Router {
    Routes::new(taxii).blocking(STATUS, list_source_statuses).awaiting(POLL, poll_named_source).finish()
}

fn list_source_statuses(taxii: &Arc<TaxiiGateway>, _: &Call, (): ()) -> Result<SourceList, ServiceError> {
    let sources = taxii.pollers().iter().map(|poller| poller.load_status()).collect::<Result<_, _>>()?;
    Ok(SourceList { sources })
}

async fn poll_named_source(taxii: Arc<TaxiiGateway>, call: Call, query: PollQuery) -> Result<SourceStatus, ApiError> {
    let name = call.id();
    let poller = taxii.pollers().iter().find(|poller| poller.name() == name).ok_or_else(|| {
        ServiceError::not_found_with_message(format!("no [[taxii]] entry is named `{name}`"))
            .with_hint("`cresset connector taxii status` lists them")
    })?;
    Ok(poller.poll(query.from_start).await?)
}
