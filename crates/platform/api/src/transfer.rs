//! Transfers to and from other consortia.

use serde::{Deserialize, Serialize};

/// The public key to which senders encrypt their files for this hub.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeyAnswer {
    /// What the two operators compare.
    pub fingerprint: String,
    /// The text of the key file.
    pub key: String,
}

/// An order to send again.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResendRequest {
    /// The name of a `[[transfer_out]]`, or the hub id of its receiver.
    pub name: String,
    /// The first file that the receiver lacks.
    pub from: u64,
}

/// An order to go on importing after a fork.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResumeRequest {
    /// The partner of a `[[transfer_in]]`.
    pub partner: String,
    /// Why.
    pub reason: String,
}
