//! The state of this hub, the other hubs and outside systems. None of it depends on what is stored.

use cresset_hub::error::ServiceError;
use cresset_protocol::ids::UnixSeconds;

/// Reports what is known; it asks no other machine.
pub trait Monitor: Send + Sync {
    /// The checks of this hub.
    fn health(&self) -> Result<Vec<Check>, ServiceError>;

    /// Every hub of the roster, by country.
    fn members(&self) -> Result<Vec<Member>, ServiceError>;

    /// Connectors, sources and delivery targets.
    fn connections(&self) -> Result<Vec<Connection>, ServiceError>;
}

/// How something is doing, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// As it should be.
    Ok,
    /// It works, and needs a person.
    Warning,
    /// It does not work.
    Fault,
}

/// One check.
#[derive(Clone, Debug)]
pub struct Check {
    /// What was checked.
    pub name: String,
    /// The result.
    pub verdict: Verdict,
    /// What was found. Commands are in backticks.
    pub finding: String,
    /// What to do about it. Commands are in backticks.
    pub remedy: Option<String>,
    /// When it expires.
    pub expires: Option<UnixSeconds>,
}

/// A hub of the roster.
#[derive(Clone, Debug)]
pub struct Member {
    /// Two letters.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Whether it is this hub.
    pub is_local: bool,
    /// How it is doing.
    pub verdict: Verdict,
    /// The same in a word or two, such as `Connected`.
    pub status: String,
    /// Leaves of its log that are known to exist and not held here yet.
    pub lag: u64,
    /// The time of its newest checkpoint.
    pub last_checkpoint: Option<UnixSeconds>,
    /// When it was last heard to confirm this hub's log.
    pub confirmed: Option<UnixSeconds>,
    /// Whom to call there.
    pub contacts: Vec<Contact>,
}

/// A person or desk on duty.
#[derive(Clone, Debug)]
pub struct Contact {
    /// Its name.
    pub name: String,
    /// For example `24/7`.
    pub hours: String,
    /// Telephone numbers and mail addresses.
    pub addresses: Vec<String>,
}

/// An outside system that this hub reads from or delivers to.
#[derive(Clone, Debug)]
pub struct Connection {
    /// Its section of the configuration, such as `misp` or `notify`.
    pub kind: String,
    /// Its name there.
    pub name: String,
    /// What goes which way.
    pub direction: &'static str,
    /// When it last worked, if that is known.
    pub last_success: Option<UnixSeconds>,
    /// Items that wait for it, if it has a queue.
    pub backlog: Option<u64>,
    /// Why the last attempt failed.
    pub error: Option<String>,
    /// What to do about a failure. Commands are in backticks.
    pub remedy: String,
}
