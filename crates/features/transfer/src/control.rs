//! The control routes behind `cresset transfer`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_body_within_limit, read_json, run_blocking};
use cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX;
use serde::{Deserialize, Serialize};

use crate::export::ExportStatus;
use crate::import::ImportStatus;
use crate::service::{TransferService, TransferStatus};

/// The public key to which senders encrypt their files for this hub.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TransferKeyResponse {
    /// The fingerprint that both operators compare to verify the key.
    pub(crate) fingerprint: String,
    pub(crate) key: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ResendRequest {
    /// The name of a `[[transfer_out]]`, or the hub id of its receiver.
    pub(crate) name: String,
    /// The first file that the receiver lacks.
    pub(crate) from: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ResumeRequest {
    pub(crate) partner: String,
    pub(crate) reason: String,
}

pub(crate) fn routes(transfers: Arc<TransferService>) -> Router {
    Router::new()
        .route("/v1/transfers", get(handle_status))
        .route("/v1/transfers/key", post(handle_get_or_generate_key))
        .route("/v1/transfers/key/replace", post(handle_replace_key))
        .route("/v1/transfers/resend", post(handle_resend))
        .route("/v1/transfers/resume", post(handle_resume))
        .route("/v1/transfers/{partner}/roster", post(handle_import_roster))
        .with_state(transfers)
}

async fn handle_status(State(transfers): State<Arc<TransferService>>) -> Json<TransferStatus> {
    Json(transfers.collect_status())
}

async fn handle_get_or_generate_key(State(transfers): State<Arc<TransferService>>) -> ApiResult<TransferKeyResponse> {
    let key = run_blocking(move || transfers.get_or_generate_public_key()).await?;
    Ok(Json(TransferKeyResponse { fingerprint: key.fingerprint().to_string(), key: key.to_text() }))
}

async fn handle_replace_key(State(transfers): State<Arc<TransferService>>) -> ApiResult<TransferKeyResponse> {
    let key = run_blocking(move || transfers.replace_key()).await?;
    Ok(Json(TransferKeyResponse { fingerprint: key.fingerprint().to_string(), key: key.to_text() }))
}

async fn handle_resend(State(transfers): State<Arc<TransferService>>, body: Body) -> ApiResult<ExportStatus> {
    let request: ResendRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(run_blocking(move || transfers.schedule_resend(&request.name, request.from)).await?))
}

async fn handle_resume(
    State(transfers): State<Arc<TransferService>>,
    caller: Caller,
    body: Body,
) -> ApiResult<ImportStatus> {
    let request: ResumeRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    let user = caller.require_uid()?;
    Ok(Json(run_blocking(move || transfers.resume_import_after_fork(&request.partner, user, &request.reason)).await?))
}

async fn handle_import_roster(
    State(transfers): State<Arc<TransferService>>,
    Path(partner): Path<String>,
    body: Body,
) -> ApiResult<ImportStatus> {
    let file = read_body_within_limit(body, ROSTER_CHAIN_BYTES_MAX).await?;
    Ok(Json(run_blocking(move || transfers.import_roster_or_suspension(&partner, &file)).await?))
}
