//! Why a value is in the block lists, or is not.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use axum::Router;
use cresset_analysis::resolve::decide_blocking;
use cresset_api::reading::{find_account_principal, internal_principal};
use cresset_api::{Operation, Routes};
use cresset_gateway::GatewayContext;
use cresset_hub::access::{CarriedMarkings, ObjectHandle, OutputTarget, Reader};
use cresset_hub::benign::parse_value;
use cresset_hub::detection::{ExclusionReason, IndicatorAssessor, SCORE_MAX, Use};
use cresset_hub::error::ServiceError;
use cresset_interop::benign::is_checked;
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::observable::{Observable, SearchValue};
use cresset_policy::{Client, ClientKind, ExportSurface};
use cresset_protocol::ids::ObjectUuid;

use super::{
    BlockListExplainRequest, BlockListExplainResponse, BlockListExplanation, ORDER_BYTES_MAX, ReportVerdict,
    ValueSearchRequest, ValueSearchResult, ValueSearchService,
};

const REPORTS_PER_OBJECT_MAX: usize = 20;

/// Explains why values are or are not in the block lists.
#[derive(Clone)]
pub struct BlockListExplainer {
    pub search: ValueSearchService,
    pub context: GatewayContext,
}

/// Request: as `POST /v1/search`, and optionally `account` (name or id) and `min_score`.
/// Response: `explanations`: for each value whether it is `listed` in that account's block lists, by which other
/// `entry` if any, what the `guard` says, and its `reports`, each with `listed`, `score` and `reason`.
pub(crate) const EXPLAIN: Operation<BlockListExplainRequest, BlockListExplainResponse> =
    Operation::post("/v1/search/explain").up_to(ORDER_BYTES_MAX).reading();

pub(crate) fn routes(listing: BlockListExplainer) -> Router {
    Routes::new(listing).blocking(EXPLAIN, |listing, _, request| listing.explain_listing_of_values(request)).finish()
}

/// A stored object's indicators, and which of them an account's block lists may include.
struct ExaminedObject {
    handle: ObjectHandle,
    indicators: Vec<Indicator>,
    served: HashSet<ObjectUuid>,
    served_without_pap: HashSet<ObjectUuid>,
}

impl BlockListExplainer {
    /// Answers "why is this address blocked, or why not?". For each value in the request, finds the reports that
    /// mention it, and says for each whether it puts the value in an account's block lists (the lists that
    /// firewalls download). Blocks the thread.
    pub fn explain_listing_of_values(
        &self,
        request: BlockListExplainRequest,
    ) -> Result<BlockListExplainResponse, ServiceError> {
        if request.min_score.is_some_and(|score| score > SCORE_MAX) {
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
            IndicatorAssessor::for_use(&reader, &self.context.sightings, Use::Block, request.min_score)?.with_scores();

        // The answer about the value itself is that of a look-up.
        let values = Vec::from_iter(found.iter().map(|sought| sought.value.clone()));
        let answers = decide_blocking(&self.context, &reader.for_internal_use(), &values, request.min_score)?;
        let mut explanations = Vec::new();
        for (value, blocking) in values.into_iter().zip(answers) {
            let listed = blocking.as_ref().is_some_and(|blocking| blocking.blocked);
            // A trusted feed lists networks that are guarded otherwise.
            let benign = if listed { None } else { parse_value(&value).ok().and_then(|value| guard.check(&value)) };
            let guard = benign.map(|reason| reason.to_string());
            let entry = blocking.and_then(|blocking| blocking.entry);
            explanations.push(BlockListExplanation { value, listed, entry, guard, reports: Vec::new() });
        }

        for ((country, uuid), indices) in group_values_by_object(&found) {
            let Some(object) = self.load_indicators_with_visibility(&reader, uuid)? else { continue };
            for index in indices {
                let Some(explanation) = explanations.get_mut(index) else { continue };
                explanation.reports.extend(object.explain_reports(&assessor, &explanation.value, country)?);
            }
        }
        Ok(BlockListExplainResponse { explanations })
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
}

impl ExaminedObject {
    /// Says for each of its indicators that match `value`, up to a limit, whether it is listed and why.
    fn explain_reports(
        &self,
        assessor: &IndicatorAssessor<'_>,
        value: &str,
        country: &str,
    ) -> Result<Vec<ReportVerdict>, ServiceError> {
        let sought = SearchValue::read(value);
        let matching = self.indicators.iter().flat_map(|indicator| split_by_matching_value(indicator, &sought));
        let (values, indicators): (Vec<_>, Vec<_>) = matching.take(REPORTS_PER_OBJECT_MAX).unzip();
        let decisions = assessor.assess_indicators(Some(&self.handle), &indicators)?;

        let mut reports = Vec::new();
        for ((value, indicator), mut decision) in values.iter().zip(&indicators).zip(decisions) {
            let is_served = self.served.contains(&indicator.uuid);
            if !is_served && indicator.to_detect {
                let is_only_pap = self.served_without_pap.contains(&indicator.uuid);
                decision.exclusion = Some(ExclusionReason::from_withheld(indicator, is_only_pap));
            }
            reports.push(ReportVerdict {
                object: self.handle.object.uuid.hyphenated(),
                country: country.to_owned(),
                value: value.to_string(),
                listed: decision.is_fit_for_detection(),
                score: is_served.then_some(decision.score),
                reason: decision.to_string(),
            });
        }
        Ok(reports)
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
