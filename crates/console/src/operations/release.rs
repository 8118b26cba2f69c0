//! Releasing a document: a plan is made, read, approved and executed.

use std::sync::Arc;

use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::SignInMethod;
use cresset_policy::Rule;
use cresset_protocol::ids::UnixSeconds;

/// The plans that were made in the console. One is there only for its maker and for those who may see all of its document.
pub trait Releases: Send + Sync {
    /// Makes a dry run and keeps its plan; returns the plan's number.
    fn prepare(&self, reader: &Reader<'_>, draft: Draft) -> Result<u64, ServiceError>;

    /// A plan with its document; `None` if it is absent or hidden.
    fn plan(&self, reader: &Reader<'_>, id: u64) -> Result<Option<Plan>, ServiceError>;

    /// Records the reader's approval of the plan, if it has this digest and somebody else made it.
    fn approve(&self, reader: &Reader<'_>, method: SignInMethod, id: u64, digest: &str) -> Result<(), ServiceError>;

    /// Releases exactly what the plan with this digest says, or nothing.
    fn release(
        &self,
        reader: &Reader<'_>,
        method: SignInMethod,
        id: u64,
        digest: &str,
    ) -> Result<Released, ServiceError>;
}

/// What is to be planned.
#[derive(Clone, Debug)]
pub struct Draft {
    /// The document.
    pub source: Source,
    /// How it is to be released.
    pub terms: Terms,
}

/// Where a document comes from.
#[derive(Clone, Debug)]
pub enum Source {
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
        /// What columns of a list mean: `NAME=MEANING`, separated by `;`.
        columns: Option<String>,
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
pub struct Terms {
    /// Hubs by domain.
    pub to: Vec<String>,
    /// Sharing groups by id.
    pub groups: Vec<String>,
    /// The TLP for objects that state none.
    pub label: Option<String>,
    /// Whether a narrower MISP distribution is raised to "connected communities".
    pub widens_distribution: bool,
    /// Whether it takes the urgent lane.
    pub is_urgent: bool,
    /// Seconds from the confirmation until it goes out; the hub's hold window if absent.
    pub hold_s: Option<u64>,
}

/// A dry run.
pub struct Plan {
    /// Hexadecimal digest of the plan file.
    pub digest: String,
    /// Who made it, and when.
    pub made: Approval,
    /// What it was made with.
    pub terms: Terms,
    /// Whether its document is a contribution, of which only the recipients can be chosen.
    pub is_contribution: bool,
    /// When it is forgotten.
    pub expires: UnixSeconds,
    /// The rules that ask for a second person, in words.
    pub second_person: Vec<String>,
    /// Whether the reader sees all of it only because the reader uploaded it.
    pub is_author_only: bool,
    /// Who has approved it.
    pub approvals: Vec<Approval>,
    /// Why it cannot be executed any more.
    pub outdated: Option<String>,
    /// The objects of its document.
    pub objects: Vec<PlannedObject>,
    /// What became of each column and line of a list.
    pub layout: Option<cresset_interop::Layout>,
}

/// A person's act on a plan.
#[derive(Clone, Debug)]
pub struct Approval {
    /// The person's [`user_number`](super::user_number).
    pub user: u32,
    /// The person's name.
    pub name: String,
    /// When.
    pub at: UnixSeconds,
}

/// What each hub would get of one object.
pub struct PlannedObject {
    /// All of it, in the order that [`Outcome::units`] counts in.
    pub view: AuthorisedView,
    /// Every other hub.
    pub hubs: Vec<HubPlan>,
    /// Why no hub gets anything.
    pub not_released: Option<String>,
    /// Warnings of parser, policy and quality checks.
    pub warnings: Vec<String>,
}

/// What one hub would get.
#[derive(Clone, Debug)]
pub struct HubPlan {
    /// Two letters.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// One for each marking class.
    pub outcomes: Vec<Outcome>,
}

/// The decision on units that are marked alike.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Their positions, ascending.
    pub units: Vec<u32>,
    /// Whether the hub gets them.
    pub is_released: bool,
    /// The rule that decided.
    pub rule: Option<Arc<Rule>>,
    /// What is done to them first.
    pub changes: Vec<&'static str>,
}

/// What became of a plan.
#[derive(Clone, Debug)]
pub struct Released {
    /// Its number among the publishes on hold, and when it goes out.
    pub hold: Option<(u64, UnixSeconds)>,
    /// Its objects.
    pub objects: Vec<ReleasedObject>,
}

/// What became of one object.
#[derive(Clone, Debug)]
pub struct ReleasedObject {
    /// Hyphenated UUID.
    pub uuid: String,
    /// Countries of the hubs that get any of it.
    pub recipients: Vec<String>,
    /// Whether it is in the log.
    pub is_logged: bool,
    /// Why nothing of it was released.
    pub refused: Option<String>,
}

impl Outcome {
    /// What its rule says.
    pub fn words(&self) -> String {
        self.rule.as_ref().map_or_else(|| "no rule permits it".to_owned(), |rule| rule.words.clone())
    }

    /// The id of its rule, and the clause of the consortium agreement.
    pub fn source(&self) -> String {
        let Some(rule) = &self.rule else { return String::new() };
        rule.clause.iter().fold(rule.id.clone(), |id, clause| format!("{id}, clause {clause}"))
    }
}
