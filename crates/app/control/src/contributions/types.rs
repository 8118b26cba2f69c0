//! Responses about contributions.

use cresset_hub::publish::response::UnitLabel;
use cresset_misp::contributions::ContributionSummary;
use serde::{Deserialize, Serialize};

/// A submitted document that awaits an operator's decision (`GET /v1/contributions/{id}`).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributionResponse {
    /// The contribution's metadata.
    pub summary: ContributionSummary,
    /// The document's units (its separately labelled parts), with the markings that a release would use.
    pub units: Vec<ContributedUnit>,
    /// The document.
    pub native: String,
    /// The stored objects and STIX objects that it would replace.
    #[serde(default)]
    pub replaces: Vec<ReplacedObject>,
}

/// A stored object that a contribution would replace with a new version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplacedObject {
    /// Its STIX id, or the UUID of a whole object.
    pub id: String,
    /// UUID of the stored object that contains it.
    pub object: String,
    /// Display name of its owner.
    pub owner: String,
    /// Whether the owner is not the contributor, in which case the contribution cannot be published.
    pub foreign: bool,
}

/// A unit of a contribution, with its value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributedUnit {
    /// Position, TLP label and type of the unit.
    pub unit: UnitLabel,
    pub value: String,
}
