//! Single objects, and the references between them.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::{OriginalUri, State};
use cresset_interop::misp::server::{Element, ElementKind, EventName, Fields, ServedEvent, is_true};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::asked::Asked;
use super::elements::{self, Change, attributes_of, deleted_attributes};
use super::refusal::{Refusal, forbidden};
use super::schemas;
use super::subject::spare_uuid;
use super::upload::Upload;
use super::writing::{carry_out, done};
use crate::national::Side;
use crate::national::authenticate::Caller;
use crate::national::reader::Reader;

const OBJECT: ElementKind = ElementKind::Object;
const REFERENCE: ElementKind = ElementKind::Reference;

/// One object with its attributes. `HEAD` tells whether there is one.
#[utoipa::path(
    get,
    path = "/objects/view/{object}",
    tag = "Elements",
    params(("object" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The object.", body = Value))
)]
pub(super) async fn view(State(side): State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Json<Value>, Refusal> {
    elements::view(side, caller, OBJECT, &asked.subject).await.map(without_deleted)
}

/// Adds an object with its attributes to an event. With `breakOnDuplicate` it is refused if the event has one with the same values.
#[utoipa::path(
    post,
    path = "/objects/add/{event}",
    tag = "Elements",
    params(("event" = String, Path, description = "UUID or number of the event")),
    request_body = Value,
    responses((status = 200, description = "The new object.", body = Value))
)]
pub(super) async fn add(State(side): State<Arc<Side>>, mut upload: Upload) -> Result<Json<Value>, Refusal> {
    let is_asked_in_path = upload.has_parameter("breakOnDuplicate:1");
    let unique = upload.fields(OBJECT).ok().filter(|new| is_asked_in_path || is_true(new.get("breakOnDuplicate")));
    let body = std::mem::take(&mut upload.body);
    let make = move |_: &Reader<'_>, event: &ServedEvent| {
        let new = unique.as_ref().map(content);
        let mut living = event.objects().filter(|object| !is_true(object.get("deleted")));
        match new.and_then(|new| living.find(|object| content(object) == new)?.get("uuid")?.as_str()) {
            Some(uuid) => Err(forbidden(format!(
                "Duplicate object found (UUID {uuid}). Since breakOnDuplicate is set the object will not be added."
            ))),
            None => Ok(Some(body)),
        }
    };
    let added = carry_out(async move { elements::add(&side, &upload, OBJECT, make).await }).await?;
    Ok(elements::added(OBJECT, added))
}

/// Changes an object. If it comes with attributes, those that are left out are deleted, as in MISP.
#[utoipa::path(
    post,
    path = "/objects/edit/{object}",
    tag = "Elements",
    params(("object" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The object as it is now.", body = Value))
)]
pub(super) async fn edit(State(side): State<Arc<Side>>, upload: Upload) -> Result<Json<Value>, Refusal> {
    let (name, mut given) = (upload.name()?, upload.fields(OBJECT)?);
    let make = move |object: &Element<'_>| {
        // The object's time has to move on with that of its attributes, or servers that pull skip them.
        given.remove("timestamp");
        if let Some(Value::Array(sent)) = given.get_mut("Attribute").filter(|sent| **sent != json!([])) {
            let uuids: HashSet<String> =
                sent.iter().filter_map(|one| Some(one.get("uuid")?.as_str()?.to_lowercase())).collect();
            sent.extend(deleted_attributes(object.fields, &|uuid| !uuids.contains(uuid)));
        }
        Change::fields(object, &given.into())
    };
    let changed = carry_out(async move { elements::edit(&side, &upload.writer, &[OBJECT], name, make).await }).await?;
    Ok(without_deleted(changed.document()))
}

/// Marks an object and its attributes as deleted. With `hard` it is removed from an event that was never published.
#[utoipa::path(
    post,
    path = "/objects/delete/{object}",
    tag = "Elements",
    params(("object" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "It is deleted in the draft.", body = schemas::Done))
)]
pub(super) async fn delete(
    State(side): State<Arc<Side>>,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> Result<Json<Value>, Refusal> {
    carry_out(async move { elements::delete(&side, &upload, &[OBJECT]).await }).await?;
    Ok(done(uri.path(), "Object deleted"))
}

/// Adds a reference from an object to another element.
#[utoipa::path(
    post,
    path = "/objectReferences/add",
    tag = "Elements",
    request_body = schemas::NewReference,
    responses((status = 200, description = "The new reference.", body = Value))
)]
pub(super) async fn add_reference(State(side): State<Arc<Side>>, upload: Upload) -> Result<Json<Value>, Refusal> {
    let mut given = upload.fields(REFERENCE)?;
    let uuid_at = |key: &str| ObjectUuid::parse_hyphenated(given.get(key)?.as_str()?).ok();
    let (Some(object), Some(_)) = (uuid_at("object_uuid"), uuid_at("referenced_uuid")) else {
        return Err(Refusal::bad_request("A reference needs `object_uuid` and `referenced_uuid`."));
    };
    let uuid = uuid_at("uuid").unwrap_or_else(spare_uuid);
    given.insert("uuid".into(), uuid.hyphenated().into());
    let make = move |object: &Element<'_>| Change::fields(object, &json!({ REFERENCE.key(): [given] }));
    let work = async move { elements::edit(&side, &upload.writer, &[OBJECT], EventName::Uuid(object), make).await };
    let changed = carry_out(work).await?;
    Ok(Json(json!({ REFERENCE.key(): elements::shown(changed.event.as_ref(), REFERENCE, &uuid) })))
}

/// Marks a reference as deleted. With `hard` it is removed from an event that was never published.
#[utoipa::path(
    post,
    path = "/objectReferences/delete/{reference}",
    tag = "Elements",
    params(("reference" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "It is deleted in the draft.", body = schemas::Done))
)]
pub(super) async fn delete_reference(
    State(side): State<Arc<Side>>,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> Result<Json<Value>, Refusal> {
    carry_out(async move { elements::delete(&side, &upload, &[REFERENCE]).await }).await?;
    Ok(done(uri.path(), "ObjectReference deleted"))
}

/// What two objects have in common if they are duplicates.
fn content(object: &Fields) -> (Option<&Value>, BTreeSet<[String; 3]>) {
    let text = |value: Option<&Value>| {
        value.map_or_else(String::new, |value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    let values =
        attributes_of(object).map(|attribute| ["object_relation", "type", "value"].map(|key| text(attribute.get(key))));
    (object.get("name"), values.collect())
}

fn without_deleted(Json(mut document): Json<Value>) -> Json<Value> {
    for list in ["/Object/Attribute", "/Object/ObjectReference"] {
        if let Some(Value::Array(members)) = document.pointer_mut(list) {
            members.retain(|member| !is_true(member.get("deleted")));
        }
    }
    Json(document)
}
