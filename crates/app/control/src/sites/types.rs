//! Requests and responses for declared sites, which a hub asks all hubs never to block.

use cresset_hub::benign::HubSites;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SitesQuery {
    /// Only this hub, by country, domain or id.
    pub hub: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SitesRequest {
    /// What to do.
    pub order: SitesAction,
    /// To refuse or accept: the other hub, by country, domain or id.
    pub hub: Option<String>,
    /// Domains, addresses or networks. For `refuse` and `accept`, an empty list means all sites of the hub.
    #[serde(default)]
    pub sites: Vec<String>,
    /// The reason, which is recorded at this hub only.
    pub reason: String,
}

/// What a request does with its sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SitesAction {
    /// Adds the sites to this hub's declaration.
    Declare,
    /// Removes the sites from this hub's declaration.
    Retract,
    /// Ignores another hub's declaration of the sites.
    Refuse,
    /// Undoes `Refuse`.
    Accept,
}

/// The hubs' site declarations; after a change, only the changed one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SitesResponse {
    /// The hubs with a declaration or a refusal.
    pub hubs: Vec<HubSites>,
    /// After `declare` or `retract`: how many other hubs get the declaration.
    pub recipients: Option<usize>,
}
