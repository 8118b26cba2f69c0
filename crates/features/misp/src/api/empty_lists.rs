//! Lists that MISP's clients ask for and that are always empty here. An error would stop their scripts.

use axum::Json;
use serde_json::Value;

/// Always empty: the hub's sync servers are not disclosed.
#[utoipa::path(get, path = "/servers/index", operation_id = "servers", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn serve_empty_server_list() -> Json<Vec<Value>> {
    Json(Vec::new())
}

/// Always empty: the hub's feeds are not disclosed.
#[utoipa::path(get, path = "/feeds/index", operation_id = "feeds", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn serve_empty_feed_list() -> Json<Vec<Value>> {
    Json(Vec::new())
}

/// Always empty: objects of any template are accepted.
#[utoipa::path(get, path = "/objectTemplates/index", operation_id = "object_templates", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn serve_empty_template_list() -> Json<Vec<Value>> {
    Json(Vec::new())
}
