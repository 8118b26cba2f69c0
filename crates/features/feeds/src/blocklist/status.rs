//! Block list status reports and operator decisions.

use serde::{Deserialize, Serialize};

/// The status of the block lists served to the hub's own organisation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BlockListStatus {
    /// When a list with values was first served, in POSIX seconds. Before that, growth is not limited and `sources` is empty.
    pub in_use_since: Option<u64>,
    /// Whether the newest objects have indicators, and PAP keeps all of them out.
    pub withheld_by_pap: bool,
    /// The number of values that the text list leaves out as stale.
    #[serde(default)]
    pub stale: usize,
    /// The hubs that have published values.
    pub sources: Vec<SourceStatus>,
}

/// What one hub adds to the block lists. A value counts once for each of its indicators, also if it has expired.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SourceStatus {
    /// The hub's domain, or its id if it is not in the roster.
    pub source: String,
    /// The number of values that are neither waiting nor rejected.
    pub values: usize,
    /// The number of new values that the source may add per day.
    pub limit: usize,
    /// New values that wait for an operator.
    pub waiting: usize,
    /// The objects with the most waiting values.
    pub waiting_objects: Vec<WaitingObject>,
    /// Values that an operator has rejected.
    pub rejected: usize,
}

/// An object whose new values await an operator's decision.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WaitingObject {
    pub uuid: String,
    /// When it was stored, in POSIX seconds.
    pub stored: u64,
    /// The number of its values that are new for the source.
    pub values: usize,
}

/// An operator's decision on one source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GrowthAction {
    /// Adds the waiting values to the lists.
    Accept,
    /// Adds the waiting and the previously rejected values to the lists.
    AcceptRejected,
    /// Keeps the waiting values out of the lists. Later versions of their objects are evaluated again.
    Reject,
    /// Sets the source's daily limit of new values. `None` restores the automatic limit.
    Limit(Option<usize>),
}
