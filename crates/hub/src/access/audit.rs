//! Entries of the access log.

use cresset_protocol::domain;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

const DIGEST_BYTES: usize = 16;

crate::states! {
    /// What a principal did.
    AccessAction {
        /// Read TLP:RED content.
        Read = "read",
        /// Submitted an object that this hub published.
        Published = "published",
        /// Requested all or part of an attachment's content.
        Downloaded = "downloaded",
    }
}

/// One entry, as stored.
#[derive(Debug, Serialize, Deserialize)]
pub struct AccessRecord {
    /// Name of an [`AccessAction`]; a string, because other versions may write others.
    #[serde(rename = "act")]
    pub action: String,
    /// Hyphenated UUID of the object.
    pub object: String,
    /// Pseudonym of the account.
    pub account: String,
    /// POSIX seconds.
    pub at: u64,
}

impl AccessRecord {
    /// The digest that identifies the object to auditors. UUIDs cannot be guessed, so an unkeyed digest reveals nothing.
    pub fn object_digest(&self) -> String {
        let digest = domain::AT_REST.digest(&[b"access log", self.object.as_bytes()]);
        HEXLOWER.encode(digest.get(..DIGEST_BYTES).unwrap_or_default())
    }
}
