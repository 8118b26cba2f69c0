//! Limits the time until a response begins.

use std::time::Duration;

use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;

use crate::body::is_large_upload_path;
use crate::error::{ErrorFormats, HttpError};

/// Middleware that responds with status 503 if the handler takes longer than `timeout`.
///
/// Only the time until the response begins counts, so a long download is not cut off. `errors` renders the failure
/// in the format that clients of the requested path expect.
pub(crate) async fn enforce_handler_timeout(
    State((timeout, errors)): State<(Duration, ErrorFormats)>,
    request: Request,
    next: Next,
) -> Response {
    // A large upload may take any time. Its handler aborts it if it stalls.
    if is_large_upload_path(request.uri().path()) {
        return next.run(request).await;
    }

    // The handler consumes the request, so save what we need to report a timeout. The log gets only the route's
    // pattern, because the real path can contain a value that somebody searched for.
    let uri = request.uri().clone();
    let route = request.extensions().get::<MatchedPath>().cloned();
    if let Ok(response) = tokio::time::timeout(timeout, next.run(request)).await {
        return response;
    }

    let seconds = timeout.as_secs();
    tracing::warn!(route = route.as_ref().map(MatchedPath::as_str), seconds, "an HTTPS request timed out");

    // Work on a blocking thread continues after its handler is dropped, so warn the client against a blind retry.
    let message = format!(
        "The request timed out after {seconds} seconds. Try again later, or with less data. A change may still \
         take effect, so check for it before you send it again."
    );
    errors.render(&HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message), uri.path())
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::{Body, to_bytes};
    use axum::middleware::from_fn_with_state;
    use axum::response::IntoResponse;
    use tower::ServiceExt;

    use super::*;
    use crate::error::ErrorFormat;

    #[tokio::test]
    async fn a_timeout_is_explained_in_the_format_of_its_route() {
        let text = ErrorFormat {
            prefix: "/text",
            render: |error| (error.status(), error.message().to_owned()).into_response(),
        };
        let router = Router::new()
            .fallback(std::future::pending::<()>)
            .layer(from_fn_with_state((Duration::ZERO, ErrorFormats([text].into())), enforce_handler_timeout));
        for (path, start) in [("/events", r#"{"name":"The request timed out"#), ("/text", "The request timed out")] {
            let response = router.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
            assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
            let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
            assert!(body.starts_with(start.as_bytes()), "{body:?}");
        }
    }
}
