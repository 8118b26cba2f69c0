//! The hub's warning lists in MISP's form. They hold no event content, so every account may query them.

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use cresset_gateway::Caller;
use cresset_gateway::body::read_body;
use cresset_interop::misp::served::number_of_name;
use cresset_interop::misp::warninglist::{WarningList, WarningLists};
use serde_json::{Map, Value, json};

use super::error::{ApiError, Result};
use super::{Api, JsonResult, params, schemas};

const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum values per request. Each is checked against every list.
const VALUES_MAX: usize = 5_000;

/// The lists that values are checked against before they are published.
#[utoipa::path(
    get,
    path = "/warninglists/index",
    tag = "Warning lists",
    responses((status = 200, description = "The lists, without their entries.", body = schemas::WarningLists))
)]
pub(super) async fn list_warning_lists(State(api): Api, _: Caller) -> Json<Value> {
    let lists: Vec<Value> =
        api.publisher.benign().get_or_rebuild_guard().warning_lists().iter().map(warning_list_to_json).collect();
    Json(json!({ "Warninglists": lists }))
}

fn warning_list_to_json(list: &WarningList) -> Value {
    let types: Vec<&str> = list.types.iter().map(String::as_str).collect();
    json!({ "Warninglist": {
        "id": number_of_name(&list.name).to_string(),
        "name": list.name,
        "type": list.kind.name(),
        "description": list.description,
        "version": list.version.to_string(),
        "enabled": true,
        "default": true,
        "category": list.category,
        "warninglist_entry_count": list.len.to_string(),
        "valid_attributes": if types.is_empty() { "ALL".to_owned() } else { types.join(", ") },
    } })
}

/// Checks values against the warning lists.
#[utoipa::path(
    post,
    path = "/warninglists/checkValue",
    tag = "Warning lists",
    extensions(("x-only-reads" = json!(true))),
    request_body = Vec<String>,
    responses((status = 200, description = "The matching lists by value; an empty array if nothing matches.", body = Value))
)]
pub(super) async fn look_up_values(State(api): Api, caller: Caller, body: Body) -> JsonResult {
    let values = parse_values(&read_body(body, BODY_BYTES_MAX).await?)?;
    let publisher = api.publisher.clone();
    let found = api.run_as_caller(&caller, move |_| {
        let guard = publisher.benign().get_or_rebuild_guard();
        Ok(find_matches_by_value(guard.warning_lists(), values))
    });
    let found = found.await?;

    // PHP writes an empty object like this, and clients count on it.
    Ok(Json(if found.is_empty() { json!([]) } else { Value::Object(found) }))
}

/// Maps each value that is on a warning list to its matches, in MISP's form.
fn find_matches_by_value(lists: &WarningLists, values: Vec<String>) -> Map<String, Value> {
    let mut found = Map::new();
    for value in values {
        let mut matches = Vec::new();
        for hit in lists.find_untyped(&value) {
            let id = number_of_name(&hit.list.name).to_string();
            matches.push(json!({ "id": id, "name": hit.list.name, "matched": hit.entry }));
        }

        if !matches.is_empty() {
            found.insert(value, Value::Array(matches));
        }
    }
    found
}

fn parse_values(body: &[u8]) -> Result<Vec<String>> {
    let values = params::parse_string_list(&params::parse_json_within_limit::<Value>(body)?)
        .filter(|values| values.len() <= VALUES_MAX);
    values.ok_or_else(|| ApiError::bad_request(format!("Send a list of at most {VALUES_MAX} strings.")))
}
