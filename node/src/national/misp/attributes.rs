//! Single attributes, and those that are found in a text.

use std::collections::HashSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use cresset_interop::misp::server::{Edit, ElementKind, Fields, Indicator, ServedEvent, indicators, is_true};
use serde_json::{Value, json};

use super::asked::Asked;
use super::elements::{self, Change, attributes_of};
use super::refusal::Refusal;
use super::upload::Upload;
use super::writing::carry_out;
use super::{look_up, schemas};
use crate::national::Side;
use crate::national::authenticate::Caller;
use crate::national::reader::Reader;

const ATTRIBUTE: ElementKind = ElementKind::Attribute;
/// Indicators in one text.
const INDICATORS_MAX: usize = 50_000;

/// One attribute. `HEAD` tells whether there is one.
#[utoipa::path(
    get,
    path = "/attributes/view/{attribute}",
    tag = "Elements",
    params(("attribute" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The attribute.", body = Value))
)]
pub(super) async fn view(State(side): State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Json<Value>, Refusal> {
    elements::view(side, caller, ATTRIBUTE, &asked.subject).await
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
pub(super) async fn add(State(side): State<Arc<Side>>, mut upload: Upload) -> Result<Json<Value>, Refusal> {
    let body = std::mem::take(&mut upload.body);
    let work = async move { elements::add(&side, &upload, ATTRIBUTE, move |_, _| Ok(Some(body))).await };
    Ok(elements::added(ATTRIBUTE, carry_out(work).await?))
}

/// Changes an attribute.
#[utoipa::path(
    post,
    path = "/attributes/edit/{attribute}",
    tag = "Elements",
    params(("attribute" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The attribute as it is now.", body = Value))
)]
pub(super) async fn edit(State(side): State<Arc<Side>>, mut upload: Upload) -> Result<Json<Value>, Refusal> {
    let (name, body) = (upload.name()?, std::mem::take(&mut upload.body));
    let work = async move {
        elements::edit(&side, &upload.writer, &[ATTRIBUTE], name, move |attribute| {
            Ok(Change::Merge(attribute.change(Edit::Fields(&body))?))
        })
        .await
    };
    Ok(carry_out(work).await?.document())
}

/// Marks an attribute as deleted, so that whoever has it deletes it, too. With `hard` it is removed from an event that was never published.
#[utoipa::path(
    post,
    path = "/attributes/delete/{attribute}",
    tag = "Elements",
    params(("attribute" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "It is deleted in the draft.", body = Value))
)]
pub(super) async fn delete(State(side): State<Arc<Side>>, upload: Upload) -> Result<Json<Value>, Refusal> {
    carry_out(async move { elements::delete(&side, &upload, &[ATTRIBUTE]).await }).await?;
    Ok(Json(json!({ "message": "Attribute deleted." })))
}

/// Undoes the deletion of an attribute.
#[utoipa::path(
    post,
    path = "/attributes/restore/{attribute}",
    tag = "Elements",
    params(("attribute" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The attribute as it is now.", body = Value))
)]
pub(super) async fn restore(State(side): State<Arc<Side>>, upload: Upload) -> Result<Json<Value>, Refusal> {
    let work = async move {
        elements::edit(&side, &upload.writer, &[ATTRIBUTE], upload.name()?, |attribute| {
            Change::fields(attribute, &json!({ "deleted": false }))
        })
        .await
    };
    Ok(carry_out(work).await?.document())
}

/// Adds the indicators in a text to an event, unless it has them already. With `returnMetaAttributes` it only lists them.
#[utoipa::path(
    post,
    path = "/events/freeTextImport/{event}",
    tag = "Elements",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = schemas::FreeText,
    responses((status = 200, description = "The new attributes.", body = [Value]))
)]
pub(super) async fn import_text(State(side): State<Arc<Side>>, upload: Upload) -> Result<Json<Vec<Value>>, Refusal> {
    let (name, asked) = (upload.name()?, upload.fields(ATTRIBUTE)?);
    if is_true(asked.get("returnMetaAttributes")) {
        let list = move |reader: &Reader<'_>| {
            reader.current(name)?.ok_or_else(Refusal::no_event)?;
            Ok(found_in(&asked)?.iter().map(described).collect())
        };
        return look_up(side, upload.writer, list).await.map(Json);
    }
    let make = move |reader: &Reader<'_>, event: &ServedEvent| {
        let known: HashSet<(&str, &str)> = attributes_of(event.fields())
            .filter_map(|attribute| Some((attribute.get("type")?.as_str()?, attribute.get("value")?.as_str()?)))
            .collect();
        let adherence = asked.get("adhereToWarninglists");
        let (drops_listed, is_soft) = (is_true(adherence), adherence.is_some_and(|how| how == "soft"));
        let attribute = |found: Indicator| {
            let is_listed = !reader.parts().publisher.checks.lists().find(found.type_name, &found.value).is_empty();
            if known.contains(&(found.type_name, found.value.as_str())) || (is_listed && drops_listed) {
                return None;
            }
            let mut fields: Fields = asked
                .iter()
                .filter(|(key, _)| ["distribution", "sharing_group_id", "comment"].contains(&key.as_str()))
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect();
            let stated: [(&str, Value); 4] = [
                ("type", found.type_name.into()),
                ("category", found.category.into()),
                ("to_ids", (found.to_ids && !(is_listed && is_soft)).into()),
                ("value", found.value.into()),
            ];
            fields.extend(stated.map(|(key, value)| (key.to_owned(), value)));
            Some(fields)
        };
        let new: Vec<Fields> = found_in(&asked)?.into_iter().filter_map(attribute).collect();
        Ok((!new.is_empty()).then(|| json!(new).to_string().into_bytes()))
    };
    carry_out(async move { elements::add(&side, &upload, ATTRIBUTE, make).await }).await.map(Json)
}

fn found_in(asked: &Fields) -> Result<Vec<Indicator>, Refusal> {
    let text =
        asked.get("value").and_then(Value::as_str).ok_or_else(|| Refusal::bad_request("Put the text in `value`."))?;
    let found: Vec<Indicator> = indicators(text).take(INDICATORS_MAX + 1).collect();
    match found.len() > INDICATORS_MAX {
        true => {
            Err(Refusal::bad_request(format!("The text has more than {INDICATORS_MAX} indicators: send it in parts.")))
        }
        false => Ok(found),
    }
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
