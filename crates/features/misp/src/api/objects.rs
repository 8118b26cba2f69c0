//! Single objects, and the references between them.

use std::collections::{BTreeSet, HashSet};

use axum::Json;
use axum::extract::{OriginalUri, State};
use cresset_gateway::Caller;
use cresset_hub::access::SearchTerm;
use cresset_interop::misp::server::{Element, ElementKind, EventName, Fields, ServedEvent, is_true};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::editing::random_uuid;
use super::elements::{ElementChange, build_attribute_deletions, iter_non_deleted_attributes};
use super::error::{ApiError, forbidden_error};
use super::params::MispParams;
use super::saving::{build_success_response, spawn_and_delay_not_found};
use super::upload::Upload;
use super::{Api, JsonResult, elements, schemas};

const OBJECT: ElementKind = ElementKind::Object;
const REFERENCE: ElementKind = ElementKind::Reference;

/// Returns one object with its attributes. Use `HEAD` to check whether it exists.
#[utoipa::path(
    get,
    path = "/objects/view/{object}",
    tag = "Elements",
    params(("object" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The object.", body = Value))
)]
pub(super) async fn view(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    elements::respond_with_element(api, caller, OBJECT, &params.subject).await.map(remove_deleted_members)
}

/// Adds an object with its attributes to an event. With `breakOnDuplicate`, fails if the event has an object with the same values.
#[utoipa::path(
    post,
    path = "/objects/add/{event}",
    tag = "Elements",
    params(("event" = String, Path, description = "UUID or number of the event")),
    request_body = Value,
    responses((status = 200, description = "The new object.", body = Value))
)]
pub(super) async fn add(State(api): Api, upload: Upload) -> JsonResult {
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

    let work = async move { elements::add_attributes_or_objects(&api, upload, OBJECT, duplicate, check).await };
    Ok(elements::build_addition_response(OBJECT, spawn_and_delay_not_found(work).await?))
}

/// Edits an object. If the request lists attributes, omitted attributes are deleted, as in MISP.
#[utoipa::path(
    post,
    path = "/objects/edit/{object}",
    tag = "Elements",
    params(("object" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The updated object.", body = Value))
)]
pub(super) async fn edit(State(api): Api, upload: Upload) -> JsonResult {
    let name = upload.parse_id_from_path()?;
    let mut fields = upload.parse_fields(OBJECT)?;
    let build_change = move |object: &Element<'_>| {
        // The object's timestamp must advance when its attributes change, or pulling servers skip them.
        fields.remove("timestamp");
        add_deletions_for_omitted_attributes(&mut fields, object.fields);
        ElementChange::from_fields(object, &fields.into())
    };

    let changed = spawn_and_delay_not_found(async move {
        elements::edit_own_element(&api, &upload.writer, &[OBJECT], name, build_change).await
    })
    .await?;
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
    params(("object" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The object was deleted in the draft.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    spawn_and_delay_not_found(async move { elements::delete_own_element(&api, &upload, &[OBJECT]).await }).await?;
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
    let uuid_at = |key: &str| ObjectUuid::parse_hyphenated(fields.get(key)?.as_str()?).ok();
    let (Some(object), Some(_)) = (uuid_at("object_uuid"), uuid_at("referenced_uuid")) else {
        return Err(ApiError::bad_request("A reference needs `object_uuid` and `referenced_uuid`."));
    };

    let uuid = uuid_at("uuid").unwrap_or_else(random_uuid);
    fields.insert("uuid".into(), uuid.hyphenated().into());

    let build_change =
        move |object: &Element<'_>| ElementChange::from_fields(object, &json!({ REFERENCE.key(): [fields] }));
    let work = async move {
        elements::edit_own_element(&api, &upload.writer, &[OBJECT], EventName::Uuid(object), build_change).await
    };
    let changed = spawn_and_delay_not_found(work).await?;
    Ok(Json(json!({ REFERENCE.key(): elements::element_to_json(changed.event.as_ref(), REFERENCE, &uuid) })))
}

/// Soft-deletes a reference; with `hard`, removes it from an event that was never published.
#[utoipa::path(
    post,
    path = "/objectReferences/delete/{reference}",
    tag = "Elements",
    params(("reference" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The reference was deleted in the draft.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete_reference(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    spawn_and_delay_not_found(async move { elements::delete_own_element(&api, &upload, &[REFERENCE]).await }).await?;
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
