//! Sightings: reported by accounts, passed on by MISP servers, and visible to those who see the attribute.

use std::collections::HashSet;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use cresset_gateway::body::read_body;
use cresset_gateway::limits::pad_latency;
use cresset_gateway::{Caller, RESULT_COUNT};
use cresset_interop::misp::server::{
    EventName, SightingCriteria, SightingReport, SightingReportSubject, pushed_sightings,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::error::{ApiError, Result};
use super::params::MispParams;
use super::saving::build_success_response;
use super::sighting_search::{SightingScope, find_sightings};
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
    operation_id = "add_to",
    tag = "Sightings",
    params(("attribute" = String, Path, description = "UUID or number")),
    request_body = schemas::NewSighting,
    responses((status = 200, description = "The sighting.", body = schemas::SightingListItem))
)]
pub(super) async fn add_to_attribute(api: Api, caller: Caller, params: MispParams) -> JsonResult {
    add(api, caller, params).await
}

/// Deletes a sighting that the caller's organisation reported. Hubs that have received it keep it.
#[utoipa::path(
    post,
    path = "/sightings/delete/{sighting}",
    tag = "Sightings",
    params(("sighting" = String, Path, description = "UUID or number")),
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
    operation_id = "list",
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
    operation_id = "index",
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
    operation_id = "search_context",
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
    operation_id = "known",
    tag = "Sightings",
    params(("event" = String, Path, description = "UUID or number")),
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
    operation_id = "take",
    tag = "Sightings",
    params(("event" = String, Path, description = "UUID or number")),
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
