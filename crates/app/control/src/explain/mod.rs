//! Explains which units (separately labelled parts) of an object a hub receives, and why.

pub(crate) mod reasons;
pub mod text;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_hub::log::LocalLog;
use cresset_hub::policy::PolicyService;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_hub::publish::request::{Lane, PublishQuery};
use cresset_hub::publish::response::UnitLabel;
use cresset_provenance::Store;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Explains policy decisions.
#[derive(Clone)]
pub struct PolicyExplainer {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) policy: Arc<PolicyService>,
    pub(super) publisher: Arc<Publisher>,
}

/// Request: `hub`, `object` (the UUID of something that this hub published).
/// Response: from the record of the newest release that gave that hub anything, else of the newest: for each unit
/// whether that hub got it, by which rules, the inputs that decided, and ways for it to get the rest.
pub(crate) const EXPLAIN_OBJECT: Operation<ExplainQuery, ExplainResponse> = Operation::get("/v1/explain");

/// Request: as `GET /v1/explain`.
/// Response: what would have to be different for that hub to get the rest.
pub(crate) const WHY_NOT_OBJECT: Operation<ExplainQuery, ExplainResponse> = Operation::get("/v1/why-not");

/// Request: `hub`, and `media_type`, `group`, `to`, `only` as for a publish; body: a document.
/// Response: as `GET /v1/explain`, for the result of publishing it now; nothing is logged or stored.
pub(crate) const EXPLAIN_DOCUMENT: Operation<ExplainQuery, ExplainResponse> =
    Operation::post_query("/v1/explain").reading();

/// Request: as `POST /v1/explain`.
/// Response: as `GET /v1/why-not`, for the result of publishing it now.
pub(crate) const WHY_NOT_DOCUMENT: Operation<ExplainQuery, ExplainResponse> =
    Operation::post_query("/v1/why-not").reading();

pub(crate) fn routes(explainer: PolicyExplainer) -> Router {
    Routes::new(explainer)
        .awaiting(EXPLAIN_OBJECT, async |explainer, _, query| {
            Ok(explainer.explain_release_decisions(query, None).await?)
        })
        .awaiting(WHY_NOT_OBJECT, async |explainer, _, query| Ok(explainer.suggest_changes(query, None).await?))
        .awaiting(EXPLAIN_DOCUMENT, async |explainer, mut call, query| {
            let document = call.read_upload(DOCUMENT_BYTES_MAX).await?;
            Ok(explainer.explain_release_decisions(query, Some(document)).await?)
        })
        .awaiting(WHY_NOT_DOCUMENT, async |explainer, mut call, query| {
            let document = call.read_upload(DOCUMENT_BYTES_MAX).await?;
            Ok(explainer.suggest_changes(query, Some(document)).await?)
        })
        .finish()
}

/// The query of `/v1/explain` and `/v1/why-not`. `GET` explains the published `object`; `POST` explains the document in the body.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExplainQuery {
    /// The recipient hub, by country, domain or hexadecimal id.
    pub hub: String,
    /// UUID of an object that this hub published.
    pub object: Option<String>,
    /// The document's media type.
    pub media_type: Option<String>,
    /// Recipient sharing groups, as in `publish --group`.
    pub group: Option<String>,
    /// Recipient hubs, as in `publish --to`.
    pub to: Option<String>,
    /// Send only to the named recipients, as in `publish --only`.
    #[serde(default)]
    pub only: bool,
    /// Delivery priority, as in `publish --lane`.
    #[serde(default)]
    pub lane: Lane,
}

impl ExplainQuery {
    /// How the document would be addressed.
    pub fn to_publish_query(&self) -> PublishQuery {
        let media_type = self.media_type.clone();
        let group = self.group.clone();
        let to = self.to.clone();
        PublishQuery { media_type, group, to, only: self.only, lane: self.lane, ..PublishQuery::default() }
    }

    /// Whether any addressing option is set.
    pub fn has_addressing_options(&self) -> bool {
        self.group.is_some() || self.to.is_some() || self.only || self.lane != Lane::Normal
    }
}

/// What one hub gets, and why.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExplainResponse {
    /// The hub's two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Each object of the document.
    pub objects: Vec<ExplainedObject>,
    /// Whether the search for changes stopped early at its limit.
    #[serde(default)]
    pub cut_short: bool,
}

/// The explanation for one object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExplainedObject {
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
    /// Number of units in the object.
    pub units: usize,
    /// Units that the hub has, or would get.
    pub released: usize,
    /// Whether the object is already published.
    pub published: bool,
    /// One entry per group of units with the same decision. `why-not` lists only withheld units.
    pub answers: Vec<ExplainedUnits>,
}

/// A group of units with the same decision, and its reasons.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExplainedUnits {
    pub units: Vec<UnitLabel>,
    /// Whether the hub gets them.
    pub released: bool,
    /// Time of the release decision, in POSIX seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decided_at: Option<u64>,
    /// The matching rules, with the deciding rule first.
    pub reasons: Vec<ExplainedRule>,
    /// Obligations that are applied to the units before release.
    pub obligations: Vec<String>,
    /// For `why-not`: alternative sets of changes, each of which would release the units. Empty if none was found.
    pub ways: Vec<Vec<String>>,
}

/// A policy rule that contributed to a release decision.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExplainedRule {
    pub id: String,
    /// The rule's description.
    pub words: String,
    /// Article of the consortium agreement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clause: Option<String>,
    /// `baseline`, `consortium` or `national`.
    pub layer: String,
    /// Inputs that decided whether it applies, by the names that policies use; null for an absent one.
    pub inputs: BTreeMap<String, Value>,
}
