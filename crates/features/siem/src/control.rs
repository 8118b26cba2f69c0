//! The control routes behind `cresset connector siem`.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};

use crate::gateway::SiemGateway;
use crate::status::StreamList;

pub(crate) fn routes(siem: Arc<SiemGateway>) -> Router {
    Router::new().route("/v1/siem", get(list_streams)).with_state(siem)
}

async fn list_streams(State(siem): State<Arc<SiemGateway>>) -> Json<StreamList> {
    Json(siem.status())
}
