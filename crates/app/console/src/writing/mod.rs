//! Writing an event, a note or a case. Each form ends in the dry run that a file gets, and publishes nothing itself.

#[cfg(test)]
mod draft_tests;
mod drafts;
mod editor;
mod event;
mod paste;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use axum::routing::get;
use cresset_alerts::cases::{CaseFilter, CaseForm, NoteForm, PublishDraft, is_case};
use cresset_alerts::{AlertError, AlertService};
use cresset_hub::access::Reader;
use cresset_hub::inputs::{DerivationInput, DerivationInputs};
use cresset_hub::text::title_with_exercise_marker;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Tab, Viewer, render_with_status};

use self::drafts::{open_form, plan_draft_and_redirect, reopen_form, return_to_form};
use crate::alerts::forms::{self, SelectOptions, add_form_error, extract_object_id, find_object_path_and_title};
use crate::cases::find_strictest_tlp;
use crate::navigation;
use crate::operations::{OperatorServices, SourceForm};

pub(crate) fn routes(alerts: Arc<AlertService>, operations: &OperatorServices) -> Router {
    let editor = Router::new()
        .route("/write", get(editor::show_editor).post(editor::handle_editor_form))
        .with_state(operations.clone());
    Router::new()
        .route("/cases/new", get(show_case_form).post(handle_case_form))
        .route("/notes/new", get(show_note_form).post(handle_note_form))
        .with_state((alerts, operations.clone()))
        .merge(editor)
}

const CASE_PATH: &str = "/cases/new";
const NOTE_PATH: &str = "/notes/new";

type Services = State<(Arc<AlertService>, OperatorServices)>;

#[derive(Template)]
#[template(path = "writing/case.html")]
struct NewCasePage {
    page: Page,
    form: FormFields,
    hubs: SelectOptions,
}

#[derive(Template)]
#[template(path = "writing/note.html")]
struct NotePage {
    page: Page,
    form: FormFields,
    /// URL path and title of the object or case that the note is about; `None` while a case is to be chosen.
    subject: Option<(String, String)>,
    /// The same of the object that is to be added.
    added: Option<(String, String)>,
    cases: SelectOptions,
    is_addition: bool,
}

async fn show_case_form(viewer: Viewer, headers: HeaderMap, query: FormFields) -> PageResult {
    match open_form(&viewer, CASE_PATH, &query, &headers).await? {
        ControlFlow::Break(response) => Ok(response),
        ControlFlow::Continue(form) => render_case_form(&viewer, form),
    }
}

async fn handle_case_form(State((alerts, operations)): Services, viewer: Viewer, form: Form) -> PageResult {
    viewer.require_operator()?;
    let mut fields = form.fields;
    let case = CaseForm {
        title: fields.text("title").to_owned(),
        description: fields.text_area("description"),
        label: fields.text("label").to_owned(),
        to: fields.get_all("to"),
        exercise: fields.has("exercise", "yes"),
    };
    viewer.save_draft(&mut fields)?;
    let source = SourceForm::new(CASE_PATH, &fields, viewer.account.id);
    let form = fields.clone();
    let planned = viewer.read(move |reader| {
        let plan = |draft| Ok(plan_draft_and_redirect(&operations, reader, draft, None, source, &form)?);
        Ok(alerts.draft_case(&case).and_then(plan))
    });
    match planned.await? {
        Ok(response) => return Ok(response),
        Err(error) => add_form_error(&mut fields, error)?,
    }
    return_to_form(&viewer, CASE_PATH, &mut fields).await?.map_or_else(|| render_case_form(&viewer, fields), Ok)
}

/// Shows the form for a note on `about`, or for adding `object` or values to a case.
async fn show_note_form(
    State((alerts, _)): Services,
    viewer: Viewer,
    headers: HeaderMap,
    query: FormFields,
) -> PageResult {
    match open_form(&viewer, NOTE_PATH, &query, &headers).await? {
        ControlFlow::Break(response) => Ok(response),
        ControlFlow::Continue(form) => render_note_form(alerts, &viewer, form).await,
    }
}

async fn handle_note_form(
    State((alerts, operations)): Services,
    viewer: Viewer,
    query: FormFields,
    Form { mut fields, .. }: Form,
) -> PageResult {
    viewer.require_operator()?;
    if fields.has("open", "yes") {
        return render_note_form(alerts, &viewer, reopen_form(&viewer, &query).await?).await;
    }

    fields.set_value("object", extract_object_id(fields.text("object")));
    if !fields.has("action", "change") {
        viewer.save_draft(&mut fields)?;
        let service = alerts.clone();
        let form = fields.clone();
        match viewer.read(move |reader| plan_note_and_redirect(&service, &operations, reader, &form)).await? {
            Ok(response) => return Ok(response),
            Err(error) => add_form_error(&mut fields, error)?,
        }
    }

    match return_to_form(&viewer, NOTE_PATH, &mut fields).await? {
        Some(response) => Ok(response),
        None => render_note_form(alerts, &viewer, fields).await,
    }
}

/// Drafts a note, and leads to the plan for its release. The inner error belongs into the form.
fn plan_note_and_redirect(
    alerts: &AlertService,
    operations: &OperatorServices,
    reader: &Reader<'_>,
    form: &FormFields,
) -> Result<Result<Response, AlertError>, PageError> {
    let [about, object, label, replaces] =
        ["about", "object", "label", "replaces"].map(|name| form.text(name).to_owned());
    let subject = ObjectUuid::parse_hyphenated(&about).ok();
    let destination = subject.map(|id| {
        if is_case(&id) {
            format!("/cases/{}", id.hyphenated())
        } else {
            Tab::Notes.path(&format!("/objects/{}", id.hyphenated()))
        }
    });
    let source = SourceForm { destination, ..SourceForm::new(NOTE_PATH, form, reader.principal().account) };

    // Values that were taken from other objects keep their label, even in a case that has a weaker one.
    let quoted = Tlp::ALL.into_iter().find(|tlp| form.has("quoted_label", tlp.label()));
    let chosen = Tlp::ALL.into_iter().find(|tlp| forms::format_tlp_option(*tlp) == label);
    let inherited = subject.map(|id| find_strictest_tlp(reader, &id)).transpose()?.flatten();
    let raised = if quoted > chosen { quoted.max(chosen.or(inherited)) } else { None };
    let label = raised.map_or(label, forms::format_tlp_option);

    let note = NoteForm { about, text: form.text_area("text"), object, label, replaces };
    let quoted = list_quoted_objects(reader, form)?;
    let plan = |mut draft: PublishDraft| {
        draft.query.derived_from.get_or_insert_default().0.extend(quoted);
        plan_draft_and_redirect(operations, reader, draft, None, source, form).map_err(AlertError::from)
    };
    Ok(alerts.draft_note(&reader.with_red(), &note).and_then(plan))
}

/// The objects from which the note's values were taken, so that it is withdrawn with them.
fn list_quoted_objects(reader: &Reader<'_>, form: &FormFields) -> Result<BTreeSet<DerivationInput>, PageError> {
    let DerivationInputs(quoted) = form.text("quoted_objects").parse().unwrap_or_default();
    for input in &quoted {
        if reader.current_handle(&input.uuid)?.is_none() {
            return Err(PageError::bad_request("A report from which these values were taken is no longer served.")
                .with_hint("Select the values again."));
        }
    }
    Ok(quoted)
}

fn render_case_form(viewer: &Viewer, form: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::CASES, "Open a case");
    render_with_status(form.status(), &NewCasePage { page, form, hubs: forms::list_hub_options(&viewer.context().hub) })
}

/// Renders the form for a note on the object or case `about`, or for adding `object` to a case.
async fn render_note_form(alerts: Arc<AlertService>, viewer: &Viewer, form: FormFields) -> PageResult {
    let rendering = viewer.look_up(move |viewer, reader| {
        let (about, object) = (form.text("about"), form.text("object"));
        let subject = find_object_path_and_title(reader, about)?;
        let added = find_object_path_and_title(reader, object)?;
        let cases = match subject {
            Some(_) => Vec::new(),
            // Only an object or values are known, so the person chooses one of the open cases.
            None if about.is_empty() && (added.is_some() || object.is_empty()) => {
                list_open_case_options(&alerts, reader)?
            }
            None => return Err(PageError::not_found()),
        };

        let is_addition = about.is_empty() || ObjectUuid::parse_hyphenated(about).is_ok_and(|id| is_case(&id));
        let title = match form.optional_text("replaces") {
            Some(_) => "Change a note",
            None if is_addition => "Add to a case",
            None => "Add a note",
        };

        let page = viewer.new_page(navigation::CASES, title);
        render_with_status(form.status(), &NotePage { page, form, subject, added, cases, is_addition })
    });
    rendering.await
}

/// Lists the open cases for a drop-down list, each with its TLP.
fn list_open_case_options(alerts: &AlertService, reader: &Reader<'_>) -> Result<SelectOptions, PageError> {
    let filter = CaseFilter { open: true, ..CaseFilter::default() };
    let cases = alerts.list_cases(&reader.with_red(), &filter)?.cases;
    let options = cases.into_iter().map(|case| {
        let title =
            title_with_exercise_marker(if case.title.is_empty() { &case.id } else { &case.title }, case.exercise);
        (case.id, format!("{title} ({})", case.tlp))
    });
    Ok(options.collect())
}
