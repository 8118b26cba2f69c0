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
#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct UndoRequest {
    /// Its number in `cresset publish waiting`.
    pub id: u64,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT", default_value = "")]
    #[serde(default)]
    pub reason: String,
}
