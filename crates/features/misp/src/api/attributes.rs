//! Single attributes, and free-text import.

use std::collections::HashSet;

use axum::Json;
use axum::extract::State;
use cresset_gateway::Caller;
use cresset_interop::misp::server::{
    Element, ElementEdit, ElementKind, Fields, Indicator, ServedEvent, indicators, is_true,
};
use serde_json::{Value, json};

use super::elements::{ElementChange, attributes_of};
use super::error::{ApiError, Result};
use super::params::MispParams;
use super::saving::run_to_completion;
use super::upload::Upload;
use super::{Api, JsonResult, elements, schemas};
use crate::reader::EventReader;

const ATTRIBUTE: ElementKind = ElementKind::Attribute;
const INDICATORS_MAX: usize = 50_000;

/// Returns one attribute. Use `HEAD` to check whether it exists.
#[utoipa::path(
    get,
    path = "/attributes/view/{attribute}",
    tag = "Elements",
    params(("attribute" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The attribute.", body = Value))
)]
pub(super) async fn view(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    elements::view(api, caller, ATTRIBUTE, &params.subject).await
}

/// Adds an attribute, or a list of them, to an event.
#[utoipa::path(
    post,
    path = "/attributes/add/{event}",
    tag = "Elements",
    params(("event" = String, Path, description = "UUID or number of the event")),
    request_body = Value,
    responses((status = 200, description = "The new attributes.", body = Value))
)]
pub(super) async fn add(State(api): Api, upload: Upload) -> JsonResult {
    let work = async move { elements::add_members(&api, upload, ATTRIBUTE, None, |_| Ok(())).await };
    Ok(elements::added(ATTRIBUTE, run_to_completion(work).await?))
}

/// Changes an attribute.
#[utoipa::path(
    post,
    path = "/attributes/edit/{attribute}",
    tag = "Elements",
    params(("attribute" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The updated attribute.", body = Value))
)]
pub(super) async fn edit(State(api): Api, mut upload: Upload) -> JsonResult {
    let name = upload.name()?;
    let body = std::mem::take(&mut upload.body);
    let make = move |attribute: &Element<'_>| Ok(ElementChange::Merge(attribute.change(ElementEdit::Fields(&body))?));
    let work = async move { elements::edit(&api, &upload.writer, &[ATTRIBUTE], name, make).await };
    Ok(run_to_completion(work).await?.document())
}

/// Soft-deletes an attribute; with `hard`, removes it from an event that was never published.
#[utoipa::path(
    post,
    path = "/attributes/delete/{attribute}",
    tag = "Elements",
    params(("attribute" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The attribute was deleted in the draft.", body = Value))
)]
pub(super) async fn delete(State(api): Api, upload: Upload) -> JsonResult {
    run_to_completion(async move { elements::delete(&api, &upload, &[ATTRIBUTE]).await }).await?;
    Ok(Json(json!({ "message": "Attribute deleted." })))
}

/// Undoes the deletion of an attribute.
#[utoipa::path(
    post,
    path = "/attributes/restore/{attribute}",
    tag = "Elements",
    params(("attribute" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The restored attribute.", body = Value))
)]
pub(super) async fn restore(State(api): Api, upload: Upload) -> JsonResult {
    let make = |attribute: &Element<'_>| ElementChange::fields(attribute, &json!({ "deleted": false }));
    let work = async move { elements::edit(&api, &upload.writer, &[ATTRIBUTE], upload.name()?, make).await };
    Ok(run_to_completion(work).await?.document())
}

/// Extracts indicators from a text and adds the new ones to an event. With `returnMetaAttributes`, only lists them.
#[utoipa::path(
    post,
    path = "/events/freeTextImport/{event}",
    tag = "Elements",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = schemas::FreeTextImportRequest,
    responses((status = 200, description = "The new attributes.", body = [Value]))
)]
pub(super) async fn import_text(State(api): Api, upload: Upload) -> Result<Json<Vec<Value>>> {
    let name = upload.name()?;
    let params = upload.fields(ATTRIBUTE)?;
    if is_true(params.get("returnMetaAttributes")) {
        let list = move |reader: &EventReader<'_>| {
            reader.current(name)?.ok_or_else(ApiError::event_not_found)?;
            Ok(found_in(&params)?.iter().map(described).collect())
        };
        return api.look_up(&upload.writer, list).await.map(Json);
    }
    let publisher = api.publisher.clone();
    let make = move |_: &EventReader<'_>, event: &ServedEvent| {
        let known: HashSet<(&str, &str)> = attributes_of(event.fields())
            .filter_map(|attribute| Some((attribute.get("type")?.as_str()?, attribute.get("value")?.as_str()?)))
            .collect();
        let adherence = params.get("adhereToWarninglists");
        let drops_listed = is_true(adherence);
        let is_soft = adherence.is_some_and(|how| how == "soft");
        let guard = publisher.benign.guard();
        let attribute = |found: Indicator| {
            let is_listed = !guard.warning_lists().find(found.type_name, &found.value).is_empty();
            if known.contains(&(found.type_name, found.value.as_str())) || (is_listed && drops_listed) {
                return None;
            }
            let copied = ["distribution", "sharing_group_id", "comment"];
            let given = params.iter().filter(|(key, _)| copied.contains(&key.as_str()));
            let mut fields: Fields = given.map(|(key, value)| (key.clone(), value.clone())).collect();
            fields.insert("type".into(), found.type_name.into());
            fields.insert("category".into(), found.category.into());
            fields.insert("to_ids".into(), (found.to_ids && !(is_listed && is_soft)).into());
            fields.insert("value".into(), found.value.into());
            Some(fields)
        };
        let new: Vec<Fields> = found_in(&params)?.into_iter().filter_map(attribute).collect();
        Ok((!new.is_empty()).then(|| json!(new).to_string().into_bytes()))
    };
    run_to_completion(async move { elements::add(&api, &upload, ATTRIBUTE, make).await }).await.map(Json)
}

fn found_in(params: &Fields) -> Result<Vec<Indicator>> {
    let text =
        params.get("value").and_then(Value::as_str).ok_or_else(|| ApiError::bad_request("Put the text in `value`."))?;
    let found: Vec<Indicator> = indicators(text).take(INDICATORS_MAX + 1).collect();
    let too_many = || format!("The text has more than {INDICATORS_MAX} indicators: send it in parts.");
    if found.len() > INDICATORS_MAX { Err(ApiError::bad_request(too_many())) } else { Ok(found) }
}

/// An indicator as MISP lists it before an import.
fn described(found: &Indicator) -> Value {
    let types = std::iter::once(&found.type_name).chain(found.alternatives);
    json!({
        "value": found.value,
        "original_value": found.original,
        "default_type": found.type_name,
        "types": types.map(|name| ((*name).to_owned(), json!(name))).collect::<Fields>(),
        "to_ids": found.to_ids,
    })
}
