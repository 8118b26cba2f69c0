//! The review queue.

pub(crate) mod answer;
pub mod cases;
pub mod commands;

use std::sync::Arc;

use axum::Router;
use cresset_api::orders::OperatorActionLog;
use cresset_api::{Operation, Routes};
use cresset_hub::catalog::Catalog;
use cresset_hub::ingest::IngestService;
use cresset_hub::log::LocalLog;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::response::{PublishResponse, UnitLabel};
use cresset_hub::review::{ReviewQueue, SourceBacklog};
use cresset_provenance::Store;
use serde::{Deserialize, Serialize};

/// Lists and resolves review cases.
#[derive(Clone)]
pub struct ReviewService {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) review: Arc<ReviewQueue>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) ingest: Arc<IngestService>,
    pub(super) action_log: OperatorActionLog,
}

/// Response: what waits for a person, with its clock.
const LIST: Operation<(), ReviewListResponse> = Operation::get("/v1/review");

/// Response: one case with its units and document.
const SHOW: Operation<(), ReviewCaseResponse> = Operation::get("/v1/review/{id}");

/// Request: `{"order": "release", "id": 4, "reason": "..."}`, or `drop`.
/// Response: takes another hub's object, or destroys it; its owner is told.
const DECIDE: Operation<ReviewDecisionRequest, CaseSummary> = Operation::post("/v1/review");

/// Request: `{"id": 4, "label": "green", "reason": "..."}`, or `role` and `units`; `distribution`; `document`.
/// Response: the next version of an own object, published or given back.
const ANSWER: Operation<ReviewAnswerRequest, AnsweredCase> = Operation::post("/v1/review/answer");

/// Response: what is held only because it is unlabelled or unclear, by source, with the text of a request.
const HELD: Operation<(), HeldContentResponse> = Operation::get("/v1/held");

pub(crate) fn routes(reviews: ReviewService) -> Router {
    Routes::new(reviews)
        .blocking(LIST, |reviews, _, ()| reviews.list_cases())
        .blocking(SHOW, |reviews, call, ()| reviews.load_case(call.number()?))
        .blocking(DECIDE, |reviews, call, request| reviews.decide_case(call.caller, request))
        .awaiting(ANSWER, async |reviews, call, request| Ok(reviews.answer_case(call.caller, request).await?))
        .blocking(HELD, |reviews, _, ()| reviews.summarise_held_content())
        .finish()
}

/// All open review cases.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReviewListResponse {
    /// Oldest first.
    pub cases: Vec<CaseSummary>,
}

/// A summary of a review case.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CaseSummary {
    /// The case number.
    pub id: u64,
    /// `received` from another hub, or an `own` object.
    pub kind: String,
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
    /// Title of the object.
    pub title: String,
    /// Country of the hub that it came from, or the organisation that made it.
    pub source: String,
    /// The reason code (`docs/reference/not-taken.md`), or the ids of the rules that require the review.
    pub reason: String,
    /// A description of the reason.
    pub words: String,
    /// Number of held units.
    pub units: u64,
    /// When the case was opened, in POSIX seconds.
    pub since: u64,
    /// The review deadline, in POSIX seconds.
    pub due: u64,
    /// Whether the deadline has passed.
    pub overdue: bool,
}

/// One case with all that a person needs to decide.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReviewCaseResponse {
    pub summary: CaseSummary,
    /// The held units.
    pub units: Vec<CaseUnit>,
    /// The native document.
    pub native: serde_json::Value,
    /// Suggested actions.
    pub advice: Vec<String>,
}

/// A unit that is held for review.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CaseUnit {
    pub unit: UnitLabel,
    /// Its value, where it has one.
    pub value: String,
    /// The rule that requires the review.
    pub rule: String,
}

/// A reviewer's decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Subcommand)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum ReviewDecisionRequest {
    /// Accept another hub's object unchanged.
    #[command(name = "approve")]
    Release {
        /// Its number in `cresset review list`.
        id: u64,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Erase another hub's object, or leave your own held content unsent.
    #[command(name = "reject")]
    Drop {
        /// Its number in `cresset review list`.
        id: u64,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

/// A reviewer's answer about one of this hub's objects. It becomes a tag in the next version, which is
/// published with the same addressing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct ReviewAnswerRequest {
    /// Its number in `cresset review list`.
    pub id: u64,
    /// TLP for content whose label is missing or unreadable, or whose text may restrict it: clear, green, amber, amber+strict, red.
    #[arg(long, value_name = "TLP")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Replace the MISP distribution that holds back your own event: connected, all.
    #[arg(long, value_name = "LEVEL")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distribution: Option<String>,
    /// Whom the identifiers belong to: attacker, victim, bystander.
    #[arg(long, conflicts_with = "label")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The text that looked like a restriction is not one. The content keeps its label.
    #[arg(long, conflicts_with_all = ["label", "role"])]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub false_alarm: bool,
    /// Numbers of the units that --role applies to [default: all that need a role].
    #[arg(long, value_name = "N,..", value_delimiter = ',', requires = "role")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<u32>,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    /// Return the corrected document instead of publishing it.
    #[arg(skip)]
    #[serde(default)]
    pub document: bool,
}

/// The result of answering a review case.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AnsweredCase {
    /// The correction to make at the source, so that later versions are not held again. Empty if the hub remembers the answer.
    pub at_the_source: String,
    /// The corrected document, if requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// The next version as it was published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub published: Option<PublishResponse>,
}

/// This hub's content that is held for a missing or unclear label.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldContentResponse {
    /// By organisation, the one with most units first.
    pub sources: Vec<SourceBacklog>,
}
