//! The page on which a release plan (the result of a dry run) is read, approved and confirmed.

use askama::Template;
use cresset_ui::{FormFields, Page, PageResult, Pager, Viewer, render_with};

use super::matrix::PlanMatrix;
use super::terms::{self, ReleaseFormChoices};
use crate::navigation;
use crate::operations::{ReleasePlanView, user_number};

#[derive(Template)]
#[template(path = "release/plan.html")]
struct PlanPage {
    page: Page,
    form: FormFields,
    plan: ReleasePlanView,
    matrix: PlanMatrix,
    pager: Pager,
    choices: ReleaseFormChoices,
    /// The plan needs two people, and the viewer's sign-in method is not accepted for that.
    needs_sign_in: bool,
    may_approve: bool,
    may_release: bool,
}

pub(super) fn draw(viewer: &Viewer, plan: ReleasePlanView, form: FormFields, is_red: bool) -> PageResult {
    let context = viewer.context();
    let me = user_number(&viewer.account.id);
    let pager = Pager::new(&form, plan.objects.iter().map(|object| object.view.view().units().len()).sum(), is_red);
    let matrix = PlanMatrix::new(context, &plan.objects, pager.range());
    let needs_sign_in = !plan.second_person.is_empty() && !context.publisher.policy.second_person.counts(viewer.method);
    let is_open = viewer.may_act() && !needs_sign_in && plan.outdated.is_none() && plan.has_effect;
    let needs_other = !plan.second_person.is_empty() && plan.approvals.iter().all(|approval| approval.user == me);
    let choices = if plan.is_contribution { ReleaseFormChoices::of_contribution } else { ReleaseFormChoices::new };
    let page = PlanPage {
        page: viewer.page(navigation::RELEASE, "Dry run"),
        form: terms::fill_in(form, &plan.terms),
        matrix,
        pager,
        choices: choices(&context.hub),
        needs_sign_in,
        may_approve: is_open && needs_other && plan.approvals.is_empty() && plan.made.user != me,
        may_release: is_open && !needs_other,
        plan,
    };
    render_with(page.form.status(), &page)
}
