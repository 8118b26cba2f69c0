//! Galaxies of the visible events. This server has no others.

use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use cresset_gateway::Caller;
use cresset_interop::misp::server::{EventName, Galaxies, IndexSelection};
use serde_json::Value;

use super::error::{ApiError, Result};
use super::params::MispParams;
use super::read::RESPONSE_BYTES_MAX;
use super::{Api, ApiState, JsonResult, schemas};

/// Lists the galaxies used in visible events.
#[utoipa::path(
    method(get, post),
    path = "/galaxies/index",
    operation_id = "index",
    tag = "Tags",
    request_body = schemas::GalaxyFilter,
    responses((status = 200, description = "The galaxies, without their clusters.", body = [schemas::GalaxyListItem]))
)]
pub(super) async fn list_galaxies(State(api): Api, caller: Caller, params: MispParams) -> Result<Json<Vec<Value>>> {
    let sought = params.fields.get("value").and_then(Value::as_str).unwrap_or_default().to_lowercase();
    let is_sought = |line: &Value| {
        let text = |key| line.get("Galaxy")?.get(key)?.as_str();
        let mut texts = ["name", "namespace", "type", "description", "uuid"].into_iter().filter_map(text);
        sought.is_empty() || texts.any(|text| text.to_lowercase().contains(&sought))
    };
    let galaxies = collect_galaxies(api, caller, Galaxies::default()).await?;
    Ok(Json(galaxies.into_documents().filter(is_sought).collect()))
}

/// Returns one galaxy, with the clusters used in visible events.
#[utoipa::path(
    get,
    path = "/galaxies/view/{galaxy}",
    tag = "Tags",
    params(("galaxy" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The galaxy.", body = schemas::GalaxyListItem))
)]
pub(super) async fn view(State(api): Api, caller: Caller, Path(name): Path<String>) -> JsonResult {
    let not_found = || ApiError::not_found("Invalid galaxy.");
    let name = EventName::parse(&name).ok_or_else(not_found)?;
    let mut found = collect_galaxies(api, caller, Galaxies::only(name)).await?.into_documents();
    found.next().map(Json).ok_or_else(not_found)
}

async fn collect_galaxies(api: Arc<ApiState>, caller: Caller, mut galaxies: Galaxies) -> Result<Galaxies> {
    let gathered = api.read_bulk(&caller, move |reader| {
        reader.for_each_index_entry(&IndexSelection::default(), &mut |handle, entry| {
            if entry.has_galaxies()
                && let Some(event) = reader.load_content(handle)?
            {
                event.readable_portions().for_each(|portion| galaxies.add(&portion));
            }
            let is_too_long = galaxies.len() > RESPONSE_BYTES_MAX;
            Ok(if is_too_long { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if galaxies.len() > RESPONSE_BYTES_MAX { Err(ApiError::response_too_long()) } else { Ok(galaxies) }
    });
    gathered.await
}
