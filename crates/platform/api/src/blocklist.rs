//! The state of the block lists, and decisions on the growth of their sources.

use cresset_feeds::{GrowthOrder, SourceStatus};
use serde::{Deserialize, Serialize};

pub const ROUTE: &str = "/v1/blocklist";

pub const PAP_FINDING: &str = "the newest indicators reach no block list, because none has PAP:GREEN or PAP:CLEAR";

pub const PAP_REMEDY: &str =
    "if indicators without a PAP may be blocked, set `\"*\" = \"green\"` under `[national.default_pap]` and reload";

pub const GROWTH_REMEDY: &str = "see `cresset blocklist status`, then `accept` or `reject` the source";

/// `POST /v1/blocklist`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrowthRequest {
    /// A hub's country, domain or id.
    pub source: String,
    pub order: GrowthOrder,
    pub reason: String,
}

/// What an order did.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GrowthAnswer {
    /// The hub's domain.
    pub source: String,
    /// Values that it accepted or rejected.
    pub values: usize,
}

pub fn growth_finding(status: &SourceStatus) -> String {
    let SourceStatus { source, waiting, limit, .. } = status;
    format!("{waiting} new values of {source} stay out of the block lists, because it exceeded {limit} in a day")
}
