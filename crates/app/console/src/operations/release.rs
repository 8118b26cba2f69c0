//! What the release pages and their back end exchange: documents, options, plans, and the items that await a decision.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::access::{AccountId, AuthorisedView};
use cresset_hub::inputs::DerivationInputs;
use cresset_hub::publish::request::PublishQuery;
use cresset_policy::Rule;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::FormFields;
use cresset_ui::text::strip_cli_options;

#[derive(Clone, Debug)]
pub(crate) enum DocumentSource {
    /// An uploaded file, and the options that say how to read it, such as its format and encoding.
    File(Vec<u8>, Box<PublishQuery>),
    /// A MISP event that the hub has made from other objects.
    Derived {
        document: Vec<u8>,
        /// The source objects, all of which the reader has seen.
        inputs: DerivationInputs,
    },
    /// A MISP event that a person has written in the console.
    Written {
        document: Vec<u8>,
        /// The options that the plan page does not offer, such as its inputs.
        query: Box<PublishQuery>,
        /// How a pasted text was read.
        layout: Option<cresset_interop::ListLayout>,
        form: SourceForm,
    },
    /// One of this hub's own objects that is held for review.
    Review {
        id: u64,
        /// The role of the identifiers in question: `attacker`, `victim` or `bystander`.
        role: Option<String>,
        /// What text such as "do not share" in the document means: `false-alarm` or a TLP label.
        signs: Option<String>,
    },
    Contribution(u64),
    /// The document of the plan with this number, which the new plan replaces.
    Plan(u64),
}

/// The stored form in which a document was written.
#[derive(Clone, Debug)]
pub(crate) struct SourceForm {
    /// The path of the form's page.
    pub(crate) path: &'static str,
    /// The id of its draft, which only its author's account can open.
    pub(crate) draft: String,
    pub(crate) author: AccountId,
    /// For a note, the page on which it is read.
    pub(crate) destination: Option<String>,
}

impl SourceForm {
    pub(crate) fn new(path: &'static str, form: &FormFields, author: AccountId) -> Self {
        Self { path, draft: form.text("draft").to_owned(), author, destination: None }
    }

    /// The address of the filled form.
    pub(crate) fn address(&self) -> String {
        format!("{}?draft={}", self.path, self.draft)
    }
}

/// The options of `cresset publish` that the console offers.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReleaseOptions {
    /// Hubs by domain.
    pub(crate) to: Vec<String>,
    /// Sharing groups by id.
    pub(crate) groups: Vec<String>,
    /// The TLP for objects that state none.
    pub(crate) label: Option<String>,
    /// Whether a narrower MISP distribution is raised to "connected communities".
    pub(crate) widens_distribution: bool,
    pub(crate) is_urgent: bool,
    /// Seconds between confirmation and release; defaults to the hub's hold window.
    pub(crate) hold_s: Option<u64>,
}

/// The result of a dry run, prepared for the plan page.
pub(crate) struct ReleasePlanView {
    /// Hexadecimal digest of the plan file.
    pub(crate) digest: String,
    /// Who created the plan, and when.
    pub(crate) made: PlanSignOff,
    pub(crate) options: ReleaseOptions,
    /// Whether the document is a contribution, for which the operator can choose only the recipients.
    pub(crate) is_contribution: bool,
    /// Whether the document was written in a form, and not read from a file.
    pub(crate) is_written: bool,
    /// The address of that form, if the reader is its author.
    pub(crate) edit_address: Option<String>,
    pub(crate) expires: UnixSeconds,
    /// Descriptions of the rules that require a second person's approval.
    pub(crate) second_person: BTreeSet<String>,
    /// Whether the reader may see the whole document only because they uploaded it.
    pub(crate) is_author_only: bool,
    pub(crate) approvals: Vec<PlanSignOff>,
    /// Why the plan can no longer be executed.
    pub(crate) outdated: Option<String>,
    pub(crate) objects: Vec<PlannedObject>,
    /// Whether executing it releases or stores anything.
    pub(crate) has_effect: bool,
    /// Whether the operator must confirm that text which the hub could not interpret does not restrict the release.
    pub(crate) asks_about_text: bool,
    /// How each column and line of an indicator list was interpreted.
    pub(crate) layout: Option<cresset_interop::ListLayout>,
}

/// Who created or approved a plan, and when.
#[derive(Clone, Debug)]
pub(crate) struct PlanSignOff {
    /// The person's [user number](super::derive_user_number).
    pub(crate) user: u32,
    pub(crate) name: String,
    pub(crate) at: UnixSeconds,
}

pub(crate) struct PlannedObject {
    /// The whole object. [`UnitGroupDecision::units`] indexes into its units.
    pub(crate) view: AuthorisedView,
    pub(crate) hubs: Vec<HubPlan>,
    /// If no hub receives any part of the object, the reason.
    pub(crate) not_released: Option<String>,
    pub(crate) warnings: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct HubPlan {
    pub(crate) country: String,
    pub(crate) domain: String,
    /// One decision for each group of units that have the same marking.
    pub(crate) outcomes: Vec<UnitGroupDecision>,
}

#[derive(Clone, Debug)]
pub(crate) struct UnitGroupDecision {
    /// The positions of the units, in ascending order.
    pub(crate) units: Vec<u32>,
    pub(crate) is_released: bool,
    pub(crate) rule: Option<Arc<Rule>>,
    /// What policy requires before release, such as removing the source's name.
    pub(crate) changes: Vec<&'static str>,
}

impl UnitGroupDecision {
    /// The description of the deciding rule.
    pub(crate) fn describe_rule(&self) -> String {
        self.rule.as_ref().map_or_else(|| "no rule permits it".to_owned(), |rule| strip_cli_options(&rule.words))
    }

    /// The deciding rule's id and its clause in the consortium agreement.
    pub(crate) fn cite_rule(&self) -> String {
        let Some(rule) = &self.rule else { return String::new() };
        rule.clause.iter().fold(rule.id.clone(), |id, clause| format!("{id}, clause {clause}"))
    }
}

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
