//! Publishes on hold.

use cresset_hub::publish::response::HoldAnswer;
use serde::{Deserialize, Serialize};

/// `GET /v1/holds`: publishes in their hold window.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HoldsAnswer {
    /// Oldest first.
    pub holds: Vec<HoldAnswer>,
}

/// `POST /v1/holds/undo`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UndoRequest {
    /// Which.
    pub id: u64,
    /// Why; recorded.
    #[serde(default)]
    pub reason: String,
}
