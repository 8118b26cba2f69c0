//! The event index, and single events.

use std::io::{self, Write};
use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use cresset_gateway::{Caller, RESULT_COUNT};
use cresset_hub::access::OutputTarget;
use cresset_interop::misp::server::{
    DocumentWriter, EventName, Fields, SearchCriteria, ServedEvent, SightingsByAttribute, is_true,
};
use cresset_policy::ExportSurface;
use serde_json::Value;
use tokio::time::Instant;

use super::error::{ApiError, Result};
use super::index::{EventIndexPage, IndexRequest, conditional, known_etags};
use super::params::MispParams;
use super::read::pad_not_found;
use super::streaming::stream;
use super::{Api, ApiState, schemas};
use crate::reader::{EventReader, EventView, ListingScope, VisibleDrafts};

/// Lists the visible events, including those converted from other formats. With `minimal`, returns the short list that servers use
/// to pull.
#[utoipa::path(
    method(get, post),
    path = "/events/index",
    tag = "Events",
    request_body = schemas::RestSearchFilters,
    responses(
        (status = 200, description = "One entry per event.", body = [schemas::EventListItem]),
        (status = 304, description = "The list still matches the `ETag` in `If-None-Match`.")
    )
)]
pub(super) async fn index(State(api): Api, caller: Caller, headers: HeaderMap, params: MispParams) -> Result<Response> {
    let criteria = SearchCriteria::read_index(&params.fields, api.hub.now().0)?;
    if !params.positional.is_empty() {
        return Err(ApiError::bad_request("Index parameters must have the form `name:value`."));
    }
    let is_minimal = is_true(params.fields.get("minimal"));
    // Servers that pull get no drafts.
    let with_drafts = !is_minimal && !is_true(params.fields.get("published"));
    let is_pull = is_minimal && is_true(params.fields.get("published"));
    let request = IndexRequest { criteria, is_minimal, is_pull };
    let tagged = api.read_bulk(&caller, move |reader| {
        let reader = &match (is_pull, is_minimal) {
            (true, _) => reader.for_pull(),
            (false, true) => reader.clone(),
            (false, false) => reader.with_other_formats(),
        };
        let drafts = if with_drafts { reader.drafts()? } else { VisibleDrafts::default() };
        // Drafts and relative times such as `7d` can change the result without a change to the store.
        let is_stable = drafts.lines.is_empty() && drafts.overtaken.is_empty() && !request.criteria.asks_for_times();
        let name = is_stable.then(|| format!("index {}", Value::Object(params.fields)));
        reader.tagged(name.as_deref(), known_etags(headers), || request.build(reader, &drafts))
    });
    Ok(conditional(tagged.await?, |EventIndexPage { body, count }| {
        ([(CONTENT_TYPE, "application/json; charset=UTF-8".to_owned()), (RESULT_COUNT, count.to_string())], body)
    }))
}

/// Returns the parts of an event that the caller may see. Use `HEAD` to check whether it exists.
#[utoipa::path(
    method(get, post),
    path = "/events/view/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = schemas::EventViewOptions,
    responses((status = 200, description = "The event.", body = schemas::EventDocument))
)]
pub(super) async fn view(State(api): Api, caller: Caller, params: MispParams) -> Result<Response> {
    let name = EventName::parse(&params.subject).ok_or_else(ApiError::event_not_found)?;
    let started = Instant::now();
    // Sent by servers that pull, which get no drafts.
    let is_pull = is_true(params.fields.get("excludeLocalTags"));
    let with_sightings = match params.fields.get("includeSightings") {
        None => !is_pull && !is_true(params.fields.get("noSightings")),
        params => is_true(params),
    };
    let with_deleted = match params.fields.get("deleted") {
        Some(Value::Array(states)) => states.iter().any(|state| is_true(Some(state))),
        state => is_true(state),
    };
    let is_metadata = is_true(params.fields.get("metadata"));
    let is_wanted = params.fields.get("includeEventCorrelations").is_none_or(|flag| is_true(Some(flag)));
    let with_related = is_wanted && !is_metadata;
    if is_pull && with_deleted && !with_sightings && !is_metadata {
        return super::pull::event(api, caller, ExportSurface::Misp, name).await;
    }
    let find = move |reader: &EventReader<'_>| {
        let event = if is_pull {
            reader.for_pull().event(name)?
        } else {
            reader.with_other_formats().with_related(with_related).current(name)?
        };
        let Some(mut event) = event else { return Ok(None) };
        let seen = if with_sightings { reader.current_sightings(&event)? } else { Vec::new() };
        // Add other organisations' notes and proposals, except for servers (which pull them separately) and streamed events.
        if !is_pull && matches!(event, EventView::Small(_)) {
            let others = reader.annotations_of_others(ListingScope::AsAuthor, &event)?;
            if let EventView::Small(event) = &mut event {
                event.add_annotations(others);
            }
        }
        let mut sightings: SightingsByAttribute = seen.into_iter().collect();
        let change = move |portion: &mut ServedEvent| {
            if is_pull {
                portion.leave_out_own_notes();
            }
            portion.add_sightings(&mut sightings);
            if !with_deleted {
                portion.retain(|element| !is_true(element.get("deleted")));
                portion.drop_other_deleted_elements();
            }
            if is_metadata {
                portion.retain_metadata();
            }
        };
        Ok(Some((event, change)))
    };
    pad_not_found(started, document(api, caller, Fields::new(), find).await).await
}

/// Alias of `/events/view/{event}`.
#[utoipa::path(
    get,
    path = "/events/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The event.", body = schemas::EventDocument))
)]
pub(super) async fn view_in_place(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    view(api, caller, params).await
}

/// Responds with one event, streamed if it is large. `find` returns the event and a change to apply to each portion; `beside` has the
/// fields next to `Event`.
pub(super) async fn document<C: FnMut(&mut ServedEvent)>(
    api: Arc<ApiState>,
    caller: Caller,
    beside: Fields,
    find: impl FnOnce(&EventReader<'_>) -> Result<Option<(EventView, C)>> + Send + 'static,
) -> Result<Response> {
    stream(api, caller, OutputTarget::INTERACTIVE, move |reader, out| {
        let (event, change) = find(reader)?.ok_or_else(ApiError::event_not_found)?;
        write(&event, change, &beside, out)
    })
    .await
}

pub(super) fn write(
    event: &EventView,
    mut change: impl FnMut(&mut ServedEvent),
    beside: &Fields,
    out: &mut dyn Write,
) -> Result<()> {
    let mut document = DocumentWriter::new(out).map_err(write_failed)?;
    for portion in event.portions() {
        let mut portion = portion.map_err(|_| ApiError::event_not_found())?.into_owned();
        change(&mut portion);
        document.add(portion).map_err(write_failed)?;
    }
    document.finish(beside).map_err(write_failed)
}

/// The error for a failed response write. The client has disconnected, so it never sees this error.
pub(super) fn write_failed(_: io::Error) -> ApiError {
    ApiError::interrupted()
}
