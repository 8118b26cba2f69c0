//! The body of every refusal.

use serde::{Deserialize, Serialize};

/// Any refusal: what failed, and what to do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ErrorAnswer {
    /// For scripts.
    pub code: ErrorCode,
    /// For people.
    pub error: String,
    /// What to do next.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
}

cresset_hub::states! {
    /// The kind of a refusal.
    ErrorCode {
        Refused = "refused",
        NotFound = "not-found",
        TooLarge = "too-large",
        Integrity = "integrity",
        Busy = "busy",
        Standby = "standby",
        DiskFull = "disk-full",
        /// Also stands for the codes of later releases.
        #[serde(other)]
        Failure = "failure",
    }
}
