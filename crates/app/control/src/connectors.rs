//! Connectors to MISP servers and feeds.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use cresset_hub::publish::response::PublishAnswer;
use cresset_misp::MispGateway;
use cresset_misp::connector::{ConnectionTest, ConnectorList, ConnectorStatus, Direction, SyncReport};

use crate::http::Answer;

type Misp = State<Arc<MispGateway>>;

pub async fn list(State(misp): Misp) -> Answer<ConnectorList> {
    Ok(Json(ConnectorList { servers: misp.connectors().list() }))
}

pub async fn status(State(misp): Misp, Path(name): Path<String>) -> Answer<ConnectorStatus> {
    Ok(Json(misp.connectors().find(&name)?.status()?))
}

pub async fn test(State(misp): Misp, Path(name): Path<String>) -> Answer<ConnectionTest> {
    Ok(Json(misp.connectors().find(&name)?.test().await))
}

pub async fn pull(State(misp): Misp, Path(name): Path<String>) -> Answer<SyncReport> {
    Ok(Json(misp.connectors().find(&name)?.sync(Direction::Pull).await))
}

pub async fn withdraw(State(misp): Misp, Path((name, event)): Path<(String, String)>) -> Answer<PublishAnswer> {
    Ok(Json(misp.connectors().find(&name)?.withdraw(&event).await?))
}

pub async fn push(State(misp): Misp, Path(name): Path<String>) -> Answer<SyncReport> {
    Ok(Json(misp.connectors().find(&name)?.sync(Direction::Push).await))
}
