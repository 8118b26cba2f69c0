//! The policy in force, its history, and adopting a national bundle.

use cresset_api::orders::OperatorAttribution;
use cresset_policy::Layer;
use serde::{Deserialize, Serialize};

/// A consortium policy bundle that was imported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImportedPolicy {
    pub name: String,
    pub version: u64,
    pub digest: String,
    /// Whether the current roster refers to this policy bundle, which puts it in force.
    pub agreed: bool,
}

/// The active policy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PolicyResponse {
    /// The version of the policy engine.
    pub engine: String,
    /// The baseline, consortium and national bundles, where present.
    pub bundles: Vec<BundleText>,
    /// The policy error that blocks all releases, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// If the change awaits a second user's approval: the deadline, in POSIX seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_word_until: Option<u64>,
}

/// A policy bundle with its Cedar source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BundleText {
    /// The bundle's digest and name.
    pub bundle: BundleName,
    /// Cedar text.
    pub policies: String,
}

/// Identifies a policy bundle.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BundleName {
    /// Digest, hexadecimal.
    pub digest: String,
    /// Its layer, name and version; absent if the bundle is no longer stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<BundleTitle>,
}

/// The layer, name and version that a policy bundle declares.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BundleTitle {
    pub layer: Layer,
    pub name: String,
    pub version: u64,
}

/// Every change, as the hub's own log has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PolicyHistoryResponse {
    /// Oldest first.
    pub changes: Vec<PolicyChange>,
}

/// A policy that came into force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PolicyChange {
    /// Index of its log entry; absent until that is written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// When, POSIX seconds.
    pub at: u64,
    /// Its bundles, baseline first.
    pub bundles: Vec<BundleName>,
    /// The operator who made the change, and why; absent if a roster or another program version caused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<OperatorAttribution>,
}

/// Puts a national bundle in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdoptPolicyRequest {
    /// Name of the bundle.
    pub name: String,
    /// Its version; the next one if absent.
    pub version: Option<u64>,
    /// Cedar text.
    pub policies: String,
    /// The reason, which is recorded.
    pub reason: String,
}

/// Restores the previous national bundle.
#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
}
