//! The control routes behind `cresset connector csaf`.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, run_blocking};
use serde::{Deserialize, Serialize};

use crate::ProviderKey;

/// The key that signs the advisories.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeyResponse {
    /// As in `provider-metadata.json`.
    pub(crate) fingerprint: String,
}

pub(crate) fn routes(key: Arc<ProviderKey>) -> Router {
    Router::new()
        .route("/v1/csaf/key", post(handle_get_or_generate_key))
        .route("/v1/csaf/key/replace", post(handle_replace_key))
        .with_state(key)
}

async fn handle_get_or_generate_key(State(key): State<Arc<ProviderKey>>) -> ApiResult<KeyResponse> {
    let signing_key = run_blocking(move || key.load_or_generate()).await?;
    Ok(Json(KeyResponse { fingerprint: signing_key.fingerprint() }))
}

async fn handle_replace_key(State(key): State<Arc<ProviderKey>>) -> ApiResult<KeyResponse> {
    Ok(Json(KeyResponse { fingerprint: run_blocking(move || key.replace()).await? }))
}
