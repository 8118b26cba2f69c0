//! The control routes behind `cresset connector notify`.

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
        .route("/v1/notify", get(list_channels))
        .route("/v1/notify/{name}/test", post(send_test_message))
        .with_state(notifier)
}

async fn list_channels(State(notifier): State<Arc<Notifier>>) -> ApiResult<ChannelList> {
    Ok(Json(ChannelList { channels: notifier.status() }))
}

async fn send_test_message(
    State(notifier): State<Arc<Notifier>>,
    Path(name): Path<String>,
) -> ApiResult<ChannelStatus> {
    Ok(Json(notifier.send_test_message(&name).await?))
}
