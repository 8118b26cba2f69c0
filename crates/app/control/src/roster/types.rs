//! Importing rosters, suspensions and the consortium's policy bundle.

use serde::{Deserialize, Serialize};

use crate::policy::types::ImportedPolicy;

/// `POST /v1/roster` with a signed roster file or an officer's suspension as body: puts it in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RosterAnswer {
    /// Version now in force.
    pub version: u64,
    /// Active hubs.
    pub hubs: usize,
    /// Hubs that officers have suspended since.
    #[serde(default)]
    pub suspended: Vec<SuspendedHub>,
    /// The policy bundle that was imported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<ImportedPolicy>,
}

/// A hub under one officer's suspension.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SuspendedHub {
    /// Two letters.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Role of the officer.
    pub officer: String,
    /// Why.
    pub reason: String,
    /// POSIX seconds at which it ends.
    pub until: u64,
}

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
