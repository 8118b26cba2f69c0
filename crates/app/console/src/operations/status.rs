//! The status of this hub, other hubs and external systems. It reveals nothing about stored content.

use cresset_control::contacts::ContactEntry;
use cresset_gateway::TargetStatus;
use cresset_protocol::ids::UnixSeconds;

/// A health level, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HealthLevel {
    Ok,
    /// Working, but needs attention.
    Warning,
    /// Not working.
    Fault,
}

/// The result of one health check.
#[derive(Clone, Debug)]
pub(crate) struct HealthCheck {
    pub(crate) name: String,
    pub(crate) verdict: HealthLevel,
    /// What was found. Commands are in backticks.
    pub(crate) finding: String,
    /// What to do about it. Commands are in backticks.
    pub(crate) remedy: Option<String>,
}

pub(crate) struct MemberHubRow {
    pub(crate) country: String,
    pub(crate) domain: String,
    pub(crate) is_local: bool,
    pub(crate) verdict: HealthLevel,
    /// A short status text, such as `connected`.
    pub(crate) status: String,
    pub(crate) away_since: Option<u64>,
    /// Why it is not connected, or not directly.
    pub(crate) cause: Option<String>,
    /// Number of known leaves of the hub's log that are not mirrored here yet.
    pub(crate) lag: u64,
    pub(crate) last_checkpoint: Option<UnixSeconds>,
    /// When the member's latest confirmation of this hub's log was received.
    pub(crate) confirmed: Option<UnixSeconds>,
    pub(crate) contacts: Vec<ContactEntry>,
}

/// What to do about a failing connection to an external system. Commands are in backticks.
pub(crate) fn suggest_connection_remedy(TargetStatus { kind, name, error, .. }: &TargetStatus) -> String {
    error.as_ref().and_then(|error| error.hint.clone()).unwrap_or_else(|| match kind.as_str() {
        "misp" | "feed" => format!("`cresset connector misp test {name}` checks the server and the key"),
        "transfer_in" | "transfer_out" => "`cresset transfer status` has the details".to_owned(),
        "taxii" => format!("`cresset connector taxii poll {name}` tries again"),
        _ => format!(
            "check the server, and its `{kind}` section with `cresset hub config check`; the hub retries and loses nothing"
        ),
    })
}
