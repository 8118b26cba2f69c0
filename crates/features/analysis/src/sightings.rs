//! Reports that values were seen, each on its newest report.

use cresset_gateway::GatewayContext;
use cresset_hub::access::Reader;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_protocol::ids::ObjectUuid;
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
    /// The number of sightings that were stored.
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
    let mut sightings = Vec::new();
    let mut skipped = Vec::new();
    for (value, resolution) in request.values.into_iter().zip(resolutions) {
        let Some((event, attribute)) = resolution.find_sighting_target() else {
            skipped.push(value);
            continue;
        };

        let uuid = ObjectUuid(uuid::Uuid::new_v4().into_bytes());
        let sighting = Sighting { uuid, event, attribute, seen: context.hub.now(), kind: SightingKind::Seen };
        sightings.push((sighting, source.to_owned()));
    }

    let reported = context.sightings.store_reported(reader.principal(), sightings)?.len();
    Ok(SightingResponse { reported, skipped })
}
