//! Requests about history for new members.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryApprovalRequest {
    /// The sharing group, by name or id.
    pub group: String,
    /// The reason, which is recorded at this hub only.
    pub reason: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryRetryRequest {
    /// The reason, which is recorded at this hub only.
    pub reason: String,
}
