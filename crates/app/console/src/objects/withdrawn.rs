//! Lists the indicators of a withdrawn object, for manual unblocking in tools that do not sync with the hub.

use std::collections::BTreeSet;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{ObjectHandle, Reader};
use cresset_interop::indicator::indicators;
use cresset_provenance::StoreError;

use super::outline::shorten_to_line;
use super::units;

/// Longer values, such as rules, are truncated.
const VALUE_CHARS_MAX: usize = 2_000;

/// Returns the detection indicators of an object's newest version as `(type, value)`, excluding TLP:RED.
///
/// Returns nothing if only earlier versions were withdrawn. They were shared more widely than the newest version allows, and must
/// not be shown again.
pub(super) fn list_indicators_to_unblock(
    context: &GatewayContext,
    reader: &Reader<'_>,
    newest: &ObjectHandle,
) -> Result<Vec<(String, String)>, StoreError> {
    let object = if newest.is_withdrawn { reader.open_version_unlogged(newest)? } else { None };
    let Some(object) = object else { return Ok(Vec::new()) };
    let detected =
        indicators(units::find_schema(context, &object), object.view()).filter(|indicator| indicator.to_detect);
    let distinct = BTreeSet::from_iter(
        detected.map(|indicator| (indicator.type_name, shorten_to_line(&indicator.value, VALUE_CHARS_MAX))),
    );
    Ok(distinct.into_iter().collect())
}
