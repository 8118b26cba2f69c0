//! The page of one item that awaits a decision, the handlers of its forms, and where they lead.

use askama::Template;
use axum::extract::{Path, State};
use cresset_api::output::join_abridged;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::queued;
use cresset_hub::publish::response::{PublishResponse, PublishedObject};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::{capitalise_first_letter, format_count_with_noun, look_up_country_name};
use cresset_ui::{
    Form, FormFields, Notice, Page, PageError, PageResult, Pager, Viewer, redirect_to, render_with_status,
};

use super::options_form::{self, ReleaseFormChoices};
use super::{plan, source_form};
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

/// A digest ties an approval or a release to the exact plan that the person saw.
enum PendingItemAction {
    Decide(QueueDecision, String),
    Plan(Box<DocumentSource>, ReleaseOptions),
    Approve(String),
    Release { digest: String, is_text_read: bool },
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
        match viewer.look_up(move |viewer, reader| Ok(action.execute(&operations, viewer, reader, kind, id))).await? {
            Ok(response) => return response,
            Err(error) => form.add_service_error("", error)?,
        }
    }

    // The form was invalid or the action was refused, and the form now holds the reason.
    render_item(operations, viewer, (kind, id), form).await
}

impl PendingItemAction {
    /// Reads the pressed button and the fields that go with it. Missing input is added to `form` as a field error.
    fn from_form(form: &mut FormFields, kind: PendingKind, id: u64) -> Result<Self, PageError> {
        let action = form.text("action").to_owned();
        let source = match (action.as_str(), kind) {
            // A decision needs a written reason, except to discard a plan or to cancel a hold.
            ("admit", PendingKind::Received) => return Ok(Self::Decide(QueueDecision::Admit, form.require_reason())),
            ("reject", PendingKind::Plan | PendingKind::Hold) => {
                return Ok(Self::Decide(QueueDecision::Reject, String::new()));
            }
            ("reject", _) => return Ok(Self::Decide(QueueDecision::Reject, form.require_reason())),
            ("approve", PendingKind::Plan) => return Ok(Self::Approve(read_confirmed_digest(form))),
            ("release", PendingKind::Plan) => {
                return Ok(Self::Release {
                    digest: read_confirmed_digest(form),
                    is_text_read: form.has("text_read", "yes"),
                });
            }
            ("plan", PendingKind::Review) => {
                DocumentSource::Review { id, role: form.optional_text("role"), signs: form.optional_text("signs") }
            }
            ("plan", PendingKind::Contribution) => DocumentSource::Contribution(id),
            ("plan", PendingKind::Plan) => DocumentSource::Plan(id),
            _ => return Err(PageError::bad_request("That cannot be done with this item.")),
        };

        Ok(Self::Plan(Box::new(source), options_form::parse_release_options(form)))
    }

    /// Carries out the action on item `id` of the queue `kind`. The outer error is a refusal, which belongs into the form.
    fn execute(
        self,
        operations: &OperatorServices,
        viewer: &Viewer,
        reader: &Reader<'_>,
        kind: PendingKind,
        id: u64,
    ) -> Result<PageResult, ServiceError> {
        let OperatorServices { queue, releases, .. } = operations;
        Ok(match self {
            Self::Decide(decision, reason) => {
                queue.apply_decision(reader, kind, id, decision, &reason)?;
                if kind == PendingKind::Hold
                    && let Some(address) = source_form::find_held_form(viewer, id)
                {
                    return Ok(viewer.redirect_with_notice(&address, &Notice::done("The release is undone")));
                }

                // Return to the list, where `done` selects the confirmation message.
                let done = if decision == QueueDecision::Admit { "admitted" } else { kind.name() };
                redirect_to(&format!("/release?done={done}"))
            }
            Self::Plan(source, options) => {
                // Nothing is sent yet: the operator first reads the new plan.
                let plan = releases.create_and_store_plan(reader, *source, options.clone())?;
                if let Some(form) = releases.find_source_form(plan) {
                    source_form::store_options(viewer, &form, &options)?;
                }
                redirect_to(&PendingKind::Plan.path(plan))
            }
            Self::Approve(digest) => {
                releases.approve_plan(reader, viewer.sign_in, id, &digest)?;
                redirect_to(&kind.path(id))
            }
            Self::Release { digest, is_text_read } => {
                let form = releases.find_source_form(id);
                let response = releases.publish_confirmed_plan(reader, viewer.sign_in, id, &digest, is_text_read)?;
                leave_released_plan(viewer, reader, &response, form)
            }
        })
    }
}

/// Leads to what was released. `form` is the one in which the document was written.
fn leave_released_plan(
    viewer: &Viewer,
    reader: &Reader<'_>,
    response: &PublishResponse,
    form: Option<SourceForm>,
) -> PageResult {
    if let Some(form) = &form
        && let Err(error) = source_form::close_form(viewer, form, response.hold.as_ref().map(|hold| hold.id))
    {
        tracing::debug!(%error, "cannot delete the form of a release; it expires within a day");
    }

    // A delayed release can still be cancelled on its own page.
    if let Some(hold) = &response.hold {
        return redirect_to(&PendingKind::Hold.path(hold.id));
    }

    let path = form.and_then(|form| form.destination).or_else(|| find_object_page(reader, &response.objects));
    viewer.redirect_with_notice(path.as_deref().unwrap_or("/release"), &describe_release(reader, &response.objects))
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
    let rendering = viewer.look_up(move |viewer, reader| {
        let OperatorServices { queue, releases, .. } = &operations;
        let summary = queue.find_summary(reader, kind, id)?.ok_or_else(PageError::not_found)?;
        let is_red = summary.tlp == Tlp::Red;

        // Skip the TLP:RED prompt for the uploader, who already knows the content.
        let is_author = kind == PendingKind::Plan && releases.is_author(reader, id);
        if is_red && !is_author && !form.has("open", "yes") {
            return render_tlp_red_prompt(viewer, &summary.title, form);
        }

        if kind == PendingKind::Plan {
            let plan = releases.load_plan_view_if_visible(reader, id)?.ok_or_else(PageError::not_found)?;
            return plan::render_plan(viewer, plan, form, is_red);
        }
        render_case(
            viewer,
            queue.load_item_details_if_visible(reader, kind, id)?.ok_or_else(PageError::not_found)?,
            form,
        )
    });
    rendering.await
}

/// Renders a page without content, whose button posts `open` to the same address.
pub(crate) fn render_tlp_red_prompt(viewer: &Viewer, title: &str, form: FormFields) -> PageResult {
    render_with_status(form.status(), &TlpRedPromptPage { page: viewer.new_page(navigation::RELEASE, title), form })
}

/// Reads the digest with which a person confirms the plan that they have read. Its absence is an error in the form.
fn read_confirmed_digest(form: &mut FormFields) -> String {
    form.optional_text("digest").unwrap_or_else(|| {
        form.add_error("digest", "Confirm that you have read this plan.");
        String::new()
    })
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
    let pager = Pager::new(&form, view.view().units().len(), units::UNITS_PER_PAGE, item.tlp == Tlp::Red);
    // The form asks only what is still open.
    let choices = match item.kind {
        PendingKind::Contribution => ReleaseFormChoices::for_contribution(&context.hub),
        _ => ReleaseFormChoices {
            has_label: questions.contains(&OpenQuestionKind::Label),
            has_distribution: questions.contains(&OpenQuestionKind::Distribution),
            ..ReleaseFormChoices::new(&context.hub)
        },
    };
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
