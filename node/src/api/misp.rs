//! MISP servers that this hub exchanges events with, over the control API.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_hub::publish::response::PublishAnswer;
use serde::{Deserialize, Serialize};

use super::{Answer, Api};
use crate::national::link::Direction;

/// `GET /v1/misp`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MispServers {
    /// Every configured server.
    pub(crate) servers: Vec<MispServer>,
}

/// One server, as configured.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MispServer {
    /// Its name here.
    pub(crate) name: String,
    /// Its address.
    pub(crate) url: String,
    /// Whether this hub publishes what its organisations publish.
    pub(crate) pull: bool,
    /// Whether it gets what this hub's organisation may see.
    pub(crate) push: bool,
    /// How often, in seconds.
    pub(crate) every_s: u64,
}

/// `GET /v1/misp/NAME`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MispStatus {
    /// The server.
    pub(crate) server: MispServer,
    /// How many events came to what.
    pub(crate) outcomes: BTreeMap<String, usize>,
    /// Those that somebody may want to look at.
    pub(crate) events: Vec<MispEvent>,
    /// The last exchange since the hub started.
    pub(crate) last: Option<MispRun>,
}

/// `POST /v1/misp/NAME/pull` and `push`: one exchange.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MispRun {
    /// `pull` or `push`.
    pub(crate) direction: String,
    /// When it ended, POSIX seconds.
    pub(crate) finished: u64,
    /// How many events came to what in it.
    pub(crate) outcomes: BTreeMap<String, usize>,
    /// The events that it dealt with, as far as there is room.
    pub(crate) events: Vec<MispEvent>,
    /// Sightings that either side learned of.
    #[serde(default)]
    pub(crate) sightings: usize,
    /// Why it ended early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    /// What to do next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hint: Option<String>,
}

/// What became of an event.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MispEvent {
    /// Hyphenated UUID.
    pub(crate) uuid: String,
    /// Stable code, for scripts.
    pub(crate) outcome: String,
    /// Why, for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) detail: String,
}

/// `POST /v1/misp/NAME/test`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MispTest {
    /// The server.
    pub(crate) server: MispServer,
    /// What answers there.
    pub(crate) version: String,
    /// What should be better, onward links among it.
    pub(crate) warnings: Vec<String>,
    /// Why it does not work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<String>,
    /// What to do next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hint: Option<String>,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/v1/misp", get(list))
        .route("/v1/misp/{name}", get(status))
        .route("/v1/misp/{name}/test", post(test))
        .route("/v1/misp/{name}/pull", post(pull))
        .route("/v1/misp/{name}/push", post(push))
        .route("/v1/misp/{name}/withdraw/{event}", post(withdraw))
}

async fn list(State(api): State<Arc<Api>>) -> Answer<MispServers> {
    Ok(Json(MispServers { servers: api.links.list() }))
}

async fn status(State(api): State<Arc<Api>>, Path(name): Path<String>) -> Answer<MispStatus> {
    Ok(Json(api.links.find(&name)?.status()?))
}

async fn test(State(api): State<Arc<Api>>, Path(name): Path<String>) -> Answer<MispTest> {
    Ok(Json(api.links.find(&name)?.test().await))
}

async fn pull(State(api): State<Arc<Api>>, Path(name): Path<String>) -> Answer<MispRun> {
    Ok(Json(api.links.find(&name)?.exchange(Direction::Pull).await))
}

async fn withdraw(State(api): State<Arc<Api>>, Path((name, event)): Path<(String, String)>) -> Answer<PublishAnswer> {
    Ok(Json(api.links.find(&name)?.withdraw(&event).await?))
}

async fn push(State(api): State<Arc<Api>>, Path(name): Path<String>) -> Answer<MispRun> {
    Ok(Json(api.links.find(&name)?.exchange(Direction::Push).await))
}
