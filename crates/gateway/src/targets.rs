//! The state of the outside systems that connectors pull from or deliver to.

use serde::{Deserialize, Serialize};

/// The health of one connector. It holds no content and no secret: status, metrics and the console show it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetStatus {
    /// The section of the configuration that defines it, such as `notify` or `lake`.
    pub kind: String,
    /// Its name in that section.
    pub name: String,
    /// Which way its data goes.
    #[serde(default)]
    pub direction: Direction,
    /// Items that wait to be delivered or taken.
    pub backlog: u64,
    /// When it last accepted something or was found up to date, in POSIX seconds.
    pub last_success: Option<u64>,
    /// Why the last attempt failed; `None` after a success.
    pub error: Option<String>,
    /// Since when every attempt has failed, in POSIX seconds.
    #[serde(default)]
    pub failing_since: Option<u64>,
}

/// Which way a connector's data goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// From this hub to the outside system.
    #[default]
    Push,
    /// From the outside system to this hub.
    Pull,
    /// Both ways.
    Both,
    /// Neither is turned on.
    Off,
}
