//! The release start page: the upload form and the list of pending decisions.

use askama::Template;
use axum::extract::State;
use axum::response::{IntoResponse, Redirect};
use cresset_hub::publish::request::PublishQuery;
use cresset_ui::{Form, FormFields, Page, PageResult, Viewer, render_with};

use super::terms::{self, ReleaseFormChoices};
use crate::navigation;
use crate::operations::{DocumentSource, Operations, PendingKind, PendingSummary};

/// Maximum upload size. Kept small, because each view of a plan repeats the dry run.
const FILE_BYTES_MAX: usize = 16 << 20;
const LISTED: usize = 100;

#[derive(Template)]
#[template(path = "release/start.html")]
struct StartPage {
    page: Page,
    form: FormFields,
    choices: ReleaseFormChoices,
    waiting: Vec<PendingSummary>,
    has_more: bool,
    /// A confirmation message for the previous decision.
    done: Option<&'static str>,
}

pub(super) async fn show(State(operations): Operations, viewer: Viewer, form: FormFields) -> PageResult {
    let mut waiting = viewer.read(move |reader| Ok(operations.queue.waiting(reader, LISTED + 1)?)).await?;
    let has_more = waiting.len() > LISTED;
    waiting.truncate(LISTED);
    let done = match form.text("done") {
        "admitted" => Some("The object is admitted."),
        "received" | "reviews" => Some("The case is dropped."),
        "contributions" => Some("The contribution is refused."),
        "plans" => Some("The plan is discarded. Nothing was released."),
        "holds" => Some("The release is undone."),
        _ => None,
    };
    let page = viewer.page(navigation::RELEASE, "Release");
    let choices = ReleaseFormChoices::new(&viewer.context().hub);
    render_with(form.status(), &StartPage { page, form, choices, waiting, has_more, done })
}

pub(super) async fn dry_run(state: Operations, viewer: Viewer, submitted: Form) -> PageResult {
    viewer.require_operator()?;
    let Form { fields: mut form, mut files } = submitted;
    let terms = terms::read(&mut form);
    let (field, content) = match (files.pop(), form.optional("text")) {
        (Some(_), Some(_)) => ("file", Err("Choose a file or paste one, not both.".to_owned())),
        (Some(file), None) => ("file", Ok(file.bytes)),
        (None, Some(text)) => ("text", Ok(text.into_bytes())),
        (None, None) => ("file", Err("Choose a file, or paste one.".to_owned())),
    };
    match content {
        Err(reason) => form.reject(field, reason),
        Ok(content) if content.len() > FILE_BYTES_MAX => {
            form.reject(field, format!("Release files above {} MiB with `cresset publish`.", FILE_BYTES_MAX >> 20));
        }
        Ok(content) if form.is_valid() => {
            let not_inspected = form.has("not_inspected", "yes");
            let query = PublishQuery {
                format: (not_inspected || form.has("unchanged", "yes")).then(|| "file".to_owned()),
                title: form.optional("title"),
                encoding: form.optional("encoding"),
                columns: form.optional("columns"),
                seen: form.optional("seen"),
                not_inspected,
                ..PublishQuery::default()
            };
            let source = DocumentSource::File(content, Box::new(query));
            let releases = state.releases.clone();
            match viewer.read(move |reader| Ok(releases.prepare(reader, source, terms))).await? {
                Ok(id) => return Ok(Redirect::to(&PendingKind::Plan.path(id)).into_response()),
                Err(error) => form.refuse(field, error)?,
            }
        }
        Ok(_) => {}
    }
    show(state, viewer, form).await
}
