//! Puts an account's request into the activity record, for the HTTPS API and the console alike.

use axum::body::HttpBody;
use axum::extract::{MatchedPath, Request};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use cresset_hub::activity::{Activity, ActivityLog, Actor, Requester};

/// The size of `[]` and `{}`.
const EMPTY_JSON_BYTES: u64 = 2;
/// Maximum size of the wrapping of an empty result, such as `{"response":{"Attribute":[]}}`.
const EMPTY_RESULT_BYTES_MAX: u64 = 64;

/// What a route can do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RouteEffect {
    /// It only reads.
    Reads,
    /// It may change something.
    MayChange,
}

/// Runs the handler of a request so that its reads and writes are recorded as those of `actor`.
pub async fn run_and_record_request(
    activity: &ActivityLog,
    actor: Actor,
    effect: RouteEffect,
    request: Request,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>().map_or("-", MatchedPath::as_str);
    let requester = Requester::new(actor, format!("{} {route}", request.method()));

    // A change is recorded before it is tried, because it goes on if its client disconnects.
    match effect {
        RouteEffect::Reads => requester.defer_reads(),
        RouteEffect::MayChange => activity.record(actor, Activity::Request { route: requester.route.clone() }),
    }
    let response = requester.run(next.run(request)).await;

    // A poll opens objects to find out that nothing is new. That discloses nothing.
    let reads = requester.take_deferred_reads();
    if has_content(&response) {
        for record in reads {
            activity.enqueue(record);
        }
    }
    response
}

fn has_content(response: &Response) -> bool {
    let is_counted_empty = response.headers().get("x-result-count").is_some_and(|count| count == "0");
    let empty_bytes_max = if is_counted_empty { EMPTY_RESULT_BYTES_MAX } else { EMPTY_JSON_BYTES };
    let is_empty = response.body().size_hint().upper().is_some_and(|bytes| bytes <= empty_bytes_max);
    response.status() != StatusCode::NOT_MODIFIED && !response.status().is_server_error() && !is_empty
}
