//! Lists that MISP's clients ask for and that are always empty here. An error would stop their scripts.

use axum::Json;
use serde_json::Value;

/// Always empty: the hub's sync servers are not disclosed.
#[utoipa::path(get, path = "/servers/index", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn servers() -> Json<Vec<Value>> {
    Json(Vec::new())
}

/// Always empty: the hub's feeds are not disclosed.
#[utoipa::path(get, path = "/feeds/index", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn feeds() -> Json<Vec<Value>> {
    Json(Vec::new())
}

/// Always empty: objects of any template are accepted.
#[utoipa::path(get, path = "/objectTemplates/index", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn object_templates() -> Json<Vec<Value>> {
    Json(Vec::new())
}
