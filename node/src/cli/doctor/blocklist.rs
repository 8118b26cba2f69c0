//! Whether indicators reach the block lists.

use cresset_api::client::ControlClient;
use cresset_feeds::BlockListStatus;
use cresset_feeds::control::{GROWTH_REMEDY, PAP_FINDING, PAP_REMEDY, ROUTE, format_growth_warning};
use cresset_token::TokenCheck as Finding;

const CHECK: &str = "blocklist";

/// Reports nothing if the block lists are unused, or the running hub is too old to have the route.
pub(super) fn check_block_lists(client: &ControlClient) -> Vec<Finding> {
    let Ok(status) = client.get::<BlockListStatus>(ROUTE) else { return Vec::new() };
    let waiting = status.sources.iter().filter(|source| source.waiting > 0);
    let mut findings =
        Vec::from_iter(waiting.map(|source| Finding::warn(CHECK, format_growth_warning(source), GROWTH_REMEDY)));
    findings.extend(status.withheld_by_pap.then(|| Finding::warn(CHECK, PAP_FINDING, PAP_REMEDY)));
    if findings.is_empty() && status.in_use_since.is_some() {
        findings.push(Finding::ok(CHECK, "the block lists are in use, and no values await approval"));
    }
    findings
}
