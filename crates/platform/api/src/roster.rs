//! Importing rosters, suspensions and the consortium's policy bundle.

use serde::{Deserialize, Serialize};

use crate::policy::ImportedPolicy;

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
