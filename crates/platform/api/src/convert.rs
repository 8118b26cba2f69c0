//! One stored object in another format, with its loss report.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// `GET /v1/objects/{uuid}/as/{format}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Conversion {
    /// A STIX bundle or a MISP event, with the labels that apply to each part.
    pub native: Value,
    /// What it lacks.
    pub losses: Vec<String>,
}
