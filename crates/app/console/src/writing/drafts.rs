//! The way of a written form to the release pages. Each form has an address, under which its latest state is kept. Back, Reload and a
//! plan's Edit all lead there.

use std::ops::ControlFlow;

use axum::http::HeaderMap;
use axum::response::{IntoResponse, Redirect, Response};
use cresset_alerts::cases::PublishDraft;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_interop::ListLayout;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{DraftStore, FormFields, PageError, Viewer, parse_object_id};
use url::form_urlencoded::Serializer;

use crate::cases::find_strictest_tlp;
use crate::operations::{OperatorServices, PlanInput, ReleaseOptions, SourceForm, plan_path};
use crate::release::{read_stored_options, render_tlp_red_prompt};

/// The parameters with which a link may fill an empty form.
const LINKED_FIELDS: [&str; 2] = ["about", "object"];

/// Finds the form that a GET of `path` shows, or else the response that it gets.
pub(super) async fn open_form(
    viewer: &Viewer,
    path: &str,
    query: &FormFields,
    headers: &HeaderMap,
) -> Result<ControlFlow<Response, FormFields>, PageError> {
    viewer.require_operator()?;
    let id = query.text("draft");
    if let Some(form) = viewer.load_draft(id)? {
        if shows_stored_red(viewer, &form).await? {
            return render_tlp_red_prompt(viewer, "Opens on request", FormFields::default()).map(ControlFlow::Break);
        }
        return Ok(ControlFlow::Continue(form));
    }

    let linked = LINKED_FIELDS.into_iter().filter_map(|name| Some((name, query.optional_text(name)?)));
    let store = DraftStore::new(viewer.context());
    let has_address = store.is_usable_id(id);
    let id = if has_address { id.to_owned() } else { store.create_id()? };

    // Only a browser has a history that needs the address. A script gets the form itself.
    if !has_address && headers.get("sec-fetch-mode").is_some_and(|mode| mode == "navigate") {
        let query = Serializer::new(String::new()).extend_pairs(linked).append_pair("draft", &id).finish();
        return Ok(ControlFlow::Break(Redirect::to(&format!("{path}?{query}")).into_response()));
    }

    let form = FormFields::default().with_value("draft", id);
    Ok(ControlFlow::Continue(linked.fold(form, |form, (name, value)| form.with_value(name, value))))
}

/// Loads the form at an address, after the person has asked to open its TLP:RED.
pub(super) async fn reopen_form(viewer: &Viewer, query: &FormFields) -> Result<FormFields, PageError> {
    let form = viewer.load_draft(query.text("draft"))?.ok_or_else(PageError::not_found)?;

    // The form may repeat a TLP:RED note, so opening that checks the clearance and logs the read.
    if let Some(note) = form.optional_text("replaces") {
        let note = parse_object_id(&note)?;
        viewer.read(move |reader| reader.with_red().get(&note)?.map(drop).ok_or_else(PageError::not_found)).await?;
    }
    Ok(form)
}

/// Stores a form, and redirects to it. Returns `None` if it shows stored TLP:RED, which only a POST may.
pub(super) async fn return_to_form(
    viewer: &Viewer,
    path: &str,
    form: &mut FormFields,
) -> Result<Option<Response>, PageError> {
    let is_red = shows_stored_red(viewer, form).await?;
    viewer.save_draft(form)?;
    Ok((!is_red).then(|| Redirect::to(&format!("{path}?draft={}", form.text("draft"))).into_response()))
}

/// Whether a form was filled from an object with TLP:RED. Fails if the person may no longer see that object.
async fn shows_stored_red(viewer: &Viewer, form: &FormFields) -> Result<bool, PageError> {
    let Some(id) = form.optional_text("correct").or_else(|| form.optional_text("replaces")) else { return Ok(false) };
    let id = parse_object_id(&id)?;
    let tlp = viewer.read(move |reader| find_strictest_tlp(reader, &id)).await?;
    Ok(tlp.ok_or_else(PageError::not_found)? == Tlp::Red)
}

/// Makes the dry run, and leads to its plan. `layout` says how a pasted text was read.
pub(super) fn plan_draft_and_redirect(
    operations: &OperatorServices,
    reader: &Reader<'_>,
    PublishDraft { document, query }: PublishDraft,
    layout: Option<ListLayout>,
    form: SourceForm,
    fields: &FormFields,
) -> Result<Response, ServiceError> {
    let names =
        |list: &Option<String>| list.iter().flat_map(|list| list.split_terminator(',')).map(str::to_owned).collect();
    let drafted = ReleaseOptions { to: names(&query.to), groups: names(&query.group), ..Default::default() };
    let options = read_stored_options(fields).unwrap_or(drafted);
    let input = PlanInput { document, query, layout, form: Some(form), ..PlanInput::default() };
    let id = operations.releases.create_and_store_plan(reader, input, options)?;
    Ok(Redirect::to(&plan_path(id)).into_response())
}
