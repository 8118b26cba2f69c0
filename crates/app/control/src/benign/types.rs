//! Requests and responses for the allowlist of benign values.

use cresset_hub::benign::BenignEntry;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BenignRequest {
    pub order: BenignChange,
    /// The values, in any notation, or the names of lists to remove.
    pub values: Vec<String>,
    /// The reason, which is recorded.
    pub reason: String,
    /// Seconds until the entries expire.
    pub expires_in_s: Option<u64>,
}

/// The change to make to the allowlist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BenignChange {
    /// Keeps the values out of block lists.
    Add,
    /// Allows the values in block lists even though they are known to be benign.
    Allow,
    /// Removes the entries for the values.
    Remove,
}

/// The active entries, or the entries that a request changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BenignResponse {
    pub entries: Vec<BenignEntry>,
    /// Names of the lists in `[publish] warninglists`; only in the response to `GET`.
    #[serde(default)]
    pub configured_lists: Vec<String>,
    /// What the operator should know about the change.
    #[serde(default)]
    pub warnings: Vec<String>,
}
