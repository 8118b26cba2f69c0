//! HTTP routes of the mock MISP server.

use std::sync::{Arc, PoisonError};

use axum::body::Bytes;
use axum::extract::{MatchedPath, Path, Request, State};
use axum::http::header::{AUTHORIZATION, ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_test_support::misp::parse_saved_timestamp;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::MockMispServer;
use crate::fixture::uuid_of;

/// Builds the HTTP API of a mock MISP server, which tests use in place of the real threat-sharing platform. It has
/// only the routes that a hub or a neighbouring server calls to synchronise. Every request passes the check of the
/// API key.
pub(super) fn build_router(misp: Arc<MockMispServer>) -> Router {
    Router::new()
        // What a client asks about the server and its own account.
        .route("/servers/getVersion", get(handle_version))
        .route("/users/view/me", get(handle_current_user))
        .route("/eventReports/add", get(async || Json(json!({ "description": "POST a report" }))))
        .route("/servers/index", get(handle_server_index))
        .route("/organisations/index/{*named}", get(handle_organisation_index))
        // Pulling and pushing events.
        .route("/events/index", post(handle_event_index))
        .route("/events/view/{event}", get(handle_view_event))
        .route("/events/view/{event}/{*named}", get(handle_view_event))
        .route("/events/filterEventIdsForPush", post(list_wanted_event_uuids))
        .route("/events/add/{*named}", post(handle_add_event))
        .route("/events/edit/{event}/{*named}", post(handle_edit_event))
        .route("/events/delete/{event}", post(handle_delete_event))
        // Fixed answers: the mock has no proposals or custom clusters, and analyst data only inside events.
        .route("/shadow_attributes/index/{*filter}", get(async || Json(json!([]))))
        .route("/events/pushProposals/{event}", post(async || Json(json!({ "success": true }))))
        .route(
            "/galaxy_clusters/view/{cluster}",
            get(async || error_response(StatusCode::NOT_FOUND, "Invalid galaxy cluster")),
        )
        .route("/galaxies/pushCluster", post(async || Json(json!({ "success": true }))))
        .route("/analyst_data/filterAnalystDataForPush", post(async || Json(json!([]))))
        // Sightings, the reports that a value was seen.
        .route("/sightings/restSearch/event", post(handle_search_sightings))
        .route("/sightings/filterSightingUuidsForPush/{event}", post(list_already_stored_sightings))
        .route("/sightings/bulkSaveSightings/{event}", post(handle_add_sightings))
        .layer(from_fn_with_state(misp.clone(), authenticate_and_count_request))
        .with_state(misp)
}

/// Refuses unknown keys, and counts the calls of known ones.
async fn authenticate_and_count_request(
    State(misp): State<Arc<MockMispServer>>,
    path: MatchedPath,
    request: Request,
    next: Next,
) -> Response {
    let key = request.headers().get(AUTHORIZATION).and_then(|key| key.to_str().ok()).unwrap_or_default();
    let Some(caller) = misp.keys.get(key).copied() else {
        return error_response(StatusCode::FORBIDDEN, "Authentication failed");
    };
    let call = path.as_str().split("/{").next().unwrap_or_default();
    let response = next.run(request).await;
    let call = format!("{call} {}", response.status().as_u16());
    *misp.calls.lock().unwrap_or_else(PoisonError::into_inner).entry((caller, call)).or_default() += 1;
    response
}

fn error_response(status: StatusCode, message: &str) -> Response {
    (status, Json(json!({ "name": message, "message": message, "url": "" }))).into_response()
}

async fn handle_version() -> Json<Value> {
    Json(json!({
        "version": "2.5.1", "pymisp_recommended_version": "2.5.1", "perm_sync": true, "perm_sighting": true, "perm_galaxy_editor": true,
        "perm_analyst_data": true, "request_encoding": [], "filter_sightings": true,
    }))
}

async fn handle_current_user() -> Json<Value> {
    Json(json!({ "Organisation": { "id": "2", "uuid": uuid_of("the hub's organisation") }, "Role": {
        "name": "Sync user", "perm_add": true, "perm_modify": true, "perm_publish": true, "perm_tagger": true, "perm_tag_editor": true,
    }}))
}

async fn handle_server_index() -> Json<Value> {
    Json(
        json!([{ "Server": { "id": "1", "name": "neighbour", "url": "https://misp.example", "push": true, "pull": true, "internal": false } }]),
    )
}

async fn handle_organisation_index(State(misp): State<Arc<MockMispServer>>) -> Json<Value> {
    Json(json!([{ "Organisation": misp.lock_store().organisation() }]))
}

async fn handle_event_index(State(misp): State<Arc<MockMispServer>>, headers: HeaderMap) -> Response {
    let shelf = misp.lock_store();
    let line = |event: &Value| {
        // Real servers send a timestamp. A count works too, since it only has to change with each sighting.
        let sighted = shelf.sightings(event["uuid"].as_str().unwrap_or_default()).count();
        json!({
            "id": "1", "timestamp": parse_saved_timestamp(event).to_string(), "sighting_timestamp": sighted.to_string(), "published": true,
            "uuid": event["uuid"], "orgc_uuid": event["Orgc"]["uuid"],
        })
    };
    let lines: Vec<Value> = shelf.events().map(line).collect();
    let body = json!(lines).to_string();
    let etag = format!("\"{}\"", data_encoding::HEXLOWER.encode(&Sha256::digest(&body)[..20]));
    if headers.get(IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == etag.as_bytes()) {
        return StatusCode::NOT_MODIFIED.into_response();
    }
    ([(ETAG, etag), ("X-Result-Count".parse().expect("a header name"), lines.len().to_string())], Json(lines))
        .into_response()
}

async fn handle_view_event(
    State(misp): State<Arc<MockMispServer>>,
    Path(path): Path<Vec<(String, String)>>,
) -> Response {
    match misp.lock_store().get(event_parameter(&path)) {
        Some(event) => Json(json!({ "Event": event })).into_response(),
        None => error_response(StatusCode::NOT_FOUND, "Invalid event"),
    }
}

async fn list_wanted_event_uuids(
    State(misp): State<Arc<MockMispServer>>,
    Json(offers): Json<Vec<Value>>,
) -> Json<Vec<Value>> {
    let shelf = misp.lock_store();
    let is_wanted =
        |event: &Value| shelf.accepts_version(event["uuid"].as_str().unwrap_or_default(), parse_saved_timestamp(event));
    Json(
        offers
            .into_iter()
            .map(|mut offer| offer["Event"].take())
            .filter(is_wanted)
            .map(|event| event["uuid"].clone())
            .collect(),
    )
}

async fn handle_add_event(State(misp): State<Arc<MockMispServer>>, body: Bytes) -> Response {
    let Some(event) = parse_event(&body) else {
        return error_response(StatusCode::BAD_REQUEST, "Event could not be saved.");
    };
    if misp.lock_store().get(event["uuid"].as_str().unwrap_or_default()).is_some() {
        return error_response(StatusCode::NOT_FOUND, "Event already exists.");
    }
    save_event(&misp, event)
}

async fn handle_edit_event(
    State(misp): State<Arc<MockMispServer>>,
    Path(path): Path<Vec<(String, String)>>,
    body: Bytes,
) -> Response {
    match parse_event(&body).filter(|event| event["uuid"] == event_parameter(&path)) {
        Some(event) => save_event(&misp, event),
        None => error_response(StatusCode::BAD_REQUEST, "Event could not be saved."),
    }
}

async fn handle_delete_event(State(misp): State<Arc<MockMispServer>>, Path(event): Path<String>) -> Response {
    match misp.lock_store().delete_foreign_event(&event) {
        true => Json(json!({ "saved": true, "success": true, "message": "Event deleted." })).into_response(),
        false => error_response(StatusCode::FORBIDDEN, "You do not have permission to do that."),
    }
}

async fn handle_search_sightings(State(misp): State<Arc<MockMispServer>>, Json(query): Json<Value>) -> Json<Value> {
    let shelf = misp.lock_store();
    let events = query["uuid"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let found = events.flat_map(|event| shelf.sightings(event)).map(|sighting| json!({ "Sighting": sighting }));
    Json(json!({ "response": found.collect::<Vec<_>>() }))
}

/// Returns the offered sightings that this server already has.
async fn list_already_stored_sightings(
    State(misp): State<Arc<MockMispServer>>,
    Path(event): Path<String>,
    Json(offered): Json<Vec<Value>>,
) -> Json<Vec<Value>> {
    let shelf = misp.lock_store();
    let is_here = |uuid: &Value| shelf.sightings(&event).any(|known| known["uuid"] == *uuid);
    Json(offered.into_iter().filter(is_here).collect())
}

async fn handle_add_sightings(
    State(misp): State<Arc<MockMispServer>>,
    Path(event): Path<String>,
    Json(sightings): Json<Vec<Value>>,
) -> Json<Value> {
    let mut shelf = misp.lock_store();
    let added = sightings.into_iter().filter(|sighting| shelf.add_sighting(&event, sighting.clone())).count();
    Json(match added {
        0 => json!({ "saved": false, "success": "No sightings added." }),
        added => json!({ "saved": true, "success": format!("{added} sightings added.") }),
    })
}

fn save_event(misp: &MockMispServer, event: Value) -> Response {
    if ![json!(true), json!(1), json!("1")].contains(&event["locked"]) {
        // A real server would accept an unlocked event, but then reject every update to it.
        return error_response(StatusCode::BAD_REQUEST, "Event is not locked.");
    }
    let metadata =
        json!({ "Event": { "uuid": event["uuid"], "info": event["info"], "timestamp": event["timestamp"] } });
    match misp.lock_store().save_foreign_event(event) {
        Ok(()) => Json(metadata).into_response(),
        Err(errors) => (StatusCode::FORBIDDEN, Json(json!({ "message": "Could not save Event", "errors": errors })))
            .into_response(),
    }
}

fn parse_event(body: &[u8]) -> Option<Value> {
    let mut document: Value = serde_json::from_slice(body).ok()?;
    document.get_mut("Event").map(Value::take)
}

fn event_parameter(path: &[(String, String)]) -> &str {
    path.iter().find(|(name, _)| name == "event").map(|(_, value)| value.as_str()).unwrap_or_default()
}
