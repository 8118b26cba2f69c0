//! The state of this hub, the other hubs and outside systems. None of it depends on what is stored.

use cresset_control::contacts::types::ContactEntry;
use cresset_protocol::ids::UnixSeconds;

/// How something is doing, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    /// As it should be.
    Ok,
    /// It works, and needs a person.
    Warning,
    /// It does not work.
    Fault,
}

/// One check.
#[derive(Clone, Debug)]
pub(crate) struct Check {
    /// What was checked.
    pub(crate) name: String,
    /// The result.
    pub(crate) verdict: Verdict,
    /// What was found. Commands are in backticks.
    pub(crate) finding: String,
    /// What to do about it. Commands are in backticks.
    pub(crate) remedy: Option<String>,
    /// When it expires.
    pub(crate) expires: Option<UnixSeconds>,
}

/// A hub of the roster.
pub(crate) struct Member {
    /// Two letters.
    pub(crate) country: String,
    /// DNS name.
    pub(crate) domain: String,
    /// Whether it is this hub.
    pub(crate) is_local: bool,
    /// How it is doing.
    pub(crate) verdict: Verdict,
    /// The same in a word or two, such as `Connected`.
    pub(crate) status: String,
    /// Leaves of its log that are known to exist and not held here yet.
    pub(crate) lag: u64,
    /// The time of its newest checkpoint.
    pub(crate) last_checkpoint: Option<UnixSeconds>,
    /// When it was last heard to confirm this hub's log.
    pub(crate) confirmed: Option<UnixSeconds>,
    /// Whom to call there.
    pub(crate) contacts: Vec<ContactEntry>,
}

/// An outside system that this hub reads from or delivers to.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    /// Its section of the configuration, such as `misp` or `notify`.
    pub(crate) kind: String,
    /// Its name there.
    pub(crate) name: String,
    /// What goes which way.
    pub(crate) direction: &'static str,
    /// When it last worked, if that is known.
    pub(crate) last_success: Option<UnixSeconds>,
    /// Items that wait for it, if it has a queue.
    pub(crate) backlog: Option<u64>,
    /// Why the last attempt failed.
    pub(crate) error: Option<String>,
    /// What to do about a failure. Commands are in backticks.
    pub(crate) remedy: String,
}
