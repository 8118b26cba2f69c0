//! What a hub has received from this one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImpactQuery {
    /// Country, domain or hexadecimal id.
    pub hub: String,
    /// Start of the period, in POSIX seconds.
    #[serde(default)]
    pub since: u64,
}

/// What this hub released to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImpactResponse {
    /// The hub's two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Start of the period, in POSIX seconds.
    pub since: u64,
    /// Totals by TLP label and personal-data class, strictest first.
    pub classes: Vec<ImpactClass>,
    /// Each release, oldest first.
    pub releases: Vec<ImpactRelease>,
    /// Totals of the earlier releases that the hub may still have held at `since`.
    #[serde(default)]
    pub held: Vec<ImpactClass>,
    /// Each of those releases, oldest first.
    #[serde(default)]
    pub held_releases: Vec<ImpactRelease>,
    /// Number of private leaves before `since` that cannot be read.
    #[serde(default)]
    pub held_unreadable: u64,
    /// Number of private leaves and log generations that cannot be read, and may contain further releases.
    pub unreadable: u64,
    /// Number of deliveries that are still queued for the hub.
    pub waiting: u64,
}

/// Units of one marking and personal-data class.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImpactClass {
    /// Effective TLP.
    pub tlp: String,
    /// Whom the units may identify: `victim`, `bystander`, `unknown`, or `none` if nobody needs protection.
    pub personal: String,
    /// Number of released units in this class.
    pub units: u64,
    /// Number of releases that contain such units.
    pub releases: u64,
}

/// One version of an object that the hub was given.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImpactRelease {
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
    /// Time of the release, in POSIX seconds.
    pub at: u64,
    /// Origin of the log that holds the decision.
    pub origin: String,
    /// Index of the log leaf that records the release decision.
    pub index: u64,
    /// Units that the hub got.
    pub units: u64,
    /// Number of units per TLP label.
    pub markings: BTreeMap<String, u64>,
    /// Strictest TLP among the released units.
    pub tlp: String,
    /// Strictest personal-data class among the released units.
    pub personal: String,
}
