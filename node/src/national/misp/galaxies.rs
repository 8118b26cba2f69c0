//! Galaxies of the events that the caller sees. This server has no others.

use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use cresset_interop::misp::server::{EventName, Galaxies};
use cresset_policy::Surface;
use serde_json::Value;

use super::asked::Asked;
use super::refusal::Refusal;
use super::schemas;
use super::{ANSWER_BYTES_MAX, reading};
use crate::national::Side;
use crate::national::authenticate::Caller;

/// Galaxies that something visible belongs to.
#[utoipa::path(
    method(get, post),
    path = "/galaxies/index",
    tag = "Tags",
    request_body = schemas::GalaxyText,
    responses((status = 200, description = "The galaxies, without their clusters.", body = [schemas::GalaxyLine]))
)]
pub(super) async fn index(
    State(side): State<Arc<Side>>,
    caller: Caller,
    asked: Asked,
) -> Result<Json<Vec<Value>>, Refusal> {
    let sought = asked.fields.get("value").and_then(Value::as_str).unwrap_or_default().to_lowercase();
    let is_sought = |line: &Value| {
        let text = |key| line.get("Galaxy")?.get(key)?.as_str();
        let mut texts = ["name", "namespace", "type", "description", "uuid"].into_iter().filter_map(text);
        sought.is_empty() || texts.any(|text| text.to_lowercase().contains(&sought))
    };
    let galaxies = gather(side, caller, Galaxies::default()).await?;
    Ok(Json(galaxies.into_documents().filter(is_sought).collect()))
}

/// One of them, with the clusters that something visible belongs to.
#[utoipa::path(
    get,
    path = "/galaxies/view/{galaxy}",
    tag = "Tags",
    params(("galaxy" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The galaxy.", body = schemas::GalaxyLine))
)]
pub(super) async fn view(
    State(side): State<Arc<Side>>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<Value>, Refusal> {
    let none = || Refusal::new(StatusCode::NOT_FOUND, "Invalid galaxy.");
    let name = EventName::parse(name.strip_suffix(".json").unwrap_or(&name)).ok_or_else(none)?;
    let mut found = gather(side, caller, Galaxies::only(name)).await?.into_documents();
    found.next().map(Json).ok_or_else(none)
}

async fn gather(side: Arc<Side>, caller: Caller, mut galaxies: Galaxies) -> Result<Galaxies, Refusal> {
    let gathered = reading(side, caller, Surface::Misp, move |reader| {
        reader.index(&mut |record, entry| {
            if entry.has_galaxies()
                && let Some(event) = reader.content(record)?
            {
                event.readable().for_each(|portion| galaxies.add(&portion));
            }
            let ends = galaxies.len() > ANSWER_BYTES_MAX;
            Ok(if ends { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if galaxies.len() > ANSWER_BYTES_MAX { Err(Refusal::too_long()) } else { Ok(galaxies) }
    });
    gathered.await
}
