//! What waits for a person: reviews, contributions, plans and publishes on hold.

use cresset_hub::access::AuthorisedView;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;

use super::release::Terms;

/// Which queue an item is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitingKind {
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
    pub(crate) const ALL: [Self; 5] = [Self::Received, Self::Review, Self::Contribution, Self::Plan, Self::Hold];

    /// Its name in URLs.
    pub(crate) const fn slug(self) -> &'static str {
        match self {
            Self::Received => "received",
            Self::Review => "reviews",
            Self::Contribution => "contributions",
            Self::Plan => "plans",
            Self::Hold => "holds",
        }
    }

    /// Its name for people.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Received | Self::Review => "Review",
            Self::Contribution => "Contribution",
            Self::Plan => "Plan",
            Self::Hold => "On hold",
        }
    }

    /// The path of the page of one item.
    pub(crate) fn path(self, id: u64) -> String {
        format!("/release/{}/{id}", self.slug())
    }
}

/// One item that waits.
#[derive(Clone, Debug)]
pub(crate) struct Waiting {
    /// Its queue.
    pub(crate) kind: WaitingKind,
    /// Its number there.
    pub(crate) id: u64,
    /// The title of its first object; a placeholder if that is TLP:RED.
    pub(crate) title: String,
    /// The strictest TLP in what its page shows.
    pub(crate) tlp: Tlp,
    /// The hub, organisation or person that it came from; may be empty.
    pub(crate) source: String,
    /// Why it waits.
    pub(crate) reason: String,
    /// Since when.
    pub(crate) since: UnixSeconds,
    /// When a review is overdue, a plan expires or a publish on hold goes out.
    pub(crate) due: Option<UnixSeconds>,
}

impl Waiting {
    /// The path of its page.
    pub(crate) fn path(&self) -> String {
        self.kind.path(self.id)
    }
}

/// An item with what a person needs to decide on it.
pub(crate) struct Case {
    /// Its line in the list.
    pub(crate) summary: Waiting,
    /// Its first object.
    pub(crate) view: AuthorisedView,
    /// What the owner has to answer before it can be released.
    pub(crate) questions: Vec<Question>,
    /// How it was first addressed.
    pub(crate) terms: Terms,
    /// Why it cannot be admitted or released at all.
    pub(crate) obstacle: Option<String>,
    /// The UUIDs and STIX ids in a contribution whose stored versions it would replace.
    pub(crate) replaces: Vec<String>,
}

/// An open question about an object of this hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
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
pub(crate) enum Decision {
    /// Admit another hub's object.
    Admit,
    /// Drop a review case, refuse a contribution, discard a plan, or cancel a publish on hold.
    Reject,
}
