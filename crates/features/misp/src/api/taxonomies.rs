//! The taxonomies that the operator has configured.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use cresset_gateway::Caller;
use serde_json::Value;

use super::error::{ApiError, Result};
use super::tags::count_visible_tags;
use super::{Api, ApiState, JsonResult};

/// Every taxonomy that this hub knows.
#[utoipa::path(
    get,
    path = "/taxonomies/index",
    operation_id = "index",
    tag = "Tags",
    responses((status = 200, description = "The taxonomies, each with the number of its tags in visible use.", body = [Value]))
)]
pub(super) async fn list_taxonomies(State(api): Api, caller: Caller) -> Result<Json<Vec<Value>>> {
    let used = collect_visible_tag_names(&api, caller).await?;
    Ok(Json(api.taxonomies.iter().map(|taxonomy| taxonomy.line(|tag| used.contains(tag))).collect()))
}

/// One taxonomy with its tags.
#[utoipa::path(
    get,
    path = "/taxonomies/view/{taxonomy}",
    tag = "Tags",
    params(("taxonomy" = String, Path, description = "Number or namespace", example = "tlp")),
    responses((status = 200, description = "The taxonomy.", body = Value))
)]
pub(super) async fn view(State(api): Api, caller: Caller, Path(name): Path<String>) -> JsonResult {
    let found = api.taxonomies.iter().find(|one| one.namespace() == name || one.number().to_string() == name);
    let taxonomy = found.ok_or_else(|| ApiError::not_found("Taxonomy not found."))?;
    let used = collect_visible_tag_names(&api, caller).await?;
    Ok(Json(taxonomy.view(|tag| used.contains(tag))))
}

/// Names of all tags that the caller sees somewhere.
async fn collect_visible_tag_names(api: &Arc<ApiState>, caller: Caller) -> Result<BTreeSet<String>> {
    if api.taxonomies.is_empty() {
        return Ok(BTreeSet::new());
    }
    Ok(count_visible_tags(api.clone(), caller).await?.into_keys().map(|(name, _)| name).collect())
}
