//! Serves events to MISP servers that pull or read the feed, with tombstones for removed elements and UUIDs that MISP
//! accepts.
//!
//! The feed is a manifest and one file for each event, and needs an API key in its headers. There is no `hashes.csv`,
//! because short values are easily recovered from hashes.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_hub::access::{CarriedMarkings, Exit, OutputTarget, Query};
use cresset_interop::misp::served::{EventName, Fields, ServedEvent, is_unexported, portable_uuid};
use cresset_misp_events::{Annotated, Placeholders, ServedSighting, lower_distribution};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::error::{ApiError, Result};
use super::index::{build_conditional_response, build_etag_matcher};
use super::params::list_items;
use super::state::{RESPONSE_BYTES_MAX, delay_if_not_found, stream_response};
use super::{Api, ApiState, schemas};
use crate::reader::EventReader;

/// Responds with one event for a MISP server that pulls or reads the feed.
pub(super) async fn stream_pulled_event(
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
    out: &mut dyn io::Write,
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
        lower_distribution_levels(&mut portion, surface);
        Ok(portion)
    });

    // `history` adds the tombstones while writing. `InvalidData` stands for an unreadable portion (see above).
    let extra_fields = build_sighting_fields(&pulled.sightings);
    pulled.history.write_with(portions, &extra_fields, out).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => ApiError::event_not_found(),
        _ => ApiError::interrupted(),
    })
}

/// Lowers the distribution levels that the receiving MISP server does not lower itself.
fn lower_distribution_levels(portion: &mut ServedEvent, surface: ExportSurface) {
    match surface {
        ExportSurface::Feed => lower_distribution(portion.fields_mut()),
        _ => portion.lower_analyst_data(),
    }
}

/// Lists sightings next to the event: MISP reads those inside an attribute only if the attribute has changed.
fn build_sighting_fields(sightings: &[ServedSighting]) -> Fields {
    let mut fields = Fields::new();
    if !sightings.is_empty() {
        fields.insert("Sighting".to_owned(), sightings.iter().map(ServedSighting::for_server).collect());
    }
    fields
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
        append_manifest_entry(
            &mut body,
            uuid,
            &build_manifest_entry(event, reader.compute_listed_timestamp(&fetches, uuid)?),
        )
    };

    // List the visible events, and collect those that the subscriber could see only earlier.
    reader.scan_index_entries::<ApiError>(&Query::default(), |handle, entry| {
        match entry {
            Some(entry) => append_entry(&handle.object.uuid, entry.fields())?,
            None if reader.can_see_earlier_version(handle)? => retired.extend([handle.object.uuid]),
            None => {}
        }
        Ok(ControlFlow::Continue(()))
    })?;

    // List each retired event as a tombstone: an empty version, which makes the subscriber empty its copy.
    for event in retired {
        if let Some(tombstone) = reader.build_tombstone(&event)? {
            append_entry(&event, tombstone.fields())?;
        }
    }
    Ok(body + "}")
}

/// Appends one member to the manifest's JSON object. Fails if the text grows too long.
fn append_manifest_entry(body: &mut String, uuid: &ObjectUuid, line: &Value) -> Result<()> {
    let separator = if body.len() > 1 { "," } else { "" };
    body.push_str(&format!("{separator}\"{}\":{line}", portable_uuid(uuid).hyphenated()));
    if body.len() > RESPONSE_BYTES_MAX { Err(ApiError::response_too_long()) } else { Ok(()) }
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
    let field = |key: &str| event.get(key).cloned().unwrap_or_default();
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
