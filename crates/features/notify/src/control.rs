//! The control routes behind `cresset notify`.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::http::ApiResult;
use serde::{Deserialize, Serialize};

use crate::channel::ChannelStatus;
use crate::service::Notifier;

/// `GET /v1/notify`
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ChannelList {
    pub(crate) channels: Vec<ChannelStatus>,
}

pub(crate) fn routes(notifier: Arc<Notifier>) -> Router {
    Router::new()
        .route("/v1/notify", get(handle_list))
        .route("/v1/notify/{name}/test", post(handle_test))
        .with_state(notifier)
}

async fn handle_list(State(notifier): State<Arc<Notifier>>) -> ApiResult<ChannelList> {
    Ok(Json(ChannelList { channels: notifier.status() }))
}

async fn handle_test(State(notifier): State<Arc<Notifier>>, Path(name): Path<String>) -> ApiResult<ChannelStatus> {
    Ok(Json(notifier.send_test_message(&name).await?))
}
