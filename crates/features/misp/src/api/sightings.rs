//! Sightings: reported by accounts, passed on by MISP servers, and visible to those who see the attribute.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use cresset_gateway::body::read_body;
use cresset_gateway::limits::pad_latency;
use cresset_gateway::{Caller, RESULT_COUNT};
use cresset_hub::access::SearchTerm;
use cresset_interop::misp::served::{EventName, portable_uuid};
use cresset_misp_events::{ServedSighting, SightingCriteria, SightingReport, SightingReportSubject, pushed_sightings};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::error::{ApiError, Result};
use super::params::MispParams;
use super::saving::build_success_response;
use super::state::check_response_size;
use super::{Api, ApiState, JsonResult, schemas};
use crate::reader::{EventReader, EventView, SightingReporterScope};

/// Largest list of sightings that a server pushes at once.
const PUSHED_BYTES_MAX: usize = 8 << 20;
/// Maximum size of the list of sighting UUIDs that a server offers.
const OFFERED_BYTES_MAX: usize = 1 << 20;

/// Adds a sighting to one attribute, or to every attribute with a given value.
#[utoipa::path(
    post,
    path = "/sightings/add",
    tag = "Sightings",
    request_body = schemas::NewSighting,
    responses((status = 200, description = "The sighting, the last one if there are several.", body = schemas::SightingListItem))
)]
pub(super) async fn add(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    let report = SightingReport::read(&params.fields, &params.subject, api.hub.now().0)?;
    let started = Instant::now();
    let added = api.run_as_caller(&caller, move |reader| {
        let reader = reader.with_other_formats();
        let attributes = match &report.subject {
            SightingReportSubject::Attribute(name) => reader.find_attribute(*name)?.into_iter().collect(),
            SightingReportSubject::Values(values) => reader.find_attributes_by_value(values)?,
        };
        Ok(reader.record_sightings(&attributes, &report)?)
    });

    match added.await?.last() {
        Some(added) => Ok(Json(json!({ "Sighting": added.numbered(api.events.ids.numbering()) }))),
        None => {
            pad_latency(started).await;
            Err(ApiError::not_found("No valid attributes found that match the criteria."))
        }
    }
}

/// Adds a sighting of one attribute.
#[utoipa::path(
    post,
    path = "/sightings/add/{attribute}",
    tag = "Sightings",
    request_body = schemas::NewSighting,
    responses((status = 200, description = "The sighting.", body = schemas::SightingListItem))
)]
pub(super) async fn add_to_attribute(api: Api, caller: Caller, params: MispParams) -> JsonResult {
    add(api, caller, params).await
}

/// Deletes a sighting that the caller's organisation reported, here and at the hubs that were told.
#[utoipa::path(
    post,
    path = "/sightings/delete/{sighting}",
    tag = "Sightings",
    responses((status = 200, description = "The sighting was deleted.", body = Value))
)]
pub(super) async fn delete(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    let none = || ApiError::not_found("Invalid sighting.");
    let name = EventName::parse(&params.subject).ok_or_else(none)?;
    api.run_as_caller(&caller, move |reader| reader.remove_sighting(name)?.then_some(()).ok_or_else(none)).await?;
    Ok(build_success_response(&format!("/sightings/delete/{}", params.subject), "Sighting successfully deleted."))
}

/// Sightings of one event or attribute.
#[utoipa::path(
    method(get, post),
    path = "/sightings/listSightings",
    tag = "Sightings",
    request_body = schemas::SightingSubject,
    responses((status = 200, description = "The sightings, newest first.", body = [schemas::SightingListItem]))
)]
pub(super) async fn list_for_event_or_attribute(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    let criteria = parse_criteria_without_time_limit(&api, params.fields.clone())?;
    if criteria.subjects.is_none() {
        return Err(ApiError::bad_request("Specify the event or attribute in `id`."));
    }
    let context = params.fields.get("context").and_then(Value::as_str).unwrap_or("attribute");
    list_sightings(&api, caller, criteria, SightingScope::parse(context)?).await
}

/// Sightings of everything that the caller sees.
#[utoipa::path(
    method(get, post),
    path = "/sightings/index",
    tag = "Sightings",
    responses((status = 200, description = "The sightings, newest first.", body = [schemas::SightingListItem]))
)]
pub(super) async fn list_all_visible(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    list_sightings(&api, caller, parse_criteria_without_time_limit(&api, params.fields)?, SightingScope::Anything).await
}

/// Searches sightings.
#[utoipa::path(
    method(get, post),
    path = "/sightings/restSearch",
    tag = "Sightings",
    request_body = schemas::SightingFilters,
    responses((status = 200, description = "Sightings of the last 30 days, unless `last` or `from` says otherwise.", body = schemas::ResultListResponse))
)]
pub(super) async fn search(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let context = params.fields.get("context").and_then(Value::as_str);
    let context = context.map_or(Ok(SightingScope::Anything), SightingScope::parse)?;
    serve_sighting_search(api, caller, params, context).await
}

/// Searches the sightings of given events or attributes. Used by servers that pull.
#[utoipa::path(
    method(get, post),
    path = "/sightings/restSearch/{context}",
    tag = "Sightings",
    params(("context" = String, Path, description = "`event` or `attribute`", example = "event")),
    request_body = schemas::SightingFilters,
    responses((status = 200, description = "Sightings of the last 30 days, unless `last` or `from` says otherwise.", body = schemas::ResultListResponse))
)]
pub(super) async fn search_by_event_or_attribute(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let context = SightingScope::parse(&params.subject)?;
    serve_sighting_search(api, caller, params, context).await
}

/// Validates a search for sightings, runs it, and responds in the form of MISP's `restSearch`.
async fn serve_sighting_search(
    State(api): Api,
    caller: Caller,
    params: MispParams,
    context: SightingScope,
) -> Result<Response> {
    let criteria = SightingCriteria::read(&params.fields, api.hub.now().0)?;
    SightingCriteria::refuse_unknown(&params.fields)?;
    if context == SightingScope::Anything && criteria.subjects.is_some() {
        return Err(ApiError::bad_request("An `id` or `uuid` needs the context `event` or `attribute`."));
    }
    if context != SightingScope::Anything && criteria.subjects.is_none() {
        return Err(ApiError::bad_request("An `id` or `uuid` must be provided if the context is set."));
    }

    // Sent by servers that pull, which get no drafts.
    let is_pull = params.fields.contains_key("includeUuid");
    let found = find_sightings(api.clone(), caller, criteria, context, is_pull).await?;
    let count = found.len();

    let lines: Vec<Value> = found.into_iter().map(|sighting| sighting.into_search_result(&api, is_pull)).collect();
    Ok(([(RESULT_COUNT, count.to_string())], Json(json!({ "response": lines }))).into_response())
}

fn parse_criteria_without_time_limit(
    api: &ApiState,
    mut fields: serde_json::Map<String, Value>,
) -> Result<SightingCriteria> {
    fields.insert("last".to_owned(), 0.into());
    Ok(SightingCriteria::read(&fields, api.hub.now().0)?)
}

async fn list_sightings(
    api: &Arc<ApiState>,
    caller: Caller,
    criteria: SightingCriteria,
    context: SightingScope,
) -> JsonResult {
    let found = find_sightings(api.clone(), caller, criteria, context, false).await?;
    Ok(Json(found.iter().map(|found| found.sighting.listed_numbered(api.events.ids.numbering())).collect()))
}

/// Returns the offered sightings that this hub already has and the caller may see. A server pushes the others.
#[utoipa::path(
    post,
    path = "/sightings/filterSightingUuidsForPush/{event}",
    tag = "Sightings",
    request_body = [String],
    responses((status = 200, description = "UUIDs of the known sightings.", body = [String])),
    extensions(("x-only-reads" = json!(true)))
)]
pub(super) async fn select_known_uuids(
    State(api): Api,
    caller: Caller,
    Path(event): Path<String>,
    body: Body,
) -> Result<Json<Vec<String>>> {
    let unreadable = |_| ApiError::bad_request("The body is not a list of UUIDs.");
    let offered: Vec<String> =
        serde_json::from_slice(&read_body(body, OFFERED_BYTES_MAX).await?).map_err(unreadable)?;
    let known = run_with_visible_event(api, caller, &event, move |reader, event| {
        let here = reader.load_sightings(event.uuid())?.into_iter().map(|seen| seen.sighting.uuid.hyphenated());
        let here: HashSet<String> = here.collect();
        Ok(offered.into_iter().filter(|uuid| here.contains(&uuid.to_ascii_lowercase())).collect())
    });
    known.await.map(Json)
}

/// Imports sightings of an event from a server. Known ones stay unchanged.
#[utoipa::path(
    post,
    path = "/sightings/bulkSaveSightings/{event}",
    tag = "Sightings",
    request_body = [schemas::PushedSighting],
    responses((status = 200, description = "The number of new sightings.", body = Value))
)]
pub(super) async fn import_pushed_sightings(
    State(api): Api,
    caller: Caller,
    Path(event): Path<String>,
    body: Body,
) -> JsonResult {
    let now = api.hub.now().0;
    let body = read_body(body, PUSHED_BYTES_MAX).await?;
    let taken = run_with_visible_event(api, caller, &event, move |reader, event| {
        let seen = pushed_sightings(*event.uuid(), &body, now);
        let seen = seen.map_err(|_| ApiError::bad_request("The body is not a list of sightings."))?;
        Ok(reader.import_sightings(event, seen, SightingReporterScope::Any)?)
    });
    Ok(Json(match taken.await? {
        0 => json!({ "saved": false, "success": "No sightings added." }),
        added => json!({ "saved": true, "success": format!("{added} sightings added.") }),
    }))
}

async fn run_with_visible_event<T: Send + 'static>(
    api: Arc<ApiState>,
    caller: Caller,
    event: &str,
    work: impl FnOnce(&EventReader<'_>, &EventView) -> Result<T> + Send + 'static,
) -> Result<T> {
    let name = EventName::parse(event).ok_or_else(ApiError::event_not_found)?;
    api.run_and_delay_not_found(&caller, move |reader| {
        work(reader, &reader.open_published(name)?.ok_or_else(ApiError::event_not_found)?)
    })
    .await
}

/// Estimated size of a sighting without its attribute and event.
const LINE_BYTES: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SightingScope {
    Event,
    Attribute,
    Anything,
}

impl SightingScope {
    fn parse(text: &str) -> Result<Self> {
        match text {
            "event" => Ok(Self::Event),
            "attribute" => Ok(Self::Attribute),
            _ => Err(ApiError::bad_request("Invalid context: expected `event` or `attribute`.")),
        }
    }
}

struct SightingWithContext {
    sighting: ServedSighting,
    value: Value,
    /// The sighted attribute, if requested.
    attribute: Option<Value>,
    /// The event's metadata, if requested.
    event: Option<Value>,
}

/// Returns the requested page of matching sightings (reports that a value was seen), newest first. `context` says
/// whether `criteria.subjects` names events or attributes. `is_pull` means that the caller is a MISP server that
/// synchronises.
async fn find_sightings(
    api: Arc<ApiState>,
    caller: Caller,
    criteria: SightingCriteria,
    context: SightingScope,
    is_pull: bool,
) -> Result<Vec<SightingWithContext>> {
    let started = Instant::now();
    let found = api.run_as_caller(&caller, move |reader| {
        let reader = &match criteria.subjects {
            // A server passes the sightings on to others.
            _ if is_pull => reader.for_redistribution(),
            // The caller has named what it wants, which may also be stored in a format other than MISP's.
            Some(_) => reader.with_other_formats(),
            // In a search across all events, the results are shown without their events' handling labels.
            None => reader.with_other_formats().for_unmarked_output(),
        };
        let mut collector =
            SightingCollector { reader, criteria: &criteria, is_pull, sightings: BTreeMap::new(), found: 0 };
        collector.collect(context)?;
        collector.into_page(context)
    });
    let found = found.await?;

    if found.is_empty() {
        // Pad the latency so that hidden and absent events look alike.
        pad_latency(started).await;
    }
    Ok(found)
}

/// The newest first. Those of one second stay in the order in which they were found.
type SortedSightings = BTreeMap<(Reverse<UnixSeconds>, usize), ServedSighting>;

/// Collects matching sightings event by event. It keeps those up to the end of the page.
struct SightingCollector<'r, 'a> {
    reader: &'r EventReader<'a>,
    criteria: &'r SightingCriteria,
    /// The caller is a server that pulls, and gets no drafts.
    is_pull: bool,
    sightings: SortedSightings,
    found: usize,
}

impl SightingCollector<'_, '_> {
    /// Collects the sightings of the requested events or attributes, or of all events if none are named.
    fn collect(&mut self, scope: SightingScope) -> Result<()> {
        let reader = self.reader;
        match (scope, &self.criteria.subjects) {
            (SightingScope::Event, Some(events)) => {
                for name in events {
                    self.add_event_sightings(reader, *name, None)?;
                }
            }
            (SightingScope::Attribute, Some(attributes)) => {
                for name in attributes {
                    // Load only the part of its event that has the attribute.
                    let Some(location) = reader.find_attribute(*name)? else { continue };
                    let narrowed = reader.with_element_filter(vec![SearchTerm::Element(location.attribute)]);
                    self.add_event_sightings(&narrowed, EventName::Uuid(location.event), Some(location.attribute))?;
                }
            }
            _ => {
                for (last_seen, event) in reader.list_sighted_events()? {
                    if !self.may_keep(last_seen) {
                        break;
                    }
                    self.add_event_sightings(reader, EventName::Uuid(event), None)?;
                }
            }
        }

        Ok(())
    }

    /// Adds to each sighting of the page what its event says about it, within the size limit of a response.
    fn into_page(mut self, scope: SightingScope) -> Result<Vec<SightingWithContext>> {
        let mut by_event = BTreeMap::<_, Vec<_>>::new();
        for (place, served) in std::mem::take(&mut self.sightings).into_iter().skip(self.criteria.page.skipped()) {
            by_event.entry(served.sighting.event).or_default().push((place, served));
        }

        let mut page = BTreeMap::new();
        let mut bytes = 0;
        for (event, sightings) in by_event {
            let sighted = BTreeSet::from_iter(sightings.iter().map(|(_, served)| served.sighting.attribute));
            let context = self.load_context(event, &sighted, scope)?;

            // One sighting at a time, to stop as soon as the limit is passed.
            for (place, served) in sightings {
                let sighting = context.attach_to(served);
                bytes += sighting.estimated_bytes();
                check_response_size(bytes)?;
                page.insert(place, sighting);
            }
        }
        Ok(page.into_values().collect())
    }

    fn load_context(
        &self,
        event: ObjectUuid,
        sighted: &BTreeSet<ObjectUuid>,
        scope: SightingScope,
    ) -> Result<SightingContext> {
        // A search that names attributes loads only the parts of an event that have them.
        let is_narrow = scope == SightingScope::Attribute && self.criteria.subjects.is_some();
        let terms = sighted.iter().copied().map(SearchTerm::Element);
        let narrowed = is_narrow.then(|| self.reader.with_element_filter(terms.collect()));

        let mut context = SightingContext::default();
        if let Some(event) = self.open_event(narrowed.as_ref().unwrap_or(self.reader), EventName::Uuid(event))? {
            context.add_event(&event, &sighted.iter().map(ObjectUuid::hyphenated).collect(), self.criteria);
        }
        Ok(context)
    }

    fn open_event(&self, reader: &EventReader<'_>, name: EventName) -> Result<Option<EventView>> {
        // If the client has disconnected, any error will do to stop the search.
        if reader.is_cancelled() {
            return Err(ApiError::response_too_long());
        }
        Ok(if self.is_pull { reader.open_published(name)? } else { reader.open_draft_or_published(name)? })
    }

    fn count_kept_max(&self) -> usize {
        self.criteria.page.skipped().saturating_add(self.criteria.page.taken())
    }

    fn may_keep(&self, seen: UnixSeconds) -> bool {
        let has_room = self.sightings.len() < self.count_kept_max();
        let displaces = self.sightings.last_key_value().is_some_and(|((oldest, _), _)| seen > oldest.0);
        seen.0 >= self.criteria.earliest_time() && (has_room || displaces)
    }

    fn keep(&mut self, served: ServedSighting) -> Result<()> {
        self.found += 1;
        self.sightings.insert((Reverse(served.sighting.seen), self.found), served);
        if self.sightings.len() > self.count_kept_max() {
            self.sightings.pop_last();
        }

        let on_page = self.sightings.len().saturating_sub(self.criteria.page.skipped());
        check_response_size(on_page * LINE_BYTES)
    }

    /// Adds one event's matching sightings (reports that a value was seen) to the search result: all, or those of
    /// one `attribute`. An event that is absent or hidden from `event_reader` adds nothing. Fails if the result
    /// grows too large.
    fn add_event_sightings(
        &mut self,
        event_reader: &EventReader<'_>,
        name: EventName,
        attribute: Option<ObjectUuid>,
    ) -> Result<()> {
        let Some(event) = self.open_event(event_reader, name)? else { return Ok(()) };
        let sightings = if self.is_pull {
            self.reader.load_sightings(event.uuid())?
        } else {
            self.reader.load_sightings_with_draft(&event)?
        };
        for served in sightings {
            let is_wanted = attribute.is_none_or(|attribute| served.sighting.attribute == attribute);
            if is_wanted && self.may_keep(served.sighting.seen) && self.criteria.accept(&served) {
                self.keep(served)?;
            }
        }
        Ok(())
    }
}

/// What one event says about its sighted attributes, by their UUIDs.
#[derive(Default)]
struct SightingContext {
    values: HashMap<String, Value>,
    attributes: HashMap<String, Value>,
    event: Option<Value>,
}

impl SightingContext {
    fn attach_to(&self, sighting: ServedSighting) -> SightingWithContext {
        let uuid = sighting.sighting.attribute.hyphenated();
        let value = self.values.get(&uuid).cloned().unwrap_or_default();
        SightingWithContext {
            sighting,
            value,
            attribute: self.attributes.get(&uuid).cloned(),
            event: self.event.clone(),
        }
    }

    /// Copies the requested data from each portion of an event.
    fn add_event(&mut self, event: &EventView, sighted: &HashSet<String>, criteria: &SightingCriteria) {
        for portion in event.readable_portions() {
            for (_, fields) in portion.attributes() {
                let Some(uuid) = fields.get("uuid").and_then(Value::as_str) else { continue };
                if !sighted.contains(uuid) {
                    continue;
                }

                self.values.insert(uuid.to_owned(), fields.get("value").cloned().unwrap_or_default());
                if criteria.with_attribute {
                    self.attributes.insert(uuid.to_owned(), Value::Object(fields.clone()));
                }
            }

            if criteria.with_event {
                let mut portion = portion.into_owned();
                portion.retain_metadata();
                self.event = Some(Value::Object(portion.fields().clone()));
            }
        }
    }
}

impl SightingWithContext {
    fn estimated_bytes(&self) -> usize {
        let length = |value: &Option<Value>| value.as_ref().map_or(0, |value| value.to_string().len());
        LINE_BYTES + self.value.as_str().map_or(0, str::len) + length(&self.attribute) + length(&self.event)
    }

    /// Renders the sighting for `restSearch`. A server that pulls gets UUIDs in the form that MISP accepts.
    fn into_search_result(self, api: &ApiState, is_pull: bool) -> Value {
        let Self { sighting, value, attribute, event } = self;
        let format_uuid = |stored: &ObjectUuid| if is_pull { portable_uuid(stored) } else { *stored }.hyphenated();

        let mut fields = sighting.with_reporter_numbered(api.events.ids.numbering());
        fields.insert("value".to_owned(), value);
        fields.insert("attribute_uuid".to_owned(), format_uuid(&sighting.sighting.attribute).into());
        fields.insert("event_uuid".to_owned(), format_uuid(&sighting.sighting.event).into());
        fields.extend(attribute.map(|attribute| ("Attribute".to_owned(), attribute)));
        fields.extend(event.map(|event| ("Event".to_owned(), event)));
        json!({ "Sighting": fields })
    }
}
