//! Searching objects by value.

pub mod commands;
pub mod listing;
pub mod text;
pub mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_analysis::{MESSAGE_TITLE, ObservedPeriod};
use cresset_api::http::{ApiResult, Params, read_json};
use cresset_hub::access::{AccessService, ObjectTimes};
use cresset_hub::catalog::{CandidateOrder, Catalog, PartialView, SearchTerm, TermMatcher, ValueMatches, title};
use cresset_hub::error::ServiceError;
use cresset_hub::policy::PolicyService;
use cresset_interop::alert::MESSAGE_MEDIA_TYPE;
use cresset_interop::observable::{SearchValue, mentioned_in, of_typed_value, values_in};
use cresset_protocol::object::schema::Schema;
use cresset_provenance::objects::ObjectRecord;

use self::types::{
    FoundObject, FoundUnit, SearchQuery, SearchResponse, VALUES_MAX, ValueSearchRequest, ValueSearchResult,
    ValueSearchResults,
};
use crate::disk::StoreMaintenance;
use crate::objects::{ObjectQueryService, label};

/// Maximum request size; enough for a thousand long URLs.
pub(super) const ORDER_BYTES_MAX: usize = 4 << 20;

/// Searches stored objects by value.
#[derive(Clone)]
pub struct ValueSearchService {
    pub(super) catalog: Arc<Catalog>,
    pub(super) policy: Arc<PolicyService>,
    pub(super) objects: ObjectQueryService,
    pub(super) disk: StoreMaintenance,
}

type RouteState = State<ValueSearchService>;

pub(crate) fn routes(service: ValueSearchService) -> Router {
    Router::new().route("/v1/search", get(one).post(many)).with_state(service)
}

async fn one(State(control): RouteState, Params(query): Params<SearchQuery>) -> ApiResult<SearchResponse> {
    search(&control, ValueSearchRequest { values: vec![query.q], limit: query.limit })
}

async fn many(State(control): RouteState, body: Body) -> ApiResult<SearchResponse> {
    search(&control, read_json(body, ORDER_BYTES_MAX).await?)
}

fn search(control: &ValueSearchService, order: ValueSearchRequest) -> ApiResult<SearchResponse> {
    let found = control.search(order)?;
    Ok(Json(SearchResponse { found, unreadable_objects: control.disk.unreadable().objects }))
}

/// The default and maximum number of objects per value.
const OBJECTS: usize = 50;
const OBJECTS_MAX: usize = 1_000;
const UNITS_MAX: usize = 20;
/// Maximum total size of the objects whose sources are counted.
const COMPARED_UNITS_MAX: u64 = 20_000;

impl ValueSearchService {
    /// Finds the objects whose newest version contains the values.
    pub fn search(&self, order: ValueSearchRequest) -> Result<ValueSearchResults, ServiceError> {
        if order.values.len() > VALUES_MAX {
            return Err(ServiceError::usage(format!("too many values: a search accepts at most {VALUES_MAX}")));
        }
        if order.values.iter().any(|value| value.trim().is_empty()) {
            return Err(ServiceError::usage("cannot search for an empty value"));
        }
        cresset_tasks::block_in_place(|| self.look_for(order))
    }

    fn look_for(&self, order: ValueSearchRequest) -> Result<ValueSearchResults, ServiceError> {
        let limit = order.limit.unwrap_or(OBJECTS).min(OBJECTS_MAX);
        let sought: Vec<SearchValue> = order.values.iter().map(|value| SearchValue::read(value)).collect();
        let terms: Vec<Vec<SearchTerm>> = sought.iter().map(|sought| vec![SearchTerm::Value(sought.clone())]).collect();
        let any_of = terms.concat();
        let found = self.catalog.find(&terms, limit, CandidateOrder::NewestFirst, |records, matcher| {
            let mut results = Vec::new();
            for record in records {
                // An unreadable object must not fail the whole search.
                let Some(part) = self.catalog.open_matching(&record, &any_of)? else { continue };
                let schema = self.catalog.formats.schema(&record.format);
                let is_message = record.format == MESSAGE_MEDIA_TYPE;
                let title = if is_message { MESSAGE_TITLE.to_owned() } else { title(schema, part.view.units()) };
                let units = found_units(schema, &part, matcher);
                let exercise = match part.positions {
                    Some(_) => self
                        .catalog
                        .summary(&record)?
                        .is_some_and(|whole| whole.classes.iter().any(|class| class.exercise)),
                    None => part.view.units().markings().any(|marking| marking.exercise),
                };
                results.extend(
                    units.into_iter().map(|(number, units)| (number, (record.clone(), title.clone(), exercise, units))),
                );
            }
            Ok(Some(results))
        })?;
        let mut values = Vec::with_capacity(found.len());
        let snapshot = self.objects.log.membership.snapshot();
        for ((value, sought), ValueMatches { results, more }) in order.values.into_iter().zip(sought).zip(found) {
            let mut objects = Vec::with_capacity(results.len());
            let mut real = Vec::new();
            for (record, title, exercise, units) in results {
                let anchoring = self.objects.logs.anchoring(&record.object.log, record.object.index)?;
                let summary = self.objects.summary(&record);
                let hub = Some(record.origin);
                let imported_from = self.catalog.imported_from(&snapshot, &record)?;
                let times = ObjectTimes::new(self.catalog.dates(&record)?, record.stored.0);
                objects.push(FoundObject {
                    summary,
                    hub,
                    imported_from,
                    title,
                    exercise,
                    reported_at: times.reported,
                    undated: times.is_undated,
                    observed: times.observed.map(|(first, last)| ObservedPeriod { first, last }),
                    anchoring,
                    units,
                });
                real.extend((!exercise).then_some(record));
            }
            let kind = sought.kind().to_owned();
            let reported_by = reporting_hubs(&objects);
            // Telling copies apart opens whole objects, which a search for many values must avoid.
            let is_compared = terms.len() == 1 && reported_by.len() > 1;
            let sources = if is_compared { self.sources(real)? } else { None };
            values.push(ValueSearchResult { value, kind, objects, reported_by, sources, more });
        }
        Ok(ValueSearchResults { values, indexing: self.catalog.is_indexing() })
    }

    /// The number of independent sources of some objects; `None` if they are too large to compare.
    fn sources(&self, records: Vec<ObjectRecord>) -> Result<Option<usize>, ServiceError> {
        if records.iter().map(|record| record.units).sum::<u64>() > COMPARED_UNITS_MAX {
            return Ok(None);
        }
        let log = self.objects.log.clone();
        let access =
            AccessService::new(log, self.policy.clone(), self.catalog.clone(), Default::default(), Default::default());
        Ok(Some(access.sources_of_records(records)?.sources()))
    }
}

/// The country of each reporting hub, sorted. Exercise data is ignored.
fn reporting_hubs(objects: &[FoundObject]) -> Vec<String> {
    let real = objects.iter().filter(|found| !found.exercise);
    let hubs = BTreeSet::from_iter(real.map(|found| (&found.summary.country, found.hub)));
    hubs.into_iter().map(|(country, _)| country.clone()).collect()
}

/// For each searched value, the first units of an object that contain it.
fn found_units(schema: &dyn Schema, part: &PartialView, matcher: &TermMatcher<'_>) -> BTreeMap<usize, Vec<FoundUnit>> {
    let mut found = BTreeMap::<usize, Vec<FoundUnit>>::new();
    for (index, unit) in part.view.units().iter().enumerate() {
        let stated = values_in(schema, &unit).map(|value| (of_typed_value(schema.value_type(&unit), &value), value));
        let mut values: Vec<_> = stated.collect();
        let mut mentioned = BTreeSet::from_iter(mentioned_in(schema, &unit));
        mentioned.retain(|one| !values.iter().any(|(stated, _)| stated.contains(one)));
        values.extend(mentioned.into_iter().map(|one| (BTreeSet::from([one.clone()]), one.to_string())));
        for (observables, value) in values {
            for number in matcher.of_observables(observables) {
                let units = found.entry(number).or_default();
                if units.len() < UNITS_MAX {
                    units.push(FoundUnit { unit: label(part.position(index), &unit), value: value.clone() });
                }
            }
        }
    }
    found
}
