//! Operators' entries and warning lists for the guard against blocking benign values.

use cresset_hub::benign::Entry;
use serde::{Deserialize, Serialize};

/// `POST /v1/benign`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BenignOrder {
    pub order: Change,
    /// Values in any spelling; to remove a list, its name.
    pub values: Vec<String>,
    /// Why; it is recorded.
    pub reason: String,
    /// Seconds until the entries expire.
    pub expires_in_s: Option<u64>,
}

/// What an order does with its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// Guards them.
    Add,
    /// Lets them be listed although they are guarded.
    Allow,
    /// Removes their entries.
    Remove,
}

/// The entries that are in force, or those that an order changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BenignAnswer {
    pub entries: Vec<Entry>,
    /// The names of the lists of `[publish] warninglists`; only in the answer to `GET`.
    #[serde(default)]
    pub configured_lists: Vec<String>,
    /// What the operator should know about the change.
    #[serde(default)]
    pub warnings: Vec<String>,
}
