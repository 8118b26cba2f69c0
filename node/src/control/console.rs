//! One-time links to the web console.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::console::Link;
use cresset_console::Console;
use cresset_hub::error::ServiceError;

use super::http::{Answer, REQUEST_BYTES_MAX, read_json};
use super::socket::Caller;

pub(super) fn routes(console: Option<Arc<Console>>) -> Router {
    Router::new().route("/v1/console/link", post(link)).with_state(console)
}

async fn link(
    State(console): State<Option<Arc<Console>>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<Link> {
    let (request, user) = (read_json(body, REQUEST_BYTES_MAX).await?, caller.person()?);
    let console = console.ok_or_else(|| {
        ServiceError::usage("the console is off")
            .hint("set `listen = \"127.0.0.1:8444\"` in [console], and reload or restart the hub")
    })?;
    let link = tokio::task::block_in_place(|| console.link(&request))?;
    tracing::info!(user, account = link.account, "made a sign-in link for the console");
    Ok(Json(link))
}
