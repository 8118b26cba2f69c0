//! MISP servers that this hub exchanges events with, over the control API.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::response::PublishAnswer;
use cresset_misp::connector::{ConnectionTest, Connector, ConnectorList, ConnectorStatus, Direction, SyncReport};

use super::{Answer, Api};

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/v1/misp", get(list))
        .route("/v1/misp/{name}", get(status))
        .route("/v1/misp/{name}/test", post(test))
        .route("/v1/misp/{name}/pull", post(pull))
        .route("/v1/misp/{name}/push", post(push))
        .route("/v1/misp/{name}/withdraw/{event}", post(withdraw))
}

async fn list(State(api): State<Arc<Api>>) -> Answer<ConnectorList> {
    Ok(Json(ConnectorList { servers: api.misp.connectors().list() }))
}

async fn status(State(api): State<Arc<Api>>, Path(name): Path<String>) -> Answer<ConnectorStatus> {
    Ok(Json(find(&api, &name)?.status().map_err(ServiceError::from)?))
}

async fn test(State(api): State<Arc<Api>>, Path(name): Path<String>) -> Answer<ConnectionTest> {
    Ok(Json(find(&api, &name)?.test().await))
}

async fn pull(State(api): State<Arc<Api>>, Path(name): Path<String>) -> Answer<SyncReport> {
    Ok(Json(find(&api, &name)?.sync(Direction::Pull).await))
}

async fn withdraw(State(api): State<Arc<Api>>, Path((name, event)): Path<(String, String)>) -> Answer<PublishAnswer> {
    Ok(Json(find(&api, &name)?.withdraw(&event).await.map_err(ServiceError::from)?))
}

async fn push(State(api): State<Arc<Api>>, Path(name): Path<String>) -> Answer<SyncReport> {
    Ok(Json(find(&api, &name)?.sync(Direction::Push).await))
}

fn find<'a>(api: &'a Api, name: &str) -> Result<&'a Connector, ServiceError> {
    Ok(api.misp.connectors().find(name)?)
}
