//! Why a value is in the block lists, or is not.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, read_json};
use cresset_api::reading::{account_named, internal_principal};
use cresset_feeds::{BlockLists, ListingStatus};
use cresset_gateway::GatewayContext;
use cresset_hub::access::{CarriedMarkings, ObjectHandle, OutputTarget, Reader};
use cresset_hub::benign::parse_value;
use cresset_hub::detection::{IndicatorAssessor, SCORE_MAX};
use cresset_hub::error::ServiceError;
use cresset_interop::benign::is_checked;
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::observable::{Observable, SearchValue};
use cresset_policy::{Client, ClientKind, ExportSurface};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Pap;

use super::types::{
    BlockListExplainRequest, BlockListExplainResponse, BlockListExplanation, ReportVerdict, ValueSearchRequest,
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

pub(crate) fn routes(listing: BlockListExplainer) -> Router {
    Router::new().route("/v1/search/explain", post(explain)).with_state(listing)
}

async fn explain(State(control): State<BlockListExplainer>, body: Body) -> ApiResult<BlockListExplainResponse> {
    let order: BlockListExplainRequest = read_json(body, ORDER_BYTES_MAX).await?;
    Ok(Json(cresset_tasks::block_in_place(|| control.explain(order))?))
}

/// A stored object's indicators, and which of them an account's block lists may include.
struct ExaminedObject {
    handle: ObjectHandle,
    indicators: Vec<Indicator>,
    served: HashSet<ObjectUuid>,
    served_without_pap: HashSet<ObjectUuid>,
}

impl BlockListExplainer {
    /// Explains each value. Blocks the thread.
    pub fn explain(&self, order: BlockListExplainRequest) -> Result<BlockListExplainResponse, ServiceError> {
        if order.min_score > SCORE_MAX {
            return Err(ServiceError::usage(format!("a score is a number from 0 to {SCORE_MAX}")));
        }
        let system = Client { need_to_know: true, ..Client::new(ClientKind::Organisation) };
        let principal = match &order.account {
            Some(name) => account_named(&self.context, name)?,
            None => internal_principal("search --explain", system),
        };
        let found = self.search.search(ValueSearchRequest { values: order.values, limit: order.limit })?.values;
        let guard = self.context.publisher.benign.guard();
        let request = Arc::new(());
        let output = OutputTarget::machine(ExportSurface::BlockList, CarriedMarkings::None);
        let reader = self.context.access.reader(principal, output, Arc::downgrade(&request));
        let detector =
            IndicatorAssessor::new(&reader, &self.context.sightings)?.with_scores().with_min_score(order.min_score);

        let mut explanations = Vec::new();
        let mut by_object: BTreeMap<(&str, &str), Vec<usize>> = BTreeMap::new();
        for (number, sought) in found.iter().enumerate() {
            let reason = parse_value(&sought.value).ok().and_then(|value| guard.check(&value));
            let guard = reason.map(|reason| reason.to_string());
            let value = sought.value.clone();
            explanations.push(BlockListExplanation { value, listed: false, guard, reports: Vec::new() });
            for summary in sought.objects.iter().map(|object| &object.summary) {
                by_object.entry((summary.country.as_str(), summary.uuid.as_str())).or_default().push(number);
            }
        }
        for ((country, uuid), numbers) in by_object {
            let Some(object) = self.examine(&reader, uuid)? else { continue };
            for number in numbers {
                let Some(explanation) = explanations.get_mut(number) else { continue };
                let sought = SearchValue::read(&explanation.value);
                let itself = parse_value(&explanation.value).ok();
                let matching = object.indicators.iter().flat_map(|indicator| narrowed(indicator, &sought));
                for (value, indicator) in matching.take(REPORTS_PER_OBJECT_MAX) {
                    let (listed, score, reason) = self.verdict(&detector, &object, &value, indicator)?;
                    explanation.listed |= listed && itself.as_ref().is_some_and(|itself| covers(&value, itself));
                    let object = uuid.to_owned();
                    let country = country.to_owned();
                    let value = value.to_string();
                    explanation.reports.push(ReportVerdict { object, country, value, listed, score, reason });
                }
            }
        }
        Ok(BlockListExplainResponse { explanations })
    }

    fn examine(&self, reader: &Reader<'_>, uuid: &str) -> Result<Option<ExaminedObject>, ServiceError> {
        let Ok(uuid) = ObjectUuid::parse_hyphenated(uuid) else { return Ok(None) };
        let Some(handle) = reader.current(&uuid)? else { return Ok(None) };
        let Some(whole) = self.search.catalog.open_if_readable(&handle.object)? else { return Ok(None) };
        let schema = self.search.catalog.formats.schema(&whole.share().media_type);
        let served = |reader: &Reader<'_>| -> Result<HashSet<ObjectUuid>, ServiceError> {
            let Some(authorised) = reader.open(&handle)? else { return Ok(HashSet::new()) };
            Ok(indicators(schema, authorised.view()).map(|indicator| indicator.uuid).collect())
        };
        Ok(Some(ExaminedObject {
            indicators: indicators(schema, &whole).collect(),
            served: served(reader)?,
            served_without_pap: served(&reader.without_pap())?,
            handle,
        }))
    }

    /// Whether an indicator with one value is listed, its score, and why.
    fn verdict(
        &self,
        detector: &IndicatorAssessor<'_>,
        object: &ExaminedObject,
        value: &Observable,
        indicator: Indicator,
    ) -> Result<(bool, Option<u8>, String), ServiceError> {
        let uuid = indicator.uuid;
        let tlp = indicator.marking.tlp;
        let pap = indicator.marking.pap;
        let decision = detector.decide_each(Some(&object.handle), &[indicator])?.pop();
        let decision = decision.ok_or_else(|| ServiceError::internal("an indicator has no decision"))?;
        let is_served = object.served.contains(&uuid);
        let score = is_served.then_some(decision.score);
        if decision.is_fit() && is_served {
            let held = |reason: &str| Ok((false, score, format!("{reason}; see `cresset blocklist status`")));
            match self.block_lists.standing(&object.handle.object.uuid, &value.to_string())? {
                ListingStatus::Listed => {}
                ListingStatus::Waiting(_) => return held("it waits for an operator, because its source grew suddenly"),
                ListingStatus::Rejected => {
                    return held("an operator rejected it as part of a sudden growth of its source");
                }
            }
        }
        let withheld = match (decision.is_fit() && !is_served, object.served_without_pap.contains(&uuid)) {
            (false, _) => return Ok((decision.is_fit(), score, decision.to_string())),
            (true, true) if pap == Pap::Amber => {
                "its PAP is AMBER, as stated or by default; [national.default_pap] sets another default".to_owned()
            }
            (true, true) => format!("{pap} does not allow blocking"),
            (true, false) => format!("policy withholds it ({tlp}) from this account's lists"),
        };
        Ok((false, score, withheld))
    }
}

/// Whether a block list entry for `listed` also blocks `value`, as 192.0.2.0/24 blocks 192.0.2.7.
fn covers(listed: &Observable, value: &Observable) -> bool {
    match (listed, value) {
        (Observable::Network(network), Observable::Address(address)) => network.contains(address),
        (Observable::Network(network), Observable::Network(inner)) => network.contains(inner),
        _ => listed == value,
    }
}

/// Splits an indicator into one indicator per matching value, because block lists judge each half of `domain|ip` separately and
/// ignore ports.
fn narrowed(indicator: &Indicator, sought: &SearchValue) -> Vec<(Observable, Indicator)> {
    let is_sought = |value: &Observable| sought.accepts(value) || value.parts().iter().any(|part| sought.accepts(part));
    let mut values: Vec<Observable> = Vec::new();
    for value in indicator.observables.iter().filter(|value| is_checked(value) && is_sought(value)) {
        values.push(if let Observable::Service(host, _) = value { host.clone().into() } else { value.clone() });
    }
    values.dedup();
    let single = |value: Observable| (value.clone(), Indicator { observables: vec![value], ..indicator.clone() });
    values.into_iter().map(single).collect()
}
