//! Requests about history for new members.

use serde::{Deserialize, Serialize};

/// `POST /v1/history/approve`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryApprovalRequest {
    /// The sharing group, by name or id.
    pub group: String,
    /// The reason, which is recorded at this hub only.
    pub reason: String,
}

/// `POST /v1/history/retry`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryRetryRequest {
    /// The reason, which is recorded at this hub only.
    pub reason: String,
}
