//! Tags in use on anything visible.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use cresset_gateway::Caller;
use cresset_interop::misp::server::{IndexSelection, TagCriteria, is_true, number_of_name};
use serde_json::{Value, json};

use super::error::{ApiError, Result};
use super::params::MispParams;
use super::{Api, ApiState, JsonResult, schemas};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TagUsage {
    events: usize,
    attributes: usize,
}

/// Tags in use on anything visible.
#[utoipa::path(get, path = "/tags/index", operation_id = "index", tag = "Tags", responses((status = 200, description = "Tags with their usage counts.", body = schemas::TagListResponse)))]
pub(super) async fn list_visible_tags(State(api): Api, caller: Caller) -> JsonResult {
    let tags = count_visible_tags(api, caller).await?;
    Ok(Json(json!({ "Tag": tags.iter().map(tag_to_json).collect::<Vec<Value>>() })))
}

/// Searches tags by name; `%` is a wildcard.
#[utoipa::path(
    method(get, post),
    path = "/tags/search",
    tag = "Tags",
    request_body = schemas::TagName,
    responses((status = 200, description = "Tags with their usage counts.", body = [Value]))
)]
pub(super) async fn search(State(api): Api, caller: Caller, params: MispParams) -> Result<Json<Vec<Value>>> {
    let sought = TagCriteria::read(&params.fields)?;
    let tags = count_visible_tags(api, caller).await?;
    let found = tags.iter().filter(|((name, _), _)| sought.accept(name));
    Ok(Json(found.map(|tag| json!({ "Tag": tag_to_json(tag) })).collect()))
}

/// Returns a tag as it will be served. Any name can be attached without being added first.
#[utoipa::path(
    post,
    path = "/tags/add",
    operation_id = "add",
    tag = "Tags",
    request_body = schemas::NewTag,
    responses((status = 200, description = "The tag.", body = Value)),
    extensions(("x-only-reads" = json!(true)))
)]
pub(super) async fn validate_and_echo_tag(params: MispParams) -> JsonResult {
    let fields = params.fields.get("Tag").and_then(Value::as_object).unwrap_or(&params.fields);
    let text = |key: &str| fields.get(key).and_then(Value::as_str).filter(|text| !text.is_empty()).map(str::to_owned);
    let is_set = |key: &str| is_true(fields.get(key)) || text(key).is_some_and(|text| text != "0");

    // These restrictions would not be enforced.
    if ["org_id", "user_id", "local_only"].into_iter().any(is_set)
        || fields.get("exportable").is_some_and(|flag| !is_true(Some(flag)))
    {
        return Err(ApiError::bad_request(
            "This server does not store tag settings. Attach a tag with `local` to keep it in your organisation.",
        ));
    }

    let name = text("name").ok_or_else(|| ApiError::bad_request("Name the tag in `name`."))?;
    Ok(Json(json!({ "Tag": tag_to_json((&(name, text("colour").unwrap_or_default()), &TagUsage::default())) })))
}

/// The tags and organisations that a server's administrator can choose from for pull rules.
#[utoipa::path(get, path = "/servers/getAvailableSyncFilteringRules", operation_id = "filtering_rules", tag = "Tags", responses((status = 200, description = "Names of the visible tags and organisations.", body = Value)))]
pub(super) async fn list_sync_filter_choices(State(api): Api, caller: Caller) -> JsonResult {
    let names = api.read_bulk(&caller, |reader| {
        let mut organisations = BTreeSet::new();
        let mut tags = BTreeSet::new();
        reader.for_each_index_entry(&IndexSelection::default(), &mut |_, entry| {
            let creator = entry.fields().get("Orgc").and_then(|creator| creator.get("name")?.as_str());
            organisations.extend(creator.map(str::to_owned));
            tags.extend(entry.event_tags().chain(entry.attribute_tags().keys().cloned()).map(|(name, _)| name));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(json!({ "organisations": organisations, "tags": tags }))
    });
    names.await.map(Json)
}

/// Name and colour of each visible tag, with its uses.
pub(super) async fn count_visible_tags(
    api: Arc<ApiState>,
    caller: Caller,
) -> Result<BTreeMap<(String, String), TagUsage>> {
    let tags = api.read_bulk(&caller, |reader| {
        let mut tags = BTreeMap::<(String, String), TagUsage>::new();
        reader.for_each_index_entry(&IndexSelection::default(), &mut |_, entry| {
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

fn tag_to_json(((name, colour), uses): (&(String, String), &TagUsage)) -> Value {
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
