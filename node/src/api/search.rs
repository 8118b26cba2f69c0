//! Searching over the control API: which objects brought a value.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::response::UnitLabel;
use serde::{Deserialize, Serialize};

use super::types::{Anchoring, ObjectSummary};
use super::{Answer, Api, Asked, asked, read};

/// A thousand long URLs.
const ORDER_BYTES_MAX: usize = 4 << 20;

/// `GET /v1/search?q=&limit=`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SearchQuery {
    /// The value, in any spelling.
    pub(crate) q: String,
    /// At most this many objects.
    #[serde(default)]
    pub(crate) limit: Option<usize>,
}

/// `POST /v1/search`: many values at once.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SearchOrder {
    /// The values, in any spelling.
    pub(crate) values: Vec<String>,
    /// At most this many objects for each.
    #[serde(default)]
    pub(crate) limit: Option<usize>,
}

/// What was found.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SearchAnswer {
    /// For each value, in the order of the question.
    pub(crate) values: Vec<SoughtValue>,
    /// Whether the index is being made anew after an update, so that older objects may be missing for a while.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) indexing: bool,
}

/// One value, and the objects that brought it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SoughtValue {
    /// As it was asked for.
    pub(crate) value: String,
    /// What it was read as, in words.
    pub(crate) kind: String,
    /// The newest first.
    pub(crate) objects: Vec<FoundObject>,
    /// Whether there may be others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) more: bool,
}

/// An object with units that hold the value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FoundObject {
    /// Which one, whose, and since when it is here.
    pub(crate) summary: ObjectSummary,
    /// Its title.
    pub(crate) title: String,
    /// How firmly its leaf is anchored.
    pub(crate) anchoring: Anchoring,
    /// The units; of a crowd the first ones.
    pub(crate) units: Vec<FoundUnit>,
}

/// A unit that holds the value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FoundUnit {
    /// The unit.
    pub(crate) unit: UnitLabel,
    /// What it says: an address in the network that was asked for, for example.
    pub(crate) value: String,
}

/// A result with what could not be searched.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SearchResponse {
    /// What was found.
    #[serde(flatten)]
    pub(crate) found: SearchAnswer,
    /// Stored objects that cannot be read; any of them may hold a value.
    #[serde(default)]
    pub(crate) unreadable_objects: u64,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/v1/search", get(one).post(many))
}

async fn one(State(api): State<Arc<Api>>, query: Asked<SearchQuery>) -> Answer<SearchResponse> {
    let SearchQuery { q, limit } = asked(query)?;
    search(&api, SearchOrder { values: vec![q], limit })
}

async fn many(State(api): State<Arc<Api>>, body: Body) -> Answer<SearchResponse> {
    let body = read(body, ORDER_BYTES_MAX).await?;
    let order = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    search(&api, order)
}

fn search(api: &Api, order: SearchOrder) -> Answer<SearchResponse> {
    let found = api.hub.search(order)?;
    Ok(Json(SearchResponse { found, unreadable_objects: api.hub.unreadable().objects }))
}
