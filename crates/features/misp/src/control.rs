//! The control routes behind `cresset misp`.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::http::Answer;
use cresset_hub::publish::response::PublishAnswer;

use crate::connector::{ConnectionTest, ConnectorList, ConnectorStatus, Direction, SyncReport};
use crate::gateway::MispGateway;

type Misp = State<Arc<MispGateway>>;

pub(crate) fn routes(misp: Arc<MispGateway>) -> Router {
    Router::new()
        .route("/v1/misp", get(list))
        .route("/v1/misp/{name}", get(status))
        .route("/v1/misp/{name}/test", post(test))
        .route("/v1/misp/{name}/pull", post(pull))
        .route("/v1/misp/{name}/push", post(push))
        .route("/v1/misp/{name}/withdraw/{event}", post(withdraw))
        .with_state(misp)
}

async fn list(State(misp): Misp) -> Answer<ConnectorList> {
    Ok(Json(ConnectorList { servers: misp.connectors().list() }))
}

async fn status(State(misp): Misp, Path(name): Path<String>) -> Answer<ConnectorStatus> {
    Ok(Json(misp.connectors().find(&name)?.status()?))
}

async fn test(State(misp): Misp, Path(name): Path<String>) -> Answer<ConnectionTest> {
    Ok(Json(misp.connectors().find(&name)?.test().await))
}

async fn pull(State(misp): Misp, Path(name): Path<String>) -> Answer<SyncReport> {
    Ok(Json(misp.connectors().find(&name)?.sync(Direction::Pull).await))
}

async fn withdraw(State(misp): Misp, Path((name, event)): Path<(String, String)>) -> Answer<PublishAnswer> {
    Ok(Json(misp.connectors().find(&name)?.withdraw(&event).await?))
}

async fn push(State(misp): Misp, Path(name): Path<String>) -> Answer<SyncReport> {
    Ok(Json(misp.connectors().find(&name)?.sync(Direction::Push).await))
}
