//! The routes of the server, and its discovery, API root and collection resources. It has one API root, `/taxii2/cti/`.

mod media;
mod objects;
mod state;

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use cresset_gateway::{BaseUrl, Caller, HttpError};
use serde_json::{Value, json};
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};
use utoipa_axum::routes;

use self::media::{TaxiiErrorResponses, TaxiiRequest, json_response};
use crate::TAXII_MEDIA_TYPE;
use crate::read::Collection;
use crate::write::ENVELOPE_BYTES_MAX;
use state::{Server, not_found_error};

pub(crate) use media::ERROR_FORMAT;
pub(crate) use state::TaxiiServerState;

/// The specification ends every path with a slash. Some clients omit it, so each route has an undocumented alias without it.
pub(crate) fn routes() -> OpenApiRouter<Arc<TaxiiServerState>> {
    let all: [UtoipaMethodRouter<Arc<TaxiiServerState>>; 9] = [
        routes!(serve_discovery),
        routes!(serve_api_root),
        routes!(serve_collections),
        routes!(serve_collection),
        routes!(objects::serve_manifest),
        routes!(objects::list_objects, objects::add_objects),
        routes!(objects::serve_object, objects::delete_object),
        routes!(objects::list_object_versions),
        routes!(objects::serve_request_status),
    ];

    let mut router = OpenApiRouter::new();
    for (schemas, paths, handlers) in all {
        for path in paths.paths.keys() {
            router = router.route(path.trim_end_matches('/'), handlers.clone());
        }
        router = router.routes((schemas, paths, handlers));
    }
    router
}

const API_ROOT: &str = "/taxii2/cti/";

/// Discovery: the one API root.
#[utoipa::path(get, path = "/taxii2/", tag = "TAXII", responses(
    (status = 200, description = "The discovery resource.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses,
))]
async fn serve_discovery(State(server): Server, _: TaxiiRequest, base_url: BaseUrl) -> Response {
    // Not every client resolves a relative URL.
    let root = base_url.join(API_ROOT);
    let title = format!("Cresset hub {}", server.hub.name());
    json_response(StatusCode::OK, &json!({ "title": title, "default": root, "api_roots": [root] }))
}

/// The API root and its size limit.
#[utoipa::path(get, path = "/taxii2/cti/", tag = "TAXII", responses(
    (status = 200, description = "The API root resource.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses,
))]
async fn serve_api_root(_: TaxiiRequest) -> Response {
    let title = "Shared threat intelligence";
    let root = json!({ "title": title, "versions": [TAXII_MEDIA_TYPE], "max_content_length": ENVELOPE_BYTES_MAX });
    json_response(StatusCode::OK, &root)
}

/// Lists the collections: one with all visible objects, one per TLP ceiling, and one per sharing group.
#[utoipa::path(get, path = "/taxii2/cti/collections/", tag = "TAXII", responses(
    (status = 200, description = "The collections resource.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses,
))]
async fn serve_collections(State(server): Server, TaxiiRequest { caller, .. }: TaxiiRequest) -> Response {
    let all = Collection::list_for_account(&caller, &server.hub);
    let collections: Vec<Value> = all.iter().map(|collection| collection_to_json(collection, &caller)).collect();
    json_response(StatusCode::OK, &json!({ "collections": collections }))
}

/// One collection.
#[utoipa::path(
    get,
    path = "/taxii2/cti/collections/{collection}/",
    tag = "TAXII",
    params(("collection" = String, Path, description = "The collection's id or alias.", example = "all")),
    responses((status = 200, description = "The collection resource.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
async fn serve_collection(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    Ok(json_response(
        StatusCode::OK,
        &collection_to_json(&server.find_collection(&request.caller, &request.collection)?, &request.caller),
    ))
}

fn collection_to_json(collection: &Collection, caller: &Caller) -> Value {
    json!({
        "id": collection.id.to_string(),
        "title": collection.title,
        "alias": collection.alias,
        "can_read": true,
        "can_write": collection.is_writable_by(caller),
        "media_types": ["application/stix+json;version=2.1", "application/stix+json;version=2.0"],
    })
}
