//! Tells clients when some stored objects are unreadable, so that they do not mistake an empty result for "no match".
//!
//! It does not say how much or what is lost: the caller may not be entitled to know.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use cresset_hub::access::AccessService;

use crate::error::HttpError;

/// Header in which a search or list states its number of results.
pub const RESULT_COUNT: HeaderName = HeaderName::from_static("x-result-count");
const INCOMPLETE: HeaderName = HeaderName::from_static("x-cresset-incomplete");
const MESSAGE: &str = "This server cannot read some of the events that it stores, so results may be missing. Its operator has to restore them.";

/// While some objects are unreadable, says so in a header. Most clients ignore headers, so an empty search result becomes a 503.
pub(crate) async fn flag_or_fail_incomplete_response(
    State(access): State<Arc<AccessService>>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    let mut response = next.run(request).await;
    if !access.has_unreadable_objects() {
        return response;
    }
    if response.status().is_success() && response.headers().get(RESULT_COUNT).is_some_and(|count| count == "0") {
        response = HttpError::new(StatusCode::SERVICE_UNAVAILABLE, MESSAGE).render(&path);
    }
    response.headers_mut().insert(INCOMPLETE, HeaderValue::from_static(MESSAGE));
    response
}
