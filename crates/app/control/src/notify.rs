//! Notification channels.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::http::Answer;
use cresset_api::notify::ChannelList;
use cresset_notify::{ChannelStatus, Notifier};

pub fn routes(notifier: Arc<Notifier>) -> Router {
    Router::new().route("/v1/notify", get(list)).route("/v1/notify/{name}/test", post(test)).with_state(notifier)
}

async fn list(State(notifier): State<Arc<Notifier>>) -> Answer<ChannelList> {
    Ok(Json(ChannelList { channels: notifier.status() }))
}

async fn test(State(notifier): State<Arc<Notifier>>, Path(name): Path<String>) -> Answer<ChannelStatus> {
    Ok(Json(notifier.test(&name).await?))
}
