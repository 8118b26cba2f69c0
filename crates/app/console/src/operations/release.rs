//! Releasing a document: a plan is made, read, approved and executed.

use std::sync::Arc;

use cresset_hub::access::AuthorisedView;
use cresset_hub::inputs::Inputs;
use cresset_policy::Rule;
use cresset_protocol::ids::UnixSeconds;
use cresset_ui::text::without_options;

/// Where a document comes from.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// A file in any format.
    File {
        /// Its bytes.
        content: Vec<u8>,
        /// The title of a list or a rule file.
        title: Option<String>,
        /// Whether it travels unchanged, as a signed file.
        is_unchanged: bool,
        /// Whether it may go although the hub cannot read it for labels.
        not_inspected: bool,
        /// The code page of a list that is not Unicode.
        encoding: Option<String>,
        /// What columns of a list mean: `NAME=MEANING`, separated by `;`.
        columns: Option<String>,
        /// The date of a list's values that have none.
        seen: Option<String>,
    },
    /// A MISP event that the hub has made from other objects.
    Derived {
        /// Its text.
        document: Vec<u8>,
        /// Those objects, all of which the reader has seen.
        inputs: Inputs,
    },
    /// A review case of this hub.
    Review {
        /// Its number.
        id: u64,
        /// `attacker`, `victim` or `bystander`, for the identifiers that it asks about.
        role: Option<String>,
        /// `false-alarm` or a label, for the signs of restriction that hold it.
        signs: Option<String>,
    },
    /// The contribution with this number.
    Contribution(u64),
    /// The document of the plan with this number, which the new plan replaces.
    Plan(u64),
}

/// The options of `cresset publish` that the console offers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Terms {
    /// Hubs by domain.
    pub(crate) to: Vec<String>,
    /// Sharing groups by id.
    pub(crate) groups: Vec<String>,
    /// The TLP for objects that state none.
    pub(crate) label: Option<String>,
    /// Whether a narrower MISP distribution is raised to "connected communities".
    pub(crate) widens_distribution: bool,
    /// Whether it takes the urgent lane.
    pub(crate) is_urgent: bool,
    /// Seconds from the confirmation until it goes out; the hub's hold window if absent.
    pub(crate) hold_s: Option<u64>,
}

/// A dry run.
pub(crate) struct Plan {
    /// Hexadecimal digest of the plan file.
    pub(crate) digest: String,
    /// Who made it, and when.
    pub(crate) made: Approval,
    /// What it was made with.
    pub(crate) terms: Terms,
    /// Whether its document is a contribution, of which only the recipients can be chosen.
    pub(crate) is_contribution: bool,
    /// When it is forgotten.
    pub(crate) expires: UnixSeconds,
    /// The rules that ask for a second person, in words.
    pub(crate) second_person: Vec<String>,
    /// Whether the reader sees all of it only because the reader uploaded it.
    pub(crate) is_author_only: bool,
    /// Who has approved it.
    pub(crate) approvals: Vec<Approval>,
    /// Why it cannot be executed any more.
    pub(crate) outdated: Option<String>,
    /// The objects of its document.
    pub(crate) objects: Vec<PlannedObject>,
    /// Whether its release needs the confirmation that unread text restricts nothing.
    pub(crate) asks_about_text: bool,
    /// What became of each column and line of a list.
    pub(crate) layout: Option<cresset_interop::Layout>,
}

/// A person's act on a plan.
#[derive(Clone, Debug)]
pub(crate) struct Approval {
    /// The person's [`user_number`](super::user_number).
    pub(crate) user: u32,
    /// The person's name.
    pub(crate) name: String,
    /// When.
    pub(crate) at: UnixSeconds,
}

/// What each hub would get of one object.
pub(crate) struct PlannedObject {
    /// All of it, in the order that [`Outcome::units`] counts in.
    pub(crate) view: AuthorisedView,
    /// Every other hub.
    pub(crate) hubs: Vec<HubPlan>,
    /// Why no hub gets anything.
    pub(crate) not_released: Option<String>,
    /// Warnings of parser, policy and quality checks.
    pub(crate) warnings: Vec<String>,
}

/// What one hub would get.
#[derive(Clone, Debug)]
pub(crate) struct HubPlan {
    /// Two letters.
    pub(crate) country: String,
    /// DNS name.
    pub(crate) domain: String,
    /// One for each marking class.
    pub(crate) outcomes: Vec<Outcome>,
}

/// The decision on units that are marked alike.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    /// Their positions, ascending.
    pub(crate) units: Vec<u32>,
    /// Whether the hub gets them.
    pub(crate) is_released: bool,
    /// The rule that decided.
    pub(crate) rule: Option<Arc<Rule>>,
    /// What is done to them first.
    pub(crate) changes: Vec<&'static str>,
}

impl Outcome {
    /// What its rule says.
    pub(crate) fn words(&self) -> String {
        self.rule.as_ref().map_or_else(|| "no rule permits it".to_owned(), |rule| without_options(&rule.words))
    }

    /// The id of its rule, and the clause of the consortium agreement.
    pub(crate) fn source(&self) -> String {
        let Some(rule) = &self.rule else { return String::new() };
        rule.clause.iter().fold(rule.id.clone(), |id, clause| format!("{id}, clause {clause}"))
    }
}
