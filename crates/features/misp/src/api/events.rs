//! The event index and single events, for clients and for MISP servers.
//!
//! Servers that pull or read the feed get tombstones for removed elements and UUIDs that MISP accepts.
//!
//! The feed is a manifest and one file for each event, and needs an API key in its headers. There is no `hashes.csv`,
//! because short values are easily recovered from hashes.

use std::io::{self, Write};
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use cresset_gateway::{Caller, RESULT_COUNT};
use cresset_hub::access::{CarriedMarkings, Exit, OutputTarget, Query};
use cresset_interop::misp::served::{EventName, Fields, ServedEvent, is_true, is_unexported, portable_uuid};
use cresset_misp_events::{
    Annotated, DocumentWriter, Placeholders, SearchCriteria, ServedSighting, SightingsByAttribute, WithSightings,
    lower_distribution, shorten_title,
};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::error::{ApiError, Result};
use super::index::{EventIndexPage, IndexRequest, build_conditional_response, build_etag_matcher};
use super::params::{MispParams, as_value_list, list_items, pick_fields};
use super::state::{check_response_size, delay_if_not_found, stream_response};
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
        return stream_pulled_event(api, caller, ExportSurface::Misp, name).await;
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
        let with_deleted = params.get("deleted").map_or_default(as_value_list).iter().any(|state| is_true(Some(state)));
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
    find: impl Fn(&EventReader<'_>) -> Result<Option<(EventView, C)>> + Send + Sync + 'static,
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

/// Responds with one event for a MISP server that pulls or reads the feed.
async fn stream_pulled_event(
    api: Arc<ApiState>,
    caller: Caller,
    surface: ExportSurface,
    name: EventName,
) -> Result<Response> {
    let started = Instant::now();
    let output = OutputTarget::for_third_party(Exit::MispServers, surface, CarriedMarkings::Exercise);
    let response = stream_response(api, caller, output, move |reader, out| {
        record_pull_and_write_event(reader, surface, name, out)
    });
    delay_if_not_found(started, response.await).await
}

/// Writes one event as JSON for another MISP server, and records that this server has fetched it. `surface` says
/// whether it uses the sync API or the feed. The output includes sightings (reports that a value was seen), and
/// tombstones: deletion markers that make the server drop elements which were removed here.
fn record_pull_and_write_event(
    reader: &EventReader<'_>,
    surface: ExportSurface,
    name: EventName,
    out: &mut dyn Write,
) -> Result<()> {
    let pulled = reader.for_pull().prepare_and_record_pull(name)?.ok_or_else(ApiError::event_not_found)?;

    // Over the sync API, MISP ignores an event whose content is all deleted, and would keep its old copy. Adding
    // one closing notice prevents that.
    let mut needs_notice = surface == ExportSurface::Misp && pulled.is_fully_deleted();

    // Prepare the event portion by portion, to bound memory.
    let portions = pulled.portions().map(|portion| {
        let mut portion = portion.ok_or(io::ErrorKind::InvalidData)?;
        if needs_notice {
            portion.add_last_word();
            needs_notice = false;
        }

        // In MISP, each hop narrows how far data may be passed on. Do so where the receiver will not.
        match surface {
            ExportSurface::Feed => lower_distribution(portion.fields_mut()),
            _ => portion.lower_analyst_data(),
        }
        Ok(portion)
    });

    // MISP reads the sightings inside an attribute only if the attribute has changed, so list them next to the event.
    let mut extra_fields = Fields::new();
    if !pulled.sightings.is_empty() {
        extra_fields.insert("Sighting".to_owned(), pulled.sightings.iter().map(ServedSighting::for_server).collect());
    }

    // `history` adds the tombstones while writing. `InvalidData` stands for an unreadable portion (see above).
    pulled.history.write_with(portions, &extra_fields, out).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => ApiError::event_not_found(),
        _ => ApiError::interrupted(),
    })
}

/// The feed's manifest: its events by UUID.
#[utoipa::path(
    get,
    path = "/feed/manifest.json",
    tag = "Feed",
    responses(
        (status = 200, description = "One entry per event, keyed by UUID.", body = Value),
        (status = 304, description = "The manifest still matches the `ETag` in `If-None-Match`.")
    )
)]
pub(super) async fn serve_manifest(State(api): Api, caller: Caller, headers: HeaderMap) -> Result<Response> {
    let tagged = api.events.run_as_caller(
        caller,
        OutputTarget::for_third_party(Exit::MispServers, ExportSurface::Feed, CarriedMarkings::Exercise),
        |reader| {
            let reader = &reader.for_pull();
            reader.build_list_with_etag(Some("manifest"), build_etag_matcher(headers), || build_manifest(reader))
        },
    );
    let tagged = tagged.await.ok_or_else(ApiError::interrupted)??;
    Ok(build_conditional_response(tagged, |body| ([(CONTENT_TYPE, "application/json")], body)))
}

/// Builds a MISP feed's `manifest.json`, which maps the UUID of each event to a summary. A subscribing server reads
/// it to decide which events to download. Writes text directly, since JSON values would need ten times the memory.
fn build_manifest(reader: &EventReader<'_>) -> Result<String> {
    let mut body = "{".to_owned();

    // Retired events are those that this subscriber once fetched, and that are now withdrawn or hidden from it.
    let mut retired = reader.find_fetched_events_with_tombstone()?;
    let fetches = reader.load_last_fetches()?;

    // An event that has changed since the subscriber's last fetch is listed with a newer timestamp, so that it is
    // fetched again.
    let mut append_entry = |uuid: &ObjectUuid, event: &Fields| {
        let line = build_manifest_entry(event, reader.compute_listed_timestamp(&fetches, uuid)?);
        let separator = if body.len() > 1 { "," } else { "" };
        body.push_str(&format!("{separator}\"{}\":{line}", portable_uuid(uuid).hyphenated()));
        check_response_size(body.len())
    };

    // List the visible events, and collect those that the subscriber could see only earlier.
    reader.scan_index_entries::<ApiError>(&Query::default(), |handle, entry| {
        match entry {
            Some(entry) => append_entry(&handle.object.uuid, entry.fields())?,
            None if reader.can_see_earlier_version(handle)? => retired.extend([handle.object.uuid]),
            None => {}
        }
        Ok(())
    })?;

    // List each retired event as a tombstone: an empty version, which makes the subscriber empty its copy.
    for event in retired {
        if let Some(tombstone) = reader.build_tombstone(&event)? {
            append_entry(&event, tombstone.fields())?;
        }
    }
    Ok(body + "}")
}

/// One event of the feed: `UUID.json`.
#[utoipa::path(
    get,
    path = "/feed/{event}",
    tag = "Feed",
    params(("event" = String, Path, description = "The event's UUID, followed by `.json`")),
    responses((status = 200, description = "The event, with tombstones for elements deleted or withheld since an earlier version.", body = schemas::EventDocument))
)]
pub(super) async fn serve_event_file(State(api): Api, caller: Caller, Path(file): Path<String>) -> Result<Response> {
    // Numeric ids are for the API only.
    let name = file.strip_suffix(".json").and_then(EventName::parse).filter(|name| matches!(name, EventName::Uuid(_)));
    let name = name.ok_or_else(ApiError::event_not_found)?;
    stream_pulled_event(api, caller, ExportSurface::Feed, name).await
}

/// An event's entry in the manifest, which has JSON numbers where MISP usually has strings. `timestamp` overrides the event's.
fn build_manifest_entry(event: &Fields, timestamp: Option<u64>) -> Value {
    let mut texts = pick_fields(event, &["info", "date"]);
    shorten_title(&mut texts);
    let field = |key: &str| texts.get(key);
    let number = |key: &str| event.get(key).and_then(|value| value.as_str()?.parse::<u64>().ok()).unwrap_or_default();
    let creator = event.get("Orgc").map(|creator| json!({ "name": creator.get("name"), "uuid": creator.get("uuid") }));
    let tag = |tag: &Value| json!({ "name": tag.get("name"), "colour": tag.get("colour"), "local": false, "relationship_type": "" });
    let tags = list_items(event, "Tag").filter(|tag| !is_unexported(tag)).map(tag).collect::<Vec<_>>();

    json!({
        "Orgc": creator,
        "Tag": tags,
        "info": field("info"),
        "date": field("date"),
        "analysis": number("analysis"),
        "threat_level_id": number("threat_level_id"),
        "timestamp": timestamp.unwrap_or_else(|| number("timestamp")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares with a recorded manifest entry that a real MISP accepted.
    #[test]
    fn a_line_has_the_shape_that_misp_reads() {
        let event = json!({
            "uuid": "8e0aab17-1c0a-4d1a-8e67-caeb49d72286", "info": "feed event 0", "date": "2026-11-21", "analysis": "2",
            "threat_level_id": "3", "timestamp": "1795300000", "Orgc": { "id": "5", "name": "FEEDORG", "uuid": "5b1f2c6e-0000-4000-8000-00000000feed" },
            "Tag": [{ "id": "8", "name": "tlp:clear", "colour": "#ffffff" }, { "id": "9", "name": "case:4711", "local": true }],
        });
        let expected = json!({
            "Orgc": { "name": "FEEDORG", "uuid": "5b1f2c6e-0000-4000-8000-00000000feed" },
            "Tag": [{ "colour": "#ffffff", "local": false, "name": "tlp:clear", "relationship_type": "" }],
            "info": "feed event 0", "date": "2026-11-21", "analysis": 2, "threat_level_id": 3, "timestamp": 1_795_300_000,
        });
        assert_eq!(build_manifest_entry(event.as_object().unwrap(), None), expected);
    }
}
