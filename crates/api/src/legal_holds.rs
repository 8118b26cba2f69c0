//! Legal holds.

use serde::{Deserialize, Serialize};

/// `POST /v1/legal-holds`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum LegalHoldOrder {
    Add { object: String, ground: String },
    Release { object: String, reason: String },
}

/// The holds in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LegalHoldsAnswer {
    pub holds: Vec<LegalHoldAnswer>,
}

/// One of them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LegalHoldAnswer {
    pub object: String,
    pub ground: String,
    /// POSIX seconds.
    pub since: u64,
}
