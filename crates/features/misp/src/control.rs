//! The control routes behind `cresset connector misp`.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::http::ApiResult;
use cresset_hub::publish::response::PublishResponse;

use crate::connector::{ConnectionTest, ConnectorList, ConnectorStatus, SyncDirection, SyncReport};
use crate::gateway::MispGateway;

type Misp = State<Arc<MispGateway>>;

pub(crate) fn routes(misp: Arc<MispGateway>) -> Router {
    Router::new()
        .route("/v1/misp", get(list_connectors))
        .route("/v1/misp/{name}", get(get_connector_status))
        .route("/v1/misp/{name}/test", post(test_connection))
        .route("/v1/misp/{name}/pull", post(run_pull))
        .route("/v1/misp/{name}/push", post(run_push))
        .route("/v1/misp/{name}/withdraw/{event}", post(withdraw_event))
        .with_state(misp)
}

async fn list_connectors(State(misp): Misp) -> ApiResult<ConnectorList> {
    Ok(Json(ConnectorList { servers: misp.connectors().list() }))
}

async fn get_connector_status(State(misp): Misp, Path(name): Path<String>) -> ApiResult<ConnectorStatus> {
    Ok(Json(misp.connectors().find(&name)?.load_status()?))
}

async fn test_connection(State(misp): Misp, Path(name): Path<String>) -> ApiResult<ConnectionTest> {
    Ok(Json(misp.connectors().find(&name)?.test_connection().await))
}

async fn run_pull(State(misp): Misp, Path(name): Path<String>) -> ApiResult<SyncReport> {
    Ok(Json(misp.connectors().find(&name)?.sync_with_retries(SyncDirection::Pull).await))
}

async fn withdraw_event(State(misp): Misp, Path((name, event)): Path<(String, String)>) -> ApiResult<PublishResponse> {
    Ok(Json(misp.connectors().find(&name)?.empty_and_withdraw_event(&event).await?))
}

async fn run_push(State(misp): Misp, Path(name): Path<String>) -> ApiResult<SyncReport> {
    Ok(Json(misp.connectors().find(&name)?.sync_with_retries(SyncDirection::Push).await))
}
