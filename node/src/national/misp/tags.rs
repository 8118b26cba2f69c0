//! Tags that stand on anything that the caller may see.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use cresset_interop::misp::server::{TagCriteria, is_true, number_of_name};
use cresset_policy::Surface;
use serde_json::{Value, json};

use super::asked::Asked;
use super::reading;
use super::refusal::Refusal;
use super::schemas;
use crate::national::Side;
use crate::national::authenticate::Caller;

/// On how many events and attributes a tag stands.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Uses {
    events: usize,
    attributes: usize,
}

/// Tags that stand on anything that the caller may see.
#[utoipa::path(get, path = "/tags/index", tag = "Tags", responses((status = 200, description = "Tags with their numbers.", body = schemas::Tags)))]
pub(super) async fn index(State(side): State<Arc<Side>>, caller: Caller) -> Result<Json<Value>, Refusal> {
    let tags = visible(side, caller).await?;
    Ok(Json(json!({ "Tag": tags.iter().map(line).collect::<Vec<Value>>() })))
}

/// Those with a name, or with a part of it between `%`.
#[utoipa::path(
    method(get, post),
    path = "/tags/search",
    tag = "Tags",
    request_body = schemas::TagName,
    responses((status = 200, description = "Tags with their numbers.", body = [Value]))
)]
pub(super) async fn search(
    State(side): State<Arc<Side>>,
    caller: Caller,
    asked: Asked,
) -> Result<Json<Vec<Value>>, Refusal> {
    let sought = TagCriteria::read(&asked.fields)?;
    let tags = visible(side, caller).await?;
    let found = tags.iter().filter(|((name, _), _)| sought.accept(name));
    Ok(Json(found.map(|tag| json!({ "Tag": line(tag) })).collect()))
}

/// Gives a tag as it will be shown. Tags need no registering here: any name can be attached, and is listed from then on.
#[utoipa::path(
    post,
    path = "/tags/add",
    tag = "Tags",
    request_body = schemas::NewTag,
    responses((status = 200, description = "The tag.", body = Value)),
    extensions(("x-only-reads" = json!(true)))
)]
pub(super) async fn add(asked: Asked) -> Result<Json<Value>, Refusal> {
    let given = asked.fields.get("Tag").and_then(Value::as_object).unwrap_or(&asked.fields);
    let text = |key: &str| given.get(key).and_then(Value::as_str).filter(|text| !text.is_empty()).map(str::to_owned);
    let is_set = |key: &str| is_true(given.get(key)) || text(key).is_some_and(|text| text != "0");
    // Somebody would rely on a restriction that nothing enforces.
    if ["org_id", "user_id", "local_only"].into_iter().any(is_set)
        || given.get("exportable").is_some_and(|flag| !is_true(Some(flag)))
    {
        return Err(Refusal::bad_request(
            "This server keeps no settings of tags. Attach a tag with `local` to keep it in your organisation.",
        ));
    }
    let name = text("name").ok_or_else(|| Refusal::bad_request("Name the tag in `name`."))?;
    Ok(Json(json!({ "Tag": line((&(name, text("colour").unwrap_or_default()), &Uses::default())) })))
}

/// The tags and organisations that a server's administrator can choose from for pull rules.
#[utoipa::path(get, path = "/servers/getAvailableSyncFilteringRules", tag = "Tags", responses((status = 200, description = "Names, of what the caller sees.", body = Value)))]
pub(super) async fn filtering_rules(State(side): State<Arc<Side>>, caller: Caller) -> Result<Json<Value>, Refusal> {
    let names = reading(side, caller, Surface::Misp, |reader| {
        let (mut organisations, mut tags) = (BTreeSet::new(), BTreeSet::new());
        reader.index(&mut |_, entry| {
            let creator = entry.fields().get("Orgc").and_then(|creator| creator.get("name")?.as_str());
            organisations.extend(creator.map(str::to_owned));
            tags.extend(entry.event_tags().chain(entry.attribute_tags().keys().cloned()).map(|(name, _)| name));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(json!({ "organisations": organisations, "tags": tags }))
    });
    names.await.map(Json)
}

/// Name and colour of each tag that the caller sees, and on what it stands.
pub(super) async fn visible(side: Arc<Side>, caller: Caller) -> Result<BTreeMap<(String, String), Uses>, Refusal> {
    let tags = reading(side, caller, Surface::Misp, |reader| {
        let mut tags = BTreeMap::<(String, String), Uses>::new();
        reader.index(&mut |_, entry| {
            entry.event_tags().for_each(|tag| tags.entry(tag).or_default().events += 1);
            for (tag, count) in entry.attribute_tags() {
                tags.entry(tag.clone()).or_default().attributes += count;
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(tags)
    });
    tags.await
}

fn line(((name, colour), uses): (&(String, String), &Uses)) -> Value {
    json!({
        "id": number_of_name(name).to_string(),
        "name": name,
        "colour": colour,
        "exportable": true,
        "org_id": "0",
        "user_id": "0",
        "hide_tag": false,
        "numerical_value": null,
        "is_galaxy": name.starts_with("misp-galaxy:"),
        "is_custom_galaxy": false,
        "local_only": false,
        "favourite": false,
        "count": uses.events,
        "attribute_count": uses.attributes,
    })
}
