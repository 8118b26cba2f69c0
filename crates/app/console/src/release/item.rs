//! The page of one item that waits, and the form that settles it or its group.

use std::sync::Arc;

use askama::Template;
use cresset_api::output::join_abridged;
use cresset_control::inbox::types::{Answer, InboxDecision, InboxGroup, Recipients, Selection, Verdict};
use cresset_control::inbox::{Decider, OpenedItem, WaitingRoom, find_verdict};
use cresset_gateway::work::{WorkItem, WorkSource};
use cresset_hub::log::two_person::derive_user_number;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::format_count_with_noun;
use cresset_ui::{FormFields, Notice, Page, PageError, PageResult, Pager, Viewer, render_with_status};

use super::options_form::{ReleaseFormChoices, find_held_form};
use crate::navigation;
use crate::objects::outline::{self, UnitRow};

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

const LABELS: [(&str, &str); 6] = [
    ("label:clear", "It is TLP:CLEAR"),
    ("label:green", "It is TLP:GREEN"),
    ("label:amber", "It is TLP:AMBER"),
    ("label:amber+strict", "It is TLP:AMBER+STRICT"),
    ("label:red", "It is TLP:RED"),
    ("false-alarm:", "Its text restricts nothing: a false alarm"),
];

const ROLES: [(&str, &str); 3] = [
    ("role:attacker", "The identifiers are the attacker's"),
    ("role:victim", "The identifiers are a victim's"),
    ("role:bystander", "The identifiers are a bystander's"),
];

#[derive(Template)]
#[template(path = "release/decide.html")]
pub(crate) struct DecisionCard {
    page: Page,
    form: FormFields,
    /// What settles the items, besides a rejection.
    verdict: Option<Verdict>,
    answers: Vec<(&'static str, &'static str)>,
    asks_distribution: bool,
    choices: ReleaseFormChoices,
    takes_recipients: bool,
    /// Whether the items are merely on hold, so that stopping them is urgent and needs no reason.
    is_undo: bool,
    /// What a rejection does.
    rejection: &'static str,
    group: Option<InboxGroup>,
}

impl DecisionCard {
    /// The form for items that wait for these causes.
    pub(super) fn new(viewer: &Viewer, form: FormFields, causes: &[String]) -> Self {
        let has = |prefix: &str| causes.iter().any(|cause| cause.starts_with(prefix));
        let verdict =
            if has("question:") { Some(Verdict::Answer) } else { causes.iter().find_map(|it| find_verdict(it)) };

        let asks_role = |cause: &String| cause == "question:unknown-role-review";
        let mut answers = vec![("", "Not answered")];
        if causes.iter().any(|cause| cause.starts_with("question:") && !asks_role(cause)) {
            answers.extend(LABELS);
        }
        if causes.iter().any(asks_role) {
            answers.extend(ROLES);
        }

        let rejection = if has("received:") {
            "Rejecting destroys the object here and tells its owner."
        } else if has("contribution") {
            "The author of a rejected MISP event can read it. A rejected document in any other format is destroyed."
        } else {
            "Rejecting sends nothing to any hub."
        };
        Self {
            page: viewer.new_page(navigation::INBOX, ""),
            form,
            verdict,
            answers,
            asks_distribution: has("question:misp-distribution"),
            choices: ReleaseFormChoices::new(&viewer.context().hub),
            takes_recipients: has("question:") || has("contribution"),
            is_undo: causes == ["hold"],
            rejection,
            group: None,
        }
    }

    pub(crate) fn for_group(viewer: &Viewer, form: FormFields, group: InboxGroup) -> Self {
        let card = Self::new(viewer, form, std::slice::from_ref(&group.cause));
        Self { group: Some(group), ..card }
    }

    /// Leaves rejection as the only choice.
    pub(super) fn without_release(self) -> Self {
        Self { verdict: None, takes_recipients: false, ..self }
    }

    fn is_answer(&self) -> bool {
        self.verdict == Some(Verdict::Answer)
    }

    fn name_button(&self, verb: &str) -> String {
        let Some(group) = &self.group else { return verb.to_owned() };
        format!("{verb} {}", format_count_with_noun(group.count, "item"))
    }
}

/// Carries out the decision in a submitted form, and says what became of the items. Returns `None` if it is refused, and `form` then says why.
pub(crate) async fn submit_decision(
    room: Arc<WaitingRoom>,
    viewer: &Viewer,
    items: Selection,
    form: &mut FormFields,
) -> Result<Option<Notice>, PageError> {
    viewer.require_operator()?;
    let decision = read_decision(items, form)?;
    if !form.is_valid() {
        return Ok(None);
    }

    let account = &viewer.account.id;
    let person = viewer.sign_in.identify_person(account);
    let decider = Decider { user: derive_user_number(account), person, method: viewer.sign_in.method };
    match viewer.read(move |reader| Ok(room.settle(reader, decider, &decision))).await? {
        Ok(settlement) => {
            let lines = settlement.explain();
            Ok(Some(Notice { heading: settlement.summarise(), is_warning: !lines.is_empty(), lines }))
        }
        Err(error) => {
            form.add_service_error("", error)?;
            Ok(None)
        }
    }
}

fn read_decision(items: Selection, form: &mut FormFields) -> Result<InboxDecision, PageError> {
    let verdict = match form.text("action") {
        "approve" => Verdict::Approve,
        "reject" => Verdict::Reject,
        "answer" => Verdict::Answer,
        _ => return Err(PageError::bad_request("That cannot be done with this item.")),
    };

    let chosen = |prefix: &str| form.text("answer").strip_prefix(prefix).map(str::to_owned);
    let answer = Answer {
        label: chosen("label:"),
        role: chosen("role:"),
        false_alarm: chosen("false-alarm:").is_some(),
        distribution: form.has("widen", "yes").then(|| "connected".to_owned()),
        units: Vec::new(),
    };

    let join = |name| Some(form.get_all(name).join(",")).filter(|names| !names.is_empty());
    let recipients = Recipients { to: join("to"), group: join("group") };
    Ok(InboxDecision { verdict, items, answer, recipients, reason: form.require_reason() })
}
