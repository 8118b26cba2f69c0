//! Dealing with what a publish has done to other objects.

use serde::{Deserialize, Serialize};

/// `POST /v1/publish/confirm`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct ConfirmWithdrawalsRequest {
    /// List the objects, and withdraw nothing.
    #[arg(long)]
    pub dry_run: bool,
}

/// The response to it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConfirmWithdrawalsResponse {
    /// Whether nothing was withdrawn.
    pub dry_run: bool,
    /// Hyphenated UUIDs of the objects whose earlier versions are withdrawn.
    pub objects: Vec<String>,
}

/// `POST /v1/publish/reassess`.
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
