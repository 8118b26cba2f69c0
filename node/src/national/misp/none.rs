//! Lists that MISP's clients ask for and of which this server has nothing to give. An error would stop their scripts.

use axum::Json;
use serde_json::Value;

/// Servers and feeds that this hub synchronises with: they are its operator's business.
#[utoipa::path(get, path = "/servers/index", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn servers() -> Json<Vec<Value>> {
    Json(Vec::new())
}

/// The same for feeds.
#[utoipa::path(get, path = "/feeds/index", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn feeds() -> Json<Vec<Value>> {
    Json(Vec::new())
}

/// Templates of objects: PyMISP goes by its own, and this server takes objects of any.
#[utoipa::path(get, path = "/objectTemplates/index", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn object_templates() -> Json<Vec<Value>> {
    Json(Vec::new())
}
