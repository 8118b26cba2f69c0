//! The page of one item that waits, with its content and the form that settles it.

use std::sync::Arc;

use askama::Template;
use cresset_api::output::join_abridged;
use cresset_control::inbox::types::Selection;
use cresset_control::inbox::{OpenedItem, WaitingRoom};
use cresset_gateway::work::{WorkItem, WorkSource};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{FormFields, Page, PageError, PageResult, Pager, Viewer, render_with_status};

use super::decision_form::{DecisionCard, submit_decision};
use super::options_form::find_held_form;
use crate::navigation;
use crate::objects::outline;
use crate::objects::outline::UnitRow;

const NAMED_MAX: usize = 10;

#[derive(Template)]
#[template(path = "release/closed.html")]
struct TlpRedPromptPage {
    page: Page,
    form: FormFields,
}

#[derive(Template)]
#[template(path = "release/case.html")]
struct CasePage {
    page: Page,
    form: FormFields,
    item: WorkItem,
    obstacle: Option<String>,
    replaces: String,
    units: Vec<UnitRow>,
    pager: Pager,
    decision: DecisionCard,
}

/// Carries out the form's action, if it has one, and otherwise shows the item. If that has TLP:RED content, first asks whether to
/// open it, because that read is logged.
pub(super) async fn serve_item(room: Arc<WaitingRoom>, viewer: Viewer, id: String, mut form: FormFields) -> PageResult {
    let selection = Selection { id: Some(id.clone()), ..Selection::default() };
    if form.optional_text("action").is_some()
        && let Some(notice) = submit_decision(room.clone(), &viewer, selection, &mut form).await?
    {
        let undone = if form.has("action", "reject") { id.strip_prefix("review-") } else { None };
        let address = cresset_tasks::block_in_place(|| find_held_form(&viewer, undone?));
        return viewer.redirect_with_notice(address.as_deref().unwrap_or("/inbox"), &notice);
    }

    let rendering = viewer.look_up(move |viewer, reader| {
        let item = room.find_work(reader, &id)?.ok_or_else(PageError::not_found)?;
        if item.tlp == Tlp::Red && !form.has("open", "yes") {
            return render_tlp_red_prompt(viewer, &item.title, form);
        }
        render_case(viewer, item, room.open(reader, &id)?.ok_or_else(PageError::not_found)?, form)
    });
    rendering.await
}

/// Renders a page without content, whose button posts `open` to the same address.
pub(crate) fn render_tlp_red_prompt(viewer: &Viewer, title: &str, form: FormFields) -> PageResult {
    render_with_status(form.status(), &TlpRedPromptPage { page: viewer.new_page(navigation::RELEASE, title), form })
}

fn render_case(viewer: &Viewer, item: WorkItem, opened: OpenedItem, form: FormFields) -> PageResult {
    let OpenedItem { view, obstacle, replaces } = opened;
    let context = viewer.context();
    let pager = Pager::new(&form, view.view().units().len(), outline::UNITS_PER_PAGE, item.tlp == Tlp::Red);
    let decision = DecisionCard::new(viewer, form.clone(), &item.causes);

    let page = CasePage {
        page: viewer.new_page(navigation::INBOX, outline::format_heading(context, &view)),
        form,
        item,
        decision: if obstacle.is_some() { decision.without_release() } else { decision },
        obstacle,
        replaces: join_abridged(replaces, NAMED_MAX),
        units: outline::build_rows_in_range(context, &view, pager.range()),
        pager,
    };
    render_with_status(page.form.status(), &page)
}
