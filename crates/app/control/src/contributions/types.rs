//! What accounts have submitted for the operators to publish.

use cresset_hub::publish::response::UnitLabel;
use cresset_misp::contributions::ContributionSummary;
use serde::{Deserialize, Serialize};

/// `GET /v1/contributions/{id}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributionAnswer {
    /// What it is.
    pub summary: ContributionSummary,
    /// Its units, marked as they would be for a release.
    pub units: Vec<ContributedUnit>,
    /// The document.
    pub native: String,
    /// The stored objects and STIX objects that it would replace.
    #[serde(default)]
    pub replaces: Vec<ReplacedObject>,
}

/// Something stored of which a contribution has a new version.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplacedObject {
    /// Its STIX id, or the UUID of a whole object.
    pub id: String,
    /// UUID of the stored object that has it.
    pub object: String,
    /// Its owner, in words.
    pub owner: String,
    /// Whether that is somebody other than the contributor, so that the contribution cannot be published.
    pub foreign: bool,
}

/// A unit with what an analyst recognises it by.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContributedUnit {
    /// Which.
    pub unit: UnitLabel,
    /// Its value.
    pub value: String,
}
