//! Requests and responses about quarantines.

use std::collections::BTreeMap;

use cresset_api::orders::OperatorAttribution;
use serde::{Deserialize, Serialize};

/// `POST /v1/quarantine`. It has either `since` or `lift`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QuarantineRequest {
    /// Country, domain or hexadecimal id.
    pub hub: String,
    /// Set aside what the hub has logged from this time on, in POSIX seconds.
    #[serde(default)]
    pub since: Option<u64>,
    /// End the hub's quarantine.
    #[serde(default)]
    pub lift: bool,
    /// The reason, which is recorded.
    pub reason: String,
}

/// What a quarantine sets aside or, if it is lifted, had set aside.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QuarantineResponse {
    /// The hub's two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Start of the quarantine, in POSIX seconds.
    pub since: u64,
    /// The start of the quarantine that this one replaces.
    pub replaced_since: Option<u64>,
    /// Whether the quarantine has ended.
    pub lifted: bool,
    /// Whether this hub still shares with that hub.
    pub receives: bool,
    /// Number of objects with a version in quarantine.
    pub objects: u64,
    /// The same, by media type.
    pub formats: BTreeMap<String, u64>,
    /// Number of versions in quarantine.
    pub versions: u64,
    /// Number of objects that are served in an earlier version.
    pub reverted: u64,
    /// UUIDs of the objects whose earlier version is withdrawn, restricted or destroyed.
    pub not_reverted: Vec<String>,
    /// UUIDs of this hub's objects that are derived from a version in quarantine. They are still shared.
    pub derived: Vec<String>,
    /// Number of withdrawn objects whose destruction waits for a person.
    pub awaiting_confirmation: u64,
}

/// A quarantine in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QuarantinedHub {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Start of the quarantine, in POSIX seconds.
    pub since: u64,
    /// Who ordered it.
    pub by: OperatorAttribution,
}
