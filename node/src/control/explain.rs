//! Why a hub gets what it gets of an object.

pub(crate) mod reasons;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_hub::membership::Membership;
use cresset_hub::policy::Policy;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::request::{Lane, PublishQuery};
use cresset_hub::publish::response::UnitLabel;
use cresset_protocol::ids::HubId;
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_provenance::Store;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::http::{Answer, Asked, Refusal, Uploads, asked, read};

/// `GET /v1/explain?hub=&object=` about something published; `POST` with `publish`'s parameters and a document as body. `/v1/why-not`
/// takes the same.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExplainQuery {
    /// Country, domain or hexadecimal id.
    pub(crate) hub: String,
    /// UUID of an object that this hub published.
    #[serde(default)]
    pub(crate) object: Option<String>,
    /// As for `publish`.
    #[serde(default)]
    pub(crate) media_type: Option<String>,
    /// As for `publish`.
    #[serde(default)]
    pub(crate) group: Option<String>,
    /// As for `publish`.
    #[serde(default)]
    pub(crate) to: Option<String>,
    /// As for `publish`.
    #[serde(default)]
    pub(crate) only: bool,
    /// As for `publish`.
    #[serde(default)]
    pub(crate) lane: Lane,
}

impl ExplainQuery {
    /// How the document would be addressed.
    pub(crate) fn addressing(&self) -> PublishQuery {
        let (media_type, group, to) = (self.media_type.clone(), self.group.clone(), self.to.clone());
        PublishQuery { media_type, group, to, only: self.only, lane: self.lane, ..PublishQuery::default() }
    }

    /// Whether it says how.
    pub(crate) fn is_addressed(&self) -> bool {
        self.group.is_some() || self.to.is_some() || self.only || self.lane != Lane::Normal
    }
}

/// What one hub gets, and why.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ExplainAnswer {
    /// Two letters.
    pub(crate) country: String,
    /// DNS name.
    pub(crate) domain: String,
    /// Each object of the document.
    pub(crate) objects: Vec<ExplainedObject>,
    /// So much was asked about that ways were not looked for to the end.
    #[serde(default)]
    pub(crate) cut_short: bool,
}

/// One object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ExplainedObject {
    /// Hyphenated UUID.
    pub(crate) uuid: String,
    /// Version.
    pub(crate) version: u64,
    /// Units in it.
    pub(crate) units: usize,
    /// Units that the hub has, or would get.
    pub(crate) released: usize,
    /// Whether it is out.
    pub(crate) published: bool,
    /// Answers, each for all units that fare alike. `why-not` has those alone that the hub does not get.
    pub(crate) answers: Vec<ExplainedUnits>,
}

/// Units that fare alike, and why.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ExplainedUnits {
    /// The units.
    pub(crate) units: Vec<UnitLabel>,
    /// Whether the hub gets them.
    pub(crate) released: bool,
    /// When a release decided so, POSIX seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) decided_at: Option<u64>,
    /// The rules that decided, the one that speaks first in front.
    pub(crate) reasons: Vec<ExplainedRule>,
    /// What is done to them before they go.
    pub(crate) obligations: Vec<String>,
    /// Ways for the hub to get them, of `why-not`: everything in one of them has to be so. Empty if none was found.
    pub(crate) ways: Vec<Vec<String>>,
}

/// A rule that decided.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ExplainedRule {
    /// Its id.
    pub(crate) id: String,
    /// What it says.
    pub(crate) words: String,
    /// Article of the consortium agreement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) clause: Option<String>,
    /// `baseline`, `consortium` or `national`.
    pub(crate) layer: String,
    /// Inputs that decided whether it applies, by the names that policies use; null for an absent one.
    pub(crate) inputs: BTreeMap<String, Value>,
}

/// What these routes need.
#[derive(Clone)]
pub(crate) struct Explainer {
    pub(super) me: HubId,
    pub(super) store: Arc<Store>,
    pub(super) membership: Arc<Membership>,
    pub(super) policy: Arc<Policy>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) uploads: Uploads,
}

pub(super) fn routes(control: Explainer) -> Router {
    Router::new()
        .route("/v1/explain", get(explain).post(explain_document))
        .route("/v1/why-not", get(why_not).post(why_not_document))
        .with_state(control)
}

async fn explain(State(control): State<Explainer>, query: Asked<ExplainQuery>) -> Answer<ExplainAnswer> {
    Ok(Json(control.explain(asked(query)?, None).await?))
}

async fn explain_document(
    State(control): State<Explainer>,
    query: Asked<ExplainQuery>,
    body: Body,
) -> Answer<ExplainAnswer> {
    let query = asked(query)?;
    let _permit = control.uploads.permit()?;
    Ok(Json(control.explain(query, Some(document(body).await?)).await?))
}

async fn why_not(State(control): State<Explainer>, query: Asked<ExplainQuery>) -> Answer<ExplainAnswer> {
    Ok(Json(control.why_not(asked(query)?, None).await?))
}

async fn why_not_document(
    State(control): State<Explainer>,
    query: Asked<ExplainQuery>,
    body: Body,
) -> Answer<ExplainAnswer> {
    let query = asked(query)?;
    let _permit = control.uploads.permit()?;
    Ok(Json(control.why_not(query, Some(document(body).await?)).await?))
}

async fn document(body: Body) -> Result<Vec<u8>, Refusal> {
    read(body, usize::try_from(OBJECT_BYTES_MAX).unwrap_or(usize::MAX)).await
}
