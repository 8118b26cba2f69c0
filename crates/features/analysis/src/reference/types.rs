//! Requests and responses of the control routes.

use serde::{Deserialize, Serialize};

use super::entity::AliasDecision;
use super::source::ReferenceSource;

/// The loaded catalogues and the operators' aliases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceStatus {
    /// The catalogues, in the order in which they name entities.
    pub catalogues: Vec<ReferenceSourceStatus>,
    /// The aliases that operators have added or rejected, oldest first.
    pub aliases: Vec<AliasDecision>,
}

/// One loaded catalogue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceSourceStatus {
    /// A domain of ATT&CK, such as `enterprise-attack`, or `galaxy-` and the type of a galaxy.
    pub name: String,
    /// The publisher's version, if the file states it.
    pub version: Option<String>,
    /// The number of its actors, malware, campaigns and techniques.
    pub entries: usize,
    /// When it last changed at this hub, in POSIX seconds.
    pub loaded: u64,
}

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceImportResponse {
    /// The catalogue as it is now.
    pub catalogue: ReferenceSourceStatus,
    /// Whether the file replaced the catalogue. Otherwise it was merged into it.
    pub complete: bool,
    /// The number of entries that are new.
    pub added: usize,
    /// The number of entries that are gone.
    pub removed: usize,
}

/// A change to an alias.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AliasRequest {
    /// The entity, as `KIND:NAME`.
    pub topic: String,
    /// The other name.
    pub alias: String,
    /// What to do with it.
    pub action: AliasAction,
}

cresset_hub::states! {
    /// What an operator does with an alias.
    AliasAction {
        /// The name means this entity, and no other.
        Add = "add",
        /// The name does not mean this entity.
        Reject = "reject",
        /// The catalogues decide again.
        Reset = "reset",
    }
}

impl ReferenceSourceStatus {
    pub(super) fn from_source(source: &ReferenceSource) -> Self {
        let ReferenceSource { name, version, records, loaded, .. } = source;
        Self { name: name.clone(), version: version.clone(), entries: records.len(), loaded: *loaded }
    }
}
