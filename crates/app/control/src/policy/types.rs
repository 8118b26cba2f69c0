//! The policy in force, its history, and adopting a national bundle.

use cresset_api::orders::GateWord;
use cresset_policy::Layer;
use serde::{Deserialize, Serialize};

/// A consortium's policy bundle that this hub keeps now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImportedPolicy {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: u64,
    /// Its digest.
    pub digest: String,
    /// Whether the roster names it.
    pub agreed: bool,
}

/// `GET /v1/policy`: what is in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PolicyAnswer {
    /// What evaluates it.
    pub engine: String,
    /// Baseline, consortium, national, as far as there are any.
    pub bundles: Vec<BundleText>,
    /// Why nothing is released under it, if so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The order is not carried out yet: POSIX seconds until which a second user has to give the same one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_word_until: Option<u64>,
}

/// A bundle with its policies.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BundleText {
    /// Which.
    pub bundle: BundleName,
    /// Cedar text.
    pub policies: String,
}

/// A bundle by name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BundleName {
    /// Digest, hexadecimal.
    pub digest: String,
    /// What it calls itself; absent if the bundle is not here any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<BundleTitle>,
}

/// What a bundle says of itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BundleTitle {
    /// Its layer.
    pub layer: Layer,
    /// Name.
    pub name: String,
    /// Version.
    pub version: u64,
}

/// `GET /v1/policy/history`: every change, as the hub's own log has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HistoryAnswer {
    /// Oldest first.
    pub changes: Vec<PolicyChange>,
}

/// A policy that came into force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PolicyChange {
    /// Its leaf; absent while that waits for the writer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// When, POSIX seconds.
    pub at: u64,
    /// Its bundles, baseline first.
    pub bundles: Vec<BundleName>,
    /// Who ordered it here and why; nobody where the roster or another program did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<GateWord>,
}

/// `POST /v1/policy`: puts a national bundle in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdoptRequest {
    /// Name of the bundle.
    pub name: String,
    /// Its version; the next one if absent.
    pub version: Option<u64>,
    /// Cedar text.
    pub policies: String,
    /// Why; recorded.
    pub reason: String,
}

/// `POST /v1/policy/rollback`: goes back to what was in force before the national bundle of now.
#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
}
