//! Bounds the time until a response begins, from above and below.
//!
//! Without padding, the time of a lookup would tell a hidden object from an absent one.

use std::time::Duration;

use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use tokio::time::{Instant, sleep_until};

use crate::body::is_large_upload_path;
use crate::error::{ErrorFormats, HttpError};

const STEP: Duration = Duration::from_millis(250);
/// Padding step for searches: much longer than checking a hidden object, yet short enough for one-by-one lookups.
const SEARCH_STEP: Duration = Duration::from_millis(3);

/// Sleeps until the next multiple of 250 ms after `started`.
pub async fn pad_latency(started: Instant) {
    sleep_until(started + round_up_to_step(started.elapsed(), STEP)).await;
}

/// Sleeps until the next multiple of 3 ms after `started`.
pub async fn pad_search_latency(started: Instant) {
    sleep_until(started + round_up_to_step(started.elapsed(), SEARCH_STEP)).await;
}

/// Runs a search, then pads its duration with [`pad_search_latency`], whether it succeeded or failed.
pub async fn search_with_padded_latency<T>(search: impl Future<Output = T>) -> T {
    let started = Instant::now();
    let result = search.await;
    pad_search_latency(started).await;
    result
}

fn round_up_to_step(elapsed: Duration, step: Duration) -> Duration {
    let steps = elapsed.as_millis() / step.as_millis() + 1;
    step * u32::try_from(steps).unwrap_or(u32::MAX)
}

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

    #[test]
    fn latency_is_rounded_up_to_a_step() {
        for (elapsed, expected) in [(0, 250), (249, 250), (250, 500), (300, 500)] {
            assert_eq!(round_up_to_step(Duration::from_millis(elapsed), STEP).as_millis(), expected, "{elapsed}");
        }
    }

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
