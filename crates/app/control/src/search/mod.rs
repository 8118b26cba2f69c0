//! Searching objects by value.

pub mod commands;
pub mod listing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Router;
use cresset_analysis::pasted::read_value;
use cresset_analysis::{MESSAGE_TITLE, ObservedPeriod};
use cresset_api::{Operation, Routes};
use cresset_hub::access::{AccessService, ObjectTimes};
use cresset_hub::catalog::{
    CandidateOrder, Catalog, PartialView, SearchTerm, TermMatcher, ValueMatches, extract_short_title,
};
use cresset_hub::error::ServiceError;
use cresset_hub::membership::MembershipSnapshot;
use cresset_hub::policy::PolicyService;
use cresset_hub::publish::response::UnitLabel;
use cresset_interop::alert::MESSAGE_MEDIA_TYPE;
use cresset_interop::observable::{Observable, SearchValue, mentioned_in, of_typed_value, values_in};
use cresset_protocol::ids::HubId;
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::Schema;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use serde::{Deserialize, Serialize};

use crate::disk::StoreMaintenance;
use crate::log::Anchoring;
use crate::objects::{ObjectQueryService, ObjectSummary, label_unit};

/// Maximum request size; enough for a thousand long URLs.
const ORDER_BYTES_MAX: usize = 4 << 20;

/// Searches stored objects by value.
#[derive(Clone)]
pub struct ValueSearchService {
    pub(super) catalog: Arc<Catalog>,
    pub(super) policy: Arc<PolicyService>,
    pub(super) objects: ObjectQueryService,
    pub(super) disk: StoreMaintenance,
}

/// Request: `q` a value in any spelling, `limit`.
/// Response: objects that hold it in their newest version, with the units, their title and anchoring, and
/// `imported_from` if they came by transfer; newest first. `reported_by` has the country of each hub that published
/// one. `unreadable_objects` counts those that could not be searched.
const SEARCH_ONE: Operation<SearchQuery, SearchResponse> = Operation::get("/v1/search");

/// Request: `{"values": ["...", "..."], "limit": 50}`, 1,000 values at most.
/// Response: as `GET /v1/search`, for each value.
const SEARCH: Operation<ValueSearchRequest, SearchResponse> =
    Operation::post("/v1/search").up_to(ORDER_BYTES_MAX).reading();

pub(crate) fn routes(service: ValueSearchService) -> Router {
    Routes::new(service)
        .blocking(SEARCH_ONE, |service, _, query| {
            search(service, ValueSearchRequest { values: vec![query.q], limit: query.limit })
        })
        .blocking(SEARCH, |service, _, request| search(service, request))
        .finish()
}

fn search(control: &ValueSearchService, request: ValueSearchRequest) -> Result<SearchResponse, ServiceError> {
    let found = control.search(request)?;
    Ok(SearchResponse { found, unreadable_objects: control.disk.count_unreadable().objects })
}

/// The default and maximum number of objects per value.
const OBJECTS: usize = 50;
const OBJECTS_MAX: usize = 1_000;
const UNITS_MAX: usize = 20;
/// Maximum total size of the objects whose sources are counted.
const COMPARED_UNITS_MAX: u64 = 20_000;

/// What the content of an object tells about one searched value.
struct ContentMatch {
    title: String,
    exercise: bool,
    units: Vec<FoundUnit>,
}

/// A stored object, and where it contains a searched value.
type ObjectMatch = (ObjectRecord, ContentMatch);

impl ValueSearchService {
    /// Finds the objects whose newest version contains the values.
    pub fn search(&self, request: ValueSearchRequest) -> Result<ValueSearchResults, ServiceError> {
        if request.values.len() > VALUES_MAX {
            return Err(ServiceError::usage_error(format!("too many values: a search accepts at most {VALUES_MAX}")));
        }
        if request.values.iter().any(|value| value.trim().is_empty()) {
            return Err(ServiceError::usage_error("cannot search for an empty value"));
        }
        cresset_tasks::block_in_place(|| self.find_objects_containing_values(request))
    }

    /// Finds the newest objects that contain each value, and the hubs that reported it. Blocks the thread.
    fn find_objects_containing_values(&self, request: ValueSearchRequest) -> Result<ValueSearchResults, ServiceError> {
        let limit = request.limit.unwrap_or(OBJECTS).min(OBJECTS_MAX);
        let sought: Vec<SearchValue> =
            request.values.iter().map(|value| SearchValue::read(&read_value(value))).collect();
        let terms: Vec<Vec<SearchTerm>> = sought.iter().map(|sought| vec![SearchTerm::Value(sought.clone())]).collect();
        let any_of = terms.concat();

        // The index only yields candidates, so each is opened and compared.
        let found =
            self.catalog.find_matches_per_value(&terms, limit, CandidateOrder::NewestFirst, |records, matcher| {
                self.find_value_matches_in_objects(records, &any_of, matcher).map(Some)
            })?;

        let records = found.iter().flat_map(|matches| &matches.results).map(|(record, _)| (record.object.uuid, record));
        for record in BTreeMap::from_iter(records).into_values() {
            self.objects.log.activity.record_operator_read(record)?;
        }

        let mut values = Vec::with_capacity(found.len());
        let snapshot = self.objects.log.membership.snapshot();
        let is_only_value = terms.len() == 1;
        for ((value, sought), matches) in request.values.into_iter().zip(sought).zip(found) {
            values.push(self.build_value_result(&snapshot, value, &sought, matches, is_only_value)?);
        }

        Ok(ValueSearchResults { values, indexing: self.catalog.is_indexing() })
    }

    /// Describes the objects that contain one value, and who reported it.
    fn build_value_result(
        &self,
        snapshot: &MembershipSnapshot,
        value: String,
        sought: &SearchValue,
        matches: ValueMatches<ObjectMatch>,
        is_only_value: bool,
    ) -> Result<ValueSearchResult, ServiceError> {
        let mut objects = Vec::with_capacity(matches.results.len());
        let mut non_exercise_records = Vec::new();
        for (record, content) in matches.results {
            let object = self.build_found_object(snapshot, &record, content)?;
            if !object.exercise {
                non_exercise_records.push(record);
            }
            objects.push(object);
        }

        let kind = sought.kind().to_owned();
        let reported_by = list_reporting_hub_countries(&objects);

        // Telling copies apart opens whole objects, which a search for many values must avoid.
        let is_compared = is_only_value && reported_by.len() > 1;
        let sources = if is_compared { self.count_independent_sources(non_exercise_records)? } else { None };
        Ok(ValueSearchResult { value, kind, objects, reported_by, sources, more: matches.more })
    }

    /// Returns the matches in all of these objects, each with the index of the searched value.
    fn find_value_matches_in_objects(
        &self,
        records: Vec<ObjectRecord>,
        any_of: &[SearchTerm],
        matcher: &TermMatcher<'_>,
    ) -> Result<Vec<(usize, ObjectMatch)>, StoreError> {
        let mut results = Vec::new();
        for record in records {
            // An unreadable object must not fail the whole search.
            let Some(part) = self.catalog.open_matching(&record, any_of)? else { continue };

            let schema = self.catalog.formats.schema(&record.format);
            let is_message = record.format == MESSAGE_MEDIA_TYPE;
            let title =
                if is_message { MESSAGE_TITLE.to_owned() } else { extract_short_title(schema, part.view.units()) };
            let units_by_value = find_matching_units(schema, &part, matcher);
            let exercise = self.is_exercise(&record, &part)?;

            for (value_index, units) in units_by_value {
                let content = ContentMatch { title: title.clone(), exercise, units };
                results.push((value_index, (record.clone(), content)));
            }
        }
        Ok(results)
    }

    /// Whether any unit of the object is marked as an exercise.
    fn is_exercise(&self, record: &ObjectRecord, part: &PartialView) -> Result<bool, StoreError> {
        Ok(if part.positions.is_some() {
            // Only some units were opened, so the summary must answer for the whole object.
            let summary = self.catalog.load_summary(record)?;
            summary.is_some_and(|summary| summary.classes.iter().any(|class| class.exercise))
        } else {
            part.view.units().markings().any(|marking| marking.exercise)
        })
    }

    /// Adds an object's origin, dates and place in the log to a match.
    fn build_found_object(
        &self,
        snapshot: &MembershipSnapshot,
        record: &ObjectRecord,
        content: ContentMatch,
    ) -> Result<FoundObject, ServiceError> {
        let anchoring = self.objects.logs.find_witnessing_states(&record.object.log, record.object.index)?;
        let summary = self.objects.summarise_record(record);
        let imported_from = self.catalog.describe_import_origin(snapshot, record)?;
        let times = ObjectTimes::new(self.catalog.load_stated_dates(record)?, record.stored.0);

        Ok(FoundObject {
            summary,
            hub: Some(record.origin),
            imported_from,
            title: content.title,
            exercise: content.exercise,
            reported_at: times.reported,
            undated: times.is_undated,
            observed: times.observed.map(|(first, last)| ObservedPeriod { first, last }),
            anchoring,
            units: content.units,
        })
    }

    /// The number of independent sources of some objects; `None` if they are too large to compare.
    fn count_independent_sources(&self, records: Vec<ObjectRecord>) -> Result<Option<usize>, ServiceError> {
        if records.iter().map(|record| record.units).sum::<u64>() > COMPARED_UNITS_MAX {
            return Ok(None);
        }
        let log = self.objects.log.clone();
        let access =
            AccessService::new(log, self.policy.clone(), self.catalog.clone(), Default::default(), Default::default());
        Ok(Some(access.group_records_by_source(records)?.count_sources()))
    }
}

/// The country of each reporting hub, sorted. Exercise data is ignored.
fn list_reporting_hub_countries(objects: &[FoundObject]) -> Vec<String> {
    let real = objects.iter().filter(|found| !found.exercise);
    let hubs = BTreeSet::from_iter(real.map(|found| (&found.summary.country, found.hub)));
    hubs.into_iter().map(|(country, _)| country.clone()).collect()
}

/// For each searched value, the first units of an object that contain it.
fn find_matching_units(
    schema: &dyn Schema,
    part: &PartialView,
    matcher: &TermMatcher<'_>,
) -> BTreeMap<usize, Vec<FoundUnit>> {
    let mut found = BTreeMap::<usize, Vec<FoundUnit>>::new();
    for (index, unit) in part.view.units().iter().enumerate() {
        for (observables, value) in list_unit_values(schema, &unit) {
            for number in matcher.match_observables(observables) {
                let units = found.entry(number).or_default();
                if units.len() < UNITS_MAX {
                    units.push(FoundUnit {
                        unit: label_unit(part.position_in_whole_view(index), &unit),
                        value: value.clone(),
                    });
                }
            }
        }
    }
    found
}

/// Lists the values that a unit states, and then those that its text only mentions, each parsed and as text.
fn list_unit_values(schema: &dyn Schema, unit: &Unit) -> Vec<(BTreeSet<Observable>, String)> {
    let stated = values_in(schema, unit).map(|value| (of_typed_value(schema.value_type(unit), &value), value));
    let mut values: Vec<_> = stated.collect();

    let mut mentioned = BTreeSet::from_iter(mentioned_in(schema, unit));
    mentioned.retain(|mention| !values.iter().any(|(stated, _)| stated.contains(mention)));
    values.extend(mentioned.into_iter().map(|mention| (BTreeSet::from([mention.clone()]), mention.to_string())));
    values
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SearchQuery {
    /// The value, in any notation.
    pub q: String,
    /// At most this many objects.
    pub limit: Option<usize>,
}

/// Many values at once.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ValueSearchRequest {
    /// The values, in any notation.
    pub values: Vec<String>,
    /// Maximum number of objects per value.
    pub limit: Option<usize>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValueSearchResults {
    /// One result per value, in request order.
    pub values: Vec<ValueSearchResult>,
    /// Whether objects are still being indexed after an upgrade, so that searches are slow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub indexing: bool,
}

/// A searched value and the objects that contain it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValueSearchResult {
    /// The value as given in the request.
    pub value: String,
    /// The detected type of the value.
    pub kind: String,
    /// The newest first.
    pub objects: Vec<FoundObject>,
    /// The country of each hub that published one of these objects: two hubs of one country count twice.
    #[serde(default)]
    pub reported_by: Vec<String>,
    /// The number of independent sources among those hubs' objects. Only if one value is searched, several hubs have it,
    /// and the objects are not very large.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<usize>,
    /// Whether more objects may match.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
}

/// An object with units that hold the value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FoundObject {
    /// The object's metadata.
    pub summary: ObjectSummary,
    /// The hub that published it: a hub can have several logs.
    #[serde(skip)]
    pub hub: Option<HubId>,
    /// For an object from another consortium: its origin, as `COUNTRY in PARTNER`. The summary names the importing hub.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    pub title: String,
    /// Whether it has exercise data; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exercise: bool,
    /// The author's date, in POSIX seconds. Never later than its arrival.
    #[serde(default)]
    pub reported_at: u64,
    /// Whether `reported_at` is the arrival, because the date is missing or in the future.
    #[serde(default)]
    pub undated: bool,
    /// When the activity was seen, if the object says so.
    pub observed: Option<ObservedPeriod>,
    /// Whether the object's log leaf is signed, and witnessed by other hubs.
    pub anchoring: Anchoring,
    /// The matching units, up to a limit.
    pub units: Vec<FoundUnit>,
}

/// A unit that holds the value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FoundUnit {
    pub unit: UnitLabel,
    /// The unit's own value, such as an address inside the searched network.
    pub value: String,
}

/// Search results, with the number of objects that could not be searched.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchResponse {
    #[serde(flatten)]
    pub found: ValueSearchResults,
    /// Stored objects that cannot be read; any of them may hold a value.
    #[serde(default)]
    pub unreadable_objects: u64,
}

/// Maximum number of values per request.
pub const VALUES_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BlockListExplainRequest {
    /// The values, in any notation.
    pub values: Vec<String>,
    /// Maximum number of objects per value.
    pub limit: Option<usize>,
    /// Name or id of the account whose lists are meant; by default a system of the hub's own organisation.
    pub account: Option<String>,
    /// The `min_score` that the lists are requested with.
    pub min_score: Option<u8>,
}

/// The response to a [`BlockListExplainRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BlockListExplainResponse {
    /// One explanation per value, in request order.
    pub explanations: Vec<BlockListExplanation>,
}

/// Whether one value is listed, and why.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BlockListExplanation {
    /// The value as given in the request.
    pub value: String,
    /// Whether the lists block the value, as a look-up says.
    pub listed: bool,
    /// The entry that blocks it, if that is not the value itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry: Option<String>,
    /// Why the allowlist of benign values excludes it, regardless of reports.
    pub guard: Option<String>,
    /// Each indicator that has the value, or a part of it such as an address in a network.
    pub reports: Vec<ReportVerdict>,
}

/// The block-list decision for one value of one indicator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportVerdict {
    /// The UUID of its object.
    pub object: String,
    /// The country of the hub that published it.
    pub country: String,
    /// The value in canonical form.
    pub value: String,
    /// Whether this report puts it into the lists.
    pub listed: bool,
    /// Its score, unless policy withholds it.
    pub score: Option<u8>,
    /// The reason for the decision.
    pub reason: String,
}
