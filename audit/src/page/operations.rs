//! How each hub was run: its administrative actions, restores, key changes and clock jumps.

use askama::Template;

use super::text;
use crate::operations::{HubOperations, Operation};

/// Maximum number of events listed for a hub. Older ones are only counted.
const ROWS_MAX: usize = 40;

#[derive(Template)]
#[template(path = "operations.html")]
struct OperationsSection<'a> {
    hubs: Vec<HubSection<'a>>,
}

struct HubSection<'a> {
    operations: &'a HubOperations,
    latest: Vec<&'a Operation>,
    omitted: u64,
}

pub(super) fn render(hubs: &[HubOperations]) -> String {
    if hubs.is_empty() {
        return String::new();
    }
    OperationsSection { hubs: hubs.iter().map(select_latest_events).collect() }.to_string()
}

fn select_latest_events(operations: &HubOperations) -> HubSection<'_> {
    let excess = operations.events.len().saturating_sub(ROWS_MAX);
    let latest = operations.events.iter().skip(excess).collect();
    HubSection { operations, latest, omitted: operations.events_omitted + excess as u64 }
}
