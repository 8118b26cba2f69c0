//! The routes that read and change single attributes, objects, references and reports.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;

use axum::Json;
use axum::extract::{OriginalUri, State};
use cresset_gateway::Caller;
use cresset_hub::access::SearchTerm;
use cresset_interop::benign::Guard;
use cresset_interop::misp::freetext::{Indicator, indicators};
use cresset_interop::misp::served::{Element, ElementKind, EventName, Fields, ServedEvent, is_true, text_field};
use cresset_interop::signs;
use cresset_misp_events::{Editable, ElementEdit, IndexSelection};
use cresset_protocol::object::marking::{Pap, Tlp};
use serde_json::{Value, json};

use super::editing::random_uuid;
use super::elements::{self, ElementChange, build_attribute_deletions, iter_non_deleted_attributes};
use super::error::{ApiError, Result, forbidden_error};
use super::params::{MispParams, pick_fields};
use super::saving::build_success_response;
use super::state::ResponseItems;
use super::upload::Upload;
use super::{Api, JsonResult, schemas};
use crate::ids::parse_json_uuid;
use crate::reader::{EventReader, EventView, ListingScope};

const ATTRIBUTE: ElementKind = ElementKind::Attribute;
const INDICATORS_MAX: usize = 50_000;

/// Returns one attribute. Use `HEAD` to check whether it exists.
#[utoipa::path(
    get,
    path = "/attributes/view/{attribute}",
    tag = "Elements",
    responses((status = 200, description = "The attribute.", body = Value))
)]
pub(super) async fn view_attribute(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    elements::respond_with_element(api, caller, ATTRIBUTE, &params.subject).await
}

/// Adds an attribute, or a list of them, to an event.
#[utoipa::path(
    post,
    path = "/attributes/add/{event}",
    tag = "Elements",
    request_body = Value,
    responses((status = 200, description = "The new attributes.", body = Value))
)]
pub(super) async fn add_attribute(State(api): Api, upload: Upload) -> JsonResult {
    Ok(elements::build_addition_response(
        ATTRIBUTE,
        elements::add_attributes_or_objects(&api, upload, ATTRIBUTE, None, |_| Ok(())).await?,
    ))
}

/// Changes an attribute.
#[utoipa::path(
    post,
    path = "/attributes/edit/{attribute}",
    tag = "Elements",
    request_body = Value,
    responses((status = 200, description = "The updated attribute.", body = Value))
)]
pub(super) async fn edit_attribute(State(api): Api, mut upload: Upload) -> JsonResult {
    let name = upload.parse_id_from_path()?;
    let body = std::mem::take(&mut upload.body);
    let make = move |attribute: &Element<'_>| Ok(ElementChange::Merge(attribute.change(ElementEdit::Fields(&body))?));
    Ok(elements::edit_own_element(&api, &upload.writer, &[ATTRIBUTE], name, make).await?.to_response())
}

/// Soft-deletes an attribute; with `hard`, removes it from an event that was never published.
#[utoipa::path(
    post,
    path = "/attributes/delete/{attribute}",
    tag = "Elements",
    responses((status = 200, description = "The attribute was deleted in the draft.", body = Value))
)]
pub(super) async fn delete_attribute(State(api): Api, upload: Upload) -> JsonResult {
    elements::delete_own_element(api, upload, &[ATTRIBUTE]).await?;
    Ok(Json(json!({ "message": "Attribute deleted." })))
}

/// Undoes the deletion of an attribute.
#[utoipa::path(
    post,
    path = "/attributes/restore/{attribute}",
    tag = "Elements",
    responses((status = 200, description = "The restored attribute.", body = Value))
)]
pub(super) async fn restore(State(api): Api, upload: Upload) -> JsonResult {
    let make = |attribute: &Element<'_>| ElementChange::from_fields(attribute, &json!({ "deleted": false }));
    Ok(elements::edit_own_element(&api, &upload.writer, &[ATTRIBUTE], upload.parse_id_from_path()?, make)
        .await?
        .to_response())
}

/// Extracts indicators from a text and adds the new ones to an event. With `returnMetaAttributes`, only lists them.
#[utoipa::path(
    post,
    path = "/events/freeTextImport/{event}",
    tag = "Elements",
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

    elements::add_elements_to_event(&api, &upload, ATTRIBUTE, new_attributes).await.map(Json)
}

/// Builds an attribute for each indicator in the posted text that the event does not have yet.
fn build_new_attributes(event: &ServedEvent, params: &Fields, guard: &Guard) -> Result<Vec<Fields>> {
    let existing = iter_non_deleted_attributes(event.fields());
    let existing = HashSet::<_>::from_iter(
        existing.map(|attribute| (text_field(attribute, "type"), text_field(attribute, "value"))),
    );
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
    let signs = signs::in_text(text_field(params, "value"));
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

/// Builds the attribute for an indicator, unless the request excludes it for being on a warning list.
fn build_attribute(indicator: Indicator, params: &Fields, is_on_warning_list: bool) -> Option<Fields> {
    let adherence = params.get("adhereToWarninglists");
    if is_on_warning_list && is_true(adherence) {
        return None;
    }

    // Soft adherence keeps a listed value, but does not use it for detection.
    let is_soft = adherence.is_some_and(|mode| mode == "soft");
    let to_ids = indicator.to_ids && !(is_on_warning_list && is_soft);

    let mut fields = pick_fields(params, &["distribution", "sharing_group_id", "comment"]);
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

const OBJECT: ElementKind = ElementKind::Object;
const REFERENCE: ElementKind = ElementKind::Reference;

/// Returns one object with its attributes. Use `HEAD` to check whether it exists.
#[utoipa::path(
    get,
    path = "/objects/view/{object}",
    tag = "Elements",
    responses((status = 200, description = "The object.", body = Value))
)]
pub(super) async fn view_object(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    elements::respond_with_element(api, caller, OBJECT, &params.subject).await.map(remove_deleted_members)
}

/// Adds an object with its attributes to an event. With `breakOnDuplicate`, fails if the event has an object with the same values.
#[utoipa::path(
    post,
    path = "/objects/add/{event}",
    tag = "Elements",
    request_body = Value,
    responses((status = 200, description = "The new object.", body = Value))
)]
pub(super) async fn add_object(State(api): Api, upload: Upload) -> JsonResult {
    let is_in_path = upload.has_parameter("breakOnDuplicate:1");
    let unique = upload.parse_fields(OBJECT).ok().filter(|new| is_in_path || is_true(new.get("breakOnDuplicate")));
    let duplicate = unique.as_ref().map(build_duplicate_search_terms);

    let check = move |event: &ServedEvent| {
        let Some(new) = unique.as_ref().map(build_duplicate_key) else { return Ok(()) };
        let existing =
            event.objects().find(|object| !is_true(object.get("deleted")) && build_duplicate_key(object) == new);
        match existing.and_then(|object| object.get("uuid")?.as_str()) {
            Some(uuid) => Err(forbidden_error(format!(
                "Duplicate object found (UUID {uuid}). Since breakOnDuplicate is set the object will not be added."
            ))),
            None => Ok(()),
        }
    };

    Ok(elements::build_addition_response(
        OBJECT,
        elements::add_attributes_or_objects(&api, upload, OBJECT, duplicate, check).await?,
    ))
}

/// Edits an object. If the request lists attributes, omitted attributes are deleted, as in MISP.
#[utoipa::path(
    post,
    path = "/objects/edit/{object}",
    tag = "Elements",
    request_body = Value,
    responses((status = 200, description = "The updated object.", body = Value))
)]
pub(super) async fn edit_object(State(api): Api, upload: Upload) -> JsonResult {
    let name = upload.parse_id_from_path()?;
    let mut fields = upload.parse_fields(OBJECT)?;
    let build_change = move |object: &Element<'_>| {
        // The object's timestamp must advance when its attributes change, or pulling servers skip them.
        fields.remove("timestamp");
        add_deletions_for_omitted_attributes(&mut fields, object.fields);
        ElementChange::from_fields(object, &fields.into())
    };

    let changed = elements::edit_own_element(&api, &upload.writer, &[OBJECT], name, build_change).await?;
    Ok(remove_deleted_members(changed.to_response()))
}

/// If `edited` lists attributes, appends a deletion for each attribute of the `stored` object that it omits.
fn add_deletions_for_omitted_attributes(edited: &mut Fields, stored: &Fields) {
    let Some(Value::Array(sent)) = edited.get_mut("Attribute") else { return };
    if sent.is_empty() {
        return;
    }

    let uuids: HashSet<String> =
        sent.iter().filter_map(|attribute| Some(attribute.get("uuid")?.as_str()?.to_lowercase())).collect();
    sent.extend(build_attribute_deletions(stored, &|uuid| !uuids.contains(uuid)));
}

/// Soft-deletes an object and its attributes; with `hard`, removes it from an event that was never published.
#[utoipa::path(
    post,
    path = "/objects/delete/{object}",
    tag = "Elements",
    responses((status = 200, description = "The object was deleted in the draft.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete_object(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    elements::delete_own_element(api, upload, &[OBJECT]).await?;
    Ok(build_success_response(uri.path(), "Object deleted"))
}

/// Adds a reference from an object to another element.
#[utoipa::path(
    post,
    path = "/objectReferences/add",
    tag = "Elements",
    request_body = schemas::NewReference,
    responses((status = 200, description = "The new reference.", body = Value))
)]
pub(super) async fn add_reference(State(api): Api, upload: Upload) -> JsonResult {
    let mut fields = upload.parse_fields(REFERENCE)?;
    let uuid_at = |key: &str| parse_json_uuid(fields.get(key));
    let (Some(object), Some(_)) = (uuid_at("object_uuid"), uuid_at("referenced_uuid")) else {
        return Err(ApiError::bad_request("A reference needs `object_uuid` and `referenced_uuid`."));
    };

    let uuid = uuid_at("uuid").unwrap_or_else(random_uuid);
    fields.insert("uuid".into(), uuid.hyphenated().into());

    let build_change =
        move |object: &Element<'_>| ElementChange::from_fields(object, &json!({ REFERENCE.key(): [fields] }));
    let changed =
        elements::edit_own_element(&api, &upload.writer, &[OBJECT], EventName::Uuid(object), build_change).await?;
    Ok(Json(json!({ REFERENCE.key(): elements::element_to_json(changed.event.as_ref(), REFERENCE, &uuid) })))
}

/// Soft-deletes a reference; with `hard`, removes it from an event that was never published.
#[utoipa::path(
    post,
    path = "/objectReferences/delete/{reference}",
    tag = "Elements",
    responses((status = 200, description = "The reference was deleted in the draft.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete_reference(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    elements::delete_own_element(api, upload, &[REFERENCE]).await?;
    Ok(build_success_response(uri.path(), "ObjectReference deleted"))
}

/// The key for detecting duplicate objects: the name and the attribute values.
fn build_duplicate_key(object: &Fields) -> (Option<&Value>, BTreeSet<[String; 3]>) {
    let text = |value: Option<&Value>| match value {
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
        None => String::new(),
    };
    let values = iter_non_deleted_attributes(object)
        .map(|attribute| ["object_relation", "type", "value"].map(|key| text(attribute.get(key))));
    (object.get("name"), values.collect())
}

/// The terms that every duplicate of an object has, each as a group of its own.
fn build_duplicate_search_terms(object: &Fields) -> Vec<Vec<SearchTerm>> {
    let values =
        iter_non_deleted_attributes(object).filter_map(|attribute| attribute.get("value")?.as_str()).map(str::trim);
    values.filter(|value| !value.is_empty()).map(|value| vec![SearchTerm::Exact(value.to_lowercase())]).collect()
}

fn remove_deleted_members(Json(mut document): Json<Value>) -> Json<Value> {
    for list in ["/Object/Attribute", "/Object/ObjectReference"] {
        if let Some(Value::Array(members)) = document.pointer_mut(list) {
            members.retain(|member| !is_true(member.get("deleted")));
        }
    }
    Json(document)
}

const REPORT: ElementKind = ElementKind::Report;

/// Lists the reports of all visible events, or of the event `event_id`.
#[utoipa::path(get, path = "/eventReports/index", tag = "Elements", responses((status = 200, description = "The reports, each wrapped in `EventReport`.", body = [Value])))]
pub(super) async fn serve_report_list(State(api): Api, caller: Caller, params: MispParams) -> Result<Json<Vec<Value>>> {
    let event = match params.fields.get("event_id") {
        Some(id) => Some(id.as_str().and_then(EventName::parse).ok_or_else(ApiError::event_not_found)?),
        None => None,
    };

    api.run_and_delay_not_found(&caller, move |reader| list_reports(reader, event)).await.map(Json)
}

/// Collects the reports of one event or of all. Fails if they are too long for a response.
fn list_reports(reader: &EventReader<'_>, event: Option<EventName>) -> Result<Vec<Value>> {
    let mut reports = ResponseItems::default();
    if let Some(name) = event {
        let event = reader.open_draft_or_published(name)?.ok_or_else(ApiError::event_not_found)?;
        let _ = append_reports(&event, &mut reports);
        return reports.finish();
    }

    // The index narrows the scan to the events that have reports.
    let query = reader.build_query(&IndexSelection::with_kinds([REPORT]))?;
    reader.for_unmarked_output().for_each_listed_event(ListingScope::WithDrafts, &query, &mut |listed| {
        Ok(listed.open()?.map_or(ControlFlow::Continue(()), |event| append_reports(&event, &mut reports)))
    })?;
    reports.finish()
}

/// Appends the event's reports that are not deleted.
fn append_reports(event: &EventView, reports: &mut ResponseItems) -> ControlFlow<()> {
    for portion in event.readable_portions() {
        for report in portion.elements(&|kind, _| kind == REPORT) {
            if !is_true(report.fields.get("deleted")) {
                reports.push(json!({ REPORT.key(): report.fields }))?;
            }
        }
    }
    ControlFlow::Continue(())
}

/// One report.
#[utoipa::path(
    get,
    path = "/eventReports/view/{report}",
    tag = "Elements",
    responses((status = 200, description = "The report.", body = Value))
)]
pub(super) async fn view_report(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    elements::respond_with_element(api, caller, REPORT, &params.subject).await
}

/// Adds a report to an event.
#[utoipa::path(
    post,
    path = "/eventReports/add/{event}",
    tag = "Elements",
    request_body = Value,
    responses((status = 200, description = "The new report.", body = Value))
)]
pub(super) async fn add_report(State(api): Api, mut upload: Upload) -> JsonResult {
    let body = std::mem::take(&mut upload.body);
    Ok(elements::build_addition_response(
        REPORT,
        elements::add_elements_to_event(&api, &upload, REPORT, move |_, _| Ok(Some(body))).await?,
    ))
}

/// Changes a report.
#[utoipa::path(
    post,
    path = "/eventReports/edit/{report}",
    tag = "Elements",
    request_body = Value,
    responses((status = 200, description = "The updated report.", body = Value))
)]
pub(super) async fn edit_report(State(api): Api, upload: Upload) -> JsonResult {
    let name = upload.parse_id_from_path()?;
    let mut given = upload.parse_fields(REPORT)?;
    // Ignore the timestamp, since clients echo the old one.
    given.remove("timestamp");
    let make = move |report: &Element<'_>| ElementChange::from_fields(report, &given.into());
    Ok(elements::edit_own_element(&api, &upload.writer, &[REPORT], name, make).await?.to_response())
}

/// Soft-deletes a report; with `hard`, removes it from an event that was never published.
#[utoipa::path(
    post,
    path = "/eventReports/delete/{report}",
    tag = "Elements",
    responses((status = 200, description = "The report was deleted in the draft.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete_report(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let changed = elements::delete_own_element(api, upload, &[REPORT]).await?;
    let remains = changed.event.is_some_and(|event| event.find(REPORT, EventName::Uuid(changed.uuid)).is_some());
    let how = if remains { "soft" } else { "hard" };
    Ok(build_success_response(uri.path(), &format!("Event Report {} {how} deleted", changed.uuid.hyphenated())))
}
