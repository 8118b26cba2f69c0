//! What the release pages and their back end exchange: forms, options and decisions.

use std::sync::Arc;

use cresset_hub::access::{AccountId, AuthorisedView};
use cresset_policy::Rule;
use cresset_ui::FormFields;
use cresset_ui::text::strip_cli_options;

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

pub(crate) fn plan_path(id: u64) -> String {
    format!("/release/plans/{id}")
}
