//! The pages for monitoring: `/healthz`, `/readyz` and `/metrics`. They answer before the node runs, since a start can take long.

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use tokio::sync::watch;

use crate::control::status::Status;
use crate::metrics;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const NOT_RUNNING: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, "the hub is starting or stopping\n");

/// The node's status while it runs.
type Running = watch::Receiver<Option<Status>>;

pub(crate) fn router(running: Running) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(scrape))
        .with_state(running)
}

async fn ready(State(running): State<Running>) -> Response {
    let Some(status) = running.borrow().clone() else { return NOT_RUNNING.into_response() };
    match status.not_ready().as_slice() {
        [] => "ok\n".into_response(),
        reasons => (StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n") + "\n").into_response(),
    }
}

async fn scrape(State(running): State<Running>) -> Response {
    let Some(status) = running.borrow().clone() else { return NOT_RUNNING.into_response() };
    match metrics::render(&status.figures()) {
        Ok(text) => ([(header::CONTENT_TYPE, OPENMETRICS)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
