//! What the release pages and their back end exchange: forms, options, decisions, and the plans that await their
//! author's confirmation.
//!
//! Such plans (dry runs of a publish) are kept in memory, with their documents.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::access::{AccountId, AuthorisedView};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::AffectedObject;
use cresset_hub::subject::{GatewayData, SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::Table;
use cresset_policy::Rule;
use cresset_policy::plan::file::PlanFile;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::view::VerifiedView;
use cresset_ui::FormFields;
use cresset_ui::text::strip_cli_options;
use parking_lot::Mutex;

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

/// Lifetime of a plan: one work shift.
const LIFE_S: u64 = 8 * 3_600;
const PLANS_MAX: usize = 100;
const BYTES_MAX: usize = 128 << 20;

/// The release plans that await confirmation, oldest first.
#[derive(Default)]
pub struct PendingPlans(Mutex<Vec<Arc<PendingPlan>>>);

/// A release plan with the document and options that it was made from.
pub(crate) struct PendingPlan {
    /// The first bytes of the plan's digest. Unlike a counter, this reveals nothing about other plans.
    pub(crate) id: u64,
    pub(crate) plan: PlanFile,
    pub(crate) file: Vec<u8>,
    /// The user number of the plan's creator, who alone sees it.
    pub(crate) maker: u32,
    pub(crate) input: PlanInput,
    pub(crate) options: ReleaseOptions,
    pub(crate) objects: Vec<PendingObject>,
    /// What its objects would wait for.
    pub(crate) causes: BTreeSet<String>,
    /// One line that counts its objects by outcome, as `cresset publish` prints it.
    pub(crate) totals: String,
}

/// One object of a pending plan.
pub(crate) struct PendingObject {
    /// The whole object, before any reader's policy is applied.
    pub(crate) view: VerifiedView,
    /// If no hub receives any part of the object, the reason.
    pub(crate) not_released: Option<String>,
    pub(crate) warnings: Vec<String>,
    /// The stored objects that it changes.
    pub(crate) affected: Vec<AffectedObject>,
}

#[derive(Clone, Default)]
pub(crate) struct PlanInput {
    pub(crate) document: Vec<u8>,
    /// The document's media type, and the publish options that the console does not offer.
    pub(crate) query: PublishQuery,
    /// Whether the operator may widen the document's MISP distribution.
    pub(crate) may_widen: bool,
    /// Notes on the parts of the file that were skipped.
    pub(crate) notes: Vec<String>,
    /// How each column and line of an indicator list was interpreted.
    pub(crate) layout: Option<cresset_interop::ListLayout>,
    /// The form in which the document was written, if it was.
    pub(crate) form: Option<SourceForm>,
}

impl PlanInput {
    /// Whether it is a list with text that only a person can judge.
    pub(crate) fn has_unread_text(&self) -> bool {
        self.layout.as_ref().is_some_and(|layout| !layout.unread.is_empty())
    }
}

impl PendingPlan {
    pub(crate) fn resembles_list(&self) -> bool {
        self.causes.contains("same-list")
    }

    pub(crate) fn expires_at(&self) -> UnixSeconds {
        UnixSeconds(self.plan.made.0.saturating_add(LIFE_S))
    }
}

impl PendingPlans {
    pub(crate) fn add(&self, plan: Arc<PendingPlan>) -> Result<(), ServiceError> {
        let mut plans = self.0.lock();
        let bytes: usize = plans.iter().chain([&plan]).map(|plan| plan.input.document.len()).sum();
        if plans.len() >= PLANS_MAX || bytes > BYTES_MAX {
            let message = format!("the console keeps at most {PLANS_MAX} plans or {} MiB", BYTES_MAX >> 20);
            return Err(
                ServiceError::retryable_error(message).with_hint("release or discard one, or use `cresset publish`")
            );
        }
        plans.push(plan);
        Ok(())
    }

    pub(crate) fn list(&self) -> Vec<Arc<PendingPlan>> {
        self.0.lock().clone()
    }

    /// Removes the plans that an earlier state of the form behind `input` has led to.
    pub(crate) fn remove_edited(&self, input: &PlanInput) {
        let Some(form) = &input.form else { return };
        let is_edited = |other: &SourceForm| other.author == form.author && other.draft == form.draft;
        self.0.lock().retain(|plan| !plan.input.form.as_ref().is_some_and(is_edited));
    }

    /// Returns whether the plan existed.
    pub(crate) fn remove(&self, id: u64) -> bool {
        self.0.lock().extract_if(.., |plan| plan.id == id).count() > 0
    }
}

impl GatewayData for PendingPlans {
    fn tables(&self) -> &'static [Table] {
        &[Table::ConsolePlans]
    }

    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        for plan in self.list() {
            if needle.is_in_document(&plan.input.document) && visit(SubjectDataItem::new("plan", plan.id, None))? {
                self.remove(plan.id);
            }
        }
        Ok(())
    }
}
