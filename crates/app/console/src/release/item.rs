//! The page of one item that awaits a decision, and the handlers of its forms.

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{
    DraftStore, Form, FormFields, Notice, Page, PageError, PageResult, SignIn, Viewer, render_with_status,
};

use super::{case, options_form, outcome, plan};
use crate::navigation;
use crate::operations::{
    DocumentSource, Operations, OperatorServices, PendingKind, QueueDecision, ReleaseOptions, SourceForm,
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
    case::render_case(viewer, details, form)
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
                let path = destination.or_else(|| outcome::find_object_page(reader, &response.objects));
                let notice = Some(outcome::describe_release(reader, &response.objects));
                ActionResult::Released { path: path.unwrap_or_else(|| "/release".to_owned()), notice, form }
            }
        })
    }
}
