//! Entries of the access log.

use serde::{Deserialize, Serialize};

/// What a principal did.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// Read TLP:RED content.
    Read,
    /// Submitted an object that this hub published.
    Published,
}

impl Action {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Published => "published",
        }
    }
}

/// One entry, as stored.
#[derive(Debug, Serialize, Deserialize)]
pub struct AccessRecord {
    /// Name of an [`Action`]; a string, because other versions may write others.
    #[serde(rename = "act")]
    pub action: String,
    /// Hyphenated UUID of the object.
    pub object: String,
    /// Pseudonym of the account.
    pub account: String,
    /// POSIX seconds.
    pub at: u64,
}
