//! What operators are told about the block lists, and what they can order.

use serde::{Deserialize, Serialize};

/// The state of a hub's block lists, as its own organisation gets them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BlockListStatus {
    /// When a list with values was first served, in POSIX seconds. Before that, growth is not limited and `sources` is empty.
    pub in_use_since: Option<u64>,
    /// Whether the newest objects have indicators, and PAP keeps all of them out.
    pub withheld_by_pap: bool,
    /// The hubs that have published values.
    pub sources: Vec<SourceStatus>,
}

/// What one hub adds to the block lists. A value counts once for each of its indicators, also if it has expired.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SourceStatus {
    /// Its domain; its id if the roster lacks it.
    pub source: String,
    /// Values that neither wait nor are rejected.
    pub values: usize,
    /// New values that it may add within a day.
    pub limit: usize,
    /// New values that wait for an operator.
    pub waiting: usize,
    /// The largest objects with such values.
    pub waiting_objects: Vec<WaitingObject>,
    /// Values that an operator has rejected.
    pub rejected: usize,
}

/// An object whose new values wait.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WaitingObject {
    /// Its UUID.
    pub uuid: String,
    /// When it was stored, in POSIX seconds.
    pub stored: u64,
    /// Its values that are new for the source.
    pub values: usize,
}

/// An operator's decision on one source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GrowthOrder {
    /// Lists what waits.
    Accept,
    /// Lists what waits and what was rejected.
    AcceptRejected,
    /// Keeps what waits out of the lists. Later versions of those objects are judged again.
    Reject,
    /// Sets the new values that the source may add within a day; `None` for the automatic limit.
    Limit(Option<usize>),
}
