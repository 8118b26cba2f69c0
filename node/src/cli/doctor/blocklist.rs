//! Whether indicators reach the block lists.

use cresset_api::client::ControlClient;
use cresset_feeds::control::{GROWTH_REMEDY, PAP_FINDING, PAP_REMEDY, STATUS, format_growth_warning};
use cresset_token::TokenCheck as Finding;

use super::daemon::fetch_for_check;

const CHECK: &str = "blocklist";

/// Reports nothing if the block lists are unused.
pub(super) fn check_block_lists(client: &ControlClient) -> Vec<Finding> {
    let status = match fetch_for_check(client, CHECK, STATUS) {
        Ok(status) => status,
        Err(unchecked) => return vec![unchecked],
    };

    let waiting = status.sources.iter().filter(|source| source.waiting > 0);
    let mut findings =
        Vec::from_iter(waiting.map(|source| Finding::warn(CHECK, format_growth_warning(source), GROWTH_REMEDY)));
    findings.extend(status.withheld_by_pap.then(|| Finding::warn(CHECK, PAP_FINDING, PAP_REMEDY)));
    if findings.is_empty() && status.in_use_since.is_some() {
        findings.push(Finding::ok(CHECK, "the block lists are in use, and no values await approval"));
    }
    if status.stale > 0 {
        findings.push(Finding::ok(CHECK, format!("stale values that only `min_score=0` lists: {}", status.stale)));
    }
    findings
}
