//! The page on which a release plan (the result of a dry run) is read, approved and confirmed.

use askama::Template;
use cresset_ui::{FormFields, Page, PageResult, Pager, Viewer, render_with_status};

use super::matrix::PlanMatrix;
use super::options_form::{self, ReleaseFormChoices};
use super::summary::PlanSummary;
use crate::navigation;
use crate::operations::{ReleasePlanView, derive_user_number};

#[derive(Template)]
#[template(path = "release/plan.html")]
struct PlanPage {
    page: Page,
    form: FormFields,
    plan: ReleasePlanView,
    summary: PlanSummary,
    matrix: PlanMatrix,
    pager: Pager,
    choices: ReleaseFormChoices,
    /// The plan needs two people, and the viewer's sign-in method is not accepted for that.
    needs_sign_in: bool,
    may_approve: bool,
    may_release: bool,
}

/// Renders a release plan, the preview of which hub would get which parts of a document, with the buttons to
/// approve or release it if the viewer may. `is_red` says that the viewer has opened TLP:RED content.
pub(super) fn render_plan(viewer: &Viewer, plan: ReleasePlanView, form: FormFields, is_red: bool) -> PageResult {
    let context = viewer.context();

    // The table of parts (units) and recipients is paged across all objects of the plan.
    let unit_count = plan.objects.iter().map(|object| object.view.view().units().len()).sum();
    let pager = Pager::new(&form, unit_count, is_red);
    let matrix = PlanMatrix::new(context, &plan.objects, pager.range());
    let PlanPermissions { needs_sign_in, may_approve, may_release } = PlanPermissions::new(viewer, &plan);

    // The form lets the operator plan again with other options. A contribution, sent by an account that may not
    // publish directly, has its own choices.
    let choices = if plan.is_contribution {
        ReleaseFormChoices::for_contribution(&context.hub)
    } else {
        ReleaseFormChoices::new(&context.hub)
    };

    let page = PlanPage {
        page: viewer.new_page(navigation::RELEASE, "Dry run"),
        form: options_form::prefill_form(form, &plan.options),
        summary: PlanSummary::new(context, &plan.objects),
        matrix,
        pager,
        choices,
        needs_sign_in,
        may_approve,
        may_release,
        plan,
    };
    render_with_status(page.form.status(), &page)
}

/// What a viewer can do with a release plan.
struct PlanPermissions {
    needs_sign_in: bool,
    may_approve: bool,
    may_release: bool,
}

impl PlanPermissions {
    fn new(viewer: &Viewer, plan: &ReleasePlanView) -> Self {
        let context = viewer.context();

        // Under the two-person rule, only some sign-in methods count, and somebody else must have approved.
        let user = derive_user_number(&viewer.account.id);
        let person = viewer.sign_in.identify_person(&viewer.account.id);
        let needs_two_people = !plan.second_person.is_empty();
        let needs_sign_in =
            needs_two_people && !context.publisher.policy().second_person.accepts_method(viewer.sign_in.method);
        let needs_other_approver = needs_two_people && plan.approvals.iter().all(|approval| approval.user == person);
        let may_decide = viewer.may_make_changes() && !needs_sign_in && plan.outdated.is_none() && plan.has_effect;

        Self {
            needs_sign_in,
            may_approve: may_decide && needs_other_approver && plan.approvals.is_empty() && plan.made.user != user,
            may_release: may_decide && !needs_other_approver,
        }
    }
}
