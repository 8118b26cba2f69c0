//! Legal holds.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize, clap::Subcommand)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum LegalHoldRequest {
    /// Protect an object from destruction. If it is withdrawn, it is kept but no longer served.
    Add {
        /// UUID of the object.
        #[arg(id = "uuid", value_name = "UUID")]
        object: String,
        /// The law or order; the object's owner and your auditor see it.
        #[arg(long, value_name = "TEXT")]
        ground: String,
    },
    /// End a hold. If the object is due for destruction, it is destroyed.
    #[command(name = "remove")]
    Release {
        /// UUID of the object.
        #[arg(id = "uuid", value_name = "UUID")]
        object: String,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

/// The holds in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LegalHoldsResponse {
    pub holds: Vec<LegalHoldResponse>,
}

/// An active legal hold.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LegalHoldResponse {
    pub object: String,
    pub ground: String,
    /// When the legal hold was placed, in POSIX seconds.
    pub since: u64,
}
