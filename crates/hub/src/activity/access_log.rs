//! Entries of the access log: the part of the activity record that auditors' accounts may read.

use cresset_protocol::domain;
use data_encoding::HEXLOWER;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

const DIGEST_BYTES: usize = 16;

crate::states! {
    /// What a principal did.
    #[derive(Encode, Decode)]
    #[cbor(index_only)]
    AccessAction {
        /// Read TLP:RED content.
        #[n(0)]
        Read = "read",
        /// Submitted an object that this hub published.
        #[n(1)]
        Published = "published",
        /// Requested all or part of an attachment's content.
        #[n(2)]
        Downloaded = "downloaded",
    }
}

/// One entry. Releases up to 0.4.0 stored it in this form.
#[derive(Debug, Serialize, Deserialize)]
pub struct AccessRecord {
    /// Name of an [`AccessAction`]; a string, because other versions may write others.
    #[serde(rename = "act")]
    pub action: String,
    /// Hyphenated UUID of the object.
    pub object: String,
    /// Pseudonym of the account, or `uid:` and a Unix user id.
    pub account: String,
    /// POSIX seconds.
    pub at: u64,
}

impl AccessRecord {
    /// The digest that identifies the object to auditors. UUIDs cannot be guessed, so an unkeyed digest reveals nothing.
    pub fn object_digest(&self) -> String {
        Self::digest_object(&self.object)
    }

    /// [`Self::object_digest`] for a hyphenated UUID.
    pub fn digest_object(uuid: &str) -> String {
        let digest = domain::AT_REST.digest(&[b"access log", uuid.as_bytes()]);
        HEXLOWER.encode(digest.get(..DIGEST_BYTES).unwrap_or_default())
    }
}
