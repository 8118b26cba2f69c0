//! The status of this hub, other hubs and external systems. It reveals nothing about stored content.

use cresset_control::contacts::types::ContactEntry;
use cresset_protocol::ids::UnixSeconds;

/// A health level, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HubHealthLevel {
    Ok,
    /// Working, but needs attention.
    Warning,
    /// Not working.
    Fault,
}

/// The result of one health check.
#[derive(Clone, Debug)]
pub(crate) struct HealthCheckRow {
    pub(crate) name: String,
    pub(crate) verdict: HubHealthLevel,
    /// What was found. Commands are in backticks.
    pub(crate) finding: String,
    /// What to do about it. Commands are in backticks.
    pub(crate) remedy: Option<String>,
    /// When the checked certificate or roster expires.
    pub(crate) expires: Option<UnixSeconds>,
}

pub(crate) struct MemberHubRow {
    /// Two-letter country code.
    pub(crate) country: String,
    pub(crate) domain: String,
    pub(crate) is_local: bool,
    pub(crate) verdict: HubHealthLevel,
    /// A short status text, such as `connected`.
    pub(crate) status: String,
    /// Number of known leaves of the hub's log that are not mirrored here yet.
    pub(crate) lag: u64,
    pub(crate) last_checkpoint: Option<UnixSeconds>,
    /// When the member's latest confirmation of this hub's log was received.
    pub(crate) confirmed: Option<UnixSeconds>,
    /// The hub's duty contacts.
    pub(crate) contacts: Vec<ContactEntry>,
}

/// An outside system that this hub reads from or delivers to.
#[derive(Clone, Debug)]
pub(crate) struct ExternalConnectionStatus {
    /// The configuration section, such as `misp` or `notify`.
    pub(crate) kind: String,
    pub(crate) name: String,
    /// `push`, `pull`, `pull and push` or `off`.
    pub(crate) direction: &'static str,
    pub(crate) last_success: Option<UnixSeconds>,
    /// Number of queued items, if the connection has a queue.
    pub(crate) backlog: Option<u64>,
    /// Why the last attempt failed.
    pub(crate) error: Option<String>,
    /// What to do about a failure. Commands are in backticks.
    pub(crate) remedy: String,
}
