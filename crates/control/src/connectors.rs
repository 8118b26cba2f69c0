//! Connectors to MISP servers and feeds.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::response::PublishAnswer;
use cresset_misp::MispGateway;
use cresset_misp::connector::{ConnectionTest, Connector, ConnectorList, ConnectorStatus, Direction, SyncReport};

use crate::http::Answer;

pub fn routes(state: Arc<MispGateway>) -> Router {
    Router::new()
        .route("/v1/misp", get(list))
        .route("/v1/misp/{name}", get(status))
        .route("/v1/misp/{name}/test", post(test))
        .route("/v1/misp/{name}/pull", post(pull))
        .route("/v1/misp/{name}/push", post(push))
        .route("/v1/misp/{name}/withdraw/{event}", post(withdraw))
        .with_state(state)
}

async fn list(State(misp): State<Arc<MispGateway>>) -> Answer<ConnectorList> {
    Ok(Json(ConnectorList { servers: misp.connectors().list() }))
}

async fn status(State(misp): State<Arc<MispGateway>>, Path(name): Path<String>) -> Answer<ConnectorStatus> {
    Ok(Json(find(&misp, &name)?.status().map_err(ServiceError::from)?))
}

async fn test(State(misp): State<Arc<MispGateway>>, Path(name): Path<String>) -> Answer<ConnectionTest> {
    Ok(Json(find(&misp, &name)?.test().await))
}

async fn pull(State(misp): State<Arc<MispGateway>>, Path(name): Path<String>) -> Answer<SyncReport> {
    Ok(Json(find(&misp, &name)?.sync(Direction::Pull).await))
}

async fn withdraw(
    State(misp): State<Arc<MispGateway>>,
    Path((name, event)): Path<(String, String)>,
) -> Answer<PublishAnswer> {
    Ok(Json(find(&misp, &name)?.withdraw(&event).await?))
}

async fn push(State(misp): State<Arc<MispGateway>>, Path(name): Path<String>) -> Answer<SyncReport> {
    Ok(Json(find(&misp, &name)?.sync(Direction::Push).await))
}

fn find<'a>(misp: &'a MispGateway, name: &str) -> Result<&'a Connector, ServiceError> {
    Ok(misp.connectors().find(name)?)
}
