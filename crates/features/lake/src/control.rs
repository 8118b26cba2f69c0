//! The control routes behind `cresset connector lake`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_json, run_blocking};
use serde::{Deserialize, Serialize};

use crate::export::LakeSummary;
use crate::job::LakeStatus;
use crate::service::{ExportRequest, LakeService};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LakeList {
    pub(crate) lakes: Vec<LakeStatus>,
}

pub(crate) fn routes(lakes: Arc<LakeService>) -> Router {
    Router::new().route("/v1/lake", get(list_lakes)).route("/v1/lake/export", post(export_lake)).with_state(lakes)
}

async fn list_lakes(State(lakes): State<Arc<LakeService>>) -> Json<LakeList> {
    Json(LakeList { lakes: lakes.status() })
}

async fn export_lake(State(lakes): State<Arc<LakeService>>, body: Body) -> ApiResult<LakeSummary> {
    let request: ExportRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(run_blocking(move || lakes.export(&request)).await?))
}
