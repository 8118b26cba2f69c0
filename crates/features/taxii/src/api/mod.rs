//! The routes of the server. It has one API root, `/taxii2/cti/`.

mod discovery;
mod media;
mod objects;
mod state;
mod writes;

use std::sync::Arc;

use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};
use utoipa_axum::routes;

pub(crate) use media::ERROR_FORMAT;
pub(crate) use state::TaxiiServerState;
use state::{Server, not_found_error};

/// The specification ends every path with a slash. Some clients omit it, so each route has an undocumented alias without it.
pub(crate) fn routes() -> OpenApiRouter<Arc<TaxiiServerState>> {
    let all: [UtoipaMethodRouter<Arc<TaxiiServerState>>; 9] = [
        routes!(discovery::serve_discovery),
        routes!(discovery::serve_api_root),
        routes!(discovery::serve_collections),
        routes!(discovery::serve_collection),
        routes!(objects::serve_manifest),
        routes!(objects::list_objects, writes::add_objects),
        routes!(objects::serve_object, writes::delete_object),
        routes!(objects::list_object_versions),
        routes!(writes::serve_request_status),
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
