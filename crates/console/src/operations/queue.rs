//! What waits for a person: reviews, contributions, plans and publishes on hold.

use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;

use super::release::Terms;

/// The hub's queues. A document that could be released is there only for those who may see all of it.
pub trait Queue: Send + Sync {
    /// The first `limit` items that the reader sees, by deadline; those without one last, oldest first. It opens no TLP:RED.
    fn waiting(&self, reader: &Reader<'_>, limit: usize) -> Result<Vec<Waiting>, ServiceError>;

    /// The line of one item; `None` if it is absent or hidden. It opens no TLP:RED.
    fn summary(&self, reader: &Reader<'_>, kind: WaitingKind, id: u64) -> Result<Option<Waiting>, ServiceError>;

    /// Opens one item other than a plan; `None` if it is absent or hidden.
    fn case(&self, reader: &Reader<'_>, kind: WaitingKind, id: u64) -> Result<Option<Case>, ServiceError>;

    /// Carries out a decision, and records it with the reason.
    fn decide(
        &self,
        reader: &Reader<'_>,
        kind: WaitingKind,
        id: u64,
        decision: Decision,
        reason: &str,
    ) -> Result<(), ServiceError>;
}

/// Which queue an item is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitingKind {
    /// Another hub's object that was not admitted as it came.
    Received,
    /// An object of this hub with an open question.
    Review,
    /// A document that an account submitted.
    Contribution,
    /// A plan that was made in the console and is not released yet.
    Plan,
    /// A publish in its hold window.
    Hold,
}

impl WaitingKind {
    /// Every kind.
    pub const ALL: [Self; 5] = [Self::Received, Self::Review, Self::Contribution, Self::Plan, Self::Hold];

    /// Its name in URLs.
    pub const fn slug(self) -> &'static str {
        match self {
            Self::Received => "received",
            Self::Review => "reviews",
            Self::Contribution => "contributions",
            Self::Plan => "plans",
            Self::Hold => "holds",
        }
    }

    /// Its name for people.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Received | Self::Review => "Review",
            Self::Contribution => "Contribution",
            Self::Plan => "Plan",
            Self::Hold => "On hold",
        }
    }

    /// The path of the page of one item.
    pub fn path(self, id: u64) -> String {
        format!("/release/{}/{id}", self.slug())
    }
}

/// One item that waits.
#[derive(Clone, Debug)]
pub struct Waiting {
    /// Its queue.
    pub kind: WaitingKind,
    /// Its number there.
    pub id: u64,
    /// The title of its first object; a placeholder if that is TLP:RED.
    pub title: String,
    /// The strictest TLP in what its page shows.
    pub tlp: Tlp,
    /// The hub, organisation or person that it came from; may be empty.
    pub source: String,
    /// Why it waits.
    pub reason: String,
    /// Since when.
    pub since: UnixSeconds,
    /// When a review is overdue, a plan expires or a publish on hold goes out.
    pub due: Option<UnixSeconds>,
}

impl Waiting {
    /// The path of its page.
    pub fn path(&self) -> String {
        self.kind.path(self.id)
    }
}

/// An item with what a person needs to decide on it.
pub struct Case {
    /// Its line in the list.
    pub summary: Waiting,
    /// Its first object.
    pub view: AuthorisedView,
    /// What the owner has to answer before it can be released.
    pub questions: Vec<Question>,
    /// How it was first addressed.
    pub terms: Terms,
    /// Why it cannot be admitted or released at all.
    pub obstacle: Option<String>,
    /// The UUIDs and STIX ids in a contribution whose stored versions it would replace.
    pub replaces: Vec<String>,
}

/// An open question about an object of this hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Which TLP it has.
    Label,
    /// Whose identifiers some units hold.
    Role,
    /// What its signs of restriction mean.
    Signs,
    /// Whether it may leave in spite of its MISP distribution.
    Distribution,
}

/// What a person decides without a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Admit another hub's object.
    Admit,
    /// Drop a review case, refuse a contribution, discard a plan, or cancel a publish on hold.
    Reject,
}
