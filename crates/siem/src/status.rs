//! What the operator sees of the streams.

use cresset_gateway::TargetStatus;
use serde::{Deserialize, Serialize};

/// `GET /v1/siem`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StreamList {
    /// Every configured stream.
    pub streams: Vec<StreamStatus>,
}

/// How one stream is doing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StreamStatus {
    /// Its name in the configuration.
    pub name: String,
    /// The server, with the index of a search engine.
    pub destination: String,
    /// The configured account.
    pub account: String,
    /// Values that the target has.
    pub indicators: u64,
    /// Values that its mapping rejected.
    pub rejected: u64,
    /// Changes of objects that are not yet compared with the target.
    pub backlog: u64,
    /// Whether all objects are being compared, as after a start or a change of policy.
    pub comparing: bool,
    /// When the target last accepted something or was found up to date, in POSIX seconds.
    pub last_success: Option<u64>,
    /// Why the last attempt failed.
    pub error: Option<String>,
}

impl StreamStatus {
    /// What needs the operator's attention.
    pub fn problem(&self) -> Option<String> {
        let rejected = || {
            format!(
                "the mapping of the index rejects {} indicators\nhint: delete the index, and the hub creates and fills it again",
                self.rejected
            )
        };
        self.error.clone().or_else(|| (self.rejected > 0).then(rejected))
    }

    pub(crate) fn target(&self) -> TargetStatus {
        let Self { name, backlog, last_success, .. } = self.clone();
        TargetStatus { kind: "siem".to_owned(), name, backlog, last_success, error: self.problem() }
    }
}
