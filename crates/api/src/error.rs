//! The body of every refusal.

use serde::{Deserialize, Serialize};

/// The code with which a standby refuses every request.
pub const STANDBY: &str = "standby";

/// Any refusal: what failed, and what to do.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ErrorAnswer {
    /// Stable code, for scripts (`busy`, `not-found`, `refused`...).
    pub code: String,
    /// For people.
    pub error: String,
    /// What to do next.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
}
