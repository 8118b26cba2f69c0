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
use cresset_test_support::misp::saved;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::MockMispServer;
use crate::fixture::uuid_of;

/// The routes of MISP that a hub or a neighbouring server calls, all behind the check of the API key.
pub(super) fn routes(misp: Arc<MockMispServer>) -> Router {
    Router::new()
        .route("/servers/getVersion", get(version))
        .route("/users/view/me", get(user))
        .route("/eventReports/add", get(async || Json(json!({ "description": "POST a report" }))))
        .route("/servers/index", get(links))
        .route("/organisations/index/{*named}", get(organisations))
        .route("/events/index", post(index))
        .route("/events/view/{event}", get(view))
        .route("/events/view/{event}/{*named}", get(view))
        .route("/events/filterEventIdsForPush", post(wanted))
        .route("/events/add/{*named}", post(add))
        .route("/events/edit/{event}/{*named}", post(edit))
        .route("/events/delete/{event}", post(delete))
        // It has no proposals or custom clusters, and analyst data only inside events.
        .route("/shadow_attributes/index/{*filter}", get(async || Json(json!([]))))
        .route("/events/pushProposals/{event}", post(async || Json(json!({ "success": true }))))
        .route("/galaxy_clusters/view/{cluster}", get(async || refuse(StatusCode::NOT_FOUND, "Invalid galaxy cluster")))
        .route("/galaxies/pushCluster", post(async || Json(json!({ "success": true }))))
        .route("/analyst_data/filterAnalystDataForPush", post(async || Json(json!([]))))
        .route("/sightings/restSearch/event", post(sightings))
        .route("/sightings/filterSightingUuidsForPush/{event}", post(known_sightings))
        .route("/sightings/bulkSaveSightings/{event}", post(add_sightings))
        .layer(from_fn_with_state(misp.clone(), count))
        .with_state(misp)
}

/// Refuses unknown keys, and counts the calls of known ones.
async fn count(State(misp): State<Arc<MockMispServer>>, path: MatchedPath, request: Request, next: Next) -> Response {
    let key = request.headers().get(AUTHORIZATION).and_then(|key| key.to_str().ok()).unwrap_or_default();
    let Some(caller) = misp.keys.get(key).copied() else {
        return refuse(StatusCode::FORBIDDEN, "Authentication failed");
    };
    let call = path.as_str().split("/{").next().unwrap_or_default();
    let response = next.run(request).await;
    let call = format!("{call} {}", response.status().as_u16());
    *misp.calls.lock().unwrap_or_else(PoisonError::into_inner).entry((caller, call)).or_default() += 1;
    response
}

fn refuse(status: StatusCode, message: &str) -> Response {
    (status, Json(json!({ "name": message, "message": message, "url": "" }))).into_response()
}

async fn version() -> Json<Value> {
    Json(json!({
        "version": "2.5.1", "pymisp_recommended_version": "2.5.1", "perm_sync": true, "perm_sighting": true, "perm_galaxy_editor": true,
        "perm_analyst_data": true, "request_encoding": [], "filter_sightings": true,
    }))
}

async fn user() -> Json<Value> {
    Json(json!({ "Organisation": { "id": "2", "uuid": uuid_of("the hub's organisation") }, "Role": {
        "name": "Sync user", "perm_add": true, "perm_modify": true, "perm_publish": true, "perm_tagger": true, "perm_tag_editor": true,
    }}))
}

async fn links() -> Json<Value> {
    Json(
        json!([{ "Server": { "id": "1", "name": "neighbour", "url": "https://misp.example", "push": true, "pull": true, "internal": false } }]),
    )
}

async fn organisations(State(misp): State<Arc<MockMispServer>>) -> Json<Value> {
    Json(json!([{ "Organisation": misp.shelf().organisation() }]))
}

async fn index(State(misp): State<Arc<MockMispServer>>, headers: HeaderMap) -> Response {
    let shelf = misp.shelf();
    let line = |event: &Value| {
        // Real servers send a timestamp. A count works too, since it only has to change with each sighting.
        let sighted = shelf.sightings(event["uuid"].as_str().unwrap_or_default()).count();
        json!({
            "id": "1", "timestamp": saved(event).to_string(), "sighting_timestamp": sighted.to_string(), "published": true,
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

async fn view(State(misp): State<Arc<MockMispServer>>, Path(path): Path<Vec<(String, String)>>) -> Response {
    match misp.shelf().get(subject(&path)) {
        Some(event) => Json(json!({ "Event": event })).into_response(),
        None => refuse(StatusCode::NOT_FOUND, "Invalid event"),
    }
}

async fn wanted(State(misp): State<Arc<MockMispServer>>, Json(offers): Json<Vec<Value>>) -> Json<Vec<Value>> {
    let shelf = misp.shelf();
    let is_wanted = |event: &Value| shelf.wants(event["uuid"].as_str().unwrap_or_default(), saved(event));
    Json(
        offers
            .into_iter()
            .map(|mut offer| offer["Event"].take())
            .filter(is_wanted)
            .map(|event| event["uuid"].clone())
            .collect(),
    )
}

async fn add(State(misp): State<Arc<MockMispServer>>, body: Bytes) -> Response {
    let Some(event) = read(&body) else { return refuse(StatusCode::BAD_REQUEST, "Event could not be saved.") };
    if misp.shelf().get(event["uuid"].as_str().unwrap_or_default()).is_some() {
        return refuse(StatusCode::NOT_FOUND, "Event already exists.");
    }
    save(&misp, event)
}

async fn edit(
    State(misp): State<Arc<MockMispServer>>,
    Path(path): Path<Vec<(String, String)>>,
    body: Bytes,
) -> Response {
    match read(&body).filter(|event| event["uuid"] == subject(&path)) {
        Some(event) => save(&misp, event),
        None => refuse(StatusCode::BAD_REQUEST, "Event could not be saved."),
    }
}

async fn delete(State(misp): State<Arc<MockMispServer>>, Path(event): Path<String>) -> Response {
    match misp.shelf().delete_foreign(&event) {
        true => Json(json!({ "saved": true, "success": true, "message": "Event deleted." })).into_response(),
        false => refuse(StatusCode::FORBIDDEN, "You do not have permission to do that."),
    }
}

async fn sightings(State(misp): State<Arc<MockMispServer>>, Json(query): Json<Value>) -> Json<Value> {
    let shelf = misp.shelf();
    let events = query["uuid"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let found = events.flat_map(|event| shelf.sightings(event)).map(|sighting| json!({ "Sighting": sighting }));
    Json(json!({ "response": found.collect::<Vec<_>>() }))
}

/// Returns the offered sightings that this server already has.
async fn known_sightings(
    State(misp): State<Arc<MockMispServer>>,
    Path(event): Path<String>,
    Json(offered): Json<Vec<Value>>,
) -> Json<Vec<Value>> {
    let shelf = misp.shelf();
    let is_here = |uuid: &Value| shelf.sightings(&event).any(|known| known["uuid"] == *uuid);
    Json(offered.into_iter().filter(is_here).collect())
}

async fn add_sightings(
    State(misp): State<Arc<MockMispServer>>,
    Path(event): Path<String>,
    Json(sightings): Json<Vec<Value>>,
) -> Json<Value> {
    let mut shelf = misp.shelf();
    let added = sightings.into_iter().filter(|sighting| shelf.see(&event, sighting.clone())).count();
    Json(match added {
        0 => json!({ "saved": false, "success": "No sightings added." }),
        added => json!({ "saved": true, "success": format!("{added} sightings added.") }),
    })
}

fn save(misp: &MockMispServer, event: Value) -> Response {
    if ![json!(true), json!(1), json!("1")].contains(&event["locked"]) {
        // A real server would accept an unlocked event, but then reject every update to it.
        return refuse(StatusCode::BAD_REQUEST, "Event is not locked.");
    }
    let metadata =
        json!({ "Event": { "uuid": event["uuid"], "info": event["info"], "timestamp": event["timestamp"] } });
    match misp.shelf().save_foreign(event) {
        Ok(()) => Json(metadata).into_response(),
        Err(errors) => (StatusCode::FORBIDDEN, Json(json!({ "message": "Could not save Event", "errors": errors })))
            .into_response(),
    }
}

fn read(body: &[u8]) -> Option<Value> {
    let mut document: Value = serde_json::from_slice(body).ok()?;
    document.get_mut("Event").map(Value::take)
}

fn subject(path: &[(String, String)]) -> &str {
    path.iter().find(|(name, _)| name == "event").map(|(_, value)| value.as_str()).unwrap_or_default()
}
