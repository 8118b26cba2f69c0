//! Explains which units (separately labelled parts) of an object a hub receives, and why.

#[cfg(test)]
mod tests;
pub mod text;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Router;
use cresset_api::routes::run_blocking;
use cresset_api::{Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::MembershipSnapshot;
use cresset_hub::order::PublishParameters;
use cresset_hub::policy;
use cresset_hub::policy::PolicyService;
use cresset_hub::publish::history::{PublishedVersion, ReleaseRecord};
use cresset_hub::publish::intake::{self, DOCUMENT_BYTES_MAX, IntakeOptions};
use cresset_hub::publish::request::{Lane, PublishQuery};
use cresset_hub::publish::response::UnitLabel;
use cresset_hub::publish::{self, PlannedPublish, Publisher};
use cresset_hub::text::format_utc_time;
use cresset_policy::explain::{
    DecisionExplanation, RuleExplanation, SuggestedChange, SuggestionBudget, explain, why_not,
};
use cresset_policy::release::ReleaseAudit;
use cresset_policy::{Engine, Outcome, PolicyBundle};
use cresset_protocol::ids::{GroupId, ObjectUuid};
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::object::units::Units;
use cresset_provenance::Store;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::objects::label_unit;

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
pub const WHY_NOT_OBJECT: Operation<ExplainQuery, ExplainResponse> = Operation::get("/v1/why-not");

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
    fn has_addressing_options(&self) -> bool {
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
    #[serde(skip_serializing_if = "Option::is_none")]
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clause: Option<String>,
    /// `baseline`, `consortium` or `national`.
    pub layer: String,
    /// Inputs that decided whether it applies, by the names that policies use; null for an absent one.
    pub inputs: BTreeMap<String, Value>,
}

impl PolicyExplainer {
    /// Explains which units a hub received from an object, or would receive from a document.
    pub async fn explain_release_decisions(
        &self,
        query: ExplainQuery,
        file: Option<Vec<u8>>,
    ) -> Result<ExplainResponse, ServiceError> {
        let subject = self.resolve_target(&query, file)?;
        let recipient = self.resolve_recipient(&query.hub)?;
        run_blocking(move || recipient.explain_recorded_or_planned_decisions(subject)).await
    }

    /// Finds changes that would let a hub receive the withheld units, under the current roster and policy.
    async fn suggest_changes(
        &self,
        query: ExplainQuery,
        file: Option<Vec<u8>>,
    ) -> Result<ExplainResponse, ServiceError> {
        let subject = self.resolve_target(&query, file)?;
        let recipient = self.resolve_recipient(&query.hub)?;
        run_blocking(move || recipient.suggest_changes_for_target(subject)).await
    }

    fn resolve_target(&self, query: &ExplainQuery, document: Option<Vec<u8>>) -> Result<ExplainTarget, ServiceError> {
        match (document, &query.object) {
            (Some(native), None) => {
                Ok(ExplainTarget::Document(native, self.publisher.resolve_parameters(&query.to_publish_query())?))
            }
            (None, Some(uuid)) if !query.has_addressing_options() => {
                let uuid = ObjectUuid::parse_hyphenated(uuid);
                uuid.map(ExplainTarget::Published).map_err(|_| ServiceError::usage_error("`object` must be a UUID"))
            }
            _ => Err(ServiceError::usage_error(
                "a published object can be explained only with the recipients that it was addressed to",
            )
            .with_hint("to try other recipients, pass the file instead of the UUID")),
        }
    }

    fn plan_file_release(
        &self,
        file: Vec<u8>,
        parameters: &PublishParameters,
    ) -> Result<Vec<PlannedPublish>, ServiceError> {
        let format = self.publisher.find_format(parameters.media_type.as_deref());
        let (native, _) = intake::prepare_document(&self.publisher, format, file, IntakeOptions::default(), None)?;
        Ok(publish::parse_and_plan(&self.publisher, &native, parameters)?)
    }

    fn resolve_recipient(&self, text: &str) -> Result<ExplainedRecipient, ServiceError> {
        let control = self.clone();
        let snapshot = self.log.membership.snapshot();
        let hub = snapshot.roster.find(text).map_err(ServiceError::not_found_with_message)?.clone();
        if hub.id == control.log.me {
            return Err(ServiceError::usage_error("you named the local hub; name another hub"));
        }
        Ok(ExplainedRecipient { explainer: control, snapshot, hub })
    }
}

#[expect(clippy::large_enum_variant, reason = "a request has one")]
enum ExplainTarget {
    Published(ObjectUuid),
    /// A document as it would be published.
    Document(Vec<u8>, PublishParameters),
}

struct ExplainedRecipient {
    explainer: PolicyExplainer,
    snapshot: Arc<MembershipSnapshot>,
    hub: HubEntry,
}

impl ExplainedRecipient {
    /// Explains the recorded decisions about a published object, or the planned ones about a document.
    fn explain_recorded_or_planned_decisions(&self, subject: ExplainTarget) -> Result<ExplainResponse, ServiceError> {
        let objects = match subject {
            ExplainTarget::Published(uuid) => {
                let published = PublishedVersion::load_newest(&self.explainer.publisher, &uuid)?;
                vec![self.explain_published_version(&published)?]
            }
            ExplainTarget::Document(file, parameters) => {
                let planned = self.explainer.plan_file_release(file, &parameters)?;
                planned.iter().map(|planned| self.explain_planned_release(planned)).collect::<Result<_, _>>()?
            }
        };
        Ok(self.build_response(objects))
    }

    /// Plans the release of `subject`, and suggests changes for the units that this hub would not get.
    fn suggest_changes_for_target(&self, subject: ExplainTarget) -> Result<ExplainResponse, ServiceError> {
        let (planned, received) = match subject {
            ExplainTarget::Published(uuid) => {
                let published = PublishedVersion::load_newest(&self.explainer.publisher, &uuid)?;
                let (parsed, parameters) = published.to_object_and_parameters()?;
                let planned = publish::plan_already_marked_object(&self.explainer.publisher, parsed, &parameters)?;

                let decided = self.find_releases_with_decision(&published);
                let received = decided.iter().flat_map(|(release, at)| release.released_units(*at));
                (planned, Some(BTreeSet::from_iter(received)))
            }
            ExplainTarget::Document(file, parameters) => (self.explainer.plan_file_release(file, &parameters)?, None),
        };

        let mut budget = SuggestionBudget::default();
        let objects =
            planned.iter().map(|planned| self.explain_withheld_units(planned, received.as_ref(), &mut budget));
        let answer = self.build_response(objects.collect::<Result<_, _>>()?);
        Ok(ExplainResponse { cut_short: budget.are_used_up(), ..answer })
    }

    fn build_response(&self, objects: Vec<ExplainedObject>) -> ExplainResponse {
        let country = self.hub.country.to_string();
        ExplainResponse { country, domain: self.hub.domain.clone(), objects, cut_short: false }
    }

    /// Explains each unit by the newest release that sent it to the hub, or else by the newest release. A later publish never
    /// revokes a unit.
    fn explain_published_version(&self, published: &PublishedVersion) -> Result<ExplainedObject, ServiceError> {
        let decided = self.find_releases_with_decision(published);
        let labels = label_units(&published.units);
        let Some(&(newest, newest_at)) = decided.first() else {
            return Err(ServiceError::not_found("a release decision for that hub, which was not a member then,"));
        };

        let mut unexplained: BTreeSet<u32> = (0u32..).zip(&labels).map(|(unit, _)| unit).collect();
        let mut answers = Vec::new();
        for (release, at) in &decided {
            let given = release.released_units(*at);
            answers.extend(self.explain_units(release, *at, &(&unexplained & &given), &labels)?);
            unexplained = &unexplained - &given;
        }
        answers.extend(self.explain_units(newest, newest_at, &unexplained, &labels)?);
        Ok(ExplainedObject { published: true, ..build_explained_object(&newest.table, &labels, answers) })
    }

    /// The releases that contain a decision for this hub, each with the hub's index among the recipients.
    fn find_releases_with_decision<'a>(&self, published: &'a PublishedVersion) -> Vec<(&'a ReleaseRecord, usize)> {
        published
            .releases
            .iter()
            .filter_map(|release| Some((release, self.find_recipient_index(&release.table)?)))
            .collect()
    }

    fn find_recipient_index(&self, table: &ReleaseAudit) -> Option<usize> {
        table.recipients.iter().position(|recipient| recipient.hub == self.hub.id)
    }

    fn explain_units(
        &self,
        release: &ReleaseRecord,
        at: usize,
        units: &BTreeSet<u32>,
        labels: &[UnitLabel],
    ) -> Result<Vec<ExplainedUnits>, ServiceError> {
        if units.is_empty() {
            return Ok(Vec::new());
        }
        let mut explained =
            explain(&*load_policy_engine_for_decision(&self.explainer, &release.table)?, &release.table, at);
        explained.iter_mut().for_each(|one| one.units.retain(|unit| units.contains(unit)));
        let explained = explained.into_iter().filter(|one| !one.units.is_empty());
        Ok(explained
            .map(|one| ExplainedUnits { decided_at: Some(release.at.0), ..to_explained_units(one, labels) })
            .collect())
    }

    fn explain_planned_release(&self, planned: &PlannedPublish) -> Result<ExplainedObject, ServiceError> {
        let table = &planned.plan.audit;
        let labels = label_units(&planned.parsed.object.units);
        let at = self.find_recipient_index(table).ok_or_else(|| ServiceError::not_found("that hub"))?;
        let explained = explain(&*load_policy_engine_for_decision(&self.explainer, table)?, table, at);
        Ok(build_explained_object(
            table,
            &labels,
            explained.into_iter().map(|one| to_explained_units(one, &labels)).collect(),
        ))
    }

    /// Answers "why does that hub not get all of this object?". Lists the withheld units (separately labelled
    /// parts), each with the alternative sets of changes that would release it. `budget` limits the search for such
    /// changes. `received` holds the units that the hub already has of a published object, and is `None` for an
    /// unpublished document.
    fn explain_withheld_units(
        &self,
        planned: &PlannedPublish,
        received: Option<&BTreeSet<u32>>,
        budget: &mut SuggestionBudget,
    ) -> Result<ExplainedObject, ServiceError> {
        // The table holds policy's decision for each unit and recipient. Find this hub in it.
        let table = &planned.plan.audit;
        let labels = label_units(&planned.parsed.object.units);
        let recipient_index = self.find_recipient_index(table).ok_or_else(|| ServiceError::not_found("that hub"))?;

        // Ask the policy engine which changes would make it release more to this hub.
        let engine = load_policy_engine_for_decision(&self.explainer, table)?;
        let suggestions = why_not(&engine, table, recipient_index, &self.snapshot.groups_of(&self.hub), budget);

        // Each decision covers a group of units.
        let mut answers = Vec::new();
        for decision in explain(&engine, table, recipient_index) {
            let ways = match decision.outcome {
                // Policy permits these units now, though an earlier release may have withheld them.
                Outcome::Permit => vec![vec!["you publish it again".to_owned()]],
                Outcome::Forbid => suggestions
                    .iter()
                    .filter(|suggestion| suggestion.units == decision.units)
                    .flat_map(|suggestion| &suggestion.ways)
                    .map(|changes| changes.iter().map(|change| self.describe_change(change)).collect())
                    .collect(),
            };
            if let Some(withheld) = narrow_to_withheld_units(decision, received) {
                answers.push(ExplainedUnits { released: false, ways, ..to_explained_units(withheld, &labels) });
            }
        }

        Ok(ExplainedObject { published: received.is_some(), ..build_explained_object(table, &labels, answers) })
    }

    /// Describes a suggested change, to complete the sentence "the hub would get this if ...".
    fn describe_change(&self, change: &SuggestedChange) -> String {
        let country = self.hub.country;
        match change {
            SuggestedChange::NameHub => format!("you publish it with --to {country}"),
            SuggestedChange::AddressGroup(group) => format!("you publish it with --group {}", self.group_name(group)),
            SuggestedChange::WithoutOnly => "you publish it without --only".to_owned(),
            SuggestedChange::Wait(until) => format!("you publish it again after {}", format_utc_time(until.0)),
            SuggestedChange::WholeExercise => "the whole object is marked as an exercise".to_owned(),
            SuggestedChange::AttackersIdentifier => "it is marked as the attacker's identifier".to_owned(),
            SuggestedChange::CorrectLabel => "its TLP label is corrected".to_owned(),
            SuggestedChange::AllowCountry(country) => format!("its marking allows {country}"),
            SuggestedChange::AllowHub => "its marking allows this hub".to_owned(),
            SuggestedChange::JoinGroup(group) => {
                format!("{country} is in the sharing group {}", self.group_name(group))
            }
            SuggestedChange::LiftGroups => "its marking is not limited to sharing groups".to_owned(),
            SuggestedChange::KeepLonger => "its marking lets it be kept longer".to_owned(),
            SuggestedChange::Relabel(Reverse(label)) => format!("its owner marks it {label}"),
            SuggestedChange::ActiveMember => format!("{country} is an active member again"),
        }
    }

    fn group_name(&self, id: &GroupId) -> String {
        self.snapshot.groups.get(id).map_or_else(|| id.to_string(), |group| group.name.clone())
    }
}

/// Limits a decision to the units that the hub has not `received` or, for an unpublished document, would not get.
/// Returns `None` if there are no such units.
fn narrow_to_withheld_units(
    mut decision: DecisionExplanation,
    received: Option<&BTreeSet<u32>>,
) -> Option<DecisionExplanation> {
    if let Some(received) = received {
        decision.units.retain(|unit| !received.contains(unit));
    } else if decision.outcome == Outcome::Permit {
        return None;
    }
    if decision.units.is_empty() { None } else { Some(decision) }
}

/// The engine that made a decision: the current engine, or one rebuilt from the stored policy bundles.
fn load_policy_engine_for_decision(
    control: &PolicyExplainer,
    table: &ReleaseAudit,
) -> Result<Arc<Engine>, ServiceError> {
    let in_force = control.policy.current_engine();
    if in_force.bundles() == table.bundles {
        return Ok(in_force);
    }
    let bundle = |digest| {
        let missing = || ServiceError::not_found("the policy that it was decided under");
        policy::load_stored_bundle(&control.store, digest)?.ok_or_else(missing)
    };
    let bundles: Vec<PolicyBundle> = table.bundles.iter().map(bundle).collect::<Result<_, ServiceError>>()?;
    Engine::with_bundles(&bundles).map(Arc::new).map_err(|_| {
        ServiceError::usage_error("the decision was made by another version of this program").with_hint(
            "export its record with `cresset audit export`, and read it with that version of `cresset-audit`",
        )
    })
}

fn label_units(units: &Units) -> Vec<UnitLabel> {
    units.iter().enumerate().map(|(at, unit)| label_unit(at, &unit)).collect()
}

/// Builds the explanation of an object, with `published` unset. `answers` covers all units, or only the withheld ones.
fn build_explained_object(
    table: &ReleaseAudit,
    labels: &[UnitLabel],
    mut answers: Vec<ExplainedUnits>,
) -> ExplainedObject {
    answers.sort_by_key(|answer| answer.units.first().map(|unit| unit.position));
    let held: usize = answers.iter().filter(|answer| !answer.released).map(|answer| answer.units.len()).sum();
    ExplainedObject {
        uuid: table.object.hyphenated(),
        version: table.version.0,
        units: labels.len(),
        released: labels.len().saturating_sub(held),
        published: false,
        answers,
    }
}

fn to_explained_units(explained: DecisionExplanation, labels: &[UnitLabel]) -> ExplainedUnits {
    ExplainedUnits {
        units: explained.units.iter().filter_map(|at| labels.get(*at as usize).cloned()).collect(),
        released: explained.outcome == Outcome::Permit,
        decided_at: None,
        reasons: explained.reasons.into_iter().map(to_explained_rule).collect(),
        obligations: explained.obligations.iter().map(|obligation| obligation.name().to_owned()).collect(),
        ways: Vec::new(),
    }
}

fn to_explained_rule(RuleExplanation { rule, inputs }: RuleExplanation) -> ExplainedRule {
    ExplainedRule {
        id: rule.id.clone(),
        words: rule.words.clone(),
        clause: rule.clause.clone(),
        layer: rule.layer.name().to_owned(),
        inputs,
    }
}
