//! The body of error responses.

use serde::{Deserialize, Serialize};

/// An error response: what failed, and what to do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ApiErrorBody {
    /// The machine-readable error code.
    pub code: ErrorCode,
    /// The human-readable message.
    pub error: String,
    /// What to do next.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
}

cresset_hub::states! {
    /// The kind of an error response.
    ErrorCode {
        Refused = "refused",
        NotFound = "not-found",
        TooLarge = "too-large",
        Integrity = "integrity",
        Busy = "busy",
        Standby = "standby",
        DiskFull = "disk-full",
        /// Any other failure, including unknown codes from later releases.
        #[serde(other)]
        Failure = "failure",
    }
}
