//! The sites that hubs declare for their countries.

use cresset_hub::benign::HubSites;
use serde::{Deserialize, Serialize};

/// The query of `GET /v1/sites`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SitesQuery {
    /// Only this hub, by country, domain or id.
    pub hub: Option<String>,
}

/// `POST /v1/sites`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SitesRequest {
    /// What to do.
    pub order: SitesAction,
    /// To refuse or accept: the other hub, by country, domain or id.
    pub hub: Option<String>,
    /// Domains, addresses or networks. To refuse or accept, none means the whole hub.
    #[serde(default)]
    pub sites: Vec<String>,
    /// Why; it is recorded at this hub only.
    pub reason: String,
}

/// What a request does with its sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SitesAction {
    /// Adds them to this hub's declaration.
    Declare,
    /// Removes them from it.
    Retract,
    /// Stops another hub's declaration from guarding them here.
    Refuse,
    /// Removes such a refusal.
    Accept,
}

/// The declarations; after a change, only the one concerned.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SitesResponse {
    /// The hubs with a declaration or a refusal.
    pub hubs: Vec<HubSites>,
    /// After `declare` or `retract`: how many other hubs get the declaration.
    pub recipients: Option<usize>,
}
