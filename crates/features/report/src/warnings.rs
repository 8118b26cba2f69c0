//! The open warnings, as the report and the situation page count them.

use std::cmp::Reverse;
use std::collections::HashSet;

use cresset_alerts::{AlertEntry, AlertFilter, AlertService};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;

const COUNTED_MAX: usize = 2_000;

/// The open alerts that a reader sees: the most severe first, exercises last. It blocks.
pub fn list_open_warnings(alerts: &AlertService, reader: &Reader<'_>) -> Result<Vec<AlertEntry>, ServiceError> {
    let mut open = alerts.list(reader, &AlertFilter { open: true, since: None, limit: COUNTED_MAX })?;
    // Skip an early warning whose source alert is also listed, because it repeats that alert.
    let ids: HashSet<String> = open.iter().map(|entry| entry.id.clone()).collect();
    open.retain(|entry| {
        !entry.alert.as_ref().and_then(|alert| alert.warns_of.as_ref()).is_some_and(|id| ids.contains(id))
    });
    open.sort_by_key(|entry| (entry.exercise, Reverse(entry.alert.as_ref().map(|alert| alert.severity))));
    Ok(open)
}
