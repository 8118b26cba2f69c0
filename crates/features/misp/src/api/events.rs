//! The event index, and single events.

use std::io::{self, Write};
use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use cresset_gateway::{Caller, RESULT_COUNT};
use cresset_hub::access::OutputTarget;
use cresset_interop::misp::served::{EventName, Fields, ServedEvent, is_true};
use cresset_misp_events::{Annotated, DocumentWriter, SearchCriteria, SightingsByAttribute, WithSightings};
use cresset_policy::ExportSurface;
use serde_json::Value;
use tokio::time::Instant;

use super::error::{ApiError, Result};
use super::index::{EventIndexPage, IndexRequest, build_conditional_response, build_etag_matcher};
use super::params::MispParams;
use super::state::{delay_if_not_found, stream_response};
use super::{Api, ApiState, schemas};
use crate::reader::{EventReader, EventView, ListWithEtag, ListingScope, TimeUse, VisibleDrafts};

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
pub(super) async fn list_events(
    State(api): Api,
    caller: Caller,
    headers: HeaderMap,
    params: MispParams,
) -> Result<Response> {
    let criteria = SearchCriteria::read_index(&params.fields, api.hub.now().0)?;
    if !params.positional.is_empty() {
        return Err(ApiError::bad_request("Index parameters must have the form `name:value`."));
    }

    let is_minimal = is_true(params.fields.get("minimal"));
    // This is how a MISP server asks for the events that it may pull.
    let is_pull = is_minimal && is_true(params.fields.get("published"));
    let request = IndexRequest { criteria, is_minimal, is_pull };

    let page_with_etag =
        api.read_bulk(&caller, move |reader| build_index_page_if_changed(reader, &request, params.fields, headers));

    Ok(build_conditional_response(page_with_etag.await?, |EventIndexPage { body, count }| {
        ([(CONTENT_TYPE, "application/json; charset=UTF-8".to_owned()), (RESULT_COUNT, count.to_string())], body)
    }))
}

/// Builds a page of the event index with its ETag, unless `headers` show that the client has it.
fn build_index_page_if_changed(
    reader: &EventReader<'_>,
    request: &IndexRequest,
    params: Fields,
    headers: HeaderMap,
) -> Result<ListWithEtag<EventIndexPage>> {
    let reader = &match (request.is_pull, request.is_minimal) {
        (true, _) => reader.for_pull(),
        (false, true) => reader.with_arrival_times(TimeUse::Cursor)?,
        (false, false) => reader.with_other_formats().with_arrival_times(TimeUse::Cursor)?,
    };

    // Servers that pull get no drafts, and neither do accounts with arrival times: a draft has not arrived.
    let with_drafts = !request.is_minimal && !is_true(params.get("published")) && !reader.has_arrival_times();
    let drafts = if with_drafts { reader.list_drafts()? } else { VisibleDrafts::default() };

    // The ETag is cached only if the result depends on the store alone. Drafts and relative times such as `7d` can
    // change the result without a change to the store.
    let is_stable = drafts.lines.is_empty() && drafts.overtaken.is_empty() && !request.criteria.asks_for_times();
    let cache_key =
        if is_stable { Some(format!("index {} {}", reader.arrivals_revision(), Value::Object(params))) } else { None };
    reader
        .build_list_with_etag(cache_key.as_deref(), build_etag_matcher(headers), || request.build_page(reader, &drafts))
}

/// Returns the parts of an event that the caller may see. Use `HEAD` to check whether it exists.
#[utoipa::path(
    method(get, post),
    path = "/events/view/{event}",
    tag = "Events",
    request_body = schemas::EventViewOptions,
    responses((status = 200, description = "The event.", body = schemas::EventDocument))
)]
pub(super) async fn view(State(api): Api, caller: Caller, params: MispParams) -> Result<Response> {
    let name = EventName::parse(&params.subject).ok_or_else(ApiError::event_not_found)?;
    let started = Instant::now();
    let options = ViewOptions::from_params(&params.fields);
    if options.is_pull && options.with_deleted && !options.with_sightings && !options.is_metadata {
        return super::pull::stream_pulled_event(api, caller, ExportSurface::Misp, name).await;
    }

    let find = move |reader: &EventReader<'_>| {
        let Some((event, mut sightings)) = options.load_event(reader, name)? else { return Ok(None) };
        let change = move |portion: &mut ServedEvent| options.add_sightings_and_filter(portion, &mut sightings);
        Ok(Some((event, change)))
    };
    delay_if_not_found(started, stream_event(api, caller, Fields::new(), find).await).await
}

/// What a request for one event asks to include.
#[derive(Clone, Copy)]
struct ViewOptions {
    /// The caller is a server that pulls, and gets no drafts.
    is_pull: bool,
    is_metadata: bool,
    with_sightings: bool,
    with_deleted: bool,
    with_related: bool,
}

impl ViewOptions {
    fn from_params(params: &Fields) -> Self {
        // Servers that pull send this parameter.
        let is_pull = is_true(params.get("excludeLocalTags"));
        let is_metadata = is_true(params.get("metadata"));

        let with_sightings = match params.get("includeSightings") {
            None => !is_pull && !is_true(params.get("noSightings")),
            flag => is_true(flag),
        };
        let with_deleted = match params.get("deleted") {
            Some(Value::Array(states)) => states.iter().any(|state| is_true(Some(state))),
            state => is_true(state),
        };
        let wants_related = params.get("includeEventCorrelations").is_none_or(|flag| is_true(Some(flag)));

        Self { is_pull, is_metadata, with_sightings, with_deleted, with_related: wants_related && !is_metadata }
    }

    /// Loads an event as the caller sees it, and its sightings if they were requested.
    fn load_event(
        self,
        reader: &EventReader<'_>,
        name: EventName,
    ) -> Result<Option<(EventView, SightingsByAttribute)>> {
        let event = if self.is_pull {
            reader.for_pull().open_published(name)?
        } else {
            let reader = reader.with_other_formats().with_arrival_times(TimeUse::Display)?;
            reader.with_related_events(self.with_related).open_draft_or_published(name)?
        };
        let Some(mut event) = event else { return Ok(None) };
        let sightings = if self.with_sightings { reader.load_sightings_with_draft(&event)? } else { Vec::new() };

        // Add other organisations' notes and proposals, except for servers (which pull them separately) and
        // streamed events.
        if !self.is_pull && matches!(event, EventView::Small(_)) {
            let annotations = reader.load_external_annotations(ListingScope::AsAuthor, &event)?;
            if let EventView::Small(event) = &mut event {
                event.add_annotations(annotations);
            }
        }

        Ok(Some((event, sightings.into_iter().collect())))
    }

    /// Adds the sightings to a portion of the event, and removes what was not requested.
    fn add_sightings_and_filter(self, portion: &mut ServedEvent, sightings: &mut SightingsByAttribute) {
        if self.is_pull {
            portion.leave_out_own_notes();
        }
        portion.add_sightings(sightings);

        if !self.with_deleted {
            portion.retain(|element| !is_true(element.get("deleted")));
            portion.drop_other_deleted_elements();
        }
        if self.is_metadata {
            portion.retain_metadata();
        }
    }
}

/// Alias of `/events/view/{event}`.
#[utoipa::path(
    get,
    path = "/events/{event}",
    tag = "Events",
    responses((status = 200, description = "The event.", body = schemas::EventDocument))
)]
pub(super) async fn view_event_alias(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    view(api, caller, params).await
}

/// Responds with one event, streamed if it is large. `find` returns the event and a change to apply to each portion; `extra_fields` has the
/// fields next to `Event`.
pub(super) async fn stream_event<C: FnMut(&mut ServedEvent)>(
    api: Arc<ApiState>,
    caller: Caller,
    extra_fields: Fields,
    find: impl FnOnce(&EventReader<'_>) -> Result<Option<(EventView, C)>> + Send + 'static,
) -> Result<Response> {
    stream_response(api, caller, OutputTarget::INTERACTIVE, move |reader, out| {
        let (event, change) = find(reader)?.ok_or_else(ApiError::event_not_found)?;
        write_event_json(&event, change, &extra_fields, out)
    })
    .await
}

pub(super) fn write_event_json(
    event: &EventView,
    mut change: impl FnMut(&mut ServedEvent),
    extra_fields: &Fields,
    out: &mut dyn Write,
) -> Result<()> {
    let mut document = DocumentWriter::new(out).map_err(response_write_error)?;
    for portion in event.portions() {
        let mut portion = portion.map_err(|_| ApiError::event_not_found())?.into_owned();
        change(&mut portion);
        document.add(portion).map_err(response_write_error)?;
    }
    document.finish(extra_fields).map_err(response_write_error)
}

/// The error for a failed response write. The client has disconnected, so it never sees this error.
pub(super) fn response_write_error(_: io::Error) -> ApiError {
    ApiError::interrupted()
}
