//! Tells clients when the hub cannot read everything that it stores, so that a missing result is not taken for "unknown".
//!
//! Nothing says how much or what is lost: the caller may not be entitled to it.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::Side;
use super::refused::Refused;

const INCOMPLETE: HeaderName = HeaderName::from_static("x-cresset-incomplete");
const MESSAGE: &str = "This server cannot read some of the events that it stores, so results may be missing. Its operator has to restore them.";

/// Adds a header to every response. MISP's clients ignore it, so a search without any result fails instead of being empty.
pub(super) async fn flag(State(side): State<Arc<Side>>, request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let mut response = next.run(request).await;
    if side.parts.store.unreadable().objects == 0 {
        return response;
    }
    if response.status().is_success() && response.headers().get("x-result-count").is_some_and(|count| count == "0") {
        response = (StatusCode::SERVICE_UNAVAILABLE, Json(Refused::new(MESSAGE, &path))).into_response();
    }
    response.headers_mut().insert(INCOMPLETE, HeaderValue::from_static(MESSAGE));
    response
}
