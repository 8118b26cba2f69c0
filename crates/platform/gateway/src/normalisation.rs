//! Rewrites other spellings of a path before routing, so that permissions, limits and forwarding see only one.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::Uri;
use axum::middleware::map_request_with_state;

use crate::feature::HubFeature;

/// Wraps a complete router. Add no layer afterwards: it would not see which route a request takes.
pub fn add_path_normalisation(routes: Router, features: &[Arc<dyn HubFeature>]) -> Router {
    // A router's layers run after it has chosen the route, so the layer belongs to an outer router without routes.
    Router::new().fallback_service(routes).layer(map_request_with_state(Arc::from(features), normalise_request))
}

async fn normalise_request(State(features): State<Arc<[Arc<dyn HubFeature>]>>, mut request: Request) -> Request {
    let path = features.iter().find_map(|feature| feature.normalise_path(request.uri().path()));
    if let Some(uri) = path.and_then(|path| replace_path(request.uri(), path)) {
        *request.uri_mut() = uri;
    }
    request
}

fn replace_path(uri: &Uri, path: String) -> Option<Uri> {
    let target = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };

    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}
