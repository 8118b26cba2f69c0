//! Leaving the consortium.

use cresset_api::orders::OperatorAttribution;
use serde::{Deserialize, Serialize};

/// The request to leave, which cannot be undone.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeavingRequest {
    /// Domain of this hub, so that nobody leaves by mistake.
    pub confirm: String,
    /// The reason, which is recorded.
    pub reason: String,
    /// Objects to keep on legal grounds.
    #[serde(default)]
    pub holds: Vec<RetainedObject>,
}

/// An object of another hub that is kept on a legal ground.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetainedObject {
    /// UUID.
    pub object: String,
    /// The legal ground for keeping the object, as recorded in the log.
    pub ground: String,
}

/// The progress of leaving, and how much data of other hubs is still stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeavingResponse {
    /// Domain of this hub.
    pub domain: String,
    /// Who requested the departure, if anybody has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordered: Option<OperatorAttribution>,
    /// Number of stored objects per other hub.
    pub objects: Vec<HubObjectCount>,
    /// What is kept on legal grounds.
    pub holds: Vec<RetainedObject>,
    /// Number of other hubs' encrypted envelopes still stored.
    pub envelopes: u64,
    /// Number of backups still stored for other hubs.
    pub backups: u64,
    /// Number of other hubs whose contacts are stored.
    pub contacts: u64,
    /// Number of other hubs' audience keys (shared by a group of recipients) still stored.
    pub audience_keys: u64,
    /// This hub's own encryption keys.
    pub encryption_keys: u64,
    /// Number of this hub's outgoing deliveries that are still pending.
    pub deliveries: u64,
    /// The problem that blocks progress, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// The end of the log, once it is signed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed: Option<ClosedLog>,
}

/// The number of stored objects from one hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HubObjectCount {
    /// Its domain.
    pub hub: String,
    /// Number of objects.
    pub objects: u64,
}

/// The last leaf of a log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClosedLog {
    pub index: u64,
    /// Countries whose hubs have confirmed it.
    pub confirmed_by: Vec<String>,
    /// The proof for the officers, in hexadecimal.
    pub departure: String,
}
