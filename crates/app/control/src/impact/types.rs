//! What a hub has received from this one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `GET /v1/impact?hub=&since=`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImpactQuery {
    /// Country, domain or hexadecimal id.
    pub hub: String,
    /// POSIX seconds.
    #[serde(default)]
    pub since: u64,
}

/// What this hub released to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImpactAnswer {
    /// Two letters.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// POSIX seconds.
    pub since: u64,
    /// By marking and whose personal data it may be, the strictest first.
    pub classes: Vec<ImpactClass>,
    /// Each release, oldest first.
    pub releases: Vec<ImpactRelease>,
    /// Private leaves and whole generations that cannot be read here: what they may have given out is unknown.
    pub unreadable: u64,
    /// Deliveries that still wait for the hub: it does not have them yet.
    pub waiting: u64,
}

/// Units of one marking and personal-data class.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImpactClass {
    /// Effective TLP.
    pub tlp: String,
    /// Whose identifiers they may be: `victim`, `bystander`, `unknown`, or `none` for anybody who needs protection.
    pub personal: String,
    /// Units.
    pub units: u64,
    /// Releases that hold some of them.
    pub releases: u64,
}

/// One version of an object that the hub was given.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImpactRelease {
    /// Hyphenated UUID.
    pub uuid: String,
    /// Version.
    pub version: u64,
    /// POSIX seconds.
    pub at: u64,
    /// Origin of the log that holds the decision.
    pub origin: String,
    /// Leaf of the decision.
    pub index: u64,
    /// Units that the hub got.
    pub units: u64,
    /// The same by TLP.
    pub markings: BTreeMap<String, u64>,
    /// Strictest TLP among them.
    pub tlp: String,
    /// Strictest personal-data class among them.
    pub personal: String,
}
