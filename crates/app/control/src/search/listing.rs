//! Why a value is in the block lists, or is not.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_analysis::resolve::explain_withholding;
use cresset_api::http::{ApiResult, read_json};
use cresset_api::reading::{find_account_principal, internal_principal};
use cresset_feeds::BlockLists;
use cresset_gateway::{GatewayContext, GrowthLimit};
use cresset_hub::access::{CarriedMarkings, ObjectHandle, OutputTarget, Reader};
use cresset_hub::benign::parse_value;
use cresset_hub::detection::{IndicatorAssessor, SCORE_MAX};
use cresset_hub::error::ServiceError;
use cresset_interop::benign::{Guard, is_checked};
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::observable::{DomainName, Observable, SearchValue};
use cresset_policy::{Client, ClientKind, ExportSurface};
use cresset_protocol::ids::ObjectUuid;

use super::types::{
    BlockListExplainRequest, BlockListExplainResponse, BlockListExplanation, ReportVerdict, ValueSearchRequest,
    ValueSearchResult,
};
use super::{ORDER_BYTES_MAX, ValueSearchService};

const REPORTS_PER_OBJECT_MAX: usize = 20;

/// Explains why values are or are not in the block lists.
#[derive(Clone)]
pub struct BlockListExplainer {
    pub search: ValueSearchService,
    pub context: GatewayContext,
    pub block_lists: Arc<BlockLists>,
}

pub(crate) fn build_router(listing: BlockListExplainer) -> Router {
    Router::new().route("/v1/search/explain", post(handle_explain)).with_state(listing)
}

async fn handle_explain(State(control): State<BlockListExplainer>, body: Body) -> ApiResult<BlockListExplainResponse> {
    let request: BlockListExplainRequest = read_json(body, ORDER_BYTES_MAX).await?;
    Ok(Json(cresset_tasks::block_in_place(|| control.explain_listing_of_values(request))?))
}

/// A stored object's indicators, and which of them an account's block lists may include.
struct ExaminedObject {
    handle: ObjectHandle,
    indicators: Vec<Indicator>,
    served: HashSet<ObjectUuid>,
    served_without_pap: HashSet<ObjectUuid>,
}

/// Whether one indicator puts a value into the block lists, and why.
struct ListingVerdict {
    listed: bool,
    /// `None` if policy withholds the indicator.
    score: Option<u8>,
    reason: String,
}

impl BlockListExplainer {
    /// Answers "why is this address blocked, or why not?". For each value in the request, finds the reports that
    /// mention it, and says for each whether it puts the value in an account's block lists (the lists that
    /// firewalls download). Blocks the thread.
    pub fn explain_listing_of_values(
        &self,
        request: BlockListExplainRequest,
    ) -> Result<BlockListExplainResponse, ServiceError> {
        if request.min_score > SCORE_MAX {
            return Err(ServiceError::usage_error(format!("a score is a number from 0 to {SCORE_MAX}")));
        }

        // Without an account, explain the lists of the hub's own organisation.
        let system = Client { need_to_know: true, ..Client::new(ClientKind::Organisation) };
        let principal = match &request.account {
            Some(name) => find_account_principal(&self.context, name)?,
            None => internal_principal("search --explain", system),
        };

        // Find the objects that contain the values. The guard is the allowlist of known harmless values.
        let found = self.search.search(ValueSearchRequest { values: request.values, limit: request.limit })?.values;
        let guard = self.context.publisher.benign().get_or_rebuild_guard();

        // Read with the same permissions as the account's block lists, which go to machines and carry no labels.
        let request_lifetime = Arc::new(());
        let output = OutputTarget::for_machine(ExportSurface::BlockList, CarriedMarkings::None);
        let reader = self.context.access.reader(principal, output, Arc::downgrade(&request_lifetime));
        let assessor =
            IndicatorAssessor::new(&reader, &self.context.sightings)?.with_scores().with_min_score(request.min_score);

        // Start with what is known about each value itself: whether it is protected as benign.
        let mut explanations: Vec<_> =
            found.iter().map(|sought| Self::create_explanation_without_reports(sought, &guard)).collect();
        self.add_verdicts_for_all_objects(&reader, &assessor, &found, &mut explanations)?;

        // A trusted feed lists networks that are guarded otherwise.
        for explanation in explanations.iter_mut().filter(|explanation| explanation.listed) {
            explanation.guard = None;
        }
        Ok(BlockListExplainResponse { explanations })
    }

    /// Creates a value's explanation, without any reports yet.
    fn create_explanation_without_reports(sought: &ValueSearchResult, guard: &Guard) -> BlockListExplanation {
        let benign_reason = parse_value(&sought.value).ok().and_then(|value| guard.check(&value));
        BlockListExplanation {
            value: sought.value.clone(),
            listed: false,
            guard: benign_reason.map(|reason| reason.to_string()),
            reports: Vec::new(),
        }
    }

    /// Adds a verdict on each report of each value. `found` and `explanations` list the values in the same order.
    fn add_verdicts_for_all_objects(
        &self,
        reader: &Reader<'_>,
        assessor: &IndicatorAssessor<'_>,
        found: &[ValueSearchResult],
        explanations: &mut [BlockListExplanation],
    ) -> Result<(), ServiceError> {
        for ((country, uuid), indices) in group_values_by_object(found) {
            let Some(object) = self.load_indicators_with_visibility(reader, uuid)? else { continue };
            for index in indices {
                let Some(explanation) = explanations.get_mut(index) else { continue };
                self.add_block_list_verdicts(explanation, assessor, &object, country, uuid)?;
            }
        }
        Ok(())
    }

    /// Adds one object's part to the explanation of why a value is, or is not, in the block lists. Each matching
    /// indicator (reported sign of an attack) gets a verdict, up to a limit, attributed to `country` and `uuid`.
    /// Also sets `explanation.listed` if one of them blocks the whole value.
    fn add_block_list_verdicts(
        &self,
        explanation: &mut BlockListExplanation,
        assessor: &IndicatorAssessor<'_>,
        object: &ExaminedObject,
        country: &str,
        uuid: &str,
    ) -> Result<(), ServiceError> {
        // Parse the value twice: as a search term to find matches, and exactly, to see whether a match covers all
        // of it.
        let sought = SearchValue::read(&explanation.value);
        let exact_value = match DomainName::from_wildcard(&explanation.value) {
            Some(_) => Some(Observable::read(&explanation.value)),
            None => parse_value(&explanation.value).ok(),
        };

        let matching = object.indicators.iter().flat_map(|indicator| split_by_matching_value(indicator, &sought));
        for (value, indicator) in matching.take(REPORTS_PER_OBJECT_MAX) {
            let ListingVerdict { listed, score, reason } =
                self.decide_block_list_verdict(assessor, object, &value, indicator)?;

            // A listed part of the value, such as one address of a network, does not list all of it.
            explanation.listed |= listed && exact_value.as_ref().is_some_and(|exact| entry_covers_value(&value, exact));

            let object = uuid.to_owned();
            let country = country.to_owned();
            let value = value.to_string();
            explanation.reports.push(ReportVerdict { object, country, value, listed, score, reason });
        }
        Ok(())
    }

    fn load_indicators_with_visibility(
        &self,
        reader: &Reader<'_>,
        uuid: &str,
    ) -> Result<Option<ExaminedObject>, ServiceError> {
        let Ok(uuid) = ObjectUuid::parse_hyphenated(uuid) else { return Ok(None) };
        let Some(handle) = reader.current_handle(&uuid)? else { return Ok(None) };
        let Some(whole) = self.search.catalog.open_if_readable(&handle.object)? else { return Ok(None) };
        let schema = self.search.catalog.formats.schema(&whole.share().media_type);
        let served = |reader: &Reader<'_>| -> Result<HashSet<ObjectUuid>, ServiceError> {
            let Some(authorised) = reader.open(&handle)? else { return Ok(HashSet::new()) };
            Ok(indicators(schema, authorised.view()).map(|indicator| indicator.uuid).collect())
        };
        Ok(Some(ExaminedObject {
            indicators: indicators(schema, &whole).collect(),
            served: served(reader)?,
            served_without_pap: served(&reader.ignoring_pap())?,
            handle,
        }))
    }

    /// Decides whether `value`, as reported by `indicator`, is in the block lists, and says why. It must be fit for
    /// detection, be served to the account, and not be held back for an operator.
    fn decide_block_list_verdict(
        &self,
        assessor: &IndicatorAssessor<'_>,
        object: &ExaminedObject,
        value: &Observable,
        indicator: Indicator,
    ) -> Result<ListingVerdict, ServiceError> {
        let uuid = indicator.uuid;
        let tlp = indicator.marking.tlp;
        let pap = indicator.marking.pap;

        // Ask whether the indicator itself is good enough to block on. A batch of one yields one decision.
        let decision = assessor.assess_indicators(Some(&object.handle), &[indicator])?.pop();
        let decision = decision.ok_or_else(|| ServiceError::internal("an indicator has no decision"))?;

        // The score is shown only if the account gets this indicator.
        let is_served = object.served.contains(&uuid);
        let score = if is_served { Some(decision.score) } else { None };
        if !decision.is_fit_for_detection() {
            return Ok(ListingVerdict { listed: false, score, reason: decision.to_string() });
        }

        // The indicator is fit for blocking, but policy or its PAP (permissible actions) may withhold it.
        if !is_served {
            let reason = explain_withholding(object.served_without_pap.contains(&uuid), tlp, pap);
            return Ok(ListingVerdict { listed: false, score, reason });
        }

        Ok(match self.describe_approval_obstacle(object, value)? {
            Some(reason) => ListingVerdict { listed: false, score, reason },
            None => ListingVerdict { listed: true, score, reason: decision.to_string() },
        })
    }

    /// Says why a value lacks the operator's approval that it needs if its source grew suddenly. `None` if it is
    /// listed.
    fn describe_approval_obstacle(
        &self,
        object: &ExaminedObject,
        value: &Observable,
    ) -> Result<Option<String>, ServiceError> {
        let obstacle = self.block_lists.explain_exclusion(&object.handle.object.uuid, &value.to_string())?;
        Ok(obstacle.map(|obstacle| format!("{obstacle}; see `cresset blocklist status`")))
    }
}

/// Groups the values' indices by the country and UUID of the objects that hold them, so that each is opened once.
fn group_values_by_object(found: &[ValueSearchResult]) -> BTreeMap<(&str, &str), Vec<usize>> {
    let mut by_object: BTreeMap<(&str, &str), Vec<usize>> = BTreeMap::new();
    for (index, sought) in found.iter().enumerate() {
        for summary in sought.objects.iter().map(|object| &object.summary) {
            by_object.entry((summary.country.as_str(), summary.uuid.as_str())).or_default().push(index);
        }
    }
    by_object
}

/// Whether a block list entry for `listed` also blocks `value`, as 192.0.2.0/24 blocks 192.0.2.7.
fn entry_covers_value(listed: &Observable, value: &Observable) -> bool {
    match (listed, value) {
        (Observable::Network(network), Observable::Address(address)) => network.contains(address),
        (Observable::Network(network), Observable::Network(inner)) => network.contains(inner),
        (Observable::Text(wildcard), Observable::Domain(name)) => {
            DomainName::from_wildcard(wildcard).is_some_and(|domain| name.is_below(&domain))
        }
        _ => listed == value,
    }
}

/// Splits an indicator into one indicator per matching value, because block lists judge each half of `domain|ip` separately and
/// ignore ports.
fn split_by_matching_value(indicator: &Indicator, sought: &SearchValue) -> Vec<(Observable, Indicator)> {
    let is_sought = |value: &Observable| sought.accepts(value) || value.parts().iter().any(|part| sought.accepts(part));
    let mut values: Vec<Observable> = Vec::new();
    for value in indicator.observables.iter().filter(|value| is_checked(value) && is_sought(value)) {
        values.push(if let Observable::Service(host, _) = value { host.clone().into() } else { value.clone() });
    }
    let wildcard = indicator.wildcard_domain().map(|domain| Observable::Text(format!("*.{domain}")));
    values.extend(wildcard.filter(is_sought));
    values.dedup();
    let single = |value: Observable| (value.clone(), Indicator { observables: vec![value], ..indicator.clone() });
    values.into_iter().map(single).collect()
}
