//! Importing rosters, suspensions and the consortium's policy bundle.

use serde::{Deserialize, Serialize};

use crate::policy::types::ImportedPolicy;

/// The response of `POST /v1/roster`, which imports a signed roster, a suspension or a policy bundle.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RosterImportResponse {
    /// Version now in force.
    pub version: u64,
    /// Active hubs.
    pub hubs: usize,
    /// Hubs that an officer has suspended since that version.
    #[serde(default)]
    pub suspended: Vec<SuspendedHub>,
    /// The policy bundle that was imported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<ImportedPolicy>,
}

/// A hub under one officer's suspension.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SuspendedHub {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Role of the officer.
    pub officer: String,
    /// The reason for the suspension.
    pub reason: String,
    /// POSIX seconds at which it ends.
    pub until: u64,
}

/// `POST /v1/roster/consent?digest=` with the unsigned body of the version, or `POST /v1/roster/switch?digest=` with a chain.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConsentQuery {
    /// Digest of the version, as the operator heard it over a second channel.
    pub digest: String,
}

/// The state of this hub's consent to a rescue roster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConsentResponse {
    /// The version of the proposed roster.
    pub version: u64,
    pub digest: String,
    /// Unix users who have agreed, in order.
    pub users: Vec<u32>,
    /// The deadline for the second approval, in POSIX seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// The logged consent, once two users have approved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logged: Option<LoggedConsent>,
}

/// The log entry and proof of this hub's consent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LoggedConsent {
    /// Index of the leaf that records the consent.
    pub index: u64,
    /// The proof for the officers, in hexadecimal.
    pub consent: String,
}

/// The state of this hub's switch to another chain of rosters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SwitchResponse {
    /// The newest version of that chain.
    pub version: u64,
    pub digest: String,
    /// Unix users who have agreed, in order.
    pub users: Vec<u32>,
    /// The deadline for the second approval, in POSIX seconds. Absent once the hub has switched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
}
