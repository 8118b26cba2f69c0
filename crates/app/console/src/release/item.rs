//! The page of one item that awaits a decision, the handlers of its forms, and where they lead.

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect};
use cresset_api::output::join_abridged;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::queued;
use cresset_hub::publish::response::PublishedObject;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::{capitalise_first_letter, format_count_with_noun, look_up_country_name};
use cresset_ui::{
    DraftStore, Form, FormFields, Notice, Page, PageError, PageResult, Pager, SignIn, Viewer, render_with_status,
};

use super::options_form::{self, ReleaseFormChoices};
use super::plan;
use crate::alerts::present::find_object_path_and_title;
use crate::navigation;
use crate::objects::units::{self, UnitRow};
use crate::operations::{
    DocumentSource, OpenQuestionKind, Operations, OperatorServices, PendingDetails, PendingKind, PendingSummary,
    QueueDecision, ReleaseOptions, SourceForm,
};

type PendingItemPath = Path<(String, String)>;

#[derive(Template)]
#[template(path = "release/closed.html")]
struct TlpRedPromptPage {
    page: Page,
    form: FormFields,
}

enum PendingItemAction {
    Decide(QueueDecision, String),
    Plan(Box<DocumentSource>, ReleaseOptions),
    /// Contains the plan digest that the person confirmed.
    Approve(String),
    Release {
        digest: String,
        is_text_read: bool,
    },
}

enum ActionResult {
    /// The path of the page that shows the result.
    Redirect(String),
    Released {
        path: String,
        /// `None` if the release is delayed.
        notice: Option<Notice>,
        /// The form in which the document was written.
        form: Option<SourceForm>,
    },
}

pub(super) async fn show_item(
    State(operations): Operations,
    viewer: Viewer,
    address: PendingItemPath,
    query: FormFields,
) -> PageResult {
    // Ignore every parameter except those for the layout: a link must neither open TLP:RED nor fill in recipients.
    render_item(
        operations,
        viewer,
        parse_item_path(&address)?,
        FormFields::default().with_value("page", query.text("page")).with_value("edit", query.text("edit")),
    )
    .await
}

/// Handles a button press on the page of an item that awaits a decision, such as admitting, rejecting or releasing
/// it. `address` names the queue and the item. If the input is invalid or the action is refused, shows the item
/// again with the reason.
pub(super) async fn handle_item_action(
    State(operations): Operations,
    viewer: Viewer,
    address: PendingItemPath,
    Form { fields: mut form, .. }: Form,
) -> PageResult {
    let (kind, id) = parse_item_path(&address)?;

    // A form without an action only opens TLP:RED or turns the page, which needs no operator.
    if form.optional_text("action").is_none() {
        return render_item(operations, viewer, (kind, id), form).await;
    }

    viewer.require_operator()?;
    let action = PendingItemAction::from_form(&mut form, kind, id)?;
    if form.is_valid() {
        let operations = operations.clone();
        let sign_in = viewer.sign_in;

        // Run the action with the viewer's access rights. The extra `Ok` keeps a refusal from becoming an error
        // page, so that it can be shown in the form.
        let result = viewer.read(move |reader| Ok(action.execute(&operations, reader, sign_in, kind, id))).await?;
        match result {
            Ok(result) => return render_action_result(&viewer, result),
            Err(error) => form.add_service_error("", error)?,
        }
    }

    // The form was invalid or the action was refused, and the form now holds the reason.
    render_item(operations, viewer, (kind, id), form).await
}

/// Responds to an action that has succeeded.
fn render_action_result(viewer: &Viewer, result: ActionResult) -> PageResult {
    match result {
        ActionResult::Redirect(path) => Ok(Redirect::to(&path).into_response()),
        ActionResult::Released { path, notice, form } => {
            // Back must not lead to a form that would release the same again, whoever has released it.
            let delete = |form: SourceForm| DraftStore::new(viewer.context()).delete(&form.author, &form.draft);
            if let Some(Err(error)) = cresset_tasks::block_in_place(|| form.map(delete)) {
                tracing::debug!(%error, "cannot delete the form of a release; it expires within a day");
            }
            match notice {
                Some(notice) => viewer.redirect_with_notice(&path, &notice),
                None => Ok(Redirect::to(&path).into_response()),
            }
        }
    }
}

fn parse_item_path(Path((queue, id)): &PendingItemPath) -> Result<(PendingKind, u64), PageError> {
    let kind = PendingKind::ALL.into_iter().find(|kind| kind.name() == queue);
    kind.zip(id.parse().ok()).ok_or_else(PageError::not_found)
}

/// Renders a pending item. If it has TLP:RED content, first asks whether to open it, because that read is logged.
async fn render_item(
    operations: OperatorServices,
    viewer: Viewer,
    (kind, id): (PendingKind, u64),
    form: FormFields,
) -> PageResult {
    let person = viewer.clone();
    let render_page = move |reader: &Reader<'_>| {
        let summary = operations.queue.find_summary(reader, kind, id)?.ok_or_else(PageError::not_found)?;
        let is_red = summary.tlp == Tlp::Red;

        // Skip the TLP:RED prompt for the uploader, who already knows the content.
        let is_author = kind == PendingKind::Plan && operations.releases.is_author(reader, id);
        if is_red && !is_author && !form.has("open", "yes") {
            return render_tlp_red_prompt(&person, &summary.title, form);
        }

        render_opened_item(&operations, &person, reader, (kind, id), form, is_red)
    };
    viewer.read(render_page).await
}

/// Renders a page without content, whose button posts `open` to the same address.
pub(crate) fn render_tlp_red_prompt(viewer: &Viewer, title: &str, form: FormFields) -> PageResult {
    render_with_status(form.status(), &TlpRedPromptPage { page: viewer.new_page(navigation::RELEASE, title), form })
}

/// Opens a pending item, and renders the page for its kind.
fn render_opened_item(
    operations: &OperatorServices,
    viewer: &Viewer,
    reader: &Reader<'_>,
    (kind, id): (PendingKind, u64),
    form: FormFields,
    is_red: bool,
) -> PageResult {
    if kind == PendingKind::Plan {
        let plan = operations.releases.load_plan_view_if_visible(reader, id)?.ok_or_else(PageError::not_found)?;
        return plan::render_plan(viewer, plan, form, is_red);
    }

    let details = operations.queue.load_item_details_if_visible(reader, kind, id)?.ok_or_else(PageError::not_found)?;
    render_case(viewer, details, form)
}

/// Reads the digest with which a person confirms the plan that they have read. Its absence is an error in the form.
fn read_confirmed_digest(form: &mut FormFields) -> String {
    form.optional_text("digest").unwrap_or_else(|| {
        form.add_error("digest", "Confirm that you have read this plan.");
        String::new()
    })
}

impl PendingItemAction {
    /// Works out which button an operator pressed for item `id` of the queue `kind`, and reads the fields that go
    /// with it. Missing input is added to `form` as a field error. An action that does not fit this kind of item
    /// fails as a bad request.
    fn from_form(form: &mut FormFields, kind: PendingKind, id: u64) -> Result<Self, PageError> {
        let action = form.text("action").to_owned();
        Ok(match (action.as_str(), kind) {
            // A decision needs a written reason, except to discard a plan (a prepared publication) or to cancel a
            // hold (a delayed one).
            ("admit", PendingKind::Received) => Self::Decide(QueueDecision::Admit, form.require_reason()),
            ("reject", PendingKind::Plan | PendingKind::Hold) => Self::Decide(QueueDecision::Reject, String::new()),
            ("reject", _) => Self::Decide(QueueDecision::Reject, form.require_reason()),

            // Planning makes a dry run of the item's release, with the options in the form.
            ("plan", PendingKind::Review) => {
                let source =
                    DocumentSource::Review { id, role: form.optional_text("role"), signs: form.optional_text("signs") };
                Self::Plan(Box::new(source), options_form::parse_release_options(form))
            }
            ("plan", PendingKind::Contribution) => {
                Self::Plan(Box::new(DocumentSource::Contribution(id)), options_form::parse_release_options(form))
            }
            ("plan", PendingKind::Plan) => {
                Self::Plan(Box::new(DocumentSource::Plan(id)), options_form::parse_release_options(form))
            }

            // The digest ties an approval or a release to the exact plan that the operator saw.
            ("approve", PendingKind::Plan) => Self::Approve(read_confirmed_digest(form)),
            ("release", PendingKind::Plan) => {
                Self::Release { digest: read_confirmed_digest(form), is_text_read: form.has("text_read", "yes") }
            }
            _ => return Err(PageError::bad_request("That cannot be done with this item.")),
        })
    }

    /// Carries out an operator's action on item `id` of the queue `kind`, and says what the browser shows next.
    /// Publishing takes up to three actions: make a plan of which hub gets what, have it approved, and release it.
    /// `sign_in` is how the operator signed in, which is checked where two people must agree.
    fn execute(
        self,
        operations: &OperatorServices,
        reader: &Reader<'_>,
        sign_in: SignIn,
        kind: PendingKind,
        id: u64,
    ) -> Result<ActionResult, ServiceError> {
        let OperatorServices { queue, releases, .. } = operations;

        Ok(match self {
            Self::Decide(decision, reason) => {
                queue.apply_decision(reader, kind, id, decision, &reason)?;

                // Return to the list, where `done` selects the confirmation message.
                let done = if decision == QueueDecision::Admit { "admitted" } else { kind.name() };
                ActionResult::Redirect(format!("/release?done={done}"))
            }
            Self::Plan(source, options) => {
                // Nothing is sent yet: the operator first reads the new plan.
                let plan_id = releases.create_and_store_plan(reader, *source, options)?;
                ActionResult::Redirect(PendingKind::Plan.path(plan_id))
            }

            // In both remaining actions, `digest` identifies the exact plan that the operator saw.
            Self::Approve(digest) => {
                releases.approve_plan(reader, sign_in, id, &digest)?;
                ActionResult::Redirect(kind.path(id))
            }
            Self::Release { digest, is_text_read } => {
                let form = releases.find_source_form(id);
                let response = releases.publish_confirmed_plan(reader, sign_in, id, &digest, is_text_read)?;

                // A delayed release can still be cancelled on its own page.
                if let Some(hold) = response.hold {
                    return Ok(ActionResult::Released { path: PendingKind::Hold.path(hold.id), notice: None, form });
                }
                let destination = form.as_ref().and_then(|form| form.destination.clone());
                let path = destination.or_else(|| find_object_page(reader, &response.objects));
                let notice = Some(describe_release(reader, &response.objects));
                ActionResult::Released { path: path.unwrap_or_else(|| "/release".to_owned()), notice, form }
            }
        })
    }
}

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

/// The page of a release's only object, if it is stored and the reader may see it.
fn find_object_page(reader: &Reader<'_>, objects: &[PublishedObject]) -> Option<String> {
    let [object] = objects else { return None };
    find_path_and_title(reader, object).map(|(path, _)| path)
}

fn describe_release(reader: &Reader<'_>, objects: &[PublishedObject]) -> Notice {
    let released = objects.iter().filter(|object| object.release.is_some() && find_refusal(object).is_none()).count();
    let heading = match released {
        0 if objects.iter().any(|object| object.release.is_some()) => "Stored at this hub only".to_owned(),
        0 => "Nothing was released".to_owned(),
        _ if objects.len() == 1 => "Released".to_owned(),
        _ => format!("Released {released} of {}", format_count_with_noun(objects.len(), "object")),
    };

    let mut lines = Vec::new();
    for object in objects {
        let sentences = describe_object(object);
        if objects.len() == 1 {
            lines.extend(sentences);
        } else {
            let name = find_path_and_title(reader, object).map_or_else(|| object.uuid.clone(), |(_, title)| title);
            lines.push(format!("{name}: {}", sentences.join(" ")));
        }
    }

    let is_warning = released < objects.len() || objects.iter().any(|object| !object.queued.is_empty());
    Notice { heading, lines, is_warning }
}

/// The release has happened, so a failed look-up must not turn it into an error.
fn find_path_and_title(reader: &Reader<'_>, object: &PublishedObject) -> Option<(String, String)> {
    object.release.as_ref()?;
    find_object_path_and_title(reader, &object.uuid).ok().flatten()
}

fn describe_object(object: &PublishedObject) -> Vec<String> {
    let mut sentences = Vec::new();
    if let Some(reason) = find_refusal(object) {
        sentences.push(format!("Not released: {reason}."));
    } else {
        let hubs = object.hubs.iter().filter(|hub| !hub.released.is_empty());
        let countries = Vec::from_iter(hubs.map(|hub| look_up_country_name(&hub.country)));
        sentences.push(format!("It goes to {}.", countries.join(", ")));
        sentences.extend(queued::describe_recipients(&object.queued).iter().map(|text| format!("It is {text}.")));
    }

    // Nothing became of the earlier versions at other hubs unless the object was logged.
    if object.release.is_some() {
        let earlier = object.earlier.iter().map(|earlier| earlier.format_summary(object));
        sentences.extend(earlier.map(|text| capitalise_first_letter(text) + "."));
    }
    sentences
}

fn find_refusal(object: &PublishedObject) -> Option<&str> {
    object.refused.as_deref().or(object.not_released.as_ref().map(|why| why.reason.as_str()))
}
