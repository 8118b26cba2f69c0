//! Reports that values were seen, on each of their reports.

use std::collections::HashSet;

use cresset_gateway::GatewayContext;
use cresset_hub::access::Reader;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_tasks::block_in_place;
use cresset_ui::{PageError, Viewer};
use serde::{Deserialize, Serialize};

use crate::error::{AnalysisError, QueryError};
use crate::lookup::VALUES_MAX;
use crate::resolve::resolve_values;

/// Objects that are considered for each value, beside the newest.
const OBJECTS_MAX: usize = 10;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SightingRequest {
    pub(crate) values: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SightingResponse {
    /// The number of values that got a sighting.
    pub(crate) reported: usize,
    /// The values that no attribute can take a sighting of, such as an address in a listed network.
    pub(crate) skipped: Vec<String>,
}

/// Stores a sighting of each value at the present time. Blocks.
pub(crate) fn report_sightings(
    context: &GatewayContext,
    reader: &Reader<'_>,
    request: SightingRequest,
    source: &str,
) -> Result<SightingResponse, AnalysisError> {
    if request.values.len() > VALUES_MAX {
        return Err(QueryError::new("values", format!("it has more than {VALUES_MAX} values; split it")).into());
    }

    let resolutions = resolve_values(context, reader, &request.values, OBJECTS_MAX)?;
    let now = context.hub.now();
    let mut sightings = Vec::new();
    let mut response = SightingResponse::default();
    for (value, resolution) in request.values.into_iter().zip(resolutions) {
        let targets = resolution.list_sighting_targets();
        if targets.is_empty() {
            response.skipped.push(value);
            continue;
        }

        response.reported += 1;
        sightings.extend(build_sightings(targets, now, source));
    }

    context.sightings.store_reported(reader.principal(), sightings)?;
    Ok(response)
}

/// Stores a sighting on each object and attribute, and returns those on which the viewer had not just reported one.
pub fn store_console_sightings(
    viewer: &Viewer,
    targets: Vec<(ObjectUuid, ObjectUuid)>,
) -> Result<HashSet<(ObjectUuid, ObjectUuid)>, PageError> {
    let context = viewer.context();
    let sightings = build_sightings(targets, context.hub.now(), "console");

    let stored = block_in_place(|| context.sightings.store_unless_repeated(&viewer.account.principal(), sightings))?;
    Ok(stored.iter().map(|reported| (reported.sighting.event, reported.sighting.attribute)).collect())
}

fn build_sightings(targets: Vec<(ObjectUuid, ObjectUuid)>, seen: UnixSeconds, source: &str) -> Vec<(Sighting, String)> {
    let to_sighting = |(event, attribute)| {
        let uuid = ObjectUuid(uuid::Uuid::new_v4().into_bytes());
        (Sighting { uuid, event, attribute, seen, kind: SightingKind::Seen }, source.to_owned())
    };
    HashSet::<(ObjectUuid, ObjectUuid)>::from_iter(targets).into_iter().map(to_sighting).collect()
}
