//! The decision page for a review case, a contribution or a delayed publish.

use askama::Template;
use cresset_api::output::join_abridged;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{FormFields, Page, PageResult, Pager, Viewer, render_with_status};

use super::options_form::{self, ReleaseFormChoices};
use crate::navigation;
use crate::objects::units::{self, UnitRow};
use crate::operations::{OpenQuestionKind, PendingDetails, PendingKind, PendingSummary};

const NAMED_MAX: usize = 10;
const ROLES: [(&str, &str); 4] =
    [("", "Not answered"), ("attacker", "The attacker's"), ("victim", "A victim's"), ("bystander", "A bystander's")];
const SIGNS: [(&str, &str); 6] = [
    ("", "Not answered"),
    ("false-alarm", "Nothing: a false alarm"),
    ("green", "TLP:GREEN"),
    ("amber", "TLP:AMBER"),
    ("amber+strict", "TLP:AMBER+STRICT"),
    ("red", "TLP:RED"),
];
const MEANT_LABELS: [(&str, &str); 6] = [
    ("", "Not answered"),
    ("clear", "TLP:CLEAR"),
    ("green", "TLP:GREEN"),
    ("amber", "TLP:AMBER"),
    ("amber+strict", "TLP:AMBER+STRICT"),
    ("red", "TLP:RED"),
];
const ONLY_RED: [(&str, &str); 2] = [("", "Not answered"), ("red", "TLP:RED")];

#[derive(Template)]
#[template(path = "release/case.html")]
struct CasePage {
    page: Page,
    form: FormFields,
    item: PendingSummary,
    obstacle: Option<String>,
    replaces: Vec<String>,
    units: Vec<UnitRow>,
    pager: Pager,
    choices: ReleaseFormChoices,
    /// Empty unless the case asks for the role of its identifiers.
    roles: &'static [(&'static str, &'static str)],
    /// Options for what text such as "do not share" means; empty if the document has no such text.
    signs: &'static [(&'static str, &'static str)],
    /// Options for what an unclear label means; empty if there is none. The answer is given like that on `signs`.
    meant_labels: &'static [(&'static str, &'static str)],
    unclear_labels: Vec<String>,
    takes_only_red: bool,
}

/// Renders a queued item's content, with the form on which an operator decides about it.
pub(super) fn render_case(viewer: &Viewer, case: PendingDetails, form: FormFields) -> PageResult {
    let PendingDetails { summary: item, view, questions, unclear_labels, options, obstacle, replaces } = case;
    let context = viewer.context();
    let pager = Pager::new(&form, view.view().units().len(), item.tlp == Tlp::Red);
    let choices = select_form_choices(viewer, item.kind, &questions);
    let takes_only_red = questions.contains(&OpenQuestionKind::SeveralUnclearLabels);
    let meant_labels: &[_] = if takes_only_red {
        &ONLY_RED
    } else if questions.contains(&OpenQuestionKind::UnclearLabel) {
        &MEANT_LABELS
    } else {
        &[]
    };

    let page = CasePage {
        page: viewer.new_page(navigation::RELEASE, units::format_heading(context, &view)),
        form: options_form::prefill_form(form, &options),
        item,
        obstacle,
        replaces,
        units: units::build_rows_in_range(context, &view, pager.range()),
        pager,
        choices,
        roles: if questions.contains(&OpenQuestionKind::Role) { &ROLES } else { &[] },
        signs: if questions.contains(&OpenQuestionKind::Signs) { &SIGNS } else { &[] },
        meant_labels,
        unclear_labels,
        takes_only_red,
    };
    render_with_status(page.form.status(), &page)
}

/// Selects what the form still has to ask. For a contribution, its author has decided all but the recipients.
fn select_form_choices(viewer: &Viewer, kind: PendingKind, questions: &[OpenQuestionKind]) -> ReleaseFormChoices {
    let hub = &viewer.context().hub;
    match kind {
        PendingKind::Contribution => ReleaseFormChoices::for_contribution(hub),
        _ => ReleaseFormChoices {
            has_label: questions.contains(&OpenQuestionKind::Label),
            has_distribution: questions.contains(&OpenQuestionKind::Distribution),
            ..ReleaseFormChoices::new(hub)
        },
    }
}

impl CasePage {
    fn format_replaced_ids(&self) -> String {
        join_abridged(&self.replaces, NAMED_MAX)
    }

    fn format_unclear_labels(&self) -> String {
        join_abridged(&self.unclear_labels, NAMED_MAX)
    }

    fn is_in_queue(&self, slug: &str) -> bool {
        self.item.kind.name() == slug
    }
}
