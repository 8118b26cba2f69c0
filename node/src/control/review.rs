//! The review queue.

pub(crate) mod answer;
pub(crate) mod cases;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_hub::catalog::Catalog;
use cresset_hub::ingest::Ingest;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::Membership;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::response::{PublishAnswer, UnitLabel};
use cresset_hub::review::{HeldSource, ReviewQueue};
use cresset_provenance::Store;
use serde::{Deserialize, Serialize};

use super::http::{Answer, REQUEST_BYTES_MAX, read_json};
use super::orders::Orders;
use super::socket::Caller;

/// `GET /v1/review`: everything that waits for a person.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ReviewAnswer {
    /// Oldest first.
    pub(crate) cases: Vec<CaseSummary>,
}

/// One thing that waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CaseSummary {
    /// By which the other calls name it.
    pub(crate) id: u64,
    /// `received` from another hub, or an `own` object.
    pub(crate) kind: String,
    /// Hyphenated UUID.
    pub(crate) uuid: String,
    /// Version.
    pub(crate) version: u64,
    /// Title of the object.
    pub(crate) title: String,
    /// Country of the hub that it came from, or the organisation that made it.
    pub(crate) source: String,
    /// Code of the reason (`docs/reference/not-taken.md`), or the rules that ask.
    pub(crate) reason: String,
    /// The same in words.
    pub(crate) words: String,
    /// Units that wait.
    pub(crate) units: u64,
    /// POSIX seconds since when it waits.
    pub(crate) since: u64,
    /// POSIX seconds until which somebody should have looked.
    pub(crate) due: u64,
    /// Whether that is over.
    pub(crate) overdue: bool,
}

/// `GET /v1/review/{id}`: one case with all that a person needs to decide.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CaseAnswer {
    /// Summary.
    pub(crate) summary: CaseSummary,
    /// The units that wait.
    pub(crate) units: Vec<CaseUnit>,
    /// The native document.
    pub(crate) native: serde_json::Value,
    /// What can be done.
    pub(crate) advice: Vec<String>,
}

/// A unit that waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CaseUnit {
    /// The unit.
    pub(crate) unit: UnitLabel,
    /// Its value, where it has one.
    pub(crate) value: String,
    /// The rule that asks.
    pub(crate) rule: String,
}

/// `POST /v1/review`: what a person decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum ReviewOrder {
    /// Take another hub's object as it is.
    Release {
        /// Which.
        id: u64,
        /// Why; recorded.
        reason: String,
    },
    /// Destroy another hub's object, or leave an own one as it is.
    Drop {
        /// Which.
        id: u64,
        /// Why; recorded.
        reason: String,
    },
}

/// `POST /v1/review/answer`: what a person knows about an own object. It becomes a tag in the next version, which is published to
/// whom the object was published before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AnswerRequest {
    /// Which.
    pub(crate) id: u64,
    /// Why; recorded.
    pub(crate) reason: String,
    /// How it is marked: `clear`, `green`, `amber`, `amber+strict`, `red`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) label: Option<String>,
    /// MISP distribution in place of the one that holds the operator's own file: `connected` or `all`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) distribution: Option<String>,
    /// Whose identifiers the units hold: `attacker`, `victim`, `bystander`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) role: Option<String>,
    /// The signs of restriction that hold it restrict nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) false_alarm: bool,
    /// Positions of the units that the role is about; all that ask, if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) units: Vec<u32>,
    /// Give the corrected document back instead of publishing it.
    #[serde(default)]
    pub(crate) document: bool,
}

/// What became of the answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AnsweredCase {
    /// What to change at the source, so that its next version has it too. Empty if the hub remembers the answer.
    pub(crate) at_the_source: String,
    /// The corrected document, where it was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) document: Option<String>,
    /// The next version as it was published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) published: Option<PublishAnswer>,
}

/// `GET /v1/held`: own objects of which something is held only because it is unlabelled or unclear.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HeldAnswer {
    /// By organisation, the one with most units first.
    pub(crate) sources: Vec<HeldSource>,
}

/// What these routes need.
#[derive(Clone)]
pub(crate) struct Reviews {
    pub(super) store: Arc<Store>,
    pub(super) membership: Arc<Membership>,
    pub(super) log: Arc<LocalLog>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) review: Arc<ReviewQueue>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) ingest: Arc<Ingest>,
    pub(super) orders: Orders,
}

pub(super) fn routes(control: Reviews) -> Router {
    Router::new()
        .route("/v1/review", get(list).post(order))
        .route("/v1/review/{id}", get(show))
        .route("/v1/review/answer", post(answer))
        .route("/v1/held", get(held))
        .with_state(control)
}

async fn list(State(control): State<Reviews>) -> Answer<ReviewAnswer> {
    Ok(Json(control.review()?))
}

async fn show(State(control): State<Reviews>, Path(id): Path<u64>) -> Answer<CaseAnswer> {
    Ok(Json(control.case(id)?))
}

async fn order(
    State(control): State<Reviews>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<CaseSummary> {
    let order = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(tokio::task::block_in_place(|| control.decide_case(caller, order))?))
}

async fn answer(
    State(control): State<Reviews>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<AnsweredCase> {
    let request = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(control.answer_case(caller, request).await?))
}

async fn held(State(control): State<Reviews>) -> Answer<HeldAnswer> {
    Ok(Json(control.held()?))
}
