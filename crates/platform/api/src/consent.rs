//! Consenting to a roster version that no quorum is left to sign.

use serde::{Deserialize, Serialize};

/// `POST /v1/roster/consent?digest=` with the unsigned body of the version.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConsentQuery {
    /// Digest of the version, as the operator heard it over a second channel.
    pub digest: String,
}

/// What is agreed to, and by whom.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConsentAnswer {
    /// The version that may follow.
    pub version: u64,
    /// Its digest.
    pub digest: String,
    /// Unix users who have agreed, in order.
    pub users: Vec<u32>,
    /// Until when a second one has to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// What the hub logged, once two have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logged: Option<LoggedConsent>,
}

/// The hub's agreement.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LoggedConsent {
    /// Index of the leaf that says so.
    pub index: u64,
    /// The proof for the officers, in hexadecimal.
    pub consent: String,
}
