//! The data lake.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use cresset_api::lake::LakeList;
use cresset_lake::{ExportRequest, Lakes, Summary};

use crate::http::{Answer, REQUEST_BYTES_MAX, blocking, read_json};

pub async fn list(State(lakes): State<Arc<Lakes>>) -> Json<LakeList> {
    Json(LakeList { lakes: lakes.status() })
}

pub async fn export(State(lakes): State<Arc<Lakes>>, body: Body) -> Answer<Summary> {
    let request: ExportRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(blocking(move || lakes.export(&request)).await?))
}
