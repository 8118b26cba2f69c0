//! The hub as a MISP feed: a manifest and one file for each event.
//!
//! The feed needs an API key in its headers. There is no `hashes.csv`, because short values are easily recovered from hashes.

use std::ops::ControlFlow;

use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_hub::access::{CarriedMarkings, OutputTarget, Query};
use cresset_interop::misp::server::{EventName, Fields, is_unexported, portable_uuid};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::error::{ApiError, Result};
use super::index::{build_conditional_response, build_etag_matcher};
use super::params::list_items;
use super::read::RESPONSE_BYTES_MAX;
use super::{Api, pull, schemas};
use crate::reader::EventReader;

/// The feed's manifest: its events by UUID.
#[utoipa::path(
    get,
    path = "/feed/manifest.json",
    operation_id = "manifest",
    tag = "Feed",
    responses(
        (status = 200, description = "One entry per event, keyed by UUID.", body = Value),
        (status = 304, description = "The manifest still matches the `ETag` in `If-None-Match`.")
    )
)]
pub(super) async fn serve_manifest(State(api): Api, caller: Caller, headers: HeaderMap) -> Result<Response> {
    let tagged = api.events.run_as_caller(
        caller,
        OutputTarget::for_third_party(ExportSurface::Feed, CarriedMarkings::Exercise),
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
    operation_id = "event",
    tag = "Feed",
    params(("event" = String, Path, description = "The event's UUID, followed by `.json`")),
    responses((status = 200, description = "The event, with tombstones for elements deleted or withheld since an earlier version.", body = schemas::EventDocument))
)]
pub(super) async fn serve_event_file(State(api): Api, caller: Caller, Path(file): Path<String>) -> Result<Response> {
    // Numeric ids are for the API only.
    let name = file.strip_suffix(".json").and_then(EventName::parse).filter(|name| matches!(name, EventName::Uuid(_)));
    let name = name.ok_or_else(ApiError::event_not_found)?;
    pull::stream_pulled_event(api, caller, ExportSurface::Feed, name).await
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
