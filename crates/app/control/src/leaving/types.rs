//! Leaving the consortium.

use cresset_api::orders::GateWord;
use serde::{Deserialize, Serialize};

/// `POST /v1/leaving`: the order to leave. There is no way back.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeavingRequest {
    /// Domain of this hub, so that nobody leaves by mistake.
    pub confirm: String,
    /// Why; recorded.
    pub reason: String,
    /// What is kept all the same.
    #[serde(default)]
    pub holds: Vec<Hold>,
}

/// An object of another hub that is kept on a legal ground.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hold {
    /// UUID.
    pub object: String,
    /// The ground, as the log states it.
    pub ground: String,
}

/// `GET /v1/leaving`, and the answer to the order: what is held of others, and how far this hub is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeavingAnswer {
    /// Domain of this hub.
    pub domain: String,
    /// By whose order it leaves, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordered: Option<GateWord>,
    /// Objects of others that are here, by the domain of their hub.
    pub objects: Vec<HeldOf>,
    /// What is kept on legal grounds.
    pub holds: Vec<Hold>,
    /// Encrypted envelopes of others.
    pub envelopes: u64,
    /// Backups that are kept for others.
    pub backups: u64,
    /// Hubs whose people are known by name here.
    pub contacts: u64,
    /// Audience keys of others.
    pub audience_keys: u64,
    /// This hub's own encryption keys.
    pub encryption_keys: u64,
    /// Own deliveries that have not arrived.
    pub deliveries: u64,
    /// Why it does not go on, if so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// The end of the log, once it is signed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed: Option<ClosedLog>,
}

/// Objects of one hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldOf {
    /// Its domain.
    pub hub: String,
    /// How many.
    pub objects: u64,
}

/// The last leaf of a log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClosedLog {
    /// Its index.
    pub index: u64,
    /// Countries whose hubs have confirmed it.
    pub confirmed_by: Vec<String>,
    /// The proof for the officers, in hexadecimal.
    pub departure: String,
}
