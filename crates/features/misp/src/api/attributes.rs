//! Single attributes, and free-text import.

use std::collections::HashSet;

use axum::Json;
use axum::extract::State;
use cresset_gateway::Caller;
use cresset_interop::benign::Guard;
use cresset_interop::misp::server::{
    Element, ElementEdit, ElementKind, Fields, Indicator, ServedEvent, indicators, is_true,
};
use cresset_interop::signs;
use cresset_protocol::object::marking::{Pap, Tlp};
use serde_json::{Value, json};

use super::elements::{ElementChange, iter_non_deleted_attributes};
use super::error::{ApiError, Result};
use super::params::MispParams;
use super::saving::spawn_and_delay_not_found;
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
    elements::respond_with_element(api, caller, ATTRIBUTE, &params.subject).await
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
    let work = async move { elements::add_attributes_or_objects(&api, upload, ATTRIBUTE, None, |_| Ok(())).await };
    Ok(elements::build_addition_response(ATTRIBUTE, spawn_and_delay_not_found(work).await?))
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
    let name = upload.parse_id_from_path()?;
    let body = std::mem::take(&mut upload.body);
    let make = move |attribute: &Element<'_>| Ok(ElementChange::Merge(attribute.change(ElementEdit::Fields(&body))?));
    let work = async move { elements::edit_own_element(&api, &upload.writer, &[ATTRIBUTE], name, make).await };
    Ok(spawn_and_delay_not_found(work).await?.to_response())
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
    spawn_and_delay_not_found(async move { elements::delete_own_element(&api, &upload, &[ATTRIBUTE]).await }).await?;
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
    let make = |attribute: &Element<'_>| ElementChange::from_fields(attribute, &json!({ "deleted": false }));
    let work = async move {
        elements::edit_own_element(&api, &upload.writer, &[ATTRIBUTE], upload.parse_id_from_path()?, make).await
    };
    Ok(spawn_and_delay_not_found(work).await?.to_response())
}

/// Extracts indicators from a text and adds the new ones to an event. With `returnMetaAttributes`, only lists them.
#[utoipa::path(
    post,
    path = "/events/freeTextImport/{event}",
    operation_id = "import_text",
    tag = "Elements",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = schemas::FreeTextImportRequest,
    responses((status = 200, description = "The new attributes.", body = [Value]))
)]
pub(super) async fn import_or_preview_free_text(State(api): Api, upload: Upload) -> Result<Json<Vec<Value>>> {
    let name = upload.parse_id_from_path()?;
    let params = upload.parse_fields(ATTRIBUTE)?;

    // A preview only lists what the text contains. The event must still be visible to the caller, and the response
    // time is padded so that a hidden event looks like an absent one.
    if is_true(params.get("returnMetaAttributes")) {
        let list = move |reader: &EventReader<'_>| {
            reader.open_draft_or_published(name)?.ok_or_else(ApiError::event_not_found)?;
            Ok(extract_indicators(&params)?.iter().map(indicator_to_json).collect())
        };
        return api.run_and_delay_not_found(&upload.writer, list).await.map(Json);
    }

    // This callback is given the event, and returns the JSON of the attributes that it lacks, if any. The guard has
    // the warning lists of likely false positives.
    let publisher = api.publisher.clone();
    let new_attributes = move |_: &EventReader<'_>, event: &ServedEvent| {
        let attributes = build_new_attributes(event, &params, &publisher.benign().get_or_rebuild_guard())?;
        if attributes.is_empty() {
            return Ok(None);
        }
        Ok(Some(json!(attributes).to_string().into_bytes()))
    };

    // Finish the write even if the client disconnects.
    spawn_and_delay_not_found(
        async move { elements::add_elements_to_event(&api, &upload, ATTRIBUTE, new_attributes).await },
    )
    .await
    .map(Json)
}

/// Builds an attribute for each indicator in the posted text that the event does not have yet.
fn build_new_attributes(event: &ServedEvent, params: &Fields, guard: &Guard) -> Result<Vec<Fields>> {
    let existing = collect_live_types_and_values(event);
    let tags = derive_restricting_tags(params)?;

    let mut attributes = Vec::new();
    for indicator in extract_indicators(params)? {
        let is_on_warning_list = !guard.warning_lists().find(indicator.type_name, &indicator.value).is_empty();
        if !existing.contains(&(indicator.type_name, indicator.value.as_str())) {
            attributes.extend(build_attribute(indicator, params, is_on_warning_list));
        }
    }

    if !tags.is_empty() {
        for attribute in &mut attributes {
            attribute.insert("Tag".into(), json!(tags));
        }
    }
    Ok(attributes)
}

/// The tags for what the posted text restricts. Only its values are kept, so no later check sees its words, and unclear
/// ones keep the values within this organisation until their author has changed the tag.
fn derive_restricting_tags(params: &Fields) -> Result<Vec<Value>> {
    let signs = signs::in_text(params.get("value").and_then(Value::as_str).unwrap_or_default());
    if signs.victim {
        return Err(ApiError::bad_request(
            "The text seems to name a victim, whose values would become indicators. Take those lines out.",
        ));
    }

    let mut names = Vec::new();
    let unclear = if signs.holds(None) { signs.suspected.max(Some(Tlp::AmberStrict)) } else { None };
    if let Some(tlp) = signs.tlp.max(unclear).filter(|tlp| *tlp > Tlp::Clear) {
        names.push(tlp.to_string().to_lowercase());
    }
    if let Some(pap) = signs.pap.filter(|pap| *pap >= Pap::Amber) {
        names.push(pap.to_string());
    }
    if signs.chatham_house {
        names.push("tlp:ex:chr".to_owned());
    }
    Ok(names.into_iter().map(|name| json!({ "name": name })).collect())
}

/// Returns the type and value of each of the event's attributes that is not deleted.
fn collect_live_types_and_values(event: &ServedEvent) -> HashSet<(&str, &str)> {
    iter_non_deleted_attributes(event.fields())
        .filter_map(|attribute| Some((attribute.get("type")?.as_str()?, attribute.get("value")?.as_str()?)))
        .collect()
}

/// Builds the attribute for an indicator, unless the request excludes it for being on a warning list.
fn build_attribute(indicator: Indicator, params: &Fields, is_on_warning_list: bool) -> Option<Fields> {
    let adherence = params.get("adhereToWarninglists");
    if is_on_warning_list && is_true(adherence) {
        return None;
    }

    // Soft adherence keeps a listed value, but does not use it for detection.
    let is_soft = adherence.is_some_and(|mode| mode == "soft");
    let to_ids = indicator.to_ids && !(is_on_warning_list && is_soft);

    let mut fields = Fields::new();
    for (key, value) in params {
        if ["distribution", "sharing_group_id", "comment"].contains(&key.as_str()) {
            fields.insert(key.clone(), value.clone());
        }
    }
    fields.insert("type".into(), indicator.type_name.into());
    fields.insert("category".into(), indicator.category.into());
    fields.insert("to_ids".into(), to_ids.into());
    fields.insert("value".into(), indicator.value.into());
    Some(fields)
}

fn extract_indicators(params: &Fields) -> Result<Vec<Indicator>> {
    let text =
        params.get("value").and_then(Value::as_str).ok_or_else(|| ApiError::bad_request("Put the text in `value`."))?;
    let found: Vec<Indicator> = indicators(text).take(INDICATORS_MAX + 1).collect();
    let too_many = || format!("The text has more than {INDICATORS_MAX} indicators: send it in parts.");
    if found.len() > INDICATORS_MAX { Err(ApiError::bad_request(too_many())) } else { Ok(found) }
}

/// An indicator as MISP lists it before an import.
fn indicator_to_json(indicator: &Indicator) -> Value {
    let types = std::iter::once(&indicator.type_name).chain(indicator.alternatives);
    json!({
        "value": indicator.value,
        "original_value": indicator.original,
        "default_type": indicator.type_name,
        "types": types.map(|name| ((*name).to_owned(), json!(name))).collect::<Fields>(),
        "to_ids": indicator.to_ids,
    })
}
