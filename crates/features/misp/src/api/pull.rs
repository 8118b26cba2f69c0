//! Serves events to MISP servers that pull or read the feed, with tombstones for removed elements and UUIDs that MISP accepts.

use std::io;
use std::sync::Arc;

use axum::response::Response;
use cresset_gateway::Caller;
use cresset_hub::access::{CarriedMarkings, OutputTarget};
use cresset_interop::misp::server::{EventName, Fields, ServedEvent, ServedSighting, lower_distribution};
use cresset_policy::ExportSurface;
use tokio::time::Instant;

use super::ApiState;
use super::error::{ApiError, Result};
use super::read::delay_if_not_found;
use super::streaming::stream_response;
use crate::reader::EventReader;

/// Responds with one event for a MISP server that pulls or reads the feed.
pub(super) async fn stream_pulled_event(
    api: Arc<ApiState>,
    caller: Caller,
    surface: ExportSurface,
    name: EventName,
) -> Result<Response> {
    let started = Instant::now();
    let output = OutputTarget::for_third_party(surface, CarriedMarkings::Exercise);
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
