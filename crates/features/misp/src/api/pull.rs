//! Serves events to MISP servers that pull or read the feed, with tombstones for removed elements and UUIDs that MISP accepts.

use std::io;
use std::sync::Arc;

use axum::response::Response;
use cresset_gateway::Caller;
use cresset_hub::access::{CarriedMarkings, OutputTarget};
use cresset_interop::misp::server::{EventName, Fields, ServedSighting, lower_distribution};
use cresset_policy::ExportSurface;
use tokio::time::Instant;

use super::ApiState;
use super::error::{ApiError, Result};
use super::read::pad_not_found;
use super::streaming::stream;

pub(super) async fn event(
    api: Arc<ApiState>,
    caller: Caller,
    surface: ExportSurface,
    name: EventName,
) -> Result<Response> {
    let started = Instant::now();
    let response =
        stream(api, caller, OutputTarget::outside(surface, CarriedMarkings::Exercise), move |reader, out| {
            let pulled = reader.for_pull().pulled(name)?.ok_or_else(ApiError::event_not_found)?;
            // A pull, unlike a feed, skips an event that has no live content.
            let mut lacks_last_word = surface == ExportSurface::Misp && pulled.is_over();
            let portions = pulled.portions().map(|portion| {
                let mut portion = portion.ok_or(io::ErrorKind::InvalidData)?;
                if std::mem::take(&mut lacks_last_word) {
                    portion.add_last_word();
                }
                match surface {
                    // MISP does not lower the distribution of events from a feed, so do it here.
                    ExportSurface::Feed => lower_distribution(portion.fields_mut()),
                    _ => portion.lower_analyst_data(),
                }
                Ok(portion)
            });
            // Send sightings next to the event: MISP reads those inside an attribute only if the attribute has changed.
            let sightings = pulled.sightings.iter().map(ServedSighting::for_server);
            let beside = (!pulled.sightings.is_empty()).then(|| ("Sighting".to_owned(), sightings.collect()));
            pulled.history.write_with(portions, &Fields::from_iter(beside), out).map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => ApiError::event_not_found(),
                _ => ApiError::interrupted(),
            })
        });
    pad_not_found(started, response.await).await
}
