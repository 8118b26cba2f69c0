//! The forms for a new case, and for a note or an addition to a case.

use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use axum::response::Response;
use cresset_alerts::cases::{CaseFilter, CaseForm, NoteForm, is_case};
use cresset_alerts::{AlertError, AlertService};
use cresset_hub::access::Reader;
use cresset_hub::text::title_with_exercise_marker;
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, render_with_status};

use super::plan::plan_draft_and_redirect;
use crate::alerts::forms::{self, SelectOptions, add_form_error, read_text_area};
use crate::alerts::present::find_object_path_and_title;
use crate::navigation;
use crate::operations::OperatorServices;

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

/// The fields of [`NotePage`] that say what a note refers to.
struct NoteTargets {
    subject: Option<(String, String)>,
    added: Option<(String, String)>,
    cases: SelectOptions,
}

impl NoteTargets {
    /// Looks up the note's subject `about`, and the `object` to add. Either may be empty, but not both.
    fn resolve(alerts: &AlertService, reader: &Reader<'_>, about: &str, object: &str) -> Result<Self, PageError> {
        let subject = find_object_path_and_title(reader, about)?;
        let added = find_object_path_and_title(reader, object)?;
        let cases = match (&subject, &added) {
            (Some(_), _) => Vec::new(),
            // Only the object is known, so the person chooses one of the open cases.
            (None, Some(_)) if about.is_empty() => list_open_case_options(alerts, reader)?,
            (None, _) => return Err(PageError::not_found()),
        };
        Ok(Self { subject, added, cases })
    }
}

pub(super) async fn show_case_form(viewer: Viewer) -> PageResult {
    viewer.require_operator()?;
    render_case_form(&viewer, FormFields::default())
}

pub(super) async fn handle_case_form(State((alerts, operations)): Services, viewer: Viewer, form: Form) -> PageResult {
    viewer.require_operator()?;
    let mut fields = form.fields;
    let case = CaseForm {
        title: fields.text("title").to_owned(),
        description: read_text_area(&fields, "description"),
        label: fields.text("label").to_owned(),
        to: fields.get_all("to"),
        exercise: fields.has("exercise", "yes"),
    };
    let planned = viewer.read(move |reader| {
        let draft = alerts.draft_case(&case);
        Ok(draft.and_then(|draft| plan_draft_and_redirect(&operations, reader, draft, None).map_err(AlertError::from)))
    });
    planned.await?.or_else(|error| add_form_error(&mut fields, error).and_then(|()| render_case_form(&viewer, fields)))
}

/// Shows the form for a note on `about`, or for adding `object` to a case.
pub(super) async fn show_note_form(State((alerts, _)): Services, viewer: Viewer, query: FormFields) -> PageResult {
    viewer.require_operator()?;
    let form =
        FormFields::default().with_value("about", query.text("about")).with_value("object", query.text("object"));
    render_note_form(alerts, &viewer, form).await
}

pub(super) async fn handle_note_form(State((alerts, operations)): Services, viewer: Viewer, form: Form) -> PageResult {
    viewer.require_operator()?;
    let mut fields = form.fields;
    if fields.has("action", "change") {
        return render_note_form(alerts, &viewer, fields).await;
    }

    let note = read_note_form(&fields);
    let service = alerts.clone();
    match viewer.read(move |reader| Ok(plan_note_and_redirect(&service, &operations, reader, &note))).await? {
        Ok(response) => Ok(response),
        Err(error) => {
            add_form_error(&mut fields, error)?;
            render_note_form(alerts, &viewer, fields).await
        }
    }
}

/// Reads the fields of a note. The alert service validates them.
fn read_note_form(fields: &FormFields) -> NoteForm {
    let [about, label, replaces] = ["about", "label", "replaces"].map(|name| fields.text(name).to_owned());
    // People copy an object's address from the browser.
    let object = fields.text("object").rsplit('/').next().unwrap_or_default().to_owned();
    NoteForm { about, text: read_text_area(fields, "text"), object, label, replaces }
}

/// Drafts a note, and leads to the plan for its release.
fn plan_note_and_redirect(
    alerts: &AlertService,
    operations: &OperatorServices,
    reader: &Reader<'_>,
    note: &NoteForm,
) -> Result<Response, AlertError> {
    let draft = alerts.draft_note(&reader.with_red(), note)?;
    Ok(plan_draft_and_redirect(operations, reader, draft, None)?)
}

fn render_case_form(viewer: &Viewer, form: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::CASES, "Open a case");
    render_with_status(form.status(), &NewCasePage { page, form, hubs: forms::list_hub_options(&viewer.context().hub) })
}

/// Renders the form for a note on the object or case `about`, or for adding `object` to a case.
async fn render_note_form(alerts: Arc<AlertService>, viewer: &Viewer, form: FormFields) -> PageResult {
    let about = form.text("about").to_owned();
    let object = form.text("object").to_owned();
    let is_addition = about.is_empty() || ObjectUuid::parse_hyphenated(&about).is_ok_and(|id| is_case(&id));

    let NoteTargets { subject, added, cases } =
        viewer.read(move |reader| NoteTargets::resolve(&alerts, reader, &about, &object)).await?;

    let page = viewer.new_page(navigation::CASES, choose_note_title(&form, is_addition));
    render_with_status(form.status(), &NotePage { page, form, subject, added, cases, is_addition })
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

/// Chooses the title of the note form.
fn choose_note_title(form: &FormFields, is_addition: bool) -> &'static str {
    match (form.optional_text("replaces"), is_addition) {
        (Some(_), _) => "Change a note",
        (None, true) => "Add to a case",
        (None, false) => "Add a note",
    }
}
