//! Items that await a person's decision: review cases, contributions, release plans and delayed publishes.

use cresset_hub::access::AuthorisedView;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;

use super::release::ReleaseOptions;

cresset_hub::states! {
    pub(crate) enum PendingKind {
        /// An object from another hub that was held for review on arrival.
        Received = "received",
        /// An object of this hub that is held for review, for example because its label is unclear.
        Review = "reviews",
        /// A document that an account submitted.
        Contribution = "contributions",
        /// A plan that was made in the console and is not released yet.
        Plan = "plans",
        /// A delayed publish that can still be cancelled.
        Hold = "holds",
    }
}

impl PendingKind {
    pub(crate) const ALL: [Self; 5] = [Self::Received, Self::Review, Self::Contribution, Self::Plan, Self::Hold];

    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Received | Self::Review => "Review",
            Self::Contribution => "Contribution",
            Self::Plan => "Plan",
            Self::Hold => "On hold",
        }
    }

    pub(crate) fn path(self, id: u64) -> String {
        format!("/release/{}/{id}", self.name())
    }
}

#[derive(Clone, Debug)]
pub(crate) struct PendingSummary {
    pub(crate) kind: PendingKind,
    /// The item's number in its queue.
    pub(crate) id: u64,
    /// The UUID of its first object.
    pub(crate) object: Option<ObjectUuid>,
    /// The title of its first object; a placeholder if that is TLP:RED.
    pub(crate) title: String,
    /// The strictest TLP on the item's page.
    pub(crate) tlp: Tlp,
    /// The hub, organisation or person that it came from; may be empty.
    pub(crate) source: String,
    /// Why the item needs a decision.
    pub(crate) reason: String,
    pub(crate) since: UnixSeconds,
    /// When a review becomes overdue, a plan expires or a held publish is released.
    pub(crate) due: Option<UnixSeconds>,
}

impl PendingSummary {
    pub(crate) fn path(&self) -> String {
        self.kind.path(self.id)
    }
}

pub(crate) struct PendingDetails {
    pub(crate) summary: PendingSummary,
    /// The document's first object.
    pub(crate) view: AuthorisedView,
    /// The questions that a reviewer must answer before the item can be released.
    pub(crate) questions: Vec<OpenQuestionKind>,
    /// The tags on the parts whose label is unclear.
    pub(crate) unclear_labels: Vec<String>,
    /// The original recipients and options.
    pub(crate) options: ReleaseOptions,
    /// Why the item cannot be admitted or released at all.
    pub(crate) obstacle: Option<String>,
    /// The UUIDs and STIX ids in a contribution whose stored versions it would replace.
    pub(crate) replaces: Vec<String>,
}

/// What a reviewer must clarify before one of this hub's objects can be released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpenQuestionKind {
    /// Which TLP applies to the object.
    Label,
    /// Which TLP is meant by a label that is unknown, or only looks like one.
    UnclearLabel,
    /// Whether TLP:RED may stand for several different unclear labels. No other answer can.
    SeveralUnclearLabels,
    /// Whether identifiers belong to an attacker, a victim or a bystander.
    Role,
    /// Whether text such as "do not share" in the object really restricts it.
    Signs,
    /// Whether to release the object despite its MISP distribution.
    Distribution,
}

/// A decision that needs no release plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueDecision {
    /// Admit another hub's object.
    Admit,
    /// Drop a review case, refuse a contribution, discard a plan, or cancel a publish on hold.
    Reject,
}
