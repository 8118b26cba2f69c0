//! Plans of a release over the control API: looked at, approved by a second person.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::post;
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::response::PublishedObject;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::socket::Caller;
use super::types::GateWord;
use super::{Answer, Api, Asked, asked, read};

/// `POST /v1/plans?plan_bytes=` with a plan file as body, and the document behind it if there is one, says what it would release and
/// how it stands; `POST /v1/plans/approve?plan_bytes=&reason=` approves the two.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PlanAnswer {
    /// Hexadecimal digest of the file.
    pub(crate) digest: String,
    /// POSIX seconds at which it was made.
    pub(crate) made: u64,
    /// POSIX seconds until which it can be approved and executed.
    pub(crate) until: u64,
    /// Roster that it was made under.
    pub(crate) roster_version: u64,
    /// What each hub would get.
    pub(crate) objects: Vec<PublishedObject>,
    /// Who has approved it.
    pub(crate) approved_by: Vec<GateWord>,
    /// Whether the document came with it and would go out exactly so now.
    #[serde(default)]
    pub(crate) fits: bool,
    /// Why it cannot be executed any more; without the document, as far as that shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) outdated: Option<String>,
}

/// Query of both.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PlanQuery {
    /// So many octets of the body are the plan, the others the document; all of it is the plan, if absent.
    #[serde(default)]
    pub(crate) plan_bytes: Option<u64>,
    /// Why; recorded.
    #[serde(default)]
    pub(crate) reason: String,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/v1/plans", post(look)).route("/v1/plans/approve", post(approve))
}

async fn look(State(api): State<Arc<Api>>, query: Asked<PlanQuery>, body: Body) -> Answer<PlanAnswer> {
    let query = asked(query)?;
    let _permit = api.uploads.try_acquire().map_err(|_| ServiceError::busy())?;
    let body = read(body, bytes_max(&query)).await?;
    Ok(Json(tokio::task::block_in_place(|| api.hub.plan(&query, &body))?))
}

async fn approve(
    State(api): State<Arc<Api>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    query: Asked<PlanQuery>,
    body: Body,
) -> Answer<PlanAnswer> {
    let query = asked(query)?;
    let _permit = api.uploads.try_acquire().map_err(|_| ServiceError::busy())?;
    let body = read(body, bytes_max(&query)).await?;
    Ok(Json(tokio::task::block_in_place(|| api.hub.approve_plan(caller, query, &body))?))
}

fn bytes_max(query: &PlanQuery) -> usize {
    let document = if query.plan_bytes.is_some() { usize::try_from(OBJECT_BYTES_MAX).unwrap_or(usize::MAX) } else { 0 };
    document.saturating_add(PLAN_FILE_BYTES_MAX)
}
