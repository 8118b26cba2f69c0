//! Requests and responses that follow a publish: confirming withdrawals, reassessing objects and cancelling holds.

use cresset_hub::publish::response::HoldResponse;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct ConfirmWithdrawalsRequest {
    /// List the objects, and withdraw nothing.
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConfirmWithdrawalsResponse {
    pub dry_run: bool,
    /// Hyphenated UUIDs of the objects whose earlier versions are withdrawn.
    pub objects: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct ReassessRequest {
    /// UUIDs of STIX files that this hub has published.
    #[arg(value_name = "UUID", required_unless_present = "all", conflicts_with = "all")]
    pub objects: Vec<String>,
    /// Every STIX file that this hub has published.
    #[arg(long)]
    pub all: bool,
    /// Show what would be released, and send nothing.
    #[arg(long)]
    pub dry_run: bool,
}

/// Delayed publishes that can still be cancelled.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldPublishList {
    /// Oldest first.
    pub holds: Vec<HoldResponse>,
}

#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct CancelPublishRequest {
    /// Its number in `cresset review waiting`.
    pub id: u64,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT", default_value = "")]
    #[serde(default)]
    pub reason: String,
}
