//! The state of the outside systems that gateways deliver to.

use serde::{Deserialize, Serialize};

/// How delivery to one outside system is going. It holds no content and no secret: status, metrics and the console show it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetStatus {
    /// The section of the configuration that defines it, such as `notify` or `lake`.
    pub kind: String,
    /// Its name in that section.
    pub name: String,
    /// Items that wait for it.
    pub backlog: u64,
    /// When it last accepted something or was found up to date, in POSIX seconds.
    pub last_success: Option<u64>,
    /// Why the last attempt failed; `None` after a success.
    pub error: Option<String>,
}
