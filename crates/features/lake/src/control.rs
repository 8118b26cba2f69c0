//! The control routes behind `cresset connector lake`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_protocol::log::events::ActionKind;
use serde::{Deserialize, Serialize};

use crate::export::LakeSummary;
use crate::job::LakeStatus;
use crate::service::{ExportRequest, LakeService};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LakeList {
    pub(crate) lakes: Vec<LakeStatus>,
}

/// Response: each `[[lake]]`: location, rows by table, backlog, last success, last error.
pub(crate) const STATUS: Operation<(), LakeList> = Operation::get("/v1/lake");

/// Request: `{"directory": "/absolute/path", "account": "...", "training": false}`.
/// Response: that account's tables are written there; their rows, and the files written.
pub(crate) const EXPORT: Operation<ExportRequest, LakeSummary> =
    Operation::post("/v1/lake/export").recorded_as(ActionKind::Export).naming("directory");

pub(crate) fn routes(lakes: Arc<LakeService>) -> Router {
    Routes::new(lakes)
        .blocking(STATUS, |lakes, _, ()| Ok(LakeList { lakes: lakes.status() }))
        .blocking(EXPORT, |lakes, _, request| lakes.export(&request))
        .finish()
}
