//! Releasing: a document becomes a plan, which its author reads and confirms. What then waits has a page on which it is settled.

mod item;
mod options_form;
mod plan;

use askama::Template;
use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use cresset_hub::publish::request::PublishQuery;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Upload, Viewer, redirect_to, render_with_status};

use self::options_form::ReleaseFormChoices;
use crate::navigation;
use crate::operations::{Operations, OperatorServices, plan_path};

pub(crate) use self::item::{DecisionCard, render_tlp_red_prompt, submit_decision};
pub(crate) use self::options_form::read_stored_options;

pub(crate) fn routes(operations: &OperatorServices) -> Router {
    Router::new()
        .route("/release", get(show_start_page).post(plan_release_of_upload))
        .route("/release/{queue}/{id}", get(show_item).post(submit_item))
        .with_state(operations.clone())
}

/// Maximum upload size. Kept small, because each view of a plan repeats the dry run.
const FILE_BYTES_MAX: usize = 16 << 20;

#[derive(Template)]
#[template(path = "release/start.html")]
struct StartPage {
    page: Page,
    form: FormFields,
    choices: ReleaseFormChoices,
}

type ItemPath = Path<(String, String)>;

async fn show_item(state: Operations, viewer: Viewer, path: ItemPath, query: FormFields) -> PageResult {
    // Ignore every parameter except those for the layout: a link must neither open TLP:RED nor fill in recipients.
    let form = FormFields::default().with_value("page", query.text("page")).with_value("edit", query.text("edit"));
    serve_item(state, viewer, path, form).await
}

async fn submit_item(state: Operations, viewer: Viewer, path: ItemPath, Form { fields, .. }: Form) -> PageResult {
    serve_item(state, viewer, path, fields).await
}

async fn serve_item(
    State(operations): Operations,
    viewer: Viewer,
    Path((queue, id)): ItemPath,
    form: FormFields,
) -> PageResult {
    match (queue.as_str(), id.parse()) {
        ("plans", Ok(id)) => plan::serve_plan(operations, viewer, id, form).await,
        ("reviews", Ok(id)) => item::serve_item(operations.room, viewer, format!("review-{id}"), form).await,
        ("contributions", Ok(id)) => {
            item::serve_item(operations.room, viewer, format!("contribution-{id}"), form).await
        }
        _ => Err(PageError::not_found()),
    }
}

async fn show_start_page(viewer: Viewer, form: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::RELEASE, "Release");
    let choices = ReleaseFormChoices::new(&viewer.context().hub);
    render_with_status(form.status(), &StartPage { page, form, choices })
}

/// Makes a release plan from an uploaded or pasted document, and leads to it. On an error, shows the form again.
async fn plan_release_of_upload(state: Operations, viewer: Viewer, submitted: Form) -> PageResult {
    viewer.require_operator()?;
    let Form { fields: mut form, mut files } = submitted;
    let options = options_form::parse_release_options(&mut form);
    let document = read_document(&mut form, files.pop());

    if let Some((field, content)) = document
        && form.is_valid()
    {
        let query = read_import_options(&form);
        let releases = state.releases.clone();
        let planning = viewer.read(move |reader| {
            let input = releases.import_file(content, query);
            Ok(input.and_then(|input| releases.create_and_store_plan(reader, input, options)))
        });
        match planning.await? {
            Ok(id) => return redirect_to(&plan_path(id)),
            Err(error) => form.add_service_error(field, error)?,
        }
    }

    show_start_page(viewer, form).await
}

/// Takes the uploaded file or the pasted text, with the name of its field. Adds an error to the form unless there is exactly one,
/// of allowed size.
fn read_document(form: &mut FormFields, file: Option<Upload>) -> Option<(&'static str, Vec<u8>)> {
    let (field, content) = match (file, form.optional_text("text")) {
        (Some(file), None) => ("file", file.bytes),
        (None, Some(text)) => ("text", text.into_bytes()),
        (Some(_), Some(_)) => {
            form.add_error("file", "Choose a file or paste one, not both.");
            return None;
        }
        (None, None) => {
            form.add_error("file", "Choose a file, or paste one.");
            return None;
        }
    };

    if content.len() > FILE_BYTES_MAX {
        let reason = format!("Release files above {} MiB with `cresset publish`.", FILE_BYTES_MAX >> 20);
        form.add_error(field, reason);
        return None;
    }
    Some((field, content))
}

/// Reads the fields that say how to interpret the document.
fn read_import_options(form: &FormFields) -> PublishQuery {
    let not_inspected = form.has("not_inspected", "yes");
    let is_plain_file = not_inspected || form.has("unchanged", "yes");
    PublishQuery {
        format: is_plain_file.then(|| "file".to_owned()),
        title: form.optional_text("title"),
        encoding: form.optional_text("encoding"),
        columns: form.optional_text("columns"),
        seen: form.optional_text("seen"),
        replaces: form.optional_text("replaces"),
        not_inspected,
        ..PublishQuery::default()
    }
}
